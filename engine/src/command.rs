//! Validates operations, and adapts the released functions for log entries.
//!
//! The commands themselves are listed in `protocol/src/command.rs`, and their bytes are
//! defined beside it in `command_codec`.

use bincode::{Decode, Encode};
use bytes::Bytes;
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::command::{CommandDecodeError, Header, Operation, Operations, Split};
use platbook_protocol::group::{self, Claim};
use platbook_protocol::history::Era;
use platbook_protocol::id::{BadListingId, check_listing_id};
use platbook_protocol::level::Level;
use platbook_protocol::op::{Body, Op, OpIter, Stamp};
use platbook_protocol::register::Message;
use platbook_protocol::repair::Repair;
use platbook_protocol::row::MARKER_RETENTION_MS;
use platbook_protocol::rpc::QuarantineRecord;
use platbook_protocol::token::{CURSOR_BYTES_MAX, Position};
use platbook_protocol::{ReplicaId, ShardId, SlotRange, Zip, command as internal};

use crate::system::SystemCommand;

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
    #[error("command has version {found}, this release reads 1")]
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

impl CommandError {
    pub(crate) fn of(error: CommandDecodeError) -> CommandError {
        match error {
            CommandDecodeError::Version(found) => CommandError::Version { found },
            CommandDecodeError::Tag(found) => CommandError::Tag { found },
            CommandDecodeError::Truncated(bytes) => CommandError::Truncated { bytes },
            CommandDecodeError::Content(source) => CommandError::Codec { ordinal: 0, source },
        }
    }
}

/// Encodes a batch of operations by concatenating `sections`, each of which is a complete encoded
/// [`OpList`](platbook_protocol::op::OpList).
pub fn ops(stamp: Stamp, sections: &[&[u8]]) -> Bytes {
    batch(Level::FIRST, stamp, MARKER_RETENTION_MS, sections)
}

/// Like [`ops`], but sweeps in this entry retain delete markers for `marker_retention_ms`, and for
/// at least [`MARKER_RETENTION_MS`].
///
/// Requires format level 3: a replica of an earlier release stops at such an entry.
pub fn ops_with_retention(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    batch(Level::MARKER_RETENTION, stamp, marker_retention_ms, sections)
}

/// Like [`ops_with_retention`], but each written row also gets a metadata key.
///
/// Requires format level 4: a replica of an earlier release stops at such an entry.
pub fn ops_with_row_metadata(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    batch(Level::ROW_METADATA, stamp, marker_retention_ms, sections)
}

/// Like [`ops_with_row_metadata`], but switches the shard to the rules of format level 5.
///
/// Requires format level 5: a replica of an earlier release stops at such an entry.
pub fn ops_fenced(stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    batch(Level::FENCED_ROWS, stamp, marker_retention_ms, sections)
}

fn batch(level: Level, stamp: Stamp, marker_retention_ms: u64, sections: &[&[u8]]) -> Bytes {
    Header { level, stamp, marker_retention_ms, era: Era::default() }.encode_batch(sections)
}

/// Encodes repair commands. [`decode`] returns such an entry as a batch without operations.
///
/// Requires format level 5: a replica of an earlier release stops at such an entry.
pub fn repairs(stamp: Stamp, repairs: &[Repair]) -> Bytes {
    internal::Command::Repairs(stamp, repairs.to_vec()).encode()
}

/// Encodes a system shard command.
pub fn system(command: &SystemCommand) -> Bytes {
    internal::Command::System(command.clone().into_operation()).encode()
}

/// Encodes a split command.
pub fn split(command: &SplitShard) -> Bytes {
    let SplitShard { child, slots, replicas, membership } = command.clone();
    internal::Command::Split(Split { child, slots, replicas, membership }).encode()
}

/// Decodes a payload. A system command that [`SystemCommand`] lacks is an unknown tag.
pub fn decode(payload: &[u8]) -> Result<Command<'_>, CommandError> {
    Ok(match internal::Command::decode(payload).map_err(CommandError::of)? {
        internal::Command::Batch(Header { stamp, .. }, operations) => {
            Command::Ops { stamp, ops: OpIter::new(operations.bytes()) }
        }
        internal::Command::Repairs(stamp, _) => Command::Ops { stamp, ops: OpIter::new(&[]) },
        internal::Command::Split(Split { child, slots, replicas, membership }) => {
            Command::Split(SplitShard { child, slots, replicas, membership })
        }
        internal::Command::System(operation) => {
            // A payload that could be decoded has its kind in the second byte.
            let unknown = CommandError::Tag { found: payload[1] };
            Command::System(SystemCommand::of_operation(operation).ok_or(unknown)?)
        }
    })
}

