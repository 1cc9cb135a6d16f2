//! The protocol by which a node streams a shard's changes to a router.
//!
//! The response is a sequence of length-prefixed (u32 LE) messages. The first is an encoded
//! `Result<EraStart, RpcError>`, and each later one is an era or a [`FollowMessage`].
//!
//! A state or catch-up position first yields rows and then `StateEnd`. After that, each sequence
//! number appears once and in order, either as a `Change` or within a `Skip`.
//!
//! A stream that stops without [`FollowMessage::End`] or [`FollowMessage::Gone`] was interrupted.
//! It can be resumed after the last received message on any replica of the shard.

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::ExpectedSlots;
use crate::op::Body;
use crate::token::Position;
use crate::{Revision, Seq, ShardId, TimeMs, Zip, codec};

/// Maximum number of ZIPs per request.
pub const FOLLOW_ZIPS_MAX: usize = 1_000;
/// Maximum message size in bytes, with ample space for a change to a 1 MiB listing.
pub const FOLLOW_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// A request for a shard's change stream.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Follow {
    /// The shard.
    pub shard: ShardId,
    /// The timeout for the first message, in milliseconds.
    pub deadline_ms: u32,
    /// The position after which to start.
    pub from: Position,
    /// The ZIPs to include. An empty list includes all.
    pub zips: Vec<Zip>,
    /// Whether to wait for new changes instead of ending once caught up.
    pub is_live: bool,
    /// Whether to include listing bodies.
    pub with_bodies: bool,
    /// The slots that the caller expects the shard to own. A mismatch would omit rows.
    pub slots: ExpectedSlots,
}

/// `POST /rpc/newest-change`: returns the last acknowledged change. Sent to the leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct NewestChange {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
}

/// The first response message to a [`Follow`] request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum FollowStart {
    /// The requested stream follows.
    Serving,
    /// This replica no longer retains the changes after the position or, for a catch-up, the
    /// required tombstones.
    Gone {
        /// The earliest position from which this replica can resume.
        earliest: Seq,
        /// Its last change.
        newest: Seq,
    },
    /// The leader has confirmed that the position is beyond the last change.
    Future {
        /// The last change.
        newest: Seq,
    },
    /// The position or a ZIP belongs to another shard.
    Foreign,
}

/// The effect of a change on a listing within one ZIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum ChangeKind {
    /// The listing was created in or moved into the ZIP.
    Created,
    /// The listing was updated.
    Updated,
    /// The listing was deleted.
    Deleted,
    /// The listing moved to another ZIP.
    Moved {
        /// The new ZIP.
        to: Zip,
    },
}

