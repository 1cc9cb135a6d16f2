//! Compares a shard's keys with its ledger as they pass in key order. Performs no I/O.
//!
//! The state, the witnesses and the ledger sort before the keys that they describe, so a snapshot
//! stream can be audited as it arrives. Without a ledger, only the ZIP totals are compared.

use std::collections::VecDeque;
use std::mem::take;

use platbook_protocol::{Slot, SlotRange};

use super::ledger::{BUCKETS, Ledger, bucket_range};
use super::{KEYS_DIFFER, LEDGER_LOST, ROWS_DIFFER, ZIP_DIFFERS, ZIP_LOST, require};
use crate::store::key::{self, Key, SlotList};
use crate::store::layout::LayoutError;
use crate::store::value::row::{RowRecord, ZipTotals};
use crate::store::value::state::State;
use crate::store::value::tally::Tally;

#[derive(Default)]
pub(in crate::store) struct Audit {
    sum: Option<Tally>,
    ledger: Ledger,
    /// The keys of the ZIP totals that are still to come.
    witnessed: VecDeque<Vec<u8>>,
    /// The first bucket that is still to be compared, and what has been found in it.
    bucket: usize,
    found: Tally,
    slot: Option<Slot>,
    /// The slot whose first rows precede the start of the audit.
    partial_slot: Option<Slot>,
    /// The ZIPs of the current slot whose totals are still to come.
    zips: VecDeque<(Vec<u8>, ZipTotals)>,
    /// The rows of the current slot, less their metadata.
    unmatched: Tally,
}

impl Audit {
    /// Declares that the keys of `slots` before `from` will not pass. Call it after the ledger has.
    pub(super) fn skip_to(&mut self, slots: SlotRange, from: &[u8]) {
        self.witnessed.retain(|totals| totals.as_slice() >= from);
        let is_whole = |at: &usize| bucket_range(*at, slots).is_some_and(|r| *r.lower >= *from);
        self.bucket = (0..BUCKETS).find(is_whole).unwrap_or(BUCKETS);
        self.partial_slot =
            key::slot_of(from).filter(|slot| *SlotList::Rows.range(*slot).lower < *from);
    }

    /// Takes the next key.
    pub(in crate::store) fn pass(&mut self, key: &[u8], value: &[u8]) -> Result<(), LayoutError> {
        match key::slot_of(key) {
            None => self.learn(&Key::decode(key)?, value)?,
            Some(slot) if self.slot != Some(slot) => {
                self.close(usize::from(slot.0 >> 8))?;
                self.slot = Some(slot);
            }
            Some(_) => {}
        }
        if self.ledger.bucket_of(key) == Some(self.bucket) {
            self.found = self.found + Tally::of(key, value);
        }
        let is_witnessed = self.witnessed.pop_front_if(|totals| totals.as_slice() == key).is_some();
        require(self.witnessed.front().is_none_or(|totals| totals.as_slice() > key), ZIP_LOST)?;
        match SlotList::of(key).filter(|_| self.slot != self.partial_slot) {
            Some((SlotList::Rows, _, name)) => self.pass_row(name, value)?,
            Some((SlotList::RowMetadata, _, name)) => {
                self.unmatched = self.unmatched - Tally::of(name, value);
            }
            Some((SlotList::Zips, _, name)) => {
                require(is_witnessed || !self.ledger.is_complete(), LEDGER_LOST)?;
                let (_, rows) = self.zips.pop_front_if(|(zip, _)| zip == name).unwrap_or_default();
                let totals = ZipTotals::decode(value)?;
                require((rows.count, rows.bytes) == (totals.count, totals.bytes), ZIP_DIFFERS)?;
            }
            Some((SlotList::Quarantine | SlotList::Suspects, ..)) | None => {}
        }
        Ok(())
    }

    /// Checks that nothing is missing after the last key.
    pub(in crate::store) fn finish(&mut self) -> Result<(), LayoutError> {
        require(self.witnessed.is_empty(), ZIP_LOST)?;
        self.close(BUCKETS)
    }

    fn learn(&mut self, key: &Key<'_>, value: &[u8]) -> Result<(), LayoutError> {
        if let Key::State(_) = key {
            self.sum = State::decode(value)?.contents;
        } else if let Key::Witness(_, zip) = key {
            self.witnessed.push_back(Key::Zip(*zip).encode());
        }
        self.ledger.read(key, value)
    }

    /// Takes a row, whose `name` consists of its ZIP, a zero and its ID.
    fn pass_row(&mut self, name: &[u8], value: &[u8]) -> Result<(), LayoutError> {
        let (record, frame) = RowRecord::decode(value)?;
        let frame_bytes = frame.len() as u64;
        self.unmatched = self.unmatched + Tally::of(name, &record.encode_metadata(frame_bytes));
        if record.row.is_live() {
            let zip = name.split(|byte| *byte == 0).next().unwrap_or_default();
            let known = self.zips.pop_back_if(|(last, _)| last == zip);
            let (zip, rows) = known.unwrap_or_else(|| (zip.to_vec(), ZipTotals::default()));
            self.zips.push_back((zip, rows.moved(None, Some(frame_bytes))?));
        }
        Ok(())
    }

    /// Ends the current slot, and the buckets before `next`.
    fn close(&mut self, next: usize) -> Result<(), LayoutError> {
        if self.slot.is_none() {
            self.ledger.verify(self.sum)?;
        }
        require(self.zips.is_empty(), ZIP_DIFFERS)?;
        // A row that has not been counted may predate metadata keys.
        let is_matched = take(&mut self.unmatched) == Tally::default();
        require(is_matched || !self.ledger.is_complete(), ROWS_DIFFER)?;
        while self.bucket < next {
            require(take(&mut self.found) == self.ledger.buckets[self.bucket], KEYS_DIFFER)?;
            self.bucket += 1;
        }
        Ok(())
    }
}
