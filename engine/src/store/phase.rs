//! Resumable row scans for the change stream: the initial state phase, and catch-up after the log
//! has been purged.
//!
//! In the state phase, a consumer receives every live row last changed at or before `seq`, and then
//! follows the changes after `seq`. A resumed scan uses a newer snapshot and skips rows changed
//! after `seq`, which arrive as changes instead. No change is duplicated or missed.
//!
//! In a catch-up, a consumer that was up to date at `after` receives only the rows and tombstones
//! changed since. Rows changed again after `seq` are reported as `Later` rather than skipped: their
//! intermediate versions are lost, so a filtering consumer could not infer from the next change
//! whether it still holds the listing.
//!
//! Tombstones are eventually collected. The shard records the highest sequence number of any
//! collected tombstone, so it can determine exactly whether a catch-up from `after` is complete.

use platbook_protocol::{Revision, Seq, Slot, Zip};

use super::contents::cursor::CheckedCursor;
use super::key::{self, Key, KeyRange};
use super::shard::{ShardStore, read_at, zip_state_at};
use super::value::row::RowRecord;
use super::value::state::State;
use crate::error::StoreError;

/// The position from which a phase resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PhasePosition<'a> {
    /// For a catch-up, the last change that the consumer had received before it.
    pub after: Option<Seq>,
    /// The last change included in the phase's first snapshot.
    pub seq: Seq,
    /// The last key scanned, or empty at the start.
    pub cursor: &'a [u8],
}

/// The result of starting or resuming a phase.
pub enum PhaseStart {
    /// The phase is ready to be read.
    Ready(StatePhase),
    /// This replica is behind the requested position.
    Behind {
        /// The last change that the replica has applied.
        newest: Seq,
    },
    /// A catch-up would miss removals whose tombstones have been collected.
    Forgotten,
    /// The ZIP or cursor never belonged to this shard, or the cursor is not a valid key.
    Foreign,
}

/// A scan in key order of all live rows or, for a catch-up, of changed rows and tombstones.
pub struct StatePhase {
    cursor: CheckedCursor,
    after: Option<Seq>,
    seq: Seq,
}

/// A row of a state phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PhaseRow {
    /// The row's key, which is also the cursor for resuming after it.
    pub key: Vec<u8>,
    /// The ZIP.
    pub zip: Zip,
    /// The listing ID.
    pub id: String,
    /// The row's revision.
    pub revision: Revision,
    /// The sequence number of the row's last change.
    pub seq: Seq,
    /// The row's content.
    pub content: PhaseContent,
}

/// A chunk of rows from a phase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PhaseRows {
    /// Rows to be delivered.
    pub rows: Vec<PhaseRow>,
    /// The last key scanned, which is the cursor for resuming. It is often not a row key, because
    /// thousands of registers can lie between two ZIPs.
    pub passed: Vec<u8>,
}

/// The content of a row in a phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PhaseContent {
    /// A listing.
    Listing {
        /// Encoded summary.
        summary: Vec<u8>,
        /// Compressed listing.
        frame: Vec<u8>,
    },
    /// The listing was removed from this ZIP. Only a catch-up reports this.
    Gone {
        /// The new ZIP, if the listing moved.
        moved_to: Option<Zip>,
    },
    /// The row changed again after the phase started. Only a catch-up reports this, with the
    /// phase's sequence number and a revision below that of the later change.
    Later,
}

