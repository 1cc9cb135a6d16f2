//! Builds the server and client TLS configurations from the certificate, key and CA files.

use std::sync::Arc;

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::role::{PeerCertificate, Roles};
use crate::source::{AUTHORITIES, CERTIFICATE, IdentityUsage, KEY, Pem, Source};
use crate::verify::{self, NodeVerifier};

/// The ALPN protocols (RFC 7301) in order of preference.
const HTTP: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A certificate with its key.
pub(crate) struct LocalCertificate {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) certificate: PeerCertificate,
    /// The configuration for accepting connections.
    pub(crate) server: Arc<ServerConfig>,
    /// The configuration for connecting to nodes.
    pub(crate) to_nodes: Arc<ClientConfig>,
}

/// A parsed and validated snapshot of the three files.
pub(crate) struct Keys {
    pub(crate) pem: Pem,
    pub(crate) own: Option<LocalCertificate>,
    pub(crate) authorities: Vec<Certificate>,
    pub(crate) roots: Arc<RootCertStore>,
    /// Checks a server's chain and name.
    pub(crate) by_name: Arc<WebPkiServerVerifier>,
}

#[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

impl Keys {
    /// Parses the files and validates the key, the validity period and the chain.
    pub(crate) fn try_new(
        pem: Pem,
        source: &Source,
        wanted: IdentityUsage,
        roles: &Roles,
    ) -> Result<Keys, TlsError> {
        let place = source.place(AUTHORITIES);
        let unusable = |place: &str, reason: String| {
            let place = place.to_string();
            TlsError::Unusable { place, reason }
        };
        let (mut roots, mut authorities) = (RootCertStore::empty(), Vec::new());
        for certificate in certificates(&pem.authorities, &place)? {
            authorities
                .push(Certificate::read(certificate.clone()).map_err(|why| unusable(&place, why))?);
            roots.add(certificate).map_err(|error| unusable(&place, error.to_string()))?;
        }
        let roots = Arc::new(roots);
        let by_name = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider());
        let by_name = by_name.build().map_err(|error| unusable(&place, error.to_string()))?;
        let own = match pem.certificate.is_empty() {
            true => None,
            false => Some(own(&pem, source, wanted, &by_name, &roots, roles)?),
        };
        Ok(Keys { pem, own, authorities, roots, by_name })
    }
}

fn own(
    pem: &Pem,
    source: &Source,
    wanted: IdentityUsage,
    by_name: &Arc<WebPkiServerVerifier>,
    roots: &Arc<RootCertStore>,
    roles: &Roles,
) -> Result<LocalCertificate, TlsError> {
    let (place, key_place) = (source.place(CERTIFICATE), source.place(KEY));
    let unusable = |error: rustls::Error| {
        let reason = match error {
            rustls::Error::InconsistentKeys(_) => {
                format!("private key {key_place} does not match the certificate")
            }
            other => format!("{other} (verified against the CAs in {})", source.place(AUTHORITIES)),
        };
        TlsError::Unusable { place: place.clone(), reason }
    };
    let chain = certificates(&pem.certificate, &place)?;
    let key = PrivateKeyDer::from_pem_slice(&pem.key)
        .map_err(|_| TlsError::Empty { place: key_place.clone(), what: "unencrypted key" })?;
    let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| unusable(rustls::Error::General(error.to_string())))?;
    check_chain(&chain, roots, &clients, wanted).map_err(unusable)?;
    let certificate = PeerCertificate::read(&chain[0])
        .ok_or_else(|| unusable(rustls::Error::General("malformed certificate".to_string())))?;
    let key = Arc::new(CertifiedKey::from_der(chain, key, &provider()).map_err(unusable)?);
    let single = || Arc::new(SingleCertAndKey::from(key.clone()));
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(single());
    server.alpn_protocols = HTTP.map(<[u8]>::to_vec).to_vec();
    // A resumed session would skip the check of certificates.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let (roots, roles, by_name) = (roots.clone(), roles.clone(), by_name.clone());
    let mut to_nodes = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NodeVerifier { roots, roles, by_name }))
        .with_client_cert_resolver(single());
    to_nodes.alpn_protocols = vec![HTTP[0].to_vec()];
    to_nodes.resumption = Resumption::disabled();
    to_nodes.enable_sni = false;
    Ok(LocalCertificate { key, certificate, server: server.into(), to_nodes: to_nodes.into() })
}

/// Verifies our own certificate as a peer would.
fn check_chain(
    chain: &[CertificateDer<'static>],
    roots: &RootCertStore,
    clients: &Arc<dyn ClientCertVerifier>,
    wanted: IdentityUsage,
) -> Result<(), rustls::Error> {
    let now = UnixTime::now();
    clients.verify_client_cert(&chain[0], &chain[1..], now)?;
    match wanted {
        IdentityUsage::Client => Ok(()),
        IdentityUsage::Server => verify::check_server(roots, &chain[0], &chain[1..], now),
    }
}

fn certificates(pem: &[u8], place: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let place = place.to_string();
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Err(error) => Err(TlsError::Unusable { place, reason: error.to_string() }),
        Ok(found) if found.is_empty() => Err(TlsError::Empty { place, what: "certificate" }),
        Ok(found) => Ok(found),
    }
}