/// One message of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum FollowMessage<'a> {
    /// A live row in a state or catch-up phase.
    Row {
        /// The cursor for resuming after this message.
        cursor: &'a [u8],
        /// The ZIP.
        zip: Zip,
        /// The listing ID.
        id: &'a str,
        /// Its revision.
        revision: Revision,
        /// The row's last change.
        seq: Seq,
        /// The listing. Its frame is empty unless bodies were requested.
        body: Body<'a>,
    },
    /// The state is complete; changes after `seq` follow.
    StateEnd {
        /// The last change that the phase covered.
        seq: Seq,
    },
    /// A change.
    Change {
        /// The sequence number within the shard.
        seq: Seq,
        /// The sequence number of the previous change in the same ZIP, or 0 if there is none.
        prev: Seq,
        /// The kind of change.
        kind: ChangeKind,
        /// The ZIP.
        zip: Zip,
        /// The listing ID.
        id: &'a str,
        /// The listing's revision after the change.
        revision: Revision,
        /// The leader's clock when the change was proposed.
        at: TimeMs,
        /// The encoded summary before the change, or `None` if the listing was not in the ZIP.
        before: Option<&'a [u8]>,
        /// The listing after the change, or `None` if it was removed from the ZIP.
        after: Option<Body<'a>>,
    },
    /// A range of changes excluded by the ZIP filter.
    Skip {
        /// The first skipped change.
        first: Seq,
        /// The last skipped change.
        last: Seq,
    },
    /// All changes up to `seq` have been delivered.
    Resolved {
        /// The last change delivered.
        seq: Seq,
        /// If set, a leader confirmed that all changes acknowledged before this time were
        /// delivered.
        at: Option<TimeMs>,
    },
    /// The next changes were purged while the stream was open.
    Gone {
        /// The earliest position that this replica can follow from.
        earliest: Seq,
        /// Its last change.
        newest: Seq,
    },
    /// A non-live stream has caught up.
    End,
    /// A tombstone in a catch-up phase.
    Erased {
        /// The cursor for resuming after this message.
        cursor: &'a [u8],
        /// The ZIP.
        zip: Zip,
        /// The listing ID.
        id: &'a str,
        /// The revision of the erase.
        revision: Revision,
        /// The change that removed the listing.
        seq: Seq,
        /// The new ZIP, if the listing moved.
        moved_to: Option<Zip>,
    },
    /// A warning that the consumer's next changes will soon be purged.
    TrimmingSoon {
        /// The oldest change that is kept.
        oldest: Seq,
    },
    /// All rows up to the cursor have been delivered.
    Passed {
        /// The cursor for resuming after this message.
        cursor: &'a [u8],
    },
    /// The shard is idle, and the preceding resolved timestamp is current.
    Quiet,
    /// A catch-up row that changed again after the catch-up started; that change follows. This is
    /// the only indication that the consumer may have missed an intermediate version.
    Later {
        /// The cursor for resuming after this message.
        cursor: &'a [u8],
        /// The ZIP.
        zip: Zip,
        /// The listing ID.
        id: &'a str,
        /// A revision below that of the following change, and no lower than any earlier one.
        revision: Revision,
        /// The last change that the catch-up covers.
        seq: Seq,
    },
}

impl FollowMessage<'_> {
    /// Appends the message with its length prefix.
    pub fn push(&self, out: &mut Vec<u8>) {
        push(out, |out| codec::encode_into(self, out));
    }
}

pub(crate) fn push(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out);
    let bytes = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Era;
    use crate::history::calls::{EraStart, push_start};

    #[test]
    fn messages_match_the_wire_format() {
        let mut out = Vec::new();
        push_start(&Ok(EraStart::Found { start: FollowStart::Serving, era: Era(9) }), &mut out);
        let body = Body { summary: &[7], frame: b"ff" };
        let (zip, seq, revision) = (Zip::Code(*b"98103"), Seq(3), Revision(300));
        FollowMessage::Row { cursor: b"k", zip, id: "a", revision, seq, body }.push(&mut out);
        FollowMessage::Skip { first: Seq(4), last: Seq(300) }.push(&mut out);
        FollowMessage::End.push(&mut out);
        FollowMessage::Erased { cursor: b"k", zip, id: "a", revision, seq, moved_to: None }
            .push(&mut out);
        FollowMessage::TrimmingSoon { oldest: seq }.push(&mut out);
        FollowMessage::Passed { cursor: b"k" }.push(&mut out);
        FollowMessage::Quiet.push(&mut out);
        FollowMessage::Later { cursor: b"k", zip, id: "a", revision, seq }.push(&mut out);
        let expected = [
            [5, 0, 0, 0, 1, 0, 1, 0, 9].as_slice(),
            &[20, 0, 0, 0, 0, 1, b'k', 0],
            b"98103",
            &[1, b'a', 251, 44, 1, 3, 1, 7, 2, b'f', b'f'],
            &[5, 0, 0, 0, 3, 4, 251, 44, 1],
            &[1, 0, 0, 0, 6],
            &[16, 0, 0, 0, 7, 1, b'k', 0],
            b"98103",
            &[1, b'a', 251, 44, 1, 3, 0],
            &[2, 0, 0, 0, 8, 3],
            &[3, 0, 0, 0, 9, 1, b'k'],
            &[1, 0, 0, 0, 10],
            &[15, 0, 0, 0, 11, 1, b'k', 0],
            b"98103",
            &[1, b'a', 251, 44, 1, 3],
        ];
        assert_eq!(out, expected.concat());
    }
}
