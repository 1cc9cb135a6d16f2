//! The payload of a log entry: a version, a kind, and operations or a system command.
//!
//! ```text
//! [version u8 = 1][kind u8]
//!   kind 1, operations: clock u64, skew u64, recreate u8, tombstone retention u64 (all LE, ms),
//!                       then an encoded `OpList`
//!   kind 2, system:     an encoded `SystemCommand`
//!   kind 3, split:      an encoded `SplitShard`
//!   kind 4, operations: as kind 1, with marker retention u64 (LE, ms) before the `OpList`
//!   kind 5, operations: as kind 4; rows that they write also get metadata keys
//!   kind 6, operations: as kind 5; from this entry on, the shard applies the rules of level 5
//!   kind 7, repairs:    the header of kind 6, then an encoded `Vec<Repair>`
//!   kind 8, group:      an encoded `GroupCommand`, which `system.rs` decodes
//!   kind 9, operations: as kind 6, with the proposer's era u32 (LE) before the `OpList`
//!   kind 10, rewind:    an encoded `DeclareRewind`, which `history.rs` decodes
//!   kind 11, checkpoint: an encoded `CheckpointChange`
//!   kind 12, operations: as kind 9; from this entry on, the shard keeps a ledger of its contents
//!   kind 13, operations: as kind 12, under the rules of level 8
//! ```

use bincode::{Decode, Encode};
use bytes::Bytes;
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::group::{self, Claim};
use platbook_protocol::id::{BadListingId, check_listing_id};
use platbook_protocol::op::{Body, Op, OpIter, Stamp};
use platbook_protocol::register::{Message, Recreate};
use platbook_protocol::repair::Repair;
use platbook_protocol::row::MARKER_RETENTION_MS;
use platbook_protocol::rpc::QuarantineRecord;
use platbook_protocol::token::{CURSOR_BYTES_MAX, Position};
use platbook_protocol::{ReplicaId, ShardId, SlotRange, TimeMs, Zip};

use crate::system::SystemCommand;

const VERSION: u8 = 1;
const KIND_OPS: u8 = 1;
const KIND_SYSTEM: u8 = 2;
const KIND_SPLIT: u8 = 3;
const KIND_OPS_WITH_RETENTION: u8 = 4;
const KIND_OPS_WITH_ROW_METADATA: u8 = 5;
const KIND_OPS_FENCED: u8 = 6;
const KIND_REPAIRS: u8 = 7;
/// The first bytes of the payload of a [`GroupCommand`](crate::system::GroupCommand).
pub(crate) const GROUP_HEAD: [u8; 2] = [VERSION, 8];
pub(crate) const KIND_OPS_IN_ERA: u8 = 9;
/// The first bytes of the payload of a [`rewind`](crate::history::rewind).
pub(crate) const REWIND_HEAD: [u8; 2] = [VERSION, 10];
/// The first bytes of the payload that changes a checkpoint.
pub(crate) const CHECKPOINT_HEAD: [u8; 2] = [VERSION, 11];
pub(crate) const KIND_OPS_COUNTED: u8 = 12;
pub(crate) const KIND_OPS_ORDERED: u8 = 13;
const RECREATE_BOTH_CLOCKS: u8 = 0;
const RECREATE_QUEUE_TIME: u8 = 1;

/// Size of the header that precedes the operations in a payload.
pub const OPS_HEAD_BYTES: usize = 2 + 8 + 8 + 1 + 8;

/// Maximum summary size in bytes, limited by its two-byte length prefix.
pub const SUMMARY_BYTES_MAX: usize = u16::MAX as usize;

/// Maximum size of a quarantined message's ID, in bytes.
pub const MESSAGE_ID_BYTES_MAX: usize = 255;

/// The operation that adds metadata keys to the next rows that lack them. In entries below format
/// level 4, it is a sweep that collects nothing.
pub const MIGRATE_ROWS: Op<'static> = Op::Sweep { collect_max: 0 };

/// A decoded payload. Operations are decoded lazily during iteration.
#[derive(Debug)]
pub enum Command<'a> {
    /// A batch of operations that share one stamp.
    Ops {
        /// The leader's time and settings. Applying must not use any other clock.
        stamp: Stamp,
        /// An iterator over the operations.
        ops: OpIter<'a>,
    },
    /// A command to the system shard.
    System(SystemCommand),
    /// Moves the shard's upper slots to a new shard.
    Split(SplitShard),
}

