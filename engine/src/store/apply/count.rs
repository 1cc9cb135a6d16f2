//! Maintains the shard's ledger, and extends it over the keys from before format level 7.
//!
//! The change is derived from the batch's writes as a whole, so no operation can forget it. Each
//! replica counts its own old keys, a few with every sweep. One that was damaged before the upgrade
//! therefore arrives at another sum, instead of passing its loss on or being handed the leader's.

use platbook_protocol::Zip;

use super::ApplyBatch;
use super::sweep::behind;
use crate::error::StoreError;
use crate::store::command_sum::CommandSum;
use crate::store::contents::ledger::is_zip_lost;
use crate::store::contents::{ZIP_LOST, require};
use crate::store::key::{self, Key};
use crate::store::value::row::decode_migration;
use crate::store::value::tally::{Tally, WITNESS};

/// Number of keys visited per step, which bounds the delay for writes behind it.
const STEP_KEYS: usize = 256;

impl ApplyBatch<'_> {
    /// Starts the ledger unless there is one. That of a new shard is complete at once.
    pub(super) fn start_counting(&mut self) -> Result<(), StoreError> {
        if self.state.contents.is_none() {
            self.state.contents = Some(Tally::default());
            // Every replica gets here at the same entry, so their sums cover the same commands.
            self.state.command_sum = Some(CommandSum::default());
            self.ledger.end = match self.slots {
                Some(slots) => key::slots_range(slots).lower,
                // The system shard is small, and has no sweeps.
                None => key::END.to_vec(),
            };
            self.count_more()?;
        }
        Ok(())
    }

    /// Extends the ledger by one step. Returns whether another step would extend it further.
    pub(super) fn count_more(&mut self) -> Result<bool, StoreError> {
        if self.ledger.end.is_empty() || self.ledger.is_complete() {
            return Ok(false);
        }
        // New totals must be among the keys, wherever this replica's batch began.
        self.write_totals();
        let mut range = key::counted_range(self.shard, self.slots);
        range.lower = range.lower.max(self.ledger.end.clone());
        let page = self.overlay.keys(&range, STEP_KEYS)?;
        let migration = self.overlay.get(&Key::Migration(self.shard), decode_migration)?;
        let is_migrated = migration.is_some_and(|next| next.is_empty());
        for bytes in &page {
            let stored = key::decode_stored(bytes)?;
            if let Key::Zip(zip) = stored {
                self.overlay.put(&Key::Witness(self.shard, zip), WITNESS.to_vec());
            } else if let Key::Row(zip, id) = stored {
                if is_migrated {
                    // A new leader may have written the row at an earlier level since.
                    self.migrate_row(zip, id)?;
                } else if self.overlay.row(zip, id)?.is_some_and(|row| !row.has_metadata) {
                    // Leave it to the migration, which pauses while the disk is nearly full.
                    return Ok(false);
                }
            }
            self.ledger.end = behind(bytes);
        }
        if page.len() < STEP_KEYS {
            self.ledger.end = key::END.to_vec();
        }
        Ok(!self.ledger.is_complete())
    }

    /// Records a ZIP that is about to get its first totals. Returns `false` if it has had others.
    pub(super) fn witness(&mut self, zip: Zip) -> Result<bool, StoreError> {
        if self.state.contents.is_none() {
            return Ok(true);
        }
        let exists = |key: &Key<'_>| Ok(self.overlay.get(key, |_| Ok(()))?.is_some());
        let is_lost = self.before.contents.is_some() && is_zip_lost(self.shard, zip, exists)?;
        let is_new = require(!is_lost, ZIP_LOST).is_ok();
        // Failing would stop the replica, whose vote the repair may need.
        self.has_lost_zip |= !is_new;
        self.overlay.put(&Key::Witness(self.shard, zip), WITNESS.to_vec());
        Ok(is_new)
    }

    /// Enters the batch in the ledger, and adds the ledger to the batch.
    pub(super) fn finish_ledger(&mut self) -> Result<(), StoreError> {
        let Some(mut sum) = self.state.contents else { return Ok(()) };
        if self.ledger.end != self.stored_ledger.end {
            let mut range = key::counted_range(self.shard, self.slots);
            range.lower = range.lower.max(self.stored_ledger.end.clone());
            let found = self.ledger.recount(&self.overlay.before()?, &range)?;
            sum = sum + found.sum();
            for (bucket, found) in self.ledger.buckets.iter_mut().zip(found.buckets) {
                *bucket = *bucket + found;
            }
        }
        self.state.contents = Some(sum + self.overlay.enter_in(&mut self.ledger)?);
        for (key, value) in self.ledger.writes(self.shard, self.stored_ledger) {
            match value {
                Some(value) => self.overlay.put(&key, value),
                None => self.overlay.delete(&key),
            }
        }
        Ok(())
    }
}
