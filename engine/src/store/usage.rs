//! Measures and frees the space of deleted and replaced listings.
//!
//! A delete overwrites a large row with a small marker, so RocksDB sees neither a deletion nor
//! enough new data to compact. The ZIP totals, however, say how much of a slot's rows is live. The
//! estimate needs no stored state, and therefore also holds after a restart.

use platbook_protocol::{Slot, SlotRange};

use super::census::visit;
use super::key::{self, SlotList};
use super::node::Store;
use super::shard::ShardStore;
use super::value::row::ZipTotals;
use crate::error::StoreError;

/// The approximate size of a row without its frame, for rows that have no metadata key.
const ROW_HEAD_BYTES: u64 = 128;

/// The approximate size of one slot's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotUsage {
    /// The slot.
    pub slot: Slot,
    /// Bytes in tables, including old versions.
    pub stored_bytes: u64,
    /// Bytes that a compaction would keep.
    pub live_bytes: u64,
}

impl ShardStore {
    /// Returns the usage of those of `slots` that have ever had a listing, in order. Reads no rows.
    pub fn slot_usage(&self, slots: SlotRange) -> Result<Vec<SlotUsage>, StoreError> {
        let mut totals: Vec<(Slot, u64, u64)> = Vec::new();
        visit(&self.inner.db().snapshot(), SlotList::Zips, slots, |slot, value| {
            let zip = ZipTotals::decode(value)?;
            match totals.last_mut().filter(|(last, ..)| *last == slot) {
                Some((_, count, bytes)) => {
                    (*count, *bytes) = (*count + zip.count, *bytes + zip.bytes)
                }
                None => totals.push((slot, zip.count, zip.bytes)),
            }
            Ok(())
        })?;
        let db = self.inner.db();
        let usage = totals.into_iter().map(|(slot, count, frame_bytes)| {
            // The metadata is a copy of everything in the rows except the frames, markers included.
            let heads =
                db.file_bytes(&[SlotList::RowMetadata.range(slot)]).max(count * ROW_HEAD_BYTES);
            let stored_bytes = db.file_bytes(&[SlotList::Rows.range(slot)]);
            SlotUsage { slot, stored_bytes, live_bytes: frame_bytes + heads }
        });
        Ok(usage.collect())
    }
}

impl Store {
    /// Compacts the tables that hold keys of `slots`, even while compactions are paused. Blocks
    /// until it has finished or the store is closed. Universal compaction rewrites all tables
    /// instead.
    pub fn compact_slots(&self, slots: SlotRange) {
        self.shared.db.compact_range(&key::slots_range(slots));
    }

    /// Like [`Store::compact_slots`], for all tables.
    pub fn compact_all(&self) {
        self.shared.db.compact_range(&key::everything());
    }
}