/// Splits a shard: see `store/split.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SplitShard {
    /// The new shard.
    pub child: ShardId,
    /// The new shard's slots, which are a suffix of the parent's range.
    pub slots: SlotRange,
    /// Each parent replica, paired with the child replica on the same node.
    pub replicas: Vec<(ReplicaId, ReplicaId)>,
    /// The Raft membership of the new shard, opaque to the store.
    pub membership: Vec<u8>,
}

/// An error from decoding or validating a payload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Written by a newer release.
    #[error("command has version {found}, this release reads {VERSION}")]
    Version {
        /// The unsupported version.
        found: u8,
    },
    /// An unknown kind or enum byte.
    #[error("command has the unknown tag {found}")]
    Tag {
        /// The invalid byte.
        found: u8,
    },
    /// The payload ends too early.
    #[error("command is truncated after {bytes} bytes")]
    Truncated {
        /// The actual size, in bytes.
        bytes: usize,
    },
    /// An operation or system command is malformed.
    #[error("operation {ordinal} is malformed")]
    Codec {
        /// The operation's index within the entry.
        ordinal: u32,
        /// The decoding error.
        #[source]
        source: CodecError,
    },
    /// An operation exceeds a size limit that the router should have enforced.
    #[error("operation {ordinal} exceeds a size limit with {bytes} bytes of {what}")]
    TooLong {
        /// The operation's index within the entry.
        ordinal: u32,
        /// The field that is too long.
        what: &'static str,
        /// The actual size, in bytes.
        bytes: usize,
    },
    /// An operation has an invalid listing ID.
    #[error("operation {ordinal} has an invalid listing ID")]
    Id {
        /// The operation's index within the entry.
        ordinal: u32,
        /// The validation error.
        #[source]
        source: BadListingId,
    },
    /// An operation has an invalid consumer group name.
    #[error("operation {ordinal} has an invalid group name")]
    Group {
        /// The operation's index within the entry.
        ordinal: u32,
    },
    /// An operation has an invalid ZIP.
    #[error("operation {ordinal} has an invalid ZIP")]
    Zip {
        /// The operation's index within the entry.
        ordinal: u32,
    },
}

/// Encodes a batch of operations by concatenating `sections`, each of which is a complete encoded
/// [`OpList`](platbook_protocol::op::OpList).
pub fn ops(stamp: Stamp, sections: &[&[u8]]) -> Bytes {
    encode_ops(KIND_OPS, stamp, &[], sections)
}

/// Like [`ops`], but sweeps in this entry retain delete markers for `marker_retention_ms`, and for
/// at least [`MARKER_RETENTION_MS`].
///
/// Requires format level 3: a replica of an earlier release stops at such an entry.
pub fn ops_with_retention(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    encode_ops(KIND_OPS_WITH_RETENTION, stamp, &marker_retention_ms.to_le_bytes(), sections)
}

/// Like [`ops_with_retention`], but each written row also gets a metadata key.
///
/// Requires format level 4: a replica of an earlier release stops at such an entry.
pub fn ops_with_row_metadata(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    encode_ops(KIND_OPS_WITH_ROW_METADATA, stamp, &marker_retention_ms.to_le_bytes(), sections)
}

/// Like [`ops_with_row_metadata`], but switches the shard to the rules of format level 5.
///
/// Requires format level 5: a replica of an earlier release stops at such an entry.
pub fn ops_fenced(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    encode_ops(KIND_OPS_FENCED, stamp, &marker_retention_ms.to_le_bytes(), sections)
}

/// Encodes repair commands. [`decode`] returns such an entry as a batch without operations.
///
/// Requires format level 5: a replica of an earlier release stops at such an entry.
pub fn repairs(stamp: Stamp, repairs: &[Repair]) -> Bytes {
    let retention = MARKER_RETENTION_MS.to_le_bytes();
    encode_ops(KIND_REPAIRS, stamp, &retention, &[&codec::encode(&repairs)])
}

/// Decodes the repair commands of a payload, of which other kinds have none.
pub(crate) fn decode_repairs(payload: &[u8]) -> Result<Vec<Repair>, CommandError> {
    if !is_repairs(payload) {
        return Ok(Vec::new());
    }
    let truncated = CommandError::Truncated { bytes: payload.len() };
    decode_part(0, payload.get(OPS_HEAD_BYTES + 8..).ok_or(truncated)?)
}

