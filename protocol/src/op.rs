//! Lists of shard operations, and the released types of operations and their results. The store
//! itself works on the types in `command`.
//!
//! A batch is one Raft entry. Each sender encodes its operations once, and the leader validates and
//! concatenates them under one [`Stamp`]. They are never re-encoded, so frames are slices of the
//! entry when it is applied.

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::{self, CodecError};
use crate::command_codec::operation::decode_released;
use crate::coordination::Verdict;
use crate::group::OffsetOutcome;
use crate::register::{Admission, Admitted, Label, Recreate, Settled};
use crate::row::WriteOutcome;
use crate::{Digest, LISTING_BYTES_MAX, Revision, TimeMs, Zip};

/// Maximum operations per batch.
pub const BATCH_OPS_MAX: usize = 512;
/// Maximum encoded size of a batch, unless a single operation is larger.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a proposal, which becomes one log record on every replica. A single operation
/// with a maximum-size incompressible listing exceeds [`BATCH_BYTES_MAX`].
pub const PROPOSAL_BYTES_MAX: usize = (2 << 20) - 4096;

// A write cannot be split, so it must fit in a proposal; otherwise routers would accept a listing
// that nodes always reject. Allow 64 KiB for an incompressible frame and 64 KiB for metadata.
const _: () = assert!(
    PROPOSAL_BYTES_MAX > LISTING_BYTES_MAX + 128 * 1024,
    "the largest listing must fit in one proposal"
);

/// A listing body as stored. Nodes treat it as opaque, except when filtering by summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub struct Body<'a> {
    /// Encoded summary, about 40 bytes.
    pub summary: &'a [u8],
    /// Compressed listing.
    pub frame: &'a [u8],
}

/// One operation on one id, ZIP or message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Op<'a> {
    /// Merge a message into a register, in the shard that owns the ID.
    Admit {
        /// The listing ID.
        id: &'a str,
        /// The message and its conditions.
        admission: Admission,
        /// The body, if the message is an upsert and `admission.keep_body` is set.
        body: Option<Body<'a>>,
    },
    /// Write a row, in the shard that owns the ZIP.
    Write {
        /// The listing ID.
        id: &'a str,
        /// Its ZIP.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The digest of the upsert.
        digest: Digest,
        /// The row's bytes.
        body: Body<'a>,
    },
    /// Write a tombstone, in the shard that owns the ZIP.
    Erase {
        /// The listing ID.
        id: &'a str,
        /// The ZIP from which to remove the listing.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The ZIP it moved to; `None` where it was deleted.
        moved_to: Option<Zip>,
    },
    /// Mark a decision as complete, in the shard that owns the ID.
    Settle {
        /// The listing ID.
        id: &'a str,
        /// The revision of the completed decision.
        revision: Revision,
    },
    /// Advance the horizons and collect expired tombstones and registers.
    Sweep {
        /// The maximum number of keys to collect.
        collect_max: u32,
    },
    /// Store a message that cannot be applied, in the shard that owns the message ID.
    Quarantine {
        /// The queue's message ID, or an ID derived from the body's hash.
        message_id: &'a str,
        /// Encoded [`crate::rpc::QuarantineRecord`].
        record: &'a [u8],
    },
    /// Remove a message from the quarantine.
    Unquarantine {
        /// The queue's message id.
        message_id: &'a str,
    },
    /// Remove an ID from the suspects list.
    ClearSuspect {
        /// The listing ID.
        id: &'a str,
    },
    /// Claim this shard for a consumer group member.
    Claim {
        /// The group.
        group: &'a str,
        /// Encoded [`crate::group::Claim`].
        claim: &'a [u8],
    },
    /// Acknowledge a consumer group's changes up to a position.
    Acknowledge {
        /// The group.
        group: &'a str,
        /// The generation of the member that received the changes.
        generation: u64,
        /// Encoded [`crate::token::Position`].
        position: &'a [u8],
    },
    /// Remove a deleted group's offset, unless it has been claimed again.
    ForgetOffset {
        /// The group.
        group: &'a str,
        /// The generation that the offset must still have.
        generation: u64,
    },
    /// Like `Admit`, but also performs the remaining steps if all affected rows are in this shard.
    /// Requires [`Level::WHOLE_WRITES`](crate::level::Level::WHOLE_WRITES).
    Deliver {
        /// The listing ID.
        id: &'a str,
        /// The message and its conditions.
        admission: Admission,
        /// The body of an upsert.
        body: Option<Body<'a>>,
    },
}

