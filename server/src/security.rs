//! The TLS and authentication settings of a server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use platbook_tls::{Dialer, Identity, IdentityUsage, Source};

use crate::access::credentials::Access;
use crate::access::refusal::Refusals;
use crate::clock::Clock;
use crate::error::{AccessError, ListenError};
use crate::last_error::LastError;
use crate::metrics::Page;

/// The security-related flags of a server.
#[derive(Clone, Debug, Default)]
pub struct SecurityFlags {
    /// `--tls`: the source of the server's certificate.
    pub tls: Option<Source>,
    /// `--access`: the path of the access file.
    pub access: Option<PathBuf>,
    /// `--auth`: require credentials from local clients as well.
    pub auth: bool,
    /// `--insecure`: allow remote clients without TLS or credentials.
    pub insecure: bool,
    /// `--audit all`: include reads in the audit log.
    pub audit_reads: bool,
}

/// The loaded certificates and access rules of a server. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) access: Option<Arc<Access>>,
    pub(crate) auth: bool,
    pub(crate) insecure: bool,
    pub(crate) audit_reads: bool,
    pub(crate) refusals: Arc<Refusals>,
}

impl SecurityFlags {
    /// Loads the certificates and the access file.
    pub fn open(self, clock: Clock) -> Result<Security, AccessError> {
        let SecurityFlags { tls, access, auth, insecure, audit_reads } = self;
        if auth && tls.is_none() && access.is_none() {
            return Err(AccessError::NoCredentials);
        }
        let identity =
            tls.map(|source| Identity::open(source, IdentityUsage::Server)).transpose()?;
        let access = match (&identity, &access) {
            (None, None) => None,
            (_, file) => Some(Access::open(file.as_deref(), identity.clone(), clock)?),
        };
        Ok(Security { identity, access, auth, insecure, audit_reads, refusals: Arc::default() })
    }
}

impl Security {
    /// Returns settings without TLS or authentication. Non-loopback addresses require `insecure`.
    pub fn plain(insecure: bool) -> Security {
        Security { insecure, ..Security::default() }
    }

    /// Fails if listening on `address` would serve remote clients in plaintext unasked.
    pub(crate) fn check_address(&self, address: SocketAddr) -> Result<(), ListenError> {
        let is_allowed = address.ip().is_loopback() || self.identity.is_some() || self.insecure;
        if is_allowed { Ok(()) } else { Err(ListenError::NotLoopback { address }) }
    }

    /// Returns a dialer that connects to nodes with this process's certificate.
    pub fn dialer(&self) -> Dialer {
        Dialer::new(self.identity.clone(), self.insecure)
    }

    /// Adds the TLS and access control metrics to `page`.
    pub fn write_metrics(&self, page: &mut Page) {
        if let Some(identity) = &self.identity {
            let ends = identity.ends_in_seconds().unwrap_or_default();
            page.put("platbook_tls_certificate_ends_seconds", ends);
            page.put("platbook_tls_renewals_total", identity.renewals());
            page.put("platbook_tls_renewal_failures_total", identity.failures());
            let rejection = LastError::default();
            if let Some(error) = identity.rejection() {
                rejection.set(&error);
            }
            rejection.write(page, "platbook_tls_files_rejected");
            for authority in identity.authorities() {
                page.put_labelled("platbook_tls_authority", &[("id", &authority.fingerprint)], 1);
            }
        }
        if let Some(access) = &self.access {
            access.write_metrics(page);
            self.refusals.write(page);
        }
    }
}
