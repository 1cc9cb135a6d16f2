//! The bytes of log entries.
//!
//! ```text
//! [version u8 = 1][kind u8], then            from level
//!   1       header, operations               1
//!   2       system operation                 1
//!   3       split                            2
//!   4 5 6   header, operations               3 4 5
//!   7       header of kind 6, repairs        5
//!   8       name, time, group request        5
//!   9 12 13 header, operations               6 7 8
//!   10      declaration of a rewind          6
//!   11      change of a checkpoint           7
//!
//! header = clock u64, skew u64, recreate u8, tombstone retention u64,
//!          from level 3 marker retention u64, from level 6 era u32 (all LE, times in ms)
//! ```

use bincode::{Decode, Encode};
use bytes::Bytes;

use super::take;
use crate::TimeMs;
use crate::codec::{self, CodecError};
use crate::command::{Command, Header, Operations, Split, SystemOperation};
use crate::group::GroupChange;
use crate::history::Era;
use crate::level::Level;
use crate::map::ShardMap;
use crate::op::Stamp;
use crate::register::Recreate;
use crate::row::MARKER_RETENTION_MS;

const VERSION: u8 = 1;
const KIND_SYSTEM: u8 = 2;
const KIND_SPLIT: u8 = 3;
const KIND_REPAIRS: u8 = 7;
const KIND_GROUP: u8 = 8;
const KIND_REWIND: u8 = 10;
const KIND_CHECKPOINT: u8 = 11;
/// The kinds of batches, each with the level that introduced it, in ascending order.
const BATCH_KINDS: [(u8, Level); 7] = [
    (1, Level::FIRST),
    (4, Level::MARKER_RETENTION),
    (5, Level::ROW_METADATA),
    (6, Level::FENCED_ROWS),
    (9, Level::ERAS),
    (12, Level::LEDGERS),
    (13, Level::PROVIDER_ORDER),
];
/// The size of the version, the kind and the longest header.
const HEAD_BYTES_MAX: usize = 2 + 8 + 8 + 1 + 8 + 8 + 4;
const RECREATE_BOTH_CLOCKS: u8 = 0;
const RECREATE_QUEUE_TIME: u8 = 1;

/// An error from decoding a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandDecodeError {
    /// A newer release has written it.
    #[error("command has version {0}, this release reads {VERSION}")]
    Version(u8),
    /// Its kind or a setting is unknown.
    #[error("command has the unknown tag {0}")]
    Tag(u8),
    /// It has only this many bytes, which end within its header.
    #[error("command is truncated after {0} bytes")]
    Truncated(usize),
    /// What follows the header is malformed.
    #[error("command is malformed")]
    Content(#[from] CodecError),
}

/// The content of an entry of [`KIND_SYSTEM`]. A new variant is added at the end.
#[derive(Encode, Decode)]
enum StoredSystem {
    Form(ShardMap),
    PutMap(u64, ShardMap),
    PutDictionary(Vec<u8>),
    PutSetting(String, Vec<u8>),
    ChangeGroup(String, TimeMs, GroupChange),
}

impl<'a> Command<'a> {
    /// Encodes the command as the payload of a log entry.
    pub fn encode(self) -> Bytes {
        match self {
            Command::Batch(header, operations) => header.encode_batch(&[operations.bytes()]),
            Command::Repairs(stamp, repairs) => {
                let (level, marker_retention_ms) = (Level::REPAIRS, MARKER_RETENTION_MS);
                let header = Header { level, stamp, marker_retention_ms, era: Era::default() };
                header.encode(KIND_REPAIRS, &[&codec::encode(&repairs)])
            }
            Command::Split(Split { child, slots, replicas, membership }) => {
                entry(KIND_SPLIT, (child, slots, replicas, membership))
            }
            Command::System(operation) => encode_system(operation),
        }
    }

