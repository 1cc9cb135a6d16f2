//! Counts listings from the totals that are stored for each ZIP.

use platbook_protocol::{Slot, SlotRange};

use super::db::Access;
use super::key::{self, SlotList};
use super::shard::ShardStore;
use super::value::row::ZipTotals;
use crate::error::StoreError;

impl ShardStore {
    /// Counts the live listings in some of the shard's slots, with up to two seeks per slot.
    pub fn count_listings(&self, slots: SlotRange) -> Result<u64, StoreError> {
        let all = key::slots_range(slots);
        let mut cursor = self.inner.db().cursor(&all.lower, &all.upper, Access::Bulk)?;
        let mut count = 0;
        while let Some((bytes, value)) = cursor.entry() {
            let slot = key::slot_of(bytes).unwrap_or(slots.last);
            let totals = SlotList::Zips.range(slot);
            if totals.contains(bytes) {
                let stored = key::decode_stored(bytes)?;
                count += ZipTotals::decode(value).map_err(|source| stored.corrupt(source))?.count;
                cursor.advance()?;
            } else if bytes < totals.lower.as_slice() {
                cursor.seek(&totals.lower)?;
            } else if slot < slots.last {
                cursor.seek(&SlotList::Zips.range(Slot(slot.0 + 1)).lower)?;
            } else {
                break;
            }
        }
        Ok(count)
    }
}
