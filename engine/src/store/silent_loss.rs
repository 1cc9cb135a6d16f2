//! Lets the simulator remove rows behind a replica's back, and see which stores still have them.

use platbook_protocol::Zip;

use super::ShardStore;
use super::command_sum::CommandSum;
use super::db::{Access, Batch};
use super::key::{self, Key};
use super::node::Store;
use super::value::state::State;
use crate::error::StoreError;

impl Store {
    /// Durably deletes the rows of a ZIP outside the log, as a stray range deletion would. Every
    /// checksum stays valid.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be written.
    pub fn lose_zip_for_test(&self, zip: Zip, with_totals: bool) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for range in [key::zip_range(zip), key::zip_metadata_range(zip)] {
            batch.delete_range(&range.lower, &range.upper);
        }
        if with_totals {
            batch.delete(&Key::Zip(zip).encode());
        }
        self.shared.db.write(batch)?;
        self.flush()
    }

    /// Durably deletes registers outside the log.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be written.
    pub fn lose_registers_for_test(&self, ids: &[String]) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for id in ids {
            batch.delete(&Key::Register(id).encode());
        }
        self.shared.db.write(batch)?;
        self.flush()
    }
}

impl ShardStore {
    /// Stores another command sum, which makes different contents look like the result of damage.
    /// The running `store` keeps its own.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be written.
    pub fn store_command_sum_for_test(&self, sum: CommandSum) -> Result<(), StoreError> {
        let state = State { command_sum: Some(sum), ..self.inner.shown_state() };
        let mut batch = Batch::default();
        batch.put(&Key::State(self.id()).encode(), &state.encode());
        self.inner.db().write(batch)
    }
}

impl Store {
    /// Counts the stored rows of a ZIP, whichever shard owns them, without consulting any totals.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be read.
    pub fn count_rows_for_test(&self, zip: Zip) -> Result<usize, StoreError> {
        let range = key::zip_range(zip);
        let mut cursor = self.shared.db.cursor(&range.lower, &range.upper, Access::Bulk)?;
        let mut count = 0;
        while cursor.entry().is_some() {
            count += 1;
            cursor.advance()?;
        }
        Ok(count)
    }
}
