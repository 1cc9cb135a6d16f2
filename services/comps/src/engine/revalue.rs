//! Makes changed sales comparables during their commit, and rescores the offers that they reach.
//!
//! The fit stays. Each block in memory equals its stored rows, or else is dropped from memory and
//! has only stale markets that read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use platbook_valuation::block::edit::{Edit, edited};
use platbook_valuation::{BlockId, MarketId, Sale};

use super::schedule::{Arrival, Inflow};
use super::{Engine, State, Tenure};
use crate::costs::Costs;
use crate::database::Replacement;
use crate::row::{Key, Prices, Row, block_of};

/// A commit with more edits to blocks in memory is a load of many markets, and must not wait for
/// each block to be copied.
const EDITS_MAX: usize = 1_000;
/// The offers that one commit rescores. Any others are left to the background.
const RESCORED_MAX: usize = 1_000;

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
