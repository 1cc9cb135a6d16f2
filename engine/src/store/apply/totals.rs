//! Caches ZIP totals, which every row change updates, to avoid a database read per change.

use platbook_protocol::{Slot, Zip};

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::headcount::Headcount;
use crate::store::key::Key;
use crate::store::value::row::{TotalsByZip, ZipTotals};

/// The totals changed by this batch, overlaid on the cached ones.
pub(super) struct Totals<'a> {
    /// A partial cache of the stored totals.
    known: &'a TotalsByZip,
    moved: TotalsByZip,
}

impl<'a> Totals<'a> {
    pub(super) fn over(known: &'a TotalsByZip) -> Totals<'a> {
        Totals { known, moved: TotalsByZip::new() }
    }
}

impl ApplyBatch<'_> {
    /// Returns a ZIP's totals, including this batch's changes.
    pub(super) fn totals_of(&self, zip: Zip) -> Result<ZipTotals, StoreError> {
        let Totals { known, moved } = &self.totals;
        match moved.get(&zip).or_else(|| known.get(&zip)) {
            Some(totals) => Ok(*totals),
            None => Ok(self.overlay.get(&Key::Zip(zip), ZipTotals::decode)?.unwrap_or_default()),
        }
    }

    pub(super) fn put_totals(&mut self, zip: Zip, totals: ZipTotals) {
        self.totals.moved.insert(zip, totals);
    }

    /// Returns the changes in the numbers of listings.
    pub(super) fn listing_changes(&self) -> Result<Vec<(Slot, Headcount)>, StoreError> {
        let mut changes = Vec::new();
        for (zip, after) in &self.totals.moved {
            let before = match self.totals.known.get(zip) {
                Some(known) => Some(*known),
                None => self.overlay.get_before(&Key::Zip(*zip), ZipTotals::decode)?,
            };
            let listings = after.count.wrapping_sub(before.map_or(0, |totals| totals.count));
            changes.push((Slot::of_zip(zip), Headcount { listings, suspects: 0 }));
        }
        Ok(changes)
    }

    /// Adds the changed totals to the batch and returns them for caching.
    pub(super) fn finish_totals(&mut self) -> TotalsByZip {
        self.write_totals();
        std::mem::take(&mut self.totals.moved)
    }

    pub(super) fn write_totals(&mut self) {
        for (zip, totals) in &self.totals.moved {
            self.overlay.put(&Key::Zip(*zip), totals.encode());
        }
    }
}