pub(crate) fn encode_ops(kind: u8, stamp: Stamp, extension: &[u8], sections: &[&[u8]]) -> Bytes {
    let bytes: usize = sections.iter().map(|section| section.len()).sum();
    let mut out = Vec::with_capacity(OPS_HEAD_BYTES + extension.len() + bytes);
    out.extend_from_slice(&[VERSION, kind]);
    out.extend_from_slice(&stamp.clock.0.to_le_bytes());
    out.extend_from_slice(&stamp.skew_ms.to_le_bytes());
    out.push(match stamp.recreate {
        Recreate::BothClocks => RECREATE_BOTH_CLOCKS,
        Recreate::QueueTime => RECREATE_QUEUE_TIME,
    });
    out.extend_from_slice(&stamp.tombstone_retention_ms.to_le_bytes());
    out.extend_from_slice(extension);
    for section in sections {
        out.extend_from_slice(section);
    }
    Bytes::from(out)
}

/// Encodes a system shard command.
pub fn system(command: &SystemCommand) -> Bytes {
    let mut out = vec![VERSION, KIND_SYSTEM];
    codec::encode_into(command, &mut out);
    Bytes::from(out)
}

/// Encodes a split command.
pub fn split(command: &SplitShard) -> Bytes {
    let mut out = vec![VERSION, KIND_SPLIT];
    codec::encode_into(command, &mut out);
    Bytes::from(out)
}

/// Returns whether a payload is a split, which must be applied in a separate batch.
pub(crate) fn is_split(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_SPLIT])
}

/// Returns whether a payload holds repair commands.
pub(crate) fn is_repairs(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_REPAIRS])
}

/// Returns whether a payload proves that the cluster has reached format level 3.
pub(crate) fn is_level_3(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_OPS_WITH_RETENTION]) || is_level_4(payload)
}

/// Returns whether a payload proves that the cluster has reached format level 4.
pub(crate) fn is_level_4(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_OPS_WITH_ROW_METADATA]) || is_level_5(payload)
}

/// Returns whether a payload proves that the cluster has reached format level 5.
pub(crate) fn is_level_5(payload: &[u8]) -> bool {
    matches!(payload, [VERSION, KIND_OPS_FENCED | KIND_REPAIRS | KIND_OPS_IN_ERA, ..])
        || is_level_7(payload)
}

/// Returns whether a payload proves that the cluster has reached format level 7.
pub(crate) fn is_level_7(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_OPS_COUNTED]) || is_level_8(payload)
}

/// Returns whether a payload proves that the cluster has reached format level 8.
pub(crate) fn is_level_8(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION, KIND_OPS_ORDERED])
}

/// Decodes a payload.
pub fn decode(payload: &[u8]) -> Result<Command<'_>, CommandError> {
    decode_with_retention(payload).map(|(command, _)| command)
}

/// Decodes a payload and the marker retention that applies to it, in milliseconds.
pub(crate) fn decode_with_retention(payload: &[u8]) -> Result<(Command<'_>, u64), CommandError> {
    let truncated = || CommandError::Truncated { bytes: payload.len() };
    let ([version, kind], rest) = payload.split_first_chunk::<2>().ok_or_else(truncated)?;
    if *version != VERSION {
        return Err(CommandError::Version { found: *version });
    }
    let mut marker_retention_ms = MARKER_RETENTION_MS;
    let command = match *kind {
        KIND_OPS
        | KIND_OPS_WITH_RETENTION..=KIND_REPAIRS
        | KIND_OPS_IN_ERA
        | KIND_OPS_COUNTED
        | KIND_OPS_ORDERED => {
            let (head, mut ops) =
                rest.split_first_chunk::<{ OPS_HEAD_BYTES - 2 }>().ok_or_else(truncated)?;
            if *kind != KIND_OPS {
                let (retention, rest) = ops.split_first_chunk::<8>().ok_or_else(truncated)?;
                marker_retention_ms = u64::from_le_bytes(*retention);
                ops = if *kind == KIND_REPAIRS { &[] } else { rest };
            }
            if matches!(*kind, KIND_OPS_IN_ERA | KIND_OPS_COUNTED | KIND_OPS_ORDERED) {
                ops = ops.get(size_of::<u32>()..).ok_or_else(truncated)?;
            }
            Ok(Command::Ops { stamp: decode_stamp(head)?, ops: OpIter::new(ops) })
        }
        KIND_SYSTEM => codec::decode_borrowed(rest)
            .map(Command::System)
            .map_err(|source| CommandError::Codec { ordinal: 0, source }),
        KIND_SPLIT => codec::decode_borrowed(rest)
            .map(Command::Split)
            .map_err(|source| CommandError::Codec { ordinal: 0, source }),
        found => Err(CommandError::Tag { found }),
    };
    Ok((command?, marker_retention_ms))
}