/// The result of one [`Op`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum OpOutcome {
    /// The result of `Admit`.
    Admitted(Admitted),
    /// The result of `Write`.
    Written(WriteOutcome),
    /// The result of `Erase`.
    Erased,
    /// The result of `Settle`.
    Settled(Settled),
    /// The result of `Sweep`.
    Swept {
        /// The number of tombstones and deleted registers collected.
        collected: u32,
        /// Whether the sweep stopped at `collect_max`.
        more: bool,
    },
    /// The result of `Quarantine`, `Unquarantine`, `ClearSuspect` and `ForgetOffset`.
    Noted,
    /// The slot does not belong to this shard. The operation had no effect.
    WrongShard,
    /// The shard's quarantine is full. The operation had no effect.
    QuarantineFull,
    /// The result of `Claim` and `Acknowledge`.
    Offset(OffsetOutcome),
    /// The result of a completed `Deliver`. If steps remain, the result is `Admitted` instead.
    Delivered {
        /// The register's label for the message.
        label: Label,
        /// The final verdict.
        verdict: Verdict,
    },
}

/// The time and settings that the leader records in a batch. Applying must not use any other clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Stamp {
    /// The proposer's clock.
    pub clock: TimeMs,
    /// The maximum expected skew between the MLS provider's clock and the queue's.
    pub skew_ms: u64,
    /// The rule for re-creating a deleted listing.
    pub recreate: Recreate,
    /// How long the registers of deleted listings are retained.
    pub tombstone_retention_ms: u64,
}

/// A list of encoded operations, each with a length prefix (u32 LE), without a stamp.
#[derive(Clone, Debug, Default)]
pub struct OpList {
    bytes: Vec<u8>,
    count: usize,
}

impl OpList {
    /// Appends one operation.
    pub fn push(&mut self, op: &Op<'_>) {
        self.push_encoded(op);
    }

    pub(crate) fn push_encoded(&mut self, op: &impl Encode) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        codec::encode_into(op, &mut self.bytes);
        let len = (self.bytes.len() - at - 4) as u32;
        self.bytes[at..at + 4].copy_from_slice(&len.to_le_bytes());
        self.count += 1;
    }

    /// Lets `push` append one operation, and inserts `prefix` before its encoding.
    pub(crate) fn push_prefixed(&mut self, prefix: &[u8], push: impl FnOnce(&mut OpList)) {
        let at = self.bytes.len();
        push(self);
        let len = (self.bytes.len() - at - 4 + prefix.len()) as u32;
        self.bytes.splice(at..at + 4, [&len.to_le_bytes(), prefix].concat());
    }

    /// Returns the number of operations.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the encoded operations.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Converts the list into its encoded bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// An iterator that decodes operations.
#[derive(Clone, Debug)]
pub struct OpIter<'a> {
    rest: &'a [u8],
}

impl<'a> OpIter<'a> {
    /// Starts at the first operation of an [`OpList`]'s bytes.
    pub fn new(bytes: &'a [u8]) -> OpIter<'a> {
        OpIter { rest: bytes }
    }
}

impl<'a> Iterator for OpIter<'a> {
    type Item = Result<Op<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(next_encoded(&mut self.rest)?.and_then(decode_released))
    }
}

/// Removes the first operation from an [`OpList`]'s bytes, and returns it without its length. An
/// error leaves `list` empty.
pub(crate) fn next_encoded<'a>(list: &mut &'a [u8]) -> Option<Result<&'a [u8], CodecError>> {
    if list.is_empty() {
        return None;
    }
    let rest = std::mem::take(list);
    let Some((head, tail)) = rest.split_first_chunk::<4>() else {
        return Some(Err(CodecError::Truncated { bytes: rest.len() }));
    };
    let len = u32::from_le_bytes(*head) as usize;
    let Some((op, tail)) = tail.split_at_checked(len) else {
        return Some(Err(CodecError::Truncated { bytes: tail.len() }));
    };
    *list = tail;
    Some(Ok(op))
}
