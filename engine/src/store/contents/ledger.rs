//! The tallies of a shard, by *bucket* of 256 slots.
//!
//! Buckets let a check release its snapshot on the way, and a split divide the ledger without
//! reading the shard. Their sum is in the shard's state, so the ledger cannot vanish unnoticed.

use platbook_protocol::{ShardId, Slot, SlotRange, Zip};

use super::{LEDGER_LOST, require};
use crate::error::StoreError;
use crate::store::db::{Access, Snapshot};
use crate::store::key::{self, Key, KeyRange, SlotList};
use crate::store::layout::LayoutError;
use crate::store::value::tally::{self, PAGE_TALLIES, Tally};

pub(in crate::store) const BUCKETS: usize = 256;

#[derive(Clone, Debug)]
pub(in crate::store) struct Ledger {
    pub(in crate::store) buckets: Vec<Tally>,
    /// Only keys below this one are counted. It is empty before format level 7.
    pub(in crate::store) end: Vec<u8>,
}

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger { buckets: vec![Tally::default(); BUCKETS], end: Vec::new() }
    }
}

impl Ledger {
    pub(in crate::store) fn load(snapshot: &Snapshot, shard: ShardId) -> Result<Self, StoreError> {
        let mut ledger = Ledger::default();
        let range = key::ledger_range(shard);
        let mut cursor = snapshot.cursor(&range.lower, &range.upper, Access::Serve)?;
        while let Some((bytes, value)) = cursor.entry() {
            let stored = key::decode_stored(bytes)?;
            ledger.read(&stored, value).map_err(|source| stored.corrupt(source))?;
            cursor.advance()?;
        }
        Ok(ledger)
    }

    /// Takes over a stored part of the ledger, and ignores any other key.
    pub(super) fn read(&mut self, key: &Key<'_>, value: &[u8]) -> Result<(), LayoutError> {
        if let Key::Counted(_) = key {
            self.end = tally::decode_counted(value)?;
        } else if let Key::Tallies(_, found) = *key {
            let page = self.buckets.as_chunks_mut().0.get_mut(usize::from(found));
            *page.ok_or(LayoutError::Tag { found })? = tally::decode_page(value)?;
        }
        Ok(())
    }

    /// Returns the writes that turn `stored` into this ledger, with `None` for a deletion.
    pub(in crate::store) fn writes(
        &self,
        shard: ShardId,
        stored: &Ledger,
    ) -> Vec<(Key<'static>, Option<Vec<u8>>)> {
        let mut writes = Vec::new();
        if self.end != stored.end {
            writes.push((Key::Counted(shard), Some(tally::encode_counted(&self.end))));
        }
        for ((page, before), number) in self.pages().iter().zip(stored.pages()).zip(0..) {
            if page != before {
                // A replica that fills and empties a page within one batch never stores it.
                let is_used = *page != [Tally::default(); PAGE_TALLIES];
                let value = is_used.then(|| tally::encode_page(page));
                writes.push((Key::Tallies(shard, number), value));
            }
        }
        writes
    }

    fn pages(&self) -> &[[Tally; PAGE_TALLIES]] {
        self.buckets.as_chunks().0
    }

    /// Returns whether every key has been counted.
    pub(in crate::store) fn is_complete(&self) -> bool {
        self.end == key::END
    }

    /// Returns whether every row has a metadata key. Counting passes no row without one, and every
    /// write adds one once counting has begun.
    pub(in crate::store) fn has_all_metadata(&self) -> bool {
        self.is_complete()
    }

    /// Returns the bucket in which `key` is counted, if it is.
    pub(in crate::store) fn bucket_of(&self, key: &[u8]) -> Option<usize> {
        key::bucket_of(key).filter(|_| key < self.end.as_slice())
    }

    pub(in crate::store) fn sum(&self) -> Tally {
        self.buckets.iter().fold(Tally::default(), |sum, bucket| sum + *bucket)
    }

    /// Checks the ledger against the sum in the shard's state.
    pub(in crate::store) fn verify(&self, sum: Option<Tally>) -> Result<(), LayoutError> {
        require(sum == (!self.end.is_empty()).then(|| self.sum()), LEDGER_LOST)
    }

    /// Counts the stored keys of `range`, without reading more than one row per slot.
    pub(in crate::store) fn recount(
        &self,
        snapshot: &Snapshot,
        range: &KeyRange,
    ) -> Result<Ledger, StoreError> {
        let mut found = Ledger::default();
        let upper = range.upper.as_slice().min(&self.end);
        if range.lower.as_slice() >= upper {
            return Ok(found);
        }
        let mut cursor = snapshot.cursor(&range.lower, upper, Access::Sparse)?;
        while let Some((bytes, value)) = cursor.entry() {
            if let Some(at) = key::bucket_of(bytes) {
                found.buckets[at] = found.buckets[at] + Tally::of(bytes, value);
            }
            match SlotList::of(bytes) {
                Some((SlotList::Rows, slot, _)) => {
                    cursor.seek(&SlotList::Rows.range(slot).upper)?
                }
                Some(_) | None => cursor.advance()?,
            }
        }
        Ok(found)
    }

    /// Returns the ledger of the slots `kept`, after a split has separated them from `other`.
    pub(in crate::store) fn part(
        &self,
        snapshot: &Snapshot,
        kept: SlotRange,
        other: SlotRange,
    ) -> Result<Ledger, StoreError> {
        let mut part = Ledger { end: self.end.clone(), ..Ledger::default() };
        for at in (0..BUCKETS).filter(|at| bucket_range(*at, kept).is_some()) {
            part.buckets[at] = self.buckets[at];
            // Counting the kept keys instead would accept any damage among them.
            if let Some(range) = bucket_range(at, other) {
                part.buckets[at] = self.buckets[at] - self.recount(snapshot, &range)?.buckets[at];
            }
        }
        Ok(part)
    }
}

/// Returns the keys of a bucket that lie within `slots`.
pub(in crate::store) fn bucket_range(bucket: usize, slots: SlotRange) -> Option<KeyRange> {
    let first = slots.first.max(Slot((bucket as u16) << 8));
    let last = slots.last.min(Slot((bucket as u16) << 8 | 0xff));
    (first <= last).then(|| key::slots_range(SlotRange { first, last }))
}

/// Returns whether a ZIP that has no totals may have had some. The shard must have a ledger.
pub(in crate::store) fn is_zip_lost(
    shard: ShardId,
    zip: Zip,
    exists: impl Fn(&Key<'_>) -> Result<bool, StoreError>,
) -> Result<bool, StoreError> {
    // One lost range can include both the witness and the totals, but only with the key between.
    Ok(exists(&Key::Witness(shard, zip))? || !exists(&Key::Counted(shard))?)
}
