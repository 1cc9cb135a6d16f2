//! Origins and late reports in the change stream, from a node to a router and on to a client.
//!
//! A node adds a [`Note`] to an ordinary message: an origin to a change, and a report to the `Skip`
//! of its sequence number. A router that drops the note is left with a valid stream.

use bincode::{BorrowDecode, Encode};

use super::{LateReport, Origin, Rule};
use crate::codec::{self, CodecError};
use crate::follow::{FollowMessage, push};
use crate::records::{LENGTH_BYTES, Record, RecordChange};
use crate::{Seq, ShardId, TimeMs};

/// The first byte of a node's message that has a note. It begins no other message.
const NOTED_MESSAGE: u8 = 249;
/// The kind of a binary record that has a note.
const NOTED_RECORD: u8 = 4;

/// What only consumers of late messages receive.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Note<'a> {
    /// The message that caused a change.
    Origin(Origin),
    /// A report.
    Late(LateEvent<'a>),
}

/// A report and its place in the stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub struct LateEvent<'a> {
    /// The shard of the listing's ID.
    pub shard: ShardId,
    /// The sequence number within that shard.
    pub seq: Seq,
    /// The listing ID.
    pub id: &'a str,
    /// The leader's clock when the report was proposed.
    pub at: TimeMs,
    /// The settings at that time.
    pub rule: Rule,
    /// The report.
    pub report: LateReport,
    /// The compressed body of the late message, or nothing.
    pub frame: &'a [u8],
}

/// Appends a node's message with its note and length prefix.
pub fn push_noted_message(message: &FollowMessage<'_>, note: &Note<'_>, out: &mut Vec<u8>) {
    push(out, |out| codec::encode_into(&(NOTED_MESSAGE, message, note), out));
}

/// Decodes a node's message, and its note if it has one.
pub fn decode_message(bytes: &[u8]) -> Result<(FollowMessage<'_>, Option<Note<'_>>), CodecError> {
    match bytes.strip_prefix(&[NOTED_MESSAGE]) {
        Some(rest) => codec::decode_borrowed(rest).map(|(message, note)| (message, Some(note))),
        None => Ok((codec::decode_borrowed(bytes)?, None)),
    }
}

/// Appends a binary record with a note, which encloses the record of any change:
/// `[length u32][4][length u32][note]`, then `[length u32][record]` or nothing.
pub fn push_noted_record(change: Option<&RecordChange<'_>>, note: &Note<'_>, out: &mut Vec<u8>) {
    push(out, |out| {
        out.push(NOTED_RECORD);
        push(out, |out| codec::encode_into(note, out));
        if let Some(change) = change {
            Record::Change(*change).push(out);
        }
    });
}

/// Splits a binary record without its length prefix into an ordinary record, which is empty for a
/// report, and its note if it has one.
pub fn split_record(record: &[u8]) -> Result<(&[u8], Option<Note<'_>>), CodecError> {
    let Some(rest) = record.strip_prefix(&[NOTED_RECORD]) else { return Ok((record, None)) };
    let parts = rest
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
    let (note, rest) = parts.ok_or(CodecError::Truncated { bytes: record.len() })?;
    Ok((rest.get(LENGTH_BYTES..).unwrap_or_default(), Some(codec::decode_borrowed(note)?)))
}
