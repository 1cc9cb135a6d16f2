//! Encodes a ZIP in the binary record format, which carries listings as they are stored.

use std::collections::BTreeSet;

use platbook_protocol::frame::{Dictionary, FrameHead};
use platbook_protocol::records::{Record, RecordChange, RecordOp, RecordReason};
use platbook_protocol::{Seq, ShardId, TimeMs, Zip};

use super::scan::ScannedRow;

/// An upper bound on the size of a record, excluding its ID, summary and frame.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// Encodes the records of one response.
#[derive(Debug)]
pub(crate) struct FrameWriter {
    shard: ShardId,
    zip: Zip,
    /// The dictionaries that the client has, including 0 for none.
    sent: BTreeSet<u32>,
    /// Encoded records that have not been returned yet.
    out: Vec<u8>,
}

impl FrameWriter {
    pub(crate) fn new(shard: ShardId, zip: Zip) -> FrameWriter {
        let mut out = Vec::new();
        Record::Head.push(&mut out);
        FrameWriter { shard, zip, sent: BTreeSet::from([0]), out }
    }

    /// Returns whether the dictionary must be [added](FrameWriter::add) before rows that use it.
    pub(crate) fn lacks(&self, dictionary: u32) -> bool {
        !self.sent.contains(&dictionary)
    }

    pub(crate) fn add(&mut self, dictionary: &Dictionary) {
        self.sent.insert(dictionary.id());
        Record::Dictionary { id: dictionary.id(), bytes: dictionary.bytes() }.push(&mut self.out);
    }

    /// Returns the pending records, followed by those of `rows`.
    pub(crate) fn rows(&mut self, rows: &[ScannedRow]) -> Vec<u8> {
        push_rows(&mut self.out, self.shard, self.zip, rows);
        std::mem::take(&mut self.out)
    }
}

/// Returns the dictionaries that `rows` were compressed with.
pub(crate) fn dictionaries_of(rows: &[ScannedRow]) -> BTreeSet<u32> {
    let heads = rows.iter().filter_map(|row| FrameHead::parse(&row.frame).ok());
    heads.map(|(head, _)| head.dictionary).collect()
}

/// Appends one record for each row.
pub(crate) fn push_rows(out: &mut Vec<u8>, shard: ShardId, zip: Zip, rows: &[ScannedRow]) {
    let bytes = |row: &ScannedRow| row.id.len() + row.summary.len() + row.frame.len();
    out.reserve_exact(rows.iter().map(|row| bytes(row) + RECORD_OVERHEAD_BYTES).sum());
    for row in rows {
        let id = String::from_utf8_lossy(&row.id);
        let record = Record::Change(RecordChange {
            op: RecordOp::Upsert,
            reason: RecordReason::State,
            passage: None,
            shard,
            seq: Seq(0),
            prev: Seq(0),
            revision: row.revision,
            at: TimeMs(0),
            zip: zip.as_str(),
            id: &id,
            moved_to: None,
            before: None,
            after: Some(&row.summary),
            frame: &row.frame,
        });
        record.push(out);
    }
}
