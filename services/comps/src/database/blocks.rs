//! Starts and stops storing blocks, and deletes the listings that are no longer needed.

use std::collections::BTreeSet;

use anyhow::Result;
use bincode::{Decode, Encode};
use platbook_valuation::BlockId;

use super::catalog::Standing;
use super::edit::Edit;
use super::keys::{self, Entry};
use super::places::Place;
use super::{Database, Position};
use crate::row::{Row, key};

/// The entries that one step of a sweep inspects, during which commits wait.
const SWEEP_ENTRIES: usize = 2_000;

/// A catalog as of a position in the stream or later, from which a new replica can start.
#[derive(Decode, Encode)]
pub(crate) struct Directory {
    token: String,
    sightings: Vec<(Place, BlockId)>,
}

impl Database {
    /// The rows up to `token` must have been committed.
    pub(crate) fn directory(&self, token: String) -> Directory {
        Directory { token, sightings: self.catalog().directory.iter().copied().collect() }
    }

    /// Starts a database that has read no listing at the directory's position, with no block.
    pub(crate) fn adopt(&self, directory: Directory) -> Result<()> {
        let mut edit = Edit::default();
        for (place, block) in directory.sightings {
            edit.see(&self.catalog(), block, [place]);
            edit.standings.insert(block, Standing::Absent);
        }
        let mut position = self.position()?;
        position.begin_snapshot();
        position.token = Some(directory.token);
        position.is_complete = true;
        self.write(edit, &mut position).map(drop)
    }

    pub(crate) fn set_standing(&self, blocks: &BTreeSet<BlockId>, to: Standing) -> Result<()> {
        let mut edit = Edit::default();
        edit.standings = blocks.iter().map(|block| (*block, to)).collect();
        if to == Standing::Dropping {
            // The ledger may still list a market whose flags are about to be deleted.
            edit.batch.delete(keys::LEDGER);
        }
        self.write(edit, &mut self.position()?).map(drop)
    }

    /// Deletes the listings of `blocks` among the next entries from the ID `first`. Returns the ID
    /// at which to continue.
    pub(crate) fn sweep(&self, blocks: &BTreeSet<BlockId>, first: &str) -> Result<Option<String>> {
        self.remove(first, &mut self.position()?, |entry| blocks.contains(&entry.block))
    }

    /// Deletes the listings that the latest snapshot has omitted.
    pub(super) fn remove_earlier_epochs(&self, position: &mut Position) -> Result<()> {
        let epoch = position.epoch;
        let mut next = Some(String::new());
        while let Some(first) = next {
            next = self.remove(&first, position, |entry| entry.epoch != epoch)?;
        }
        position.has_leftovers = false;
        self.write(Edit::default(), position).map(drop)
    }

    fn remove(
        &self,
        first: &str,
        position: &mut Position,
        is_obsolete: impl Fn(&Entry) -> bool,
    ) -> Result<Option<String>> {
        let mut obsolete = Vec::new();
        let next = self.entries(first, SWEEP_ENTRIES, &mut |id, entry| {
            obsolete.extend(is_obsolete(&entry).then(|| (keys::listing(id), entry)));
            Ok(())
        })?;
        if obsolete.is_empty() {
            return Ok(next);
        }
        let mut edit = Edit::default();
        for (id, entry) in obsolete {
            edit.batch.delete(&id);
            edit.count_entry(&entry, -1);
            let Some(key) = entry.row else { continue };
            edit.batch.delete(&keys::of_row(keys::ROWS, key));
            let Some(row) = self.row(key)? else { continue };
            edit.count_row(key, &row, -1);
            if row.profile.is_some() {
                edit.batch.delete(&keys::of_row(keys::FLAGS, key));
            }
        }
        self.write(edit, position).map(|_| next)
    }

    /// Takes over the ages of asking prices from another replica's copies of the rows.
    pub(crate) fn inherit_ages(&self, copies: &[Row]) -> Result<()> {
        let mut edit = Edit::default();
        for copy in copies {
            let key = key(&copy.sale);
            let Some(mut row) = self.row(key)? else { continue };
            let written_at = |row: &Row| row.price_age.map(|age| age.written_at);
            let own = (row.price_age, row.history);
            // A copy with a later time has seen a change that this replica has yet to read.
            if row.sale.price == copy.sale.price && written_at(copy) <= written_at(&row) {
                row.inherit(copy);
            }
            if (row.price_age, row.history) != own {
                edit.put_row(key, &row);
            }
        }
        self.write(edit, &mut self.position()?).map(drop)
    }

    /// Frees the space of deleted listings. Reads and writes continue meanwhile.
    pub(crate) fn compact(&self) -> Result<()> {
        self.with(|tables| {
            tables.compact();
            Ok(())
        })
    }
}
