//! Keeps directories of certificates current, and issues only those that need it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Result;
use platbook_server::access::RevocationId;
use platbook_tls::{Certificate, Identity, IdentityUsage, Pem, Role, Source};

use super::authority::Authority;
use super::{AUTHORITY_DAYS, Holder, PassphraseArgs, Scope, files, leaf, now};

const DEFAULT_DAYS: u32 = 90;

#[derive(Debug, clap::Args)]
pub(crate) struct ProvisionerArgs {
    /// Validity period of new certificates, in days
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=AUTHORITY_DAYS as i64))]
    days: u32,
    /// Renew every certificate, not only those past a third of their validity period
    #[arg(long)]
    renew: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

impl Default for ProvisionerArgs {
    fn default() -> ProvisionerArgs {
        let passphrase = PassphraseArgs { passphrase_file: None };
        ProvisionerArgs { days: DEFAULT_DAYS, renew: false, passphrase }
    }
}

/// A CA on disk, with its renewal policy.
pub(crate) struct Provisioner {
    authority: Authority,
    now: u64,
    days: u32,
    renews_all: bool,
    revoked: Vec<RevocationId>,
    pub(crate) issued: usize,
    pub(crate) kept: usize,
}

impl Provisioner {
    /// Opens the CA in `dir`, or creates one if the directory does not exist.
    pub(crate) fn open(
        dir: &Path,
        args: &ProvisionerArgs,
        revoked: Vec<RevocationId>,
    ) -> Result<Provisioner> {
        let now = now();
        let passphrase = args.passphrase.read()?;
        if !dir.exists() {
            Authority::new("platbook", now)?.save(dir, passphrase.as_deref())?;
        }
        let authority = Authority::open(dir, passphrase.as_deref())?;
        Ok(Provisioner {
            authority,
            now,
            days: args.days,
            renews_all: args.renew,
            revoked,
            issued: 0,
            kept: 0,
        })
    }

    /// Returns the SPIFFE ID of a holder.
    pub(crate) fn id_of(&self, role: Role, name: &str) -> String {
        self.authority.id_of(role, name)
    }

    /// Ensures that `dir` has a current certificate for the holder and its host names.
    pub(crate) fn provide(
        &mut self,
        dir: &Path,
        holder: &Holder<'_>,
        hosts: &[String],
    ) -> Result<()> {
        if !self.renews_all
            && self.valid(dir).is_some_and(|old| self.is_current(&old, holder, hosts))
        {
            self.kept += 1;
            return Ok(());
        }
        self.issued += 1;
        files::save(dir, &leaf::issue(&self.authority, holder, hosts, (self.now, self.days))?)
    }

    /// Returns the certificate in `dir` if a server would load it, and it trusts the same CAs.
    fn valid(&self, dir: &Path) -> Option<Certificate> {
        let read = |name: &str| fs::read(dir.join(name)).ok();
        let authorities = read("ca.crt").filter(|own| own == self.authority.bundle.as_bytes())?;
        let pem = Pem { certificate: read("tls.crt")?, key: read("tls.key")?, authorities };
        let chain = Certificate::read_all(&pem.certificate).ok()?;
        Identity::open(Source::memory(pem), IdentityUsage::Server).ok()?;
        chain.into_iter().next()
    }

    fn is_current(&self, old: &Certificate, holder: &Holder<'_>, hosts: &[String]) -> bool {
        let wanted: BTreeSet<&str> =
            hosts.iter().map(String::as_str).chain(leaf::LOOPBACK_HOSTS).collect();
        let named: BTreeSet<&str> = old.hosts.iter().map(String::as_str).collect();
        old.ids == [self.id_of(holder.role, holder.name)]
            && old.scope.as_deref() == holder.scope.as_ref().map(Scope::as_str)
            && named == wanted
            && self.now < old.begins + old.ends.saturating_sub(old.begins) / 3
            && !self.revoked.contains(&RevocationId::of_certificate(old))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_after_a_third_of_its_validity_period() {
        let dir = tempfile::tempdir().unwrap();
        let args = ProvisionerArgs::default();
        let mut ca = Provisioner::open(&dir.path().join("ca"), &args, Vec::new()).unwrap();
        for (days, issued) in [(0, 1), (29, 1), (2, 2)] {
            ca.now += days * 24 * 3_600;
            ca.provide(dir.path(), &Holder::of_role(Role::Client, "a"), &[]).unwrap();
            assert_eq!(ca.issued, issued);
        }
    }
}