impl ShardStore {
    /// Starts the state phase of a ZIP, or of the whole shard, or resumes it at `left`.
    pub fn state_phase(
        &self,
        zip: Option<Zip>,
        left: Option<PhasePosition<'_>>,
    ) -> Result<PhaseStart, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let state = read_at(&snapshot, &Key::State(self.inner.shard), State::decode)?;
        let state = state.unwrap_or_default();
        // The system shard has no listings.
        let Some(slots) = self.inner.slots_in(&state) else { return Ok(PhaseStart::Foreign) };
        let State { seq: newest, markers_behind, split, .. } = state;
        let mut range = match zip {
            Some(zip) if slots.contains(Slot::of_zip(&zip)) => key::zip_range(zip),
            // After a split, the ZIP's remaining rows are served by the shard that now owns it.
            Some(_) if split.is_some() => KeyRange::nothing(),
            Some(_) => return Ok(PhaseStart::Foreign),
            None => key::slots_range(slots),
        };
        let cursor = left.map_or(&[][..], |left| left.cursor);
        if !cursor.is_empty() && range != KeyRange::nothing() {
            // After a split, the cursor may be anywhere in the original shard's range.
            let is_past = split.is_some() && range.upper.as_slice() <= cursor;
            let is_before = split.is_some() && cursor < range.lower.as_slice();
            let is_here = range.contains(cursor);
            if Key::decode(cursor).is_err() || !(is_here || is_past || is_before) {
                return Ok(PhaseStart::Foreign);
            }
            if is_past {
                range = KeyRange::nothing();
            } else if is_here {
                range.lower = [cursor, &[0]].concat();
            }
        }
        let seq = left.map_or(newest, |left| left.seq);
        if seq > newest {
            return Ok(PhaseStart::Behind { newest });
        }
        let after = left.and_then(|left| left.after);
        if after.is_some_and(|after| after < markers_behind) {
            return Ok(PhaseStart::Forgotten);
        }
        let cursor = match zip {
            Some(zip) => {
                let count = zip_state_at(&snapshot, &self.inner, zip)?.count;
                let listings = (range == key::zip_range(zip)).then_some(count);
                CheckedCursor::of_zip(&self.inner, &snapshot, &range, listings)?
            }
            None => CheckedCursor::of_shard(&self.inner, &snapshot, Some(slots), &range.lower)?,
        };
        Ok(PhaseStart::Ready(StatePhase { cursor, after, seq }))
    }
}

impl StatePhase {
    /// Returns the sequence number after which the consumer follows the log when the phase ends.
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// Scans about `bytes_max` bytes and returns the rows found, which may be none. Returns `None`
    /// at the end of the phase.
    pub fn next_rows(&mut self, bytes_max: usize) -> Result<Option<PhaseRows>, StoreError> {
        if self.cursor.entry().is_none() {
            return Ok(None);
        }
        let (mut found, mut bytes) = (PhaseRows::default(), 0);
        while let Some((key, value)) = self.cursor.entry()
            && bytes < bytes_max
        {
            bytes += 2 * key.len() + value.len();
            let stored = key::decode_stored(key)?;
            if let Key::Row(zip, id) = stored {
                found.rows.extend(self.row(&stored, key, (zip, id), value)?);
            }
            found.passed.clear();
            found.passed.extend_from_slice(key);
            self.cursor.advance()?;
        }
        Ok(Some(found))
    }

    /// Decodes a stored row, or returns `None` if the phase skips it.
    fn row(
        &self,
        stored: &Key<'_>,
        key: &[u8],
        (zip, id): (Zip, &str),
        value: &[u8],
    ) -> Result<Option<PhaseRow>, StoreError> {
        let (record, frame) = RowRecord::decode(value).map_err(|source| stored.corrupt(source))?;
        let is_known = self.after.is_some_and(|after| record.seq <= after);
        if is_known || (record.seq > self.seq && self.after.is_none()) {
            return Ok(None);
        }
        if record.seq > self.seq {
            let (key, id, seq) = (key.to_vec(), id.to_string(), self.seq);
            let revision = Revision(record.row.revision().0.saturating_sub(1));
            let content = PhaseContent::Later;
            return Ok(Some(PhaseRow { key, zip, id, revision, seq, content }));
        }
        let content = match (record.row.is_live(), self.after) {
            (true, _) => {
                let (summary, frame) = (record.summary.to_vec(), frame.to_vec());
                PhaseContent::Listing { summary, frame }
            }
            (false, Some(_)) => PhaseContent::Gone { moved_to: record.moved_to },
            (false, None) => return Ok(None),
        };
        let (key, id, revision) = (key.to_vec(), id.to_string(), record.row.revision());
        Ok(Some(PhaseRow { key, zip, id, revision, seq: record.seq, content }))
    }
}
