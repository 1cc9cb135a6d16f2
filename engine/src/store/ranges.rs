//! Finds the ranges of a ZIP that a reader already has, without reading any listing's body.

use std::collections::VecDeque;

use platbook_protocol::Zip;
use platbook_protocol::row::Row;
use platbook_protocol::rpc::scan::{KnownRange, RANGES_MAX, RangeHasher};

use super::db::{Access, Snapshot};
use super::key::{self, Key};
use super::scan::Keep;
use super::value::row::RowRecord;
use crate::error::StoreError;

/// Larger ZIPs are not compared, because that would delay the first row for too long.
const ROWS_MAX: u64 = 250_000;

/// A range of IDs whose rows need not be sent.
#[derive(Debug)]
pub(super) struct UnchangedRange {
    /// Its position among the known ranges.
    pub(super) index: usize,
    /// The ID after which it starts. This is empty at the start of the ZIP.
    pub(super) after: String,
    /// Its last ID, or `None` at the end of the ZIP.
    pub(super) last: Option<String>,
    /// The listings in it, whether or not the reader wants them.
    pub(super) listings: u64,
}

/// Returns the ranges of `known` whose rows that match `keep` still have the known digest. Returns
/// `None` unless each of the ZIP's `count` listings is known to have a metadata key.
pub(super) fn unchanged(
    snapshot: &Snapshot,
    (zip, count): (Zip, u64),
    keep: &Keep,
    known: &[KnownRange],
) -> Result<Option<VecDeque<UnchangedRange>>, StoreError> {
    if count > ROWS_MAX {
        return Ok(None);
    }
    let known = &known[..known.len().min(RANGES_MAX)];
    let keys = key::zip_metadata_range(zip);
    let mut cursor = snapshot.cursor(&keys.lower, &keys.upper, Access::Serve)?;
    let mut digests = Vec::with_capacity(known.len());
    let mut hasher = RangeHasher::default();
    let mut listings = vec![0; known.len() + 1];
    while let Some((key, value)) = cursor.entry() {
        let id = String::from_utf8_lossy(&key[keys.lower.len()..]);
        let (record, _) = RowRecord::decode_metadata(value)
            .map_err(|source| Key::RowMetadata(zip, &id).corrupt(source))?;
        if let Row::Live { revision, digest } = record.row {
            while known.get(digests.len()).is_some_and(|range| range.precedes(&id)) {
                digests.push(hasher.finish());
            }
            listings[digests.len()] += 1;
            if digests.len() < known.len() && keep(record.summary) {
                hasher.add(id.as_bytes(), revision, digest, record.summary);
            }
        }
        cursor.advance()?;
    }
    // A metadata key is never out of date, but rows from before format level 4 may lack one.
    if listings.iter().sum::<u64>() != count {
        return Ok(None);
    }
    digests.resize_with(known.len(), || hasher.finish());
    let mut found = VecDeque::new();
    let mut after = "";
    for (index, (range, digest)) in known.iter().zip(digests).enumerate() {
        if range.precedes(after) {
            // Skipping a range that is out of order would move the scan backwards.
            break;
        }
        if range.digest == Some(digest) {
            let last = range.last.clone();
            let listings = listings[index];
            found.push_back(UnchangedRange { index, after: after.to_string(), last, listings });
        }
        let Some(last) = &range.last else { break };
        after = last;
    }
    Ok(Some(found))
}
