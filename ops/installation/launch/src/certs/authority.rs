//! A certificate authority (CA): a trusted root certificate and its signing key.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use pkcs8::{EncryptedPrivateKeyInfoRef, LineEnding, PrivateKeyInfoRef, SecretDocument};
use platbook_tls::{Certificate, Role};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{AUTHORITY_DAYS, files, leaf};

const CERTIFICATE: &str = "ca.crt";
const KEY: &str = "ca.key";
/// The label of an encrypted key in PEM (RFC 7468, section 11).
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";

/// A CA, including its private key.
pub(super) struct Authority {
    /// The CA certificate in PEM format, optionally followed by other trusted certificates.
    pub(super) bundle: String,
    pub(super) issuer: Issuer<'static, KeyPair>,
    domain: String,
}

impl Authority {
    /// Creates a CA that is valid from `now` (Unix seconds).
    pub(super) fn new(domain: &str, now: u64) -> anyhow::Result<Authority> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._".contains(c);
        ensure!(
            !domain.is_empty() && domain.chars().all(is_plain),
            "invalid --domain {domain:?}: use only a-z, 0-9, `-`, `.` and `_`"
        );
        // Bearer tokens are signed with ES256, which requires this curve.
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, "Platbook");
        // The name must be unique: verifiers look up issuers by name, and would otherwise check
        // signatures against the wrong CA.
        let name = format!("{domain} authority {now} {:08x}", xxh3_64(key.public_key_raw()) as u32);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![SanType::URI(format!("spiffe://{domain}").try_into()?)];
        leaf::set_validity(&mut params, now, AUTHORITY_DAYS);
        let bundle = params.self_signed(&key)?.pem();
        Ok(Authority { bundle, issuer: Issuer::new(params, key), domain: domain.to_string() })
    }

    /// Writes the key and certificate to `dir`, failing if either file exists.
    pub(super) fn save(&self, dir: &Path, passphrase: Option<&str>) -> anyhow::Result<()> {
        let key = self.issuer.key().serialize_pem();
        let key = match passphrase {
            Some(passphrase) => encrypt(self.key_der(), passphrase)?,
            None => key,
        };
        // Write the key first, so that an existing CA is detected before anything changes.
        files::create(&dir.join(KEY), key.as_bytes(), 0o600)?;
        files::create(&dir.join(CERTIFICATE), self.bundle.as_bytes(), 0o644)
    }

    /// Loads a CA from `dir`.
    pub(super) fn open(dir: &Path, passphrase: Option<&str>) -> anyhow::Result<Authority> {
        let bundle = files::read(&dir.join(CERTIFICATE))?;
        let path = dir.join(KEY);
        let key = files::read(&path)?;
        let key = match (key.contains(ENCRYPTED), passphrase) {
            (false, _) => KeyPair::from_pem(&key)?,
            (true, Some(passphrase)) => KeyPair::try_from(decrypt(&key, passphrase)?.as_bytes())?,
            (true, None) => {
                return Err(anyhow!("{} is encrypted; pass --passphrase-file", path.display()));
            }
        };
        let own = certificate_of(&bundle, &key)
            .with_context(|| format!("no certificate in {} matches the CA key", dir.display()))?;
        let domain = own.ids.first().and_then(|id| id.strip_prefix("spiffe://"));
        let domain = domain.unwrap_or("platbook").to_string();
        let issuer = Issuer::from_ca_cert_der(&own.der, key)?;
        Ok(Authority { bundle, issuer, domain })
    }

    /// The SPIFFE id of a certificate.
    pub(super) fn id_of(&self, role: Role, name: &str) -> String {
        format!("spiffe://{}/platbook/{role}/{name}", self.domain)
    }

    /// The private key, in PKCS #8.
    pub(super) fn key_der(&self) -> &[u8] {
        self.issuer.key().serialized_der()
    }

    /// Returns the key ID that routers use to look up the CA's public key.
    pub(super) fn key_id(&self) -> anyhow::Result<String> {
        let own = certificate_of(&self.bundle, self.issuer.key());
        own.map(|own| own.fingerprint).context("the CA certificate does not match its key")
    }
}

/// The certificate in `bundle` that belongs to `key`.
fn certificate_of(bundle: &str, key: &KeyPair) -> Option<Certificate> {
    let all = Certificate::read_all(bundle.as_bytes()).ok()?;
    all.into_iter().find(|one| one.public_key == key.public_key_raw())
}

fn encrypt(key: &[u8], passphrase: &str) -> anyhow::Result<String> {
    let key = PrivateKeyInfoRef::try_from(key).map_err(|error| anyhow!("{error}"))?;
    let encrypted = key.encrypt(passphrase).map_err(|error| anyhow!("{error}"))?;
    let pem = encrypted.to_pem(ENCRYPTED, LineEnding::LF).map_err(|error| anyhow!("{error}"))?;
    Ok(pem.to_string())
}

fn decrypt(pem: &str, passphrase: &str) -> anyhow::Result<SecretDocument> {
    let (_, document) = SecretDocument::from_pem(pem).map_err(|error| anyhow!("{error}"))?;
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(document.as_bytes());
    let encrypted = encrypted.map_err(|error| anyhow!("{error}"))?;
    encrypted.decrypt(passphrase).map_err(|_| anyhow!("cannot decrypt {KEY}: wrong passphrase"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cas_created_in_the_same_second_have_different_names() {
        let name = || {
            let authority = Authority::new("platbook", 5).expect("the domain is valid");
            let own = certificate_of(&authority.bundle, authority.issuer.key());
            let text = String::from_utf8_lossy(&own.expect("its certificate").der).into_owned();
            let name = text.split_once("platbook authority 5 ").expect("the CA has a name").1;
            name.chars().take(8).collect::<String>()
        };
        assert_ne!(name(), name());
    }
}
