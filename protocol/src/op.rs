//! Lists of encoded [operations](crate::command::Operation), and the limits of a batch.
//!
//! A batch is one Raft entry. Each sender encodes its operations once, and the leader validates and
//! concatenates them under one [`Stamp`]. They are never re-encoded, so frames are slices of the
//! entry when it is applied.

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::{self, CodecError};
use crate::register::Recreate;
use crate::{LISTING_BYTES_MAX, TimeMs};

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