fn decode_stamp(head: &[u8; OPS_HEAD_BYTES - 2]) -> Result<Stamp, CommandError> {
    let number = |at: usize| {
        let bytes: [u8; 8] =
            head[at..at + 8].try_into().expect("the header contains three integers");
        u64::from_le_bytes(bytes)
    };
    Ok(Stamp {
        clock: TimeMs(number(0)),
        skew_ms: number(8),
        recreate: match head[16] {
            RECREATE_BOTH_CLOCKS => Recreate::BothClocks,
            RECREATE_QUEUE_TIME => Recreate::QueueTime,
            found => return Err(CommandError::Tag { found }),
        },
        tombstone_retention_ms: number(17),
    })
}

/// Validates and counts encoded operations before they are proposed. An invalid operation must
/// never be committed, because it would stop every replica of the shard.
pub fn check_ops(bytes: &[u8]) -> Result<u32, CommandError> {
    let mut count = 0;
    for op in OpIter::new(bytes) {
        let op = op.map_err(|source| CommandError::Codec { ordinal: count, source })?;
        check_op(count, &op)?;
        count += 1;
    }
    Ok(count)
}

/// Validates one operation, as [`check_ops`] does. The check is repeated when it is applied.
pub(crate) fn check_op(ordinal: u32, op: &Op<'_>) -> Result<(), CommandError> {
    let limit = |what, bytes: usize, max| match bytes <= max {
        true => Ok(()),
        false => Err(CommandError::TooLong { ordinal, what, bytes }),
    };
    let check_id =
        |id: &str| check_listing_id(id).map_err(|source| CommandError::Id { ordinal, source });
    let check_zip = |zip: &Zip| match zip {
        Zip::Code(digits) if !digits.iter().all(u8::is_ascii_digit) => {
            Err(CommandError::Zip { ordinal })
        }
        Zip::Code(_) | Zip::Unknown => Ok(()),
    };
    let check_body = |body: &Body<'_>| limit("summary", body.summary.len(), SUMMARY_BYTES_MAX);
    match op {
        Op::Admit { id, admission, body } | Op::Deliver { id, admission, body } => {
            if let Message::Upsert(upsert) = &admission.message {
                check_zip(&upsert.zip)?;
            }
            body.as_ref().map_or(Ok(()), check_body)?;
            check_id(id)
        }
        Op::Write { id, zip, body, .. } => {
            check_zip(zip)?;
            check_body(body)?;
            check_id(id)
        }
        Op::Erase { id, zip, moved_to, .. } => {
            check_zip(zip)?;
            moved_to.as_ref().map_or(Ok(()), check_zip)?;
            check_id(id)
        }
        Op::Settle { id, .. } | Op::ClearSuspect { id } => check_id(id),
        Op::Quarantine { message_id, record } => {
            decode_part::<QuarantineRecord>(ordinal, record)?;
            limit("message id", message_id.len(), MESSAGE_ID_BYTES_MAX)
        }
        Op::Unquarantine { message_id } => {
            limit("message id", message_id.len(), MESSAGE_ID_BYTES_MAX)
        }
        Op::Sweep { .. } => Ok(()),
        Op::Claim { group, claim } => {
            let claim: Claim = decode_part(ordinal, claim)?;
            check_group(ordinal, group, Some(&claim.start))
        }
        Op::Acknowledge { group, position, .. } => {
            let position: Position = decode_part(ordinal, position)?;
            check_group(ordinal, group, Some(&position))
        }
        Op::ForgetOffset { group, .. } => check_group(ordinal, group, None),
    }
}

fn decode_part<T: Decode<()>>(ordinal: u32, bytes: &[u8]) -> Result<T, CommandError> {
    codec::decode(bytes).map_err(|source| CommandError::Codec { ordinal, source })
}

