//! X.509 certificate parsing.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// The prefix of a SPIFFE ID.
const SPIFFE: &str = "spiffe://";
/// The prefix of each permission in a scope.
pub const SCOPE_PREFIX: &str = "platbook:";

/// A parsed certificate. Parsing does not verify its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The DER encoding.
    pub der: CertificateDer<'static>,
    /// The first 8 bytes of its SHA-256 hash, in hexadecimal.
    pub fingerprint: String,
    /// The public key. For an elliptic curve key, this is the uncompressed point.
    pub public_key: Vec<u8>,
    /// The SPIFFE IDs. A process certificate has exactly one.
    pub ids: Vec<String>,
    /// The permissions that it was issued with, such as `platbook:read platbook:follow`. They are
    /// the subject's organizational unit.
    pub scope: Option<String>,
    /// The DNS names and IP addresses for which it is valid.
    pub hosts: Vec<String>,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub begins: u64,
    /// The expiry time, in seconds since the Unix epoch.
    pub ends: u64,
}

impl Certificate {
    /// Parses every certificate in PEM data.
    pub fn read_all(pem: &[u8]) -> Result<Vec<Certificate>, String> {
        let found = CertificateDer::pem_slice_iter(pem);
        found.map(|der| Certificate::read(der.map_err(|error| error.to_string())?)).collect()
    }

    /// Parses a DER-encoded certificate.
    pub(crate) fn read(der: CertificateDer<'static>) -> Result<Certificate, String> {
        let damaged = |error: x509_cert::der::Error| error.to_string();
        let read = x509_cert::Certificate::from_der(&der).map_err(damaged)?;
        let read = read.tbs_certificate();
        let names = read.get_extension::<SubjectAltName>().map_err(damaged)?;
        let (mut ids, mut hosts) = (Vec::new(), Vec::new());
        for name in names.into_iter().flat_map(|(_, names)| names.0) {
            match name {
                GeneralName::UniformResourceIdentifier(id) if id.as_str().starts_with(SPIFFE) => {
                    ids.push(id.to_string());
                }
                GeneralName::DnsName(host) => hosts.push(host.to_string()),
                GeneralName::IpAddress(bytes) => hosts.extend(address(bytes.as_bytes())),
                _ => {}
            }
        }
        // Another CA may put anything in this attribute, in any encoding.
        let unit = read.subject().organization_unit().ok().flatten();
        let scope = unit.map(String::from).filter(|unit| unit.starts_with(SCOPE_PREFIX));
        let hash = ring::digest::digest(&ring::digest::SHA256, &der);
        let validity = read.validity();
        Ok(Certificate {
            fingerprint: hex::encode(&hash.as_ref()[..8]),
            public_key: read.subject_public_key_info().subject_public_key.raw_bytes().to_vec(),
            begins: validity.not_before.to_unix_duration().as_secs(),
            ends: validity.not_after.to_unix_duration().as_secs(),
            ids,
            scope,
            hosts,
            der,
        })
    }
}

fn address(bytes: &[u8]) -> Option<String> {
    let address: IpAddr = match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok()?.into(),
        16 => <[u8; 16]>::try_from(bytes).ok()?.into(),
        _ => return None,
    };
    Some(address.to_string())
}
