//! Encrypts a file under a recovery key: a header, a random nonce and ChaCha20-Poly1305.
//!
//! The key is random and never chosen by a person, so it needs no slow derivation.

use anyhow::{Context, Result};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

/// Names the format level, and is authenticated with the contents.
const HEADER: &[u8] = b"platbook configuration 1\n";

fn cipher(key: &str) -> LessSafeKey {
    // A key may have been typed in from paper.
    let key: String = key.chars().filter(char::is_ascii_alphanumeric).collect();
    let key = digest(&SHA256, key.to_ascii_lowercase().as_bytes());
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).expect("it has 32 bytes"))
}

pub(super) fn seal(key: &str, mut contents: Vec<u8>) -> Vec<u8> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let unique = Nonce::assume_unique_for_key(nonce);
    let sealed = cipher(key).seal_in_place_append_tag(unique, Aad::from(HEADER), &mut contents);
    sealed.expect("the contents are far below the cipher's limit");
    [HEADER, &nonce, &contents].concat()
}

pub(super) fn open(key: &str, sealed: &[u8]) -> Result<Vec<u8>> {
    let parts = sealed.strip_prefix(HEADER).and_then(<[u8]>::split_first_chunk);
    let (nonce, rest) = parts.context("the configuration is damaged or of a later release")?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let mut rest = rest.to_vec();
    let opened = cipher(key).open_in_place(nonce, Aad::from(HEADER), &mut rest).ok();
    Ok(opened.context("the recovery key is wrong, or the configuration is damaged")?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_opens_and_only_with_its_key() {
        let sealed = seal("ab12-cd34", b"password".to_vec());
        assert!(sealed.windows(8).all(|bytes| bytes != b"password"));
        assert_eq!(open("AB12 CD34\r\n", &sealed).unwrap(), b"password");
        assert!(open("ab12-cd35", &sealed).is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(open("ab12-cd34", &changed).is_err());
            assert!(open("ab12-cd34", &sealed[..at]).is_err());
        }
    }
}
