//! Keeps the stored blocks equal to those that this replica's markets read.
//!
//! A market is fitted only while all its blocks are stored, and a block is dropped only when no
//! market that reads it is assigned or held. A held market therefore never lacks a row.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use platbook_protocol::Zip;
use platbook_valuation::{BlockId, MarketId};

use super::revalue::Changes;
use super::{Engine, State};
use crate::database::{Directory, Origin, Standing};
use crate::row::{Row, Update};

/// The markets of one load. Fewer would serve sooner, but read more ZIPs repeatedly.
const LOAD_MARKETS_MAX: usize = 16;

/// Blocks whose changes are being stored, and the ZIPs that have the rest of their listings.
pub(crate) struct Load {
    pub(crate) blocks: BTreeSet<BlockId>,
    pub(crate) zips: BTreeSet<Zip>,
    epoch: u32,
}

impl State {
    fn needs(&self, block: BlockId) -> bool {
        MarketId::reading(block).into_iter().any(|id| self.owns(id))
    }
}

impl Engine {
    /// Starts at another replica's position instead of reading a snapshot.
    pub(crate) fn adopt(&self, directory: Directory) -> Result<()> {
        let _committing = self.exclude_commits();
        self.database.adopt(directory)
    }

    pub(crate) fn reopen(&self) -> Result<()> {
        let _committing = self.exclude_commits();
        self.database.reopen()
    }

    /// Stops storing the blocks that no market of this replica reads. A market that has appeared
    /// since the assignment of `decided` may yet be assigned to it, and keeps its blocks.
    pub(crate) fn trim(&self, decided: &BTreeSet<MarketId>) -> Result<()> {
        let committing = self.exclude_commits();
        let mut blocks = self.database.catalog().blocks(|it| it == Standing::Stored);
        let state = self.state();
        blocks.retain(|block| !state.needs(*block) && MarketId::reading(*block).is_subset(decided));
        drop(state);
        if blocks.is_empty() {
            return Ok(());
        }
        self.database.set_standing(&blocks, Standing::Dropping)?;
        let mut state = self.state_mut();
        // No commit would report a change to their rows.
        state.sales.forget_guests();
        state.leases.forget_guests();
        drop((state, committing));
        self.save_ledger()
    }

    /// Returns whether a market of this replica reads any of the blocks.
    pub(crate) fn needs_any(&self, blocks: &BTreeSet<BlockId>) -> bool {
        let state = self.state();
        blocks.iter().any(|block| state.needs(*block))
    }

    /// Deletes some listings of dropped blocks. Returns the ID at which to continue.
    pub(crate) fn sweep(&self, blocks: &BTreeSet<BlockId>, first: &str) -> Result<Option<String>> {
        let _committing = self.exclude_commits();
        let next = self.database.sweep(blocks, first)?;
        if next.is_none() {
            self.database.set_standing(blocks, Standing::Absent)?;
            self.state_mut().position.listings = self.database.position()?.listings;
        }
        Ok(next)
    }

    /// Starts storing the changes of some missing blocks, first those of `urgent` markets.
    pub(crate) fn begin_load(&self, urgent: &BTreeSet<MarketId>) -> Result<Option<Load>> {
        let _committing = self.exclude_commits();
        let absent = self.database.catalog().blocks(|it| it == Standing::Absent);
        let state = self.state();
        let mut markets: BTreeSet<_> = absent.iter().copied().flat_map(MarketId::reading).collect();
        markets.retain(|id| state.owns(*id) && state.is_current());
        let epoch = state.position.epoch;
        drop(state);
        if !markets.is_disjoint(urgent) {
            markets.retain(|id| urgent.contains(id));
        }
        let read = markets.into_iter().take(LOAD_MARKETS_MAX).flat_map(MarketId::blocks);
        let blocks: BTreeSet<_> = read.filter(|block| absent.contains(block)).collect();
        if blocks.is_empty() {
            return Ok(None);
        }
        self.database.set_standing(&blocks, Standing::Loading)?;
        let zips = self.database.catalog().zips_in(&blocks);
        Ok(Some(Load { blocks, zips, epoch }))
    }

    /// The caller excludes commits.
    fn check(&self, load: &Load) -> Result<()> {
        let state = self.state();
        let is_in_epoch = state.position.is_complete && state.position.epoch == load.epoch;
        drop(state);
        let catalog = self.database.catalog();
        let is_loading = load.blocks.iter().all(|id| catalog.standing(*id) == Standing::Loading);
        ensure!(is_in_epoch && is_loading, "the database was reopened or is reading a snapshot");
        Ok(())
    }

    pub(crate) fn commit_load(&self, load: &Load, updates: Vec<Update>, by: Origin) -> Result<()> {
        let _committing = self.exclude_commits();
        self.check(load)?;
        let mut position = self.database.position()?;
        let committed = self.database.commit(updates, by, &mut position)?;
        self.state_mut().discover(committed.discovered.into_iter().flat_map(MarketId::reading));
        let mut changes = Changes::default();
        for change in committed.replaced.iter().filter(|change| change.old != change.new) {
            self.replace(change, &mut changes)?;
        }
        self.revalue(changes, false)?;
        let mut state = self.state_mut();
        state.loaded += committed.replaced.len() as u64;
        state.position.edits = position.edits;
        state.position.listings = position.listings;
        drop(state);
        self.save_flags()
    }

    pub(crate) fn inherit_ages(&self, load: &Load, copies: &[Row]) -> Result<()> {
        let _committing = self.exclude_commits();
        self.check(load)?;
        self.database.inherit_ages(copies)
    }

    /// Makes the blocks available to refits. Every ZIP of the load must have been read.
    pub(crate) fn finish_load(&self, load: &Load) -> Result<()> {
        let _committing = self.exclude_commits();
        self.check(load)?;
        self.database.set_standing(&load.blocks, Standing::Stored)
    }

    /// Drops the blocks of an unfinished load, which may hold listings without their deletes.
    pub(crate) fn abandon_load(&self) -> Result<()> {
        let committing = self.exclude_commits();
        let blocks = self.database.catalog().blocks(|it| it == Standing::Loading);
        if blocks.is_empty() {
            return Ok(());
        }
        self.database.set_standing(&blocks, Standing::Dropping)?;
        drop(committing);
        self.save_ledger()
    }
}
