//! The eras of a resume token, which follow it as `.~MARKS`.
//!
//! `MARKS` is the URL-safe base64 of a shard ID (varint) and an era (u32 LE) for each shard, and a
//! CRC32C (u32 LE). Clients of earlier releases ignore everything after the first dot. A position
//! without a mark is not checked, so a client that rebuilds a token can only lose protection.

use std::collections::BTreeMap;

use super::Era;
use crate::ShardId;
use crate::token::{Reader, TOKEN_BYTES_MAX, TokenError, from_base64, push_varint, to_base64};

const SEPARATOR: &str = ".~";
/// The space that is left for the [seal](crate::group::seal) of a consumer group.
const SEAL_BYTES: usize = 33;

/// The era of each shard that a token names.
pub type Marks = BTreeMap<ShardId, Era>;

/// Appends marks to an encoded token. They are omitted if the result would be too long.
pub fn with_marks(token: String, marks: &Marks) -> String {
    let mut bytes = Vec::new();
    for (shard, era) in marks {
        push_varint(&mut bytes, u64::from(shard.0));
        bytes.extend_from_slice(&era.0.to_le_bytes());
    }
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    let marked = format!("{token}{SEPARATOR}{}", to_base64(&bytes));
    if marks.is_empty() || marked.len() + SEAL_BYTES > TOKEN_BYTES_MAX { token } else { marked }
}

/// Returns the marks of a token, which may be sealed.
pub fn marks_of(text: &str) -> Result<Marks, TokenError> {
    let Some((_, rest)) = text.split_once(SEPARATOR) else { return Ok(Marks::new()) };
    decode(rest.split_once('.').map_or(rest, |(marks, _seal)| marks))
}

/// Validates the marks of an unsealed token, and returns the text before them.
pub(crate) fn without_marks(text: &str) -> Result<&str, TokenError> {
    let Some((token, marks)) = text.split_once(SEPARATOR) else { return Ok(text) };
    decode(marks).map(|_| token)
}

fn decode(text: &str) -> Result<Marks, TokenError> {
    let damaged = |reason| TokenError::Damaged { reason };
    let bytes = from_base64(text)?;
    let (content, checksum) = bytes.split_last_chunk().ok_or(damaged("it is truncated"))?;
    if content.is_empty() || crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return Err(damaged("checksum mismatch"));
    }
    let mut reader = Reader { rest: content };
    let mut marks = Marks::new();
    while !reader.rest.is_empty() {
        let shard = u32::try_from(reader.varint()?).or(Err(damaged("a shard id is too large")))?;
        let (era, rest) = reader.rest.split_first_chunk().ok_or(damaged("it is truncated"))?;
        marks.insert(ShardId(shard), Era(u32::from_le_bytes(*era)));
        reader.rest = rest;
    }
    Ok(marks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seq;
    use crate::group::seal::{Sealed, seal};
    use crate::map::ClusterId;
    use crate::token::{Position, Token};

    fn token() -> Token {
        let shards = [(ShardId(1), Position::Follow { seq: Seq(4) })].into();
        Token { cluster: ClusterId(7), incarnation: 1, epoch: 1, shards }
    }

    fn marks() -> Marks {
        [(ShardId(1), Era(0x0403_0201)), (ShardId(300), Era(0))].into()
    }

    #[test]
    fn marks_match_their_golden_text() {
        assert_eq!(with_marks("T".into(), &marks()), "T.~AQECAwSsAgAAAAAu8-5e");
        assert_eq!(with_marks("T".into(), &Marks::new()), "T");
    }

    #[test]
    fn marked_tokens_decode_and_can_be_sealed() {
        let marked = with_marks(token().encode().unwrap(), &marks());
        assert_eq!(Token::decode(&marked), Ok(token()));
        assert!(Sealed::parse(&marked).is_err(), "marks are not a seal");
        let sealed = seal(&marked, 3, &[7; 32]).unwrap();
        assert_eq!(sealed.len(), marked.len() + SEAL_BYTES);
        assert_eq!(Sealed::parse(&sealed).unwrap().token, marked);
        assert_eq!((marks_of(&marked), marks_of(&sealed)), (Ok(marks()), Ok(marks())));
        assert_eq!(marks_of(&token().encode().unwrap()), Ok(Marks::new()));
    }

    #[test]
    fn truncated_marks_are_corrupt_instead_of_naming_another_history() {
        let plain = token().encode().unwrap();
        let marked = with_marks(plain.clone(), &marks());
        for cut in plain.len() + 1..marked.len() {
            let decoded = Token::decode(&marked[..cut]);
            assert!(matches!(decoded, Err(TokenError::Damaged { .. })), "cut at {cut}");
        }
    }

    #[test]
    fn marks_are_omitted_from_a_token_without_room_for_them() {
        let long = "A".repeat(TOKEN_BYTES_MAX - SEAL_BYTES - 1);
        assert_eq!(with_marks(long.clone(), &marks()), long);
    }
}
