//! Validates operations, before they are proposed and again when they are applied.
//!
//! The commands themselves are listed in `protocol/src/command.rs`, and their bytes are
//! defined beside it in `command_codec`.

use bincode::Decode;
use platbook_protocol::Zip;
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::command::{CommandDecodeError, Operation, Operations};
use platbook_protocol::group::{self, Claim};
use platbook_protocol::id::{BadListingId, check_listing_id};
use platbook_protocol::op::Body;
use platbook_protocol::register::Message;
use platbook_protocol::rpc::QuarantineRecord;
use platbook_protocol::token::{CURSOR_BYTES_MAX, Position};

/// Maximum summary size in bytes, limited by its two-byte length prefix.
pub const SUMMARY_BYTES_MAX: usize = u16::MAX as usize;

/// Maximum size of a quarantined message's ID, in bytes.
pub const MESSAGE_ID_BYTES_MAX: usize = 255;

/// An error from decoding or validating a payload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The entry is not a command that this release can read.
    #[error(transparent)]
    Decode(#[from] CommandDecodeError),
    /// An operation is malformed.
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

    use super::*;

    #[test]
    fn operations_that_would_stop_a_shard_are_found_before_they_are_proposed() {
        let mut list = OpList::default();
        list.push(&Operation::ClearSuspect { id: "A1" });
        list.push(&Operation::ClearSuspect { id: "A\0" });
        assert!(matches!(check_ops(list.bytes()), Err(CommandError::Id { ordinal: 1, .. })));
        let cut = &list.bytes()[..list.bytes().len() - 1];
        assert!(matches!(check_ops(cut), Err(CommandError::Codec { ordinal: 1, .. })));
    }
}
