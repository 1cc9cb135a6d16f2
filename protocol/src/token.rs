//! Resume tokens, which record a consumer's position in the change stream. They are opaque to users
//! and valid on any replica.
//!
//! A token is the unpadded URL-safe base64 (RFC 4648 section 5) encoding of:
//! ```text
//! version u8 = 1
//! cluster u128 LE
//! incarnation varint, map epoch varint, number of shards varint
//! each shard, ids rising:
//!   id varint (the first as it is, then less one and less the id before)
//!   phase u8: 1 follow, 2 state, 3 catch-up
//!   catch-up only: after varint
//!   seq varint
//!   state and catch-up only: cursor length varint, cursor
//! CRC32C u32 LE over all before
//! ```
//! Varints are unsigned LEB128 in shortest form, so the encoding is canonical. Every version starts
//! with the version byte and ends with the checksum, which distinguishes a corrupt token from a
//! newer one. From format level 6 on, routers append the eras of the positions, which identify
//! their history (`history/marks.rs`).

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bincode::{Decode, Encode};

use crate::history::marks::without_marks;
use crate::map::ClusterId;
use crate::planted::Bug;
use crate::problem::Code;
use crate::{Seq, ShardId};

/// Maximum length of an encoded token, which must fit in headers and URLs.
pub const TOKEN_BYTES_MAX: usize = 8_191;
/// Splitting stops at this many shards, because a token holds a position for each.
pub const SHARDS_MAX: usize = 400;
/// Maximum cursor size in bytes, which is enough for any row key.
pub const CURSOR_BYTES_MAX: usize = 288;

const VERSION: u8 = 1;
const FOLLOW: u8 = 1;
const STATE: u8 = 2;
const CATCH_UP: u8 = 3;
const CHECKSUM_BYTES: usize = 4;

/// A consumer's position in some or all shards of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The cluster that issued the token.
    pub cluster: ClusterId,
    /// The cluster incarnation that issued the token.
    pub incarnation: u64,
    /// The epoch of the shard map to which the positions refer.
    pub epoch: u64,
    /// The position in each covered shard.
    pub shards: BTreeMap<ShardId, Position>,
}

/// A consumer's position in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Position {
    /// Reading the state: rows up to the cursor are delivered, changes after `seq` follow.
    State {
        /// The last change included in the phase's first snapshot.
        seq: Seq,
        /// Key of the last row delivered; empty before the first.
        cursor: Vec<u8>,
    },
    /// Following: all changes up to `seq` are delivered.
    Follow {
        /// The last change delivered.
        seq: Seq,
    },
    /// Catching up from rows because the log was purged. Changed rows up to the cursor are
    /// delivered, and the changes after `seq` follow.
    CatchUp {
        /// The last change delivered before the catch-up.
        after: Seq,
        /// The last change included in the catch-up's first snapshot.
        seq: Seq,
        /// Key of the last row delivered; empty before the first.
        cursor: Vec<u8>,
    },
}

impl Position {
    /// Returns the sequence number after which the consumer follows the log.
    pub fn seq(&self) -> Seq {
        match self {
            Position::Follow { seq }
            | Position::State { seq, .. }
            | Position::CatchUp { seq, .. } => *seq,
        }
    }

    /// Returns the row cursor during a state or catch-up phase.
    pub fn cursor(&self) -> Option<&[u8]> {
        match self {
            Position::Follow { .. } => None,
            Position::State { cursor, .. } | Position::CatchUp { cursor, .. } => Some(cursor),
        }
    }

    /// Advances the row cursor. Does nothing for a `Follow` position.
    pub fn move_to(&mut self, row: &[u8]) {
        match self {
            Position::Follow { .. } => {}
            Position::State { cursor, .. } | Position::CatchUp { cursor, .. } => {
                cursor.clear();
                cursor.extend_from_slice(row);
            }
        }
    }
}

/// The reason a resume token cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is malformed or truncated.
    #[error("resume token is corrupt: {reason}")]
    Damaged {
        /// A description of the problem.
        reason: &'static str,
    },
    /// The token being decoded or encoded exceeds [`TOKEN_BYTES_MAX`].
    #[error("token has {bytes} bytes, the limit is {TOKEN_BYTES_MAX}")]
    TooLong {
        /// The actual length, in bytes.
        bytes: usize,
    },
    /// The token is intact but has an unsupported version.
    #[error("token has version {found}, but this release supports {VERSION}")]
    Version {
        /// The unsupported version.
        found: u8,
    },
    /// The token was issued by another cluster.
    #[error("token belongs to cluster {found}, this is cluster {cluster}")]
    Cluster {
        /// Its cluster.
        found: ClusterId,
        /// This cluster.
        cluster: ClusterId,
    },
    /// The token was issued by another incarnation of the cluster.
    #[error("token belongs to incarnation {found}, this is incarnation {incarnation}")]
    Incarnation {
        /// Its incarnation.
        found: u64,
        /// The cluster's incarnation.
        incarnation: u64,
    },
}

impl TokenError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            TokenError::Damaged { .. } => Code::BadToken,
            TokenError::TooLong { .. } => Code::TokenTooLong,
            TokenError::Version { .. } => Code::TokenVersion,
            TokenError::Cluster { .. } => Code::TokenCluster,
            TokenError::Incarnation { .. } => Code::TokenIncarnation,
        }
    }
}

fn damaged<T>(reason: &'static str) -> Result<T, TokenError> {
    Err(TokenError::Damaged { reason })
}