/// Validates and counts encoded operations before they are proposed. An invalid operation must
/// never be committed, because it would stop every replica of the shard.
pub fn check_ops(bytes: &[u8]) -> Result<u32, CommandError> {
    let mut count = 0;
    for op in Operations::proposed(bytes) {
        let op = op.map_err(|source| CommandError::Codec { ordinal: count, source })?;
        check_op(count, &op)?;
        count += 1;
    }
    Ok(count)
}

/// Validates one operation, as [`check_ops`] does. The check is repeated when it is applied.
pub(crate) fn check_op(ordinal: u32, op: &Operation<'_>) -> Result<(), CommandError> {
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
    let check_message = |id: &str, message: &Message, body: Option<Body<'_>>| {
        if let Message::Upsert(upsert) = message {
            check_zip(&upsert.zip)?;
        }
        body.as_ref().map_or(Ok(()), check_body)?;
        check_id(id)
    };
    match op {
        Operation::Admit(one) | Operation::Deliver(one) => {
            check_message(one.id, &one.message, one.body)
        }
        Operation::Report { id, body, carrier, .. } => {
            check_message(id, &carrier.admission.message, *body)
        }
        Operation::Write { id, zip, body, .. } => {
            check_zip(zip)?;
            check_body(body)?;
            check_id(id)
        }
        Operation::Erase { id, zip, moved_to, .. } => {
            check_zip(zip)?;
            moved_to.as_ref().map_or(Ok(()), check_zip)?;
            check_id(id)
        }
        Operation::Settle { id, .. } | Operation::ClearSuspect { id } => check_id(id),
        Operation::Quarantine { message_id, record } => {
            decode_part::<QuarantineRecord>(ordinal, record)?;
            limit("message id", message_id.len(), MESSAGE_ID_BYTES_MAX)
        }
        Operation::Unquarantine { message_id } => {
            limit("message id", message_id.len(), MESSAGE_ID_BYTES_MAX)
        }
        Operation::Sweep { .. } | Operation::MigrateRows => Ok(()),
        Operation::Claim { group, claim } => {
            let claim: Claim = decode_part(ordinal, claim)?;
            check_group(ordinal, group, Some(&claim.start))
        }
        Operation::Acknowledge { group, position, .. } => {
            let position: Position = decode_part(ordinal, position)?;
            check_group(ordinal, group, Some(&position))
        }
        Operation::ForgetOffset { group, .. } => check_group(ordinal, group, None),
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
    use platbook_protocol::register::Recreate;
    use platbook_protocol::{Slot, TimeMs};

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
        let Ok(Command::Ops { ops, .. }) = decode(&payload) else { panic!("not operations") };
        assert_eq!(ops.count(), 0);
        let lowering = repairs(STAMP, &[Repair::LowerTimes { id: "a".to_string() }]);
        assert_eq!(lowering, [&[1, 7], head, b"\x01\x01\x04\x01a"].concat());
        let (zip, id) = (Zip::Code(*b"94110"), "a".to_string());
        let fence = repairs(STAMP, &[Repair::FenceListing { zip, id, revision }]);
        assert_eq!(fence, [&[1, 7], head, b"\x01\x01\x05\x0094110\x01a\x09"].concat());
    }

    #[test]
    fn released_commands_are_their_own_encoding_behind_a_kind() {
        let setting = SystemCommand::PutSetting { key: "k".into(), value: vec![7] };
        let payload = system(&setting);
        assert_eq!(payload, [&[1, 2], &codec::encode(&setting)[1..]].concat());
        assert!(matches!(decode(&payload), Ok(Command::System(found)) if found == setting));
        let slots = SlotRange { first: Slot(3), last: Slot(4) };
        let replicas = vec![(ReplicaId(5), ReplicaId(6))];
        let born = SplitShard { child: ShardId(2), slots, replicas, membership: vec![7] };
        let payload = split(&born);
        assert_eq!(payload, [&[1, 3], &codec::encode(&born)[1..]].concat());
        assert!(matches!(decode(&payload), Ok(Command::Split(found)) if found == born));
        let rewind = [1, 10, 3, 7];
        assert_eq!(decode(&rewind).err(), Some(CommandError::Tag { found: 10 }));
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
        let Ok(Command::Ops { stamp, ops }) = decode(&golden) else { panic!("not operations") };
        assert_eq!((stamp, ops.count()), (STAMP, 1));
        for bytes in 0..OPS_HEAD_BYTES + 8 {
            assert_eq!(decode(&golden[..bytes]).err(), Some(CommandError::Truncated { bytes }));
        }
    }
}
