//! Refits markets from the database and rescores their listings. One refit runs at a time.
//!
//! A stale mark is cleared before the rows are read, and a commit sets it after writing them, so a
//! concurrent change is either included or causes another refit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use platbook_program::internal::allocator::release_free_pages;
use platbook_program::internal::background;
use platbook_valuation::{BlockId, MarketId};

use super::fitted::Evidence;
use super::{Engine, Fitted, State, Summary, Tenure, own_blocks};
use crate::row::{Source, key};

/// A smaller market is fitted too quickly to delay other work. It also leaves little scratch space,
/// and may be fitted faster than the heaps are searched for it.
const LARGE_MARKET_LISTINGS: u64 = 50_000;

/// When a new model estimates the offers of its market.
#[derive(Clone, Copy, PartialEq)]
enum Offers {
    /// Before it is used, so that no ranking waits.
    First,
    /// When a ranking needs them, so that a restart stays short.
    OnDemand,
}

impl State {
    /// Returns whether every market of this replica has a model that serves until its refit.
    /// Refits run one at a time, so a slow one would also delay the first model of another market.
    pub(super) fn can_wait(&self) -> bool {
        let pending = self.pending();
        let is_served = |id| self.held.contains_key(id) && self.sales.markets.contains_key(id);
        self.unscored.is_empty() && self.held.keys().chain(&pending).all(is_served)
    }
}

impl Engine {
    /// Queues every market of this replica.
    pub(crate) fn invalidate_all(&self) {
        let seen = self.database.catalog().blocks(|_| true);
        let state = &mut *self.state_mut();
        state.known.extend(seen.into_iter().flat_map(MarketId::reading));
        // A market that has lost all its rows must still lose its flags.
        state.known.extend(state.held.keys().chain(&state.refitting));
        let own: Vec<_> = state.known.iter().copied().filter(|id| state.owns(*id)).collect();
        state.sales.invalidate(&own);
        state.leases.invalidate(&own);
        state.paces.clear();
    }

    /// Refits each queued market once if its pace permits, ignoring sales after `today`.
    pub(crate) fn refit_pending(&self, today: i32) -> Result<()> {
        // Sales that were dated in the future may have become usable.
        if self.state().day != today {
            self.invalidate_all();
            self.state_mut().day = today;
        }
        let mut pending = Vec::from_iter(self.state().pending());
        pending.retain(|id| self.database.catalog().has_market(*id));
        let now = Instant::now();
        pending.retain(|id| {
            let state = self.state();
            state.unscored.contains_key(id) || state.paces.get(id).is_none_or(|it| it.permits(now))
        });
        pending.sort_by_cached_key(|id| self.state().held.contains_key(id));
        for id in &pending {
            self.load_models(today)?;
            self.work_on(*id, || self.refit(*id, today))?;
        }
        if pending.is_empty() { Ok(()) } else { self.save_ledger() }
    }

    /// Loads the models that changes or requests have needed since a restart.
    pub(crate) fn load_models(&self, today: i32) -> Result<()> {
        let waiting: Vec<MarketId> = self.state().unscored.keys().copied().collect();
        waiting.into_iter().try_for_each(|id| {
            self.work_on(id, || {
                self.publish(Tenure::Lease, id, today, Offers::OnDemand)?;
                self.publish(Tenure::Sale, id, today, Offers::OnDemand).map(drop)
            })
        })
    }

    fn work_on(&self, id: MarketId, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut state = self.state_mut();
        if !state.owns(id) {
            return Ok(());
        }
        state.refitting = Some(id);
        drop(state);
        // From here on the market keeps its blocks, but it may have lost some since it was queued.
        let is_stored = self.database.catalog().has_market(id);
        let result = if is_stored { work() } else { Ok(()) };
        let listings = self.database.catalog().listings_read_by(id);
        if listings >= LARGE_MARKET_LISTINGS {
            release_free_pages();
        }
        let mut state = self.state_mut();
        state.rescored.clear();
        state.refitting = None;
        if result.is_err() {
            state.sales.invalidate(&[id]);
            state.leases.invalidate(&[id]);
            state.paces.remove(&id);
        }
        result
    }