    /// Decodes the payload of a log entry.
    pub fn decode(payload: &'a [u8]) -> Result<Command<'a>, CommandDecodeError> {
        if let Some((header, operations)) = Command::decode_batch(payload)? {
            return Ok(Command::Batch(header, operations));
        }
        let (kind, content) = kind_of(payload)?;
        Ok(match kind {
            KIND_REPAIRS => {
                let (header, repairs) = Header::decode(payload, Level::REPAIRS)?;
                Command::Repairs(header.stamp, codec::decode(repairs)?)
            }
            KIND_SPLIT => {
                let (child, slots, replicas, membership) = codec::decode_borrowed(content)?;
                Command::Split(Split { child, slots, replicas, membership })
            }
            _ => Command::System(decode_system(kind, content)?),
        })
    }

    /// Decodes a payload if it is a batch, without reading the content of any other command.
    pub fn decode_batch(
        payload: &'a [u8],
    ) -> Result<Option<(Header, Operations<'a>)>, CommandDecodeError> {
        let (kind, _) = kind_of(payload)?;
        let Some(&(_, level)) = BATCH_KINDS.iter().find(|(known, _)| *known == kind) else {
            return Ok(None);
        };
        let (header, list) = Header::decode(payload, level)?;
        Ok(Some((header, Operations::new(list, level))))
    }

    /// Returns whether a payload is a split, without decoding it.
    pub fn is_split(payload: &[u8]) -> bool {
        payload.starts_with(&[VERSION, KIND_SPLIT])
    }
}

fn entry(kind: u8, content: impl Encode) -> Bytes {
    let mut out = vec![VERSION, kind];
    codec::encode_into(&content, &mut out);
    Bytes::from(out)
}

fn kind_of(payload: &[u8]) -> Result<(u8, &[u8]), CommandDecodeError> {
    match payload {
        [VERSION, kind, content @ ..] => Ok((*kind, content)),
        [version, _, ..] => Err(CommandDecodeError::Version(*version)),
        _ => Err(CommandDecodeError::Truncated(payload.len())),
    }
}

fn encode_system(operation: SystemOperation) -> Bytes {
    use SystemOperation as System;
    let stored = match operation {
        System::Form { map } => StoredSystem::Form(map),
        System::PutMap { expected_epoch, map } => StoredSystem::PutMap(expected_epoch, map),
        System::PutDictionary { bytes } => StoredSystem::PutDictionary(bytes),
        System::PutSetting { key, value } => StoredSystem::PutSetting(key, value),
        System::ChangeGroup { name, now, change } => StoredSystem::ChangeGroup(name, now, change),
        System::RequestGroup { name, now, request } => {
            return entry(KIND_GROUP, (name, now, request));
        }
        System::DeclareRewind(declared) => return entry(KIND_REWIND, declared),
        System::ChangeCheckpoint(change) => return entry(KIND_CHECKPOINT, change),
    };
    entry(KIND_SYSTEM, stored)
}

fn decode_system(kind: u8, content: &[u8]) -> Result<SystemOperation, CommandDecodeError> {
    use SystemOperation as System;
    Ok(match kind {
        KIND_SYSTEM => match codec::decode_borrowed(content)? {
            StoredSystem::Form(map) => System::Form { map },
            StoredSystem::PutMap(expected_epoch, map) => System::PutMap { expected_epoch, map },
            StoredSystem::PutDictionary(bytes) => System::PutDictionary { bytes },
            StoredSystem::PutSetting(key, value) => System::PutSetting { key, value },
            StoredSystem::ChangeGroup(name, now, change) => {
                System::ChangeGroup { name, now, change }
            }
        },
        KIND_GROUP => {
            let (name, now, request) = codec::decode_borrowed(content)?;
            System::RequestGroup { name, now, request }
        }
        KIND_REWIND => System::DeclareRewind(codec::decode_borrowed(content)?),
        KIND_CHECKPOINT => System::ChangeCheckpoint(codec::decode_borrowed(content)?),
        _ => return Err(CommandDecodeError::Tag(kind)),
    })
}

impl Header {
    /// Encodes a batch by concatenating `lists` of encoded operations, in the newest kind of entry
    /// that the header's level permits.
    pub fn encode_batch(&self, lists: &[&[u8]]) -> Bytes {
        let newest = BATCH_KINDS.iter().rfind(|(_, level)| *level <= self.level);
        self.encode(newest.unwrap_or(&BATCH_KINDS[0]).0, lists)
    }

    fn encode(&self, kind: u8, lists: &[&[u8]]) -> Bytes {
        let bytes: usize = lists.iter().map(|list| list.len()).sum();
        let mut out = Vec::with_capacity(HEAD_BYTES_MAX + bytes);
        out.extend_from_slice(&[VERSION, kind]);
        out.extend_from_slice(&self.stamp.clock.0.to_le_bytes());
        out.extend_from_slice(&self.stamp.skew_ms.to_le_bytes());
        out.push(match self.stamp.recreate {
            Recreate::BothClocks => RECREATE_BOTH_CLOCKS,
            Recreate::QueueTime => RECREATE_QUEUE_TIME,
        });
        out.extend_from_slice(&self.stamp.tombstone_retention_ms.to_le_bytes());
        if self.level >= Level::MARKER_RETENTION {
            out.extend_from_slice(&self.marker_retention_ms.to_le_bytes());
        }
        if self.level >= Level::ERAS {
            out.extend_from_slice(&self.era.0.to_le_bytes());
        }
        for list in lists {
            out.extend_from_slice(list);
        }
        Bytes::from(out)
    }

    /// Returns the header of a payload, and the bytes that follow it.
    fn decode(payload: &[u8], level: Level) -> Result<(Header, &[u8]), CommandDecodeError> {
        let truncated = || CommandDecodeError::Truncated(payload.len());
        let number = |rest: &mut &[u8]| take(rest).map(u64::from_le_bytes).ok_or_else(truncated);
        let (_, mut rest) = kind_of(payload)?;
        let clock = TimeMs(number(&mut rest)?);
        let skew_ms = number(&mut rest)?;
        let recreate = match take(&mut rest).ok_or_else(truncated)? {
            [RECREATE_BOTH_CLOCKS] => Recreate::BothClocks,
            [RECREATE_QUEUE_TIME] => Recreate::QueueTime,
            [found] => return Err(CommandDecodeError::Tag(found)),
        };
        let stamp = Stamp { clock, skew_ms, recreate, tombstone_retention_ms: number(&mut rest)? };
        let mut header =
            Header { level, stamp, marker_retention_ms: MARKER_RETENTION_MS, era: Era::default() };
        if level >= Level::MARKER_RETENTION {
            header.marker_retention_ms = number(&mut rest)?;
        }
        if level >= Level::ERAS {
            header.era = Era(u32::from_le_bytes(take(&mut rest).ok_or_else(truncated)?));
        }
        Ok((header, rest))
    }
}