fn check_group(ordinal: u32, name: &str, position: Option<&Position>) -> Result<(), CommandError> {
    let bytes = position.and_then(Position::cursor).map_or(0, <[u8]>::len);
    match (group::is_name(name), bytes <= CURSOR_BYTES_MAX) {
        (true, true) => Ok(()),
        (false, _) => Err(CommandError::Group { ordinal }),
        (true, false) => Err(CommandError::TooLong { ordinal, what: "cursor", bytes }),
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::op::OpList;

    use super::*;

    const STAMP: Stamp = Stamp {
        clock: TimeMs(0x0102_0304),
        skew_ms: 300_000,
        recreate: Recreate::QueueTime,
        tombstone_retention_ms: 7,
    };

    #[test]
    fn payload_header_matches_the_stored_format() {
        let mut list = OpList::default();
        list.push(&Op::Sweep { collect_max: 9 });
        let payload = ops(STAMP, &[list.bytes(), list.bytes()]);
        let golden = [
            &[1, 1, 4, 3, 2, 1, 0, 0, 0, 0, 0xe0, 0x93, 4, 0, 0, 0, 0, 0, 1][..],
            &[7, 0, 0, 0, 0, 0, 0, 0],
            &[2, 0, 0, 0, 4, 9, 2, 0, 0, 0, 4, 9],
        ]
        .concat();
        assert_eq!(payload, golden);
        let Ok(Command::Ops { stamp, ops }) = decode(&payload) else { panic!("not operations") };
        assert_eq!(stamp, STAMP);
        assert_eq!(ops.count(), 2);
    }

    #[test]
    fn repairs_match_their_golden_bytes() {
        let revision = platbook_protocol::Revision(9);
        let all = [
            Repair::Fence { zip: Zip::Code(*b"94110"), revision },
            Repair::HalfWritten { id: "a".to_string(), revision },
            Repair::Confirmed { through: 8 },
            Repair::ResetHorizons,
        ];
        let payload = repairs(STAMP, &all);
        let head = &ops_fenced(STAMP, MARKER_RETENTION_MS, &[])[2..];
        let commands = b"\x01\x04\x00\x0094110\x09\x01\x01a\x09\x02\x08\x03";
        assert_eq!(payload, [&[1, 7], head, commands].concat());
        assert_eq!(decode_repairs(&payload).as_deref(), Ok(&all[..]));
        let Ok(Command::Ops { ops, .. }) = decode(&payload) else { panic!("not operations") };
        assert_eq!(ops.count(), 0);
        let lowering = repairs(STAMP, &[Repair::LowerTimes { id: "a".to_string() }]);
        assert_eq!(lowering, [&[1, 7], head, b"\x01\x01\x04\x01a"].concat());
        let (zip, id) = (Zip::Code(*b"94110"), "a".to_string());
        let fence = repairs(STAMP, &[Repair::FenceListing { zip, id, revision }]);
        assert_eq!(fence, [&[1, 7], head, b"\x01\x01\x05\x0094110\x01a\x09"].concat());
    }

    #[test]
    fn truncated_or_unknown_payloads_are_rejected() {
        let payload = ops(STAMP, &[]);
        for cut in 0..OPS_HEAD_BYTES {
            assert!(decode(&payload[..cut]).is_err(), "cut at {cut}");
        }
        assert_eq!(decode(&[9, 1]).err(), Some(CommandError::Version { found: 9 }));
        assert_eq!(decode(&[1, 99]).err(), Some(CommandError::Tag { found: 99 }));
    }

    #[test]
    fn operations_that_would_stop_a_shard_are_found_before_they_are_proposed() {
        let mut list = OpList::default();
        list.push(&Op::ClearSuspect { id: "A1" });
        list.push(&Op::ClearSuspect { id: "A\0" });
        assert!(matches!(check_ops(list.bytes()), Err(CommandError::Id { ordinal: 1, .. })));
        let cut = &list.bytes()[..list.bytes().len() - 1];
        assert!(matches!(check_ops(cut), Err(CommandError::Codec { ordinal: 1, .. })));
    }

    #[test]
    fn an_entry_with_marker_retention_matches_its_golden_bytes() {
        let mut list = OpList::default();
        list.push(&Op::Sweep { collect_max: 9 });
        let golden = [
            &[1, 4, 4, 3, 2, 1, 0, 0, 0, 0, 0xe0, 0x93, 4, 0, 0, 0, 0, 0, 1][..],
            &[7, 0, 0, 0, 0, 0, 0, 0],
            &[0, 0x84, 0x0c, 0x24, 0, 0, 0, 0],
            &[2, 0, 0, 0, 4, 9],
        ]
        .concat();
        assert_eq!(ops_with_retention(STAMP, 604_800_000, &[list.bytes()]), golden);
        let level_4 = ops_with_row_metadata(STAMP, 604_800_000, &[list.bytes()]);
        assert_eq!(level_4, [&[1, 5], &golden[2..]].concat());
        let level_5 = ops_fenced(STAMP, 604_800_000, &[list.bytes()]);
        assert_eq!(level_5, [&[1, 6], &golden[2..]].concat());
        let Ok((Command::Ops { stamp, ops }, retention)) = decode_with_retention(&golden) else {
            panic!("not operations")
        };
        assert_eq!((stamp, retention, ops.count()), (STAMP, 604_800_000, 1));
        for bytes in 0..OPS_HEAD_BYTES + 8 {
            assert_eq!(decode(&golden[..bytes]).err(), Some(CommandError::Truncated { bytes }));
        }
    }
}
