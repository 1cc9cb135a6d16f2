//! Stores changes, and scores those in this replica's markets. Changed sales become comparables
//! during their commit, and the offers that they affect are rescored.
//!
//! The fit stays. Each block in memory equals its stored rows, or else is dropped from memory and
//! has only stale markets that read it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use anyhow::Result;
use platbook_valuation::block::edit::{Edit, edited};
use platbook_valuation::{BlockId, MarketId, Sale};

use super::schedule::{Arrival, Inflow};
use super::{Engine, State, Tenure};
use crate::costs::Costs;
use crate::database::{Origin, Position, Replacement};
use crate::row::{Key, Prices, Row, Source, Update, block_of, key};

/// The writes of about a minute at the design peak.
const UNFLAGGED_MIN: usize = 900_000;

/// A commit with more edits to blocks in memory is a load of many markets, and must not wait for
/// each block to be copied.
const EDITS_MAX: usize = 1_000;
/// The offers that one commit rescores. Any others are left to the background.
const RESCORED_MAX: usize = 1_000;

/// The recent writes that neither found nor left a flag. The feed need not value them again.
#[derive(Default)]
pub(crate) struct Unflagged {
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl Unflagged {
    pub(crate) fn contains(&self, write: u64) -> bool {
        self.newer.contains(&write) || self.older.contains(&write)
    }

    fn insert(&mut self, write: u64) {
        if self.newer.len() >= UNFLAGGED_MIN {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(write);
    }
}

/// What a commit has done to one kind of price in one block.
#[derive(Default)]
struct BlockChanges {
    /// The changes to anything that a fit reads.
    listings: u64,
    /// Those that concern the comparables themselves.
    edits: Vec<Edit>,
    /// The homes whose costs may no longer be published.
    withdrawn: Vec<(Sale, Costs)>,
    written_at: u64,
}

/// The changes of one commit that valuations read.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<(Prices, BlockId), BlockChanges>);

impl Changes {
    pub(super) fn add(&mut self, Replacement { old, new, at, .. }: &Replacement) {
        let parts = [old, new].map(|row| row.as_ref().and_then(Row::fitted_part));
        if parts[0] == parts[1] {
            return;
        }
        if let Some((sale, .., costs)) = parts[0].filter(|part| part.3 != Costs::default()) {
            let prices = Prices::of(&sale);
            // An offer loses its row whenever it leaves the market, which withdraws nothing.
            if new.as_ref().map_or(prices == Prices::Sales, |new| !new.is_locatable) {
                let changes = self.0.entry((prices, BlockId::of(&sale.home))).or_default();
                changes.withdrawn.push((sale, costs));
            }
        }
        let [old, new] = parts.map(|part| part.map(|(sale, ..)| sale));
        let mut counted = None;
        for (sale, edit) in [(old, old.map(Edit::Remove)), (new, new.map(Edit::Add))] {
            let Some(sale) = sale else { continue };
            let place = (Prices::of(&sale), BlockId::of(&sale.home));
            let changes = self.0.entry(place).or_default();
            changes.listings += u64::from(counted.replace(place) != Some(place));
            changes.edits.extend(edit.filter(|_| old != new));
            changes.written_at = changes.written_at.max(*at);
        }
    }
}

impl State {
    fn stale_count(&self) -> usize {
        self.sales.stale_markets.len() + self.leases.stale_markets.len()
    }

    fn is_known_unflagged(&self, row: Option<&Row>) -> bool {
        let Some(row) = row.filter(|row| row.profile.is_some()) else { return true };
        let id = row.market();
        self.held.get(&id).is_some_and(|held| held.has_model)
            && !self.unscored.contains_key(&id)
            && self.boards.get(&id).is_some_and(|it| !it.flagged_at.contains_key(&key(&row.sale)))
    }

    /// Returns the markets whose own squares have too many edits to apply them.
    fn bursts(&mut self, changes: &Changes, is_live: bool) -> BTreeSet<(Prices, MarketId)> {
        let mut markets: BTreeMap<_, (usize, u64)> = BTreeMap::new();
        let mut in_memory = 0;
        for ((prices, block), changes) in changes.0.iter().filter(|(_, it)| !it.edits.is_empty()) {
            // A correction is two edits of one listing.
            let edits = changes.edits.len().min(changes.listings as usize);
            let (sum, written_at) = markets.entry((*prices, MarketId::of(*block))).or_default();
            *sum += edits;
            *written_at = changes.written_at.max(*written_at);
            in_memory += if self.blocks.contains_key(&(*prices, *block)) { edits } else { 0 };
        }
        markets.retain(|market, (edits, written_at)| {
            // The writes of a snapshot have any age, so they say nothing about the next commit.
            let mut single = Inflow::default();
            let inflow =
                if is_live { self.inflows.entry(*market).or_default() } else { &mut single };
            inflow.is_burst(*edits, *written_at) || in_memory > EDITS_MAX
        });
        markets.into_keys().collect()
    }

    /// Returns whether a market is valued from asking prices, or `None` before its first fit.
    fn reads_offers(&self, id: MarketId) -> Option<bool> {
        let loaded = self.sales.markets.get(&id).map(|fitted| fitted.is_based_on_sales());
        let is_based_on_sales = loaded.or_else(|| Some(self.held.get(&id)?.is_based_on_sales));
        is_based_on_sales.map(|it| !it)
    }

    /// Queues a fit if a typical cost of the market may be that of a hidden or deleted home.
    fn withdraw(&mut self, id: MarketId, sale: &Sale, costs: Costs) {
        let prices =
            if self.reads_offers(id) == Some(true) { Prices::Offers } else { Prices::Sales };
        // A running fit may have read the row already.
        let known = self.sales.markets.get(&id).filter(|_| !self.is_working_on(id));
        let may_show = known.is_none_or(|fitted| fitted.fit.costs.shows(sale, costs));
        if may_show && Prices::of(sale) == prices && self.owns(id) {
            self.sales.stale_markets.insert(id);
        }
    }

    /// Notes changes to a block that a market reads, and queues the work that they cause.
    fn count(&mut self, id: MarketId, prices: Prices, arrival: Arrival, has_edits: bool) {
        self.known.insert(id);
        if has_edits {
            self.layer_mut(prices.tenure()).invalidate_guest(id, prices == Prices::Offers);
        }
        let reads_offers = self.reads_offers(id);
        // A first fit that turns out to need the offers finds their changes in its journal.
        let is_read = prices != Prices::Offers || reads_offers.unwrap_or(!self.is_working_on(id));
        if !is_read || !self.owns(id) {
            return;
        }
        let layer = self.layer_mut(prices.tenure());
        let is_enough = layer.schedules.get_mut(&id).is_none_or(|it| it.count(arrival));
        // The next sale may be the one that ends the use of asking prices.
        if is_enough || prices == Prices::Sales && reads_offers == Some(true) {
            layer.stale_markets.insert(id);
        } else if has_edits && !layer.markets.contains_key(&id) {
            self.outdated.insert(id);
        }
    }
}

impl Engine {
    /// Stores the updates with their position and scores the changed listings.
    pub(crate) fn commit(&self, updates: Vec<Update>, mut position: Position) -> Result<()> {
        let _committing = self.exclude_commits();
        let previous = self.state().position.clone();
        let is_live = previous.is_complete && previous.epoch == position.epoch;
        let committed = self.database.commit(updates, Origin::Stream, &mut position)?;
        self.discover(committed.discovered.into_iter().flat_map(MarketId::reading));
        let mut changes = Changes::default();
        for change in committed.replaced {
            let was_unflagged = self.state().is_known_unflagged(change.old.as_ref());
            if change.old != change.new {
                self.replace(&change, &mut changes)?;
            }
            if is_live {
                self.test_model(&change)?;
                let mut state = self.state_mut();
                if was_unflagged && state.is_known_unflagged(change.new.as_ref()) {
                    change.write.into_iter().for_each(|write| state.unflagged.insert(write));
                }
            }
        }
        let stale_before = self.state().stale_count();
        self.revalue(changes, is_live)?;
        if position.is_complete && !is_live {
            self.invalidate_all();
        }
        self.state_mut().position = position;
        // A crash must not make the next process keep a fit that these changes have outdated.
        let has_outgrown_a_fit = self.state().stale_count() > stale_before;
        if has_outgrown_a_fit { self.write_ledger() } else { self.save_flags() }
    }

    /// Scores a changed offer, and adds what valuations read of any change to `changes`.
    pub(super) fn replace(&self, change: &Replacement, changes: &mut Changes) -> Result<()> {
        changes.add(change);
        let Replacement { old, new, at, .. } = change;
        if let Some(old) = old.as_ref().filter(|old| Source::of(&old.sale) == Source::Offered) {
            let is_offered = |new: &Row| new.profile.is_some() && new.sale.home == old.sale.home;
            if !new.as_ref().is_some_and(is_offered) {
                self.forget_estimates(old);
            }
        }
        let new_key = new.as_ref().map(|row| key(&row.sale));
        let removed = old.iter().filter(|row| Some(key(&row.sale)) != new_key);
        for row in removed.chain(new).filter(|row| Source::of(&row.sale) == Source::Offered) {
            let (id, key) = (row.market(), key(&row.sale));
            let leases = self.state().leases.markets.get(&id).cloned();
            if let Some(leases) = leases.filter(|_| Some(key) == new_key) {
                // The model remembers the rent for rankings.
                leases.intervals(&row.sale.home);
            }
            let fitted = self.state().sales.markets.get(&id).cloned();
            if let Some(fitted) = fitted {
                let opportunity = (Some(key) == new_key).then(|| fitted.assess(row)).flatten();
                self.state_mut().set(id, key, opportunity, *at);
            } else if self.state().held.contains_key(&id) {
                // Until the model is loaded, the flag is unknown rather than gone.
                self.load_board(id)?;
                let mut state = self.state_mut();
                state.boards.entry(id).and_modify(|board| board.remove(key));
                state.unscored.entry(id).or_default().insert(key);
            }
        }
        Ok(())
    }

    fn forget_estimates(&self, offer: &Row) {
        for tenure in Tenure::ALL {
            let fitted = self.state().layer(tenure).markets.get(&offer.market()).cloned();
            fitted.inspect(|fitted| fitted.memo.forget(&offer.sale.home));
        }
    }

    /// Compares a new sale with its estimate.
    fn test_model(&self, Replacement { old, new, .. }: &Replacement) -> Result<()> {
        let sold = |row: &&Row| Source::of(&row.sale) == Source::Closed;
        let (None, Some(Row { sale, .. })) = (old.as_ref().filter(sold), new.as_ref().filter(sold))
        else {
            return Ok(());
        };
        // A commit must not wait for another replica.
        let blocks = self.candidates(Tenure::Sale, &sale.home);
        if !blocks.into_iter().all(|block| self.database.catalog().has(block)) {
            return Ok(());
        }
        let id = self.market_of(Tenure::Sale, &sale.home)?;
        let fitted = self.state().sales.markets.get(&id).cloned();
        if let Some(fitted) = fitted.filter(|fitted| fitted.is_current_on(sale.day)) {
            let interval = fitted.interval(&sale.home);
            self.state_mut().scorecard.record(sale.price.into(), interval);
        }
        Ok(())
    }

    /// Applies the changes of a commit to the markets in memory. The caller excludes commits.
    pub(super) fn revalue(&self, changes: Changes, is_live: bool) -> Result<()> {
        let bursts = self.state_mut().bursts(&changes, is_live);
        let mut changed: BTreeMap<(Prices, MarketId), Vec<Sale>> = BTreeMap::new();
        let mut at = self.state().resolved_ms;
        for ((prices, id), BlockChanges { listings, edits, withdrawn, written_at }) in changes.0 {
            let is_burst = !edits.is_empty() && bursts.contains(&(prices, MarketId::of(id)));
            let arrival =
                Arrival { changes: listings, written_at: is_live.then_some(written_at), is_burst };
            let mut state = self.state_mut();
            let readers = MarketId::reading(id);
            readers.iter().for_each(|it| state.count(*it, prices, arrival, !edits.is_empty()));
            for (sale, costs) in &withdrawn {
                readers.iter().for_each(|it| state.withdraw(*it, sale, *costs));
            }
            if let Some(work) = state.work.as_mut().filter(|work| readers.contains(&work.market)) {
                work.journal.record(prices, id, (!is_burst).then_some(&edits[..]));
            }
            if is_burst {
                state.blocks.remove(&(prices, id));
            }
            let block = state.blocks.get(&(prices, id)).filter(|_| !edits.is_empty()).cloned();
            drop(state);
            let Some(block) = block else { continue };
            let (block, sales) = edited(&block, &edits);
            self.state_mut().blocks.insert((prices, id), Arc::new(block));
            for reader in readers {
                changed.entry((prices, reader)).or_default().extend(&sales);
            }
            at = at.max(written_at);
        }
        let mut budget = RESCORED_MAX;
        for ((prices, id), sales) in changed {
            let reached = self.replace_snapshot(prices, id, &sales);
            if let Some(rest) = budget.checked_sub(reached.len()) {
                budget = rest;
                self.rescore_offers(id, &reached, at)?;
            } else {
                self.state_mut().outdated.insert(id);
            }
        }
        Ok(())
    }

    /// Gives a market the current blocks, and returns the offers whose flags may have changed.
    fn replace_snapshot(&self, prices: Prices, id: MarketId, changed: &[Sale]) -> Vec<Key> {
        let state = self.state();
        let old = state.layer(prices.tenure()).markets.get(&id);
        let Some(old) = old.filter(|old| old.fit.prices == prices).cloned() else {
            return Vec::new();
        };
        let blocks = state.current_blocks(prices, old.blocks.clone());
        drop(state);
        let (new, mut reached) = old.edited(blocks, changed);
        let mut state = self.state_mut();
        if prices.tenure() == Tenure::Lease {
            // Rents flag nothing, so they are estimated when a ranking needs them.
            reached.clear();
        } else if !changed.is_empty() && !new.memo.is_complete() {
            // After a restart, the reach of most offers is unknown.
            state.outdated.insert(id);
        }
        state.layer_mut(prices.tenure()).markets.insert(id, Arc::new(new));
        state.summarize(id);
        // A request may have valued a home without coordinates here, whose row lies elsewhere.
        reached.retain(|key| MarketId::of(block_of(*key)) == id);
        reached
    }

    fn rescore_offers(&self, id: MarketId, keys: &[Key], flagged_at: u64) -> Result<()> {
        let Some(fitted) = self.state().sales.markets.get(&id).cloned() else { return Ok(()) };
        for key in keys {
            let opportunity = self.database.row(*key)?.and_then(|row| fitted.assess(&row));
            self.state_mut().set(id, *key, opportunity, flagged_at);
        }
        self.state_mut().revalued += keys.len() as u64;
        Ok(())
    }
}