    fn refit(&self, id: MarketId, today: i32) -> Result<()> {
        let listings = self.database.catalog().listings_read_by(id);
        self.state_mut().paces.entry(id).or_default().begin(listings, Instant::now());
        if self.state_mut().leases.take_stale(id) {
            self.publish(Tenure::Lease, id, today, Offers::First)?;
        }
        let is_stale = self.state_mut().sales.take_stale(id);
        let old = self.state().held.get(&id).copied();
        if is_stale || old.is_none() {
            let fitted = self.publish(Tenure::Sale, id, today, Offers::First)?;
            // The flags of a first fit are not news, so they date from their prices.
            let at =
                if old.is_some_and(|old| old.has_model) { self.state().resolved_ms } else { 0 };
            own_blocks(id).try_for_each(|block| self.rescore(block, &fitted, at))?;
            self.state_mut().refits += 1;
        }
        let _committing = self.exclude_commits();
        self.save_flags()?;
        let state = &mut *self.state_mut();
        let fitted = &state.sales.markets[&id];
        let summary = Summary {
            sales: state.sales.comparables(id),
            leases: state.leases.comparables(id),
            flags: state.boards[&id].opportunities.len(),
            has_model: fitted.model.is_some(),
            is_based_on_sales: fitted.is_based_on_sales(),
        };
        if !summary.is_based_on_sales && old.is_some_and(|old| old.is_based_on_sales) {
            // Asking prices were ignored while this fit read them.
            state.sales.stale_markets.insert(id);
        }
        state.held.insert(id, summary);
        Ok(())
    }

    /// Runs a long step of a refit, which must not exclude commits. It yields the cores to other
    /// work if the market is large, and its present model serves meanwhile.
    fn step<T: Send>(&self, id: MarketId, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let is_large = self.database.catalog().listings_read_by(id) >= LARGE_MARKET_LISTINGS;
        if is_large && self.state().can_wait() { background::run(work)? } else { work() }
    }

    /// Fits a market, makes commits use the model, and scores the rows that waited for it.
    fn publish(
        &self,
        tenure: Tenure,
        id: MarketId,
        today: i32,
        offers: Offers,
    ) -> Result<Arc<Fitted>> {
        let mut blocks = Vec::new();
        for block in id.blocks() {
            let current = self.state_mut().layer_mut(tenure).current_block(block);
            let load = || self.step(id, || self.load(block, tenure.sources()));
            let loaded = current.map_or_else(load, Ok)?;
            self.state_mut().layer_mut(tenure).blocks.insert(block, loaded.clone());
            blocks.push((block, loaded));
        }
        let evidence = Vec::from_iter(blocks.iter().map(|(_, block)| block.clone()));
        let fit = || self.fit(tenure, id, &evidence, today);
        let fitted = if offers == Offers::First {
            let fitted = self.step(id, fit)?;
            self.step(id, || self.prepare(id, &fitted))?;
            fitted
        } else {
            // The request that asked for the model is fitting it too. A change to the market would
            // have removed that guest, so both can share one fit.
            let guest = self.state_mut().layer_mut(tenure).guest(id);
            guest.get_or_fit(fit)?
        };
        let _committing = self.exclude_commits();
        self.load_board(id)?;
        self.state_mut().layer_mut(tenure).insert(id, fitted.clone(), blocks);
        self.state_mut().rescored.clear();
        if tenure == Tenure::Sale {
            self.score_waiting(id, &fitted)?;
            self.state_mut().unscored.remove(&id);
        }
        Ok(fitted)
    }

    pub(super) fn fit(
        &self,
        tenure: Tenure,
        id: MarketId,
        blocks: &[Arc<Evidence>],
        today: i32,
    ) -> Result<Arc<Fitted>> {
        let mut fitted = Fitted::new(blocks, today);
        if tenure == Tenure::Sale && fitted.model.is_none() {
            let offers = id.blocks().map(|block| self.load(block, &[Source::Offered]));
            fitted = fitted.with_offers(&offers.collect::<Result<Vec<_>>>()?);
        }
        Ok(Arc::new(fitted))
    }

    fn rescore(&self, block: BlockId, fitted: &Fitted, flagged_at: u64) -> Result<()> {
        let (id, keys) = (MarketId::of(block), Source::Offered.keys(block));
        let mut results: BTreeMap<_, _> = {
            let board = &self.state().boards[&id];
            board.flagged_at.range(keys.clone()).map(|(key, _)| (*key, None)).collect()
        };
        self.step(id, || {
            self.database.scan(keys, &mut |row| {
                results.extend(fitted.assess(&row).map(|found| (key(&row.sale), Some(found))));
            })
        })?;
        let mut state = self.state_mut();
        for (key, opportunity) in results {
            // A commit has scored a newer version of such a row with the same model.
            if !state.rescored.contains(&key) {
                state.set(id, key, opportunity, flagged_at);
            }
        }
        Ok(())
    }
}
