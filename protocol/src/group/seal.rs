//! Sealed resume tokens (`TOKEN.SEAL`), which prove that a position was delivered to a group.
//!
//! Only delivered positions may be acknowledged. Otherwise a consumer that confused or fabricated a
//! position would silently skip changes.
//!
//! The seal is the URL-safe base64 of the generation (u64 LE) and a MAC. The MAC is the first 16
//! bytes of the BLAKE3 hash of the generation and token, keyed with the group's secret.

use crate::token::{TOKEN_BYTES_MAX, TokenError, from_base64, to_base64};

const SEPARATOR: char = '.';
const MAC_BYTES: usize = 16;

/// A parsed but unverified sealed token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealed<'a> {
    /// The token.
    pub token: &'a str,
    /// The generation that received the token, provided that the seal is valid.
    pub generation: u64,
    mac: [u8; MAC_BYTES],
}

/// Seals a token for a member of `generation`. Fails only if the result is too long.
pub fn seal(token: &str, generation: u64, secret: &[u8; 32]) -> Result<String, TokenError> {
    let seal = [&generation.to_le_bytes()[..], &mac(token, generation, secret)].concat();
    let text = format!("{token}{SEPARATOR}{}", to_base64(&seal));
    match text.len() <= TOKEN_BYTES_MAX {
        true => Ok(text),
        false => Err(TokenError::TooLong { bytes: text.len() }),
    }
}

impl<'a> Sealed<'a> {
    /// Parses the output of [`seal`].
    pub fn parse(text: &'a str) -> Result<Sealed<'a>, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong { bytes: text.len() });
        }
        let damaged = |reason| TokenError::Damaged { reason };
        let (token, seal) =
            text.rsplit_once(SEPARATOR).ok_or(damaged("it was not issued to a group"))?;
        let seal = from_base64(seal)?;
        let (generation, mac) = seal.split_first_chunk().ok_or(damaged("its seal is too short"))?;
        let mac = mac.try_into().map_err(|_| damaged("its seal has the wrong length"))?;
        Ok(Sealed { token, generation: u64::from_le_bytes(*generation), mac })
    }

    /// Verifies the seal with a group's secret.
    pub fn is_of(&self, secret: &[u8; 32]) -> bool {
        // Unlike arrays, BLAKE3 hashes are compared in constant time.
        blake3::hash(&self.mac) == blake3::hash(&mac(self.token, self.generation, secret))
    }
}

fn mac(token: &str, generation: u64, secret: &[u8; 32]) -> [u8; MAC_BYTES] {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(&generation.to_le_bytes()).update(token.as_bytes());
    *hasher.finalize().as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sealed_tokens_match_the_released_format() {
        let sealed = seal("TOKEN", 300, &[7; 32]).expect("short");
        assert_eq!(sealed, "TOKEN.LAEAAAAAAAB6OoCbedZCVRp1QFiobydo");
        let parsed = Sealed::parse(&sealed).expect("whole");
        assert_eq!((parsed.token, parsed.generation), ("TOKEN", 300));
        assert!(parsed.is_of(&[7; 32]) && !parsed.is_of(&[8; 32]));
    }

    #[test]
    fn a_token_that_was_not_issued_to_the_group_is_recognised() {
        for text in ["", "TOKEN", "TOKEN.", "TOKEN.AAAA", "TOKEN.=", "."] {
            assert!(matches!(Sealed::parse(text), Err(TokenError::Damaged { .. })), "{text}");
        }
        let long = "A".repeat(TOKEN_BYTES_MAX);
        assert!(matches!(seal(&long, 1, &[0; 32]), Err(TokenError::TooLong { .. })));
        assert!(matches!(Sealed::parse(&(long + ".")), Err(TokenError::TooLong { .. })));
    }

    proptest! {
        #[test]
        fn modified_tokens_fail_verification(text: String, at: prop::sample::Index) {
            let secret = [3; 32];
            prop_assert!(!Sealed::parse(&text).is_ok_and(|sealed| sealed.is_of(&secret)));
            let mut bytes = seal("SOMETOKEN", 5, &secret).expect("short").into_bytes();
            let bit = at.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(flipped) = String::from_utf8(bytes) {
                let is_believed = Sealed::parse(&flipped).is_ok_and(|sealed| sealed.is_of(&secret));
                prop_assert!(!is_believed, "{}", flipped);
            }
        }
    }
}
