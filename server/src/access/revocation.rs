//! Revocation of a subject, or of a single token or certificate.

use std::collections::HashSet;
use std::fmt;

use platbook_tls::Certificate;
use serde::Deserialize;

/// Identifies one token or certificate key without revealing it.
///
/// The hash excludes the signature. Anyone can turn an ECDSA signature into a second valid one, so
/// a hash of the whole credential would not identify it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct RevocationId(u64);

impl RevocationId {
    /// Returns the ID of a certificate, which all certificates for the same key share.
    pub fn of_certificate(certificate: &Certificate) -> RevocationId {
        RevocationId::hash(&certificate.public_key)
    }

    /// Returns the ID of a JWT from any issuer.
    pub fn of_token(token: &str) -> RevocationId {
        let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
        RevocationId::hash(signed.as_bytes())
    }

    fn hash(bytes: &[u8]) -> RevocationId {
        let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
        let first = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        RevocationId(u64::from_be_bytes(*first))
    }
}

impl fmt::Display for RevocationId {
    // The prefix keeps a certificate's fingerprint from being accepted in its place.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r-{:016x}", self.0)
    }
}

impl TryFrom<String> for RevocationId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<RevocationId, &'static str> {
        let digits = text.strip_prefix("r-").filter(|digits| digits.len() == 16);
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.map(RevocationId).ok_or("a revocation ID is `r-` and 16 hexadecimal digits")
    }
}

/// The `[revoked]` table of the access file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Revoked {
    subjects: HashSet<String>,
    ids: HashSet<RevocationId>,
}

impl Revoked {
    /// Returns whether a credential or its subject is revoked.
    pub(crate) fn contains(&self, subject: &str, id: Option<RevocationId>) -> bool {
        self.subjects.contains(subject) || id.is_some_and(|id| self.ids.contains(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_revoked_with_any_signature_and_its_replacement_is_not() {
        let id = RevocationId::of_token("head.claims.one");
        let revoked: Revoked = toml::from_str(&format!("ids = [\"{id}\"]")).unwrap();
        assert!(revoked.contains("a", Some(RevocationId::of_token("head.claims.two"))));
        assert!(!revoked.contains("a", Some(RevocationId::of_token("head.later.one"))));
    }

    #[test]
    fn a_fingerprint_or_a_truncated_id_is_rejected() {
        for text in ["0123456789abcdef", "r-0123456789abcde", "r-0123456789abcdeg"] {
            assert!(RevocationId::try_from(text.to_string()).is_err(), "{text}");
        }
    }
}
