//! The certificates that the public port presents. They are replaced without a restart.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, anyhow, ensure};
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;
use platbook_tls::Certificate;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

/// The protocol in which an authority validates the domain (RFC 8737).
pub(crate) const ACME: &[u8] = b"acme-tls/1";
pub(crate) const POSTGRESQL: &[u8] = b"postgresql";

#[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The period in which a certificate is valid, in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) begins: u64,
    pub(crate) ends: u64,
}

impl Validity {
    pub(crate) fn seconds(self) -> u64 {
        self.ends.saturating_sub(self.begins)
    }
}

#[derive(Debug, Default)]
struct Keys {
    site: Option<Arc<CertifiedKey>>,
    challenge: Option<Arc<CertifiedKey>>,
}

/// The current certificate, and any that answers an authority's challenge.
#[derive(Debug, Default)]
pub struct Certificates {
    keys: Mutex<Keys>,
    /// Why the certificate is missing or has not been renewed.
    pub(crate) error: LastError,
}

impl Certificates {
    /// Presents a PEM chain from now on. If it does not fit `key` and `host`, the last one stays.
    pub(crate) fn install(&self, chain: &[u8], key: &[u8], host: &str) -> Result<Validity> {
        let chain = Certificate::read_all(chain).map_err(|error| anyhow!(error))?;
        let leaf = chain.first().context("found no PEM certificate")?;
        let parsed = ParsedCertificate::try_from(&leaf.der)?;
        ensure!(
            rustls::client::verify_server_name(&parsed, &ServerName::try_from(host)?).is_ok(),
            "the certificate is for {:?}, not for {host}",
            leaf.hosts
        );
        let validity = Validity { begins: leaf.begins, ends: leaf.ends };
        let key = PrivateKeyDer::from_pem_slice(key).ok();
        let key = key.context("found no unencrypted PEM private key")?;
        let chain = chain.into_iter().map(|certificate| certificate.der).collect();
        let site = CertifiedKey::from_der(chain, key, &provider());
        let site = site.context("the private key does not fit the certificate")?;
        self.keys().site = Some(Arc::new(site));
        Ok(validity)
    }

    pub(crate) fn set_challenge(&self, challenge: Option<CertifiedKey>) {
        self.keys().challenge = challenge.map(Arc::new);
    }

    pub(crate) fn acceptor(self: Arc<Self>) -> TlsAcceptor {
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default protocol versions")
            .with_no_client_auth()
            .with_cert_resolver(self);
        let protocols = [ACME, POSTGRESQL, b"h2", b"http/1.1", b"http/1.0"];
        config.alpn_protocols = protocols.map(<[u8]>::to_vec).into();
        Arc::new(config).into()
    }

    /// Reports whether the certificate is failing.
    pub fn write_metrics(&self, page: &mut Page) {
        self.error.write(page, "platbook_console_certificate_failing");
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_validation = hello.alpn().is_some_and(|mut all| all.any(|name| name == ACME));
        if is_validation { self.keys().challenge.clone() } else { self.keys().site.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chain_that_fits_the_host_and_the_key_replaces_the_certificate() {
        let issue = || rcgen::generate_simple_self_signed(["*.homes.example".to_string()]).unwrap();
        let [first, second] = [issue(), issue()];
        let certificates = Certificates::default();
        let install = |chain: String, key: &rcgen::KeyPair, host| {
            certificates.install(chain.as_bytes(), key.serialize_pem().as_bytes(), host)
        };
        install(first.cert.pem(), &first.signing_key, "a.homes.example").unwrap();
        for (chain, key, host, cause) in [
            (second.cert.pem(), &first.signing_key, "a.homes.example", "does not fit"),
            (second.cert.pem(), &second.signing_key, "other.example", "not for other.example"),
            (String::new(), &second.signing_key, "a.homes.example", "no PEM certificate"),
        ] {
            assert!(install(chain, key, host).unwrap_err().to_string().contains(cause), "{cause}");
        }
        assert_eq!(&certificates.keys().site.as_ref().unwrap().cert[0], first.cert.der());
    }
}