impl Token {
    /// Encodes the token. Fails only if the result would exceed [`TOKEN_BYTES_MAX`].
    pub fn encode(&self) -> Result<String, TokenError> {
        let mut bytes = vec![VERSION];
        bytes.extend_from_slice(&self.cluster.0.to_le_bytes());
        push_varint(&mut bytes, self.incarnation);
        push_varint(&mut bytes, self.epoch);
        push_varint(&mut bytes, self.shards.len() as u64);
        let mut expected = 0;
        for (id, position) in &self.shards {
            push_varint(&mut bytes, u64::from(id.0) - expected);
            expected = u64::from(id.0) + 1;
            match position {
                Position::Follow { .. } => bytes.push(FOLLOW),
                Position::State { .. } => bytes.push(STATE),
                Position::CatchUp { after, .. } => {
                    bytes.push(CATCH_UP);
                    push_varint(&mut bytes, after.0);
                }
            }
            push_varint(&mut bytes, position.seq().0);
            if let Some(cursor) = position.cursor() {
                assert!(cursor.len() <= CURSOR_BYTES_MAX, "a cursor is the key of a row");
                push_varint(&mut bytes, cursor.len() as u64);
                bytes.extend_from_slice(cursor);
            }
        }
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        let text = to_base64(&bytes);
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong { bytes: text.len() });
        }
        Ok(text)
    }

    /// Decodes the output of [`Token::encode`] without checking the cluster.
    pub fn decode(text: &str) -> Result<Token, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong { bytes: text.len() });
        }
        let bytes = from_base64(without_marks(text)?)?;
        let Some((content, checksum)) = bytes.split_last_chunk::<CHECKSUM_BYTES>() else {
            return damaged("it is too short");
        };
        if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return damaged("checksum mismatch");
        }
        match content.split_first() {
            None => damaged("it is too short"),
            Some((&VERSION, rest)) => Reader { rest }.token(),
            Some((&found, _)) => Err(TokenError::Version { found }),
        }
    }

    /// Reads a token that must belong to this cluster and its current incarnation.
    pub fn decode_for(
        text: &str,
        cluster: ClusterId,
        incarnation: u64,
    ) -> Result<Token, TokenError> {
        let token = Token::decode(text)?;
        if token.cluster != cluster && !Bug::ForeignToken.is_planted_for_test() {
            return Err(TokenError::Cluster { found: token.cluster, cluster });
        }
        if token.incarnation != incarnation {
            return Err(TokenError::Incarnation { found: token.incarnation, incarnation });
        }
        Ok(token)
    }
}

pub(crate) struct Reader<'a> {
    pub(crate) rest: &'a [u8],
}

impl Reader<'_> {
    fn token(&mut self) -> Result<Token, TokenError> {
        let Some((cluster, rest)) = self.rest.split_first_chunk::<16>() else {
            return damaged("it is truncated");
        };
        self.rest = rest;
        let cluster = ClusterId(u128::from_le_bytes(*cluster));
        let incarnation = self.varint()?;
        let epoch = self.varint()?;
        let count = self.varint()?;
        let mut shards = BTreeMap::new();
        let mut expected = 0u64;
        for _ in 0..count {
            // Each iteration consumes input or fails, so an inflated count cannot cause a long
            // loop.
            let id = expected.checked_add(self.varint()?).and_then(|id| u32::try_from(id).ok());
            let Some(id) = id else { return damaged("a shard id is too large") };
            expected = u64::from(id) + 1;
            shards.insert(ShardId(id), self.position()?);
        }
        if !self.rest.is_empty() {
            return damaged("it has trailing bytes");
        }
        Ok(Token { cluster, incarnation, epoch, shards })
    }

    fn position(&mut self) -> Result<Position, TokenError> {
        match self.byte()? {
            FOLLOW => Ok(Position::Follow { seq: Seq(self.varint()?) }),
            STATE => Ok(Position::State { seq: Seq(self.varint()?), cursor: self.cursor()? }),
            CATCH_UP => {
                let (after, seq) = (Seq(self.varint()?), Seq(self.varint()?));
                match after < seq {
                    true => Ok(Position::CatchUp { after, seq, cursor: self.cursor()? }),
                    false => damaged("a catch-up ends before it begins"),
                }
            }
            _ => damaged("unknown phase tag"),
        }
    }

    fn cursor(&mut self) -> Result<Vec<u8>, TokenError> {
        let bytes = self.varint()?;
        if bytes > CURSOR_BYTES_MAX as u64 {
            return damaged("a cursor is too long");
        }
        let Some((cursor, rest)) = self.rest.split_at_checked(bytes as usize) else {
            return damaged("it is truncated");
        };
        self.rest = rest;
        Ok(cursor.to_vec())
    }

    fn byte(&mut self) -> Result<u8, TokenError> {
        let Some((&byte, rest)) = self.rest.split_first() else {
            return damaged("it is truncated");
        };
        self.rest = rest;
        Ok(byte)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, TokenError> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits || (byte == 0 && shift > 0) {
                return damaged("a number is malformed");
            }
            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        damaged("a number is malformed")
    }
}

pub(crate) fn push_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn from_base64(text: &str) -> Result<Vec<u8>, TokenError> {
    BASE64_URL_SAFE_NO_PAD.decode(text).or_else(|_| damaged("a character is missing or wrong"))
}

#[cfg(test)]
mod tests;
