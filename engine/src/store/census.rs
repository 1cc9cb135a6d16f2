//! Counts suspects, and listings from the totals that are stored for each ZIP.

use platbook_protocol::{Slot, SlotRange};

use super::db::{Access, Snapshot};
use super::key::{self, SlotList};
use super::layout::LayoutError;
use super::shard::ShardStore;
use super::value::row::ZipTotals;
use crate::error::StoreError;

impl ShardStore {
    /// Counts the live listings in some of the shard's slots, with up to two seeks per slot.
    pub fn count_listings(&self, slots: SlotRange) -> Result<u64, StoreError> {
        self.sum(SlotList::Zips, slots, |value| Ok(ZipTotals::decode(value)?.count))
    }

    /// Counts the suspects in some of the shard's slots, at the same cost.
    pub fn count_suspects(&self, slots: SlotRange) -> Result<u64, StoreError> {
        self.sum(SlotList::Suspects, slots, |_| Ok(1))
    }

    fn sum(
        &self,
        list: SlotList,
        slots: SlotRange,
        weigh: impl Fn(&[u8]) -> Result<u64, LayoutError>,
    ) -> Result<u64, StoreError> {
        let mut count = 0;
        let snapshot = self.inner.db().snapshot();
        visit(&snapshot, list, slots, |_, value| weigh(value).map(|weight| count += weight))?;
        Ok(count)
    }
}

/// Passes each value of a list to `visit`, with its slot, in key order.
pub(super) fn visit(
    snapshot: &Snapshot,
    list: SlotList,
    slots: SlotRange,
    mut visit: impl FnMut(Slot, &[u8]) -> Result<(), LayoutError>,
) -> Result<(), StoreError> {
    let all = key::slots_range(slots);
    let mut cursor = snapshot.cursor(&all.lower, &all.upper, Access::Bulk)?;
    while let Some((bytes, value)) = cursor.entry() {
        let slot = key::slot_of(bytes).unwrap_or(slots.last);
        let range = list.range(slot);
        if range.contains(bytes) {
            let stored = key::decode_stored(bytes)?;
            visit(slot, value).map_err(|source| stored.corrupt(source))?;
            cursor.advance()?;
        } else if bytes < range.lower.as_slice() {
            cursor.seek(&range.lower)?;
        } else if slot < slots.last {
            cursor.seek(&list.range(Slot(slot.0 + 1)).lower)?;
        } else {
            break;
        }
    }
    Ok(())
}
