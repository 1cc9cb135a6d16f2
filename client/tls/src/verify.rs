//! Server certificate verification: by role for nodes, and by host name for all other servers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    ResolvesClientCert, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::identity::Identity;
use crate::keys::provider;
use crate::role::{PeerCertificate, Role, Roles};

/// Verifies a server's certificate chain against `roots`, without checking its host name.
pub(crate) fn check_server(
    roots: &RootCertStore,
    certificate: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, between, now, algorithms)
}

/// Implements the signature methods of [`ServerCertVerifier`] by delegating to another verifier.
macro_rules! signatures_by {
    ($self:ident, $other:expr) => {
        fn verify_tls12_signature(
            &$self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $other.verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &$self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $other.verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&$self) -> Vec<SignatureScheme> {
            $other.supported_verify_schemes()
        }
    };
}

/// Accepts any trusted certificate with the node role, regardless of its host name.
#[derive(Debug)]
pub(crate) struct NodeVerifier {
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) roles: Roles,
    /// Checks the signatures.
    pub(crate) by_name: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_server(&self.roots, certificate, between, now)?;
        let shown = PeerCertificate::read(certificate);
        let PeerCertificate { id, role, .. } =
            shown.ok_or(rustls::CertificateError::BadEncoding)?;
        match role.or_else(|| self.roles.load().get(&*id).copied()) {
            Some(Role::Node) => Ok(ServerCertVerified::assertion()),
            _ => Err(Error::General(format!(
                "the peer did not present a node certificate: its ID is `{id}`"
            ))),
        }
    }

    signatures_by!(self, self.by_name);
}

/// Presents and verifies certificates using an identity's current keys.
#[derive(Debug)]
pub(crate) struct CurrentKeys(pub(crate) Arc<Identity>);

impl ServerCertVerifier for CurrentKeys {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.keys().by_name.verify_server_cert(certificate, between, name, ocsp, now)
    }

    signatures_by!(self, self.0.keys().by_name);
}

impl ResolvesClientCert for CurrentKeys {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.keys().own.as_ref().map(|own| own.key.clone())
    }

    fn has_certs(&self) -> bool {
        self.0.keys().own.is_some()
    }
}
