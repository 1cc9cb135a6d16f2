//! Asks the authority when to renew a certificate (ARI, RFC 9773). This is how a server learns that
//! its certificate is revoked.
//!
//! The request needs no account, so it also works if the saved one is lost.

use anyhow::{Context, Result, ensure};
use instant_acme::CertificateIdentifier;
use platbook_parser::parse_time;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, Der};
use serde::Deserialize;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::AuthorityKeyIdentifier;

use super::transport::Transport;
use crate::certificates::Validity;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    renewal_info: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RenewalInfo {
    suggested_window: Window,
}

#[derive(Deserialize)]
struct Window {
    start: String,
    end: String,
}

/// Returns the authority's name for the first certificate in `pem`, if it names its issuer's key.
pub(super) fn identifier(pem: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(pem).ok()?;
    let certificate = x509_cert::Certificate::from_der(&der).ok()?;
    let certificate = certificate.tbs_certificate();
    let (_, issuer) = certificate.get_extension::<AuthorityKeyIdentifier>().ok()??;
    let key = issuer.key_identifier?;
    let serial = Der::from_slice(certificate.serial_number().as_bytes());
    Some(CertificateIdentifier::new(Der::from_slice(key.as_bytes()), serial).into_owned())
}

/// Returns the period in which to renew, or `None` if the authority makes no suggestions.
pub(super) async fn fetch(
    transport: &Transport,
    directory: &str,
    certificate: &CertificateIdentifier<'_>,
) -> Result<Option<Validity>> {
    let Some(url) = transport.get::<Directory>(directory).await?.renewal_info else {
        return Ok(None);
    };
    let url = format!("{}/{certificate}", url.trim_end_matches('/'));
    transport.get::<RenewalInfo>(&url).await?.suggested_window.parse().map(Some)
}

impl Window {
    fn parse(&self) -> Result<Validity> {
        let Window { start, end } = self;
        let ms = |text: &str| parse_time(text).with_context(|| format!("invalid time {text:?}"));
        let begins = ms(start)?.0;
        let ends = ms(end)?.0;
        ensure!(begins < ends, "the window from {start} to {end} is empty");
        Ok(Validity { begins: begins / 1_000, ends: ends / 1_000 })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};

    use super::*;

    #[test]
    fn a_serial_number_keeps_its_leading_zero_in_the_identifier() {
        let mut params = CertificateParams::default();
        params.serial_number = Some(0x8765_4321.into());
        params.key_identifier_method = KeyIdMethod::PreSpecified(vec![0xfb, 0xff]);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().unwrap();
        let pem = key.serialize_pem() + &params.self_signed(&key).unwrap().pem();
        // These are the bytes FB FF and 00 87 65 43 21, in base64url without padding.
        assert_eq!(identifier(pem.as_bytes()).unwrap().to_string(), "-_8.AIdlQyE");
        assert!(identifier(b"").is_none());
    }

    #[test]
    fn a_window_needs_two_times_in_order() {
        let parse = |start: &str, end: &str| {
            let window = Window { start: start.into(), end: end.into() }.parse().ok()?;
            Some((window.begins, window.ends))
        };
        let [early, late] = ["2027-01-01T00:00:00Z", "2027-01-01T01:01:00.123456789+01:00"];
        assert_eq!(parse(early, late), Some((1_798_761_600, 1_798_761_660)));
        assert_eq!([parse(late, early), parse(early, early), parse(early, "soon")], [None; 3]);
    }
}
