//! The background work on markets: fits, loads after a restart, and rescoring. One runs at a time.
//!
//! A mark is cleared before the rows are read, and a commit sets it after writing them, so a
//! concurrent change is either included or causes more work.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use platbook_listing::Date;
use platbook_program::allocator::release_free_pages;
use platbook_program::background;
use platbook_protocol::TimeMs;
use platbook_valuation::{BlockId, MarketId};

use super::journal::Journal;
use super::publish::{Offers, Supply};
use super::schedule::Arrival;
use super::{Engine, State, Tenure, own_blocks};
use crate::row::{Key, Prices, Source, key};

/// A smaller market is fitted too quickly to delay other work. It also leaves little scratch space,
/// and may be fitted faster than the heaps are searched for it.
const LARGE_MARKET_LISTINGS: u64 = 50_000;

/// Why a market is being worked on.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Task {
    /// It has changed too much for its fit.
    Fit,
    /// It only gets its daily fit, and is not pending.
    DailyFit,
    /// Its snapshot or its flags are being brought up to date.
    Scoring,
}

pub(super) struct Work {
    pub(super) market: MarketId,
    pub(super) task: Task,
    pub(super) journal: Journal,
}

impl State {
    /// Returns whether every market of this replica has a model that serves until its refit.
    /// Refits run one at a time, so a slow one would also delay the first model of another market.
    pub(super) fn can_wait(&self) -> bool {
        let pending = self.pending();
        let is_served = |id| self.held.contains_key(id) && self.sales.markets.contains_key(id);
        self.unscored.is_empty() && self.held.keys().chain(&pending).all(is_served)
    }

    fn is_due(&self, tenure: Tenure, id: MarketId, now: TimeMs) -> bool {
        self.layer(tenure).schedules.get(&id).is_some_and(|it| it.is_due(id, self.delay_ms, now.0))
    }

    fn next_due(&self, now: TimeMs) -> Option<MarketId> {
        let is_due = |id: &MarketId| Tenure::ALL.iter().any(|it| self.is_due(*it, *id, now));
        self.held.keys().copied().find(is_due)
    }

    /// Returns whether a round would do anything.
    pub(crate) fn has_work(&self, now: TimeMs) -> bool {
        self.day != Date::of(now).0 || !self.pending().is_empty() || self.next_due(now).is_some()
    }

    /// Clears the stale mark of a market, and returns the fit of its next snapshot if it needs one.
    fn take_supply(&mut self, tenure: Tenure, id: MarketId, now: TimeMs) -> Option<Supply> {
        let is_stale = self.layer_mut(tenure).stale_markets.remove(&id);
        let layer = self.layer(tenure);
        let supply = if !self.held.contains_key(&id) {
            // A market that moves to this replica keeps its fit, and therefore its valuations.
            if layer.offered.contains_key(&id) { Supply::Holder } else { Supply::Rows }
        } else if is_stale {
            self.work.iter_mut().for_each(|work| work.task = Task::Fit);
            Supply::Rows
        } else if layer.is_superseded(id) {
            Supply::Holder
        } else if self.is_due(tenure, id, now) {
            Supply::Rows
        } else if layer.markets.contains_key(&id) {
            return None;
        } else {
            Supply::Database
        };
        Some(supply)
    }

    /// Updates the counts of a held market from its snapshots.
    pub(super) fn summarize(&mut self, id: MarketId) {
        let Some(summary) = self.held.get_mut(&id) else { return };
        if let Some(fitted) = self.sales.markets.get(&id) {
            summary.sales = fitted.own_sales(id);
            summary.has_model = fitted.model.is_some();
            summary.is_based_on_sales = fitted.is_based_on_sales();
        }
        if let Some(fitted) = self.leases.markets.get(&id) {
            summary.leases = fitted.own_sales(id);
        }
        if let Some(board) = self.boards.get(&id) {
            summary.flags = board.opportunities.len();
        }
    }
}

impl Engine {
    /// Queues a fit of every market of this replica.
    pub(crate) fn request_fits(&self) {
        let seen = self.database.catalog().blocks(|_| true);
        let state = &mut *self.state_mut();
        state.known.extend(seen.into_iter().flat_map(MarketId::reading));
        // A market that has lost all its rows must still lose its flags.
        state.known.extend(state.held.keys().chain(state.work.as_ref().map(|it| &it.market)));
        let own: Vec<_> = state.known.iter().copied().filter(|id| state.owns(*id)).collect();
        state.sales.stale_markets.extend(&own);
        state.leases.stale_markets.extend(&own);
    }

    /// Also reads every block again, because rows have changed unnoticed. The caller excludes
    /// commits.
    pub(super) fn invalidate_all(&self) {
        self.request_fits();
        let state = &mut *self.state_mut();
        state.blocks.clear();
        state.sales.forget_guests();
        state.leases.forget_guests();
        if let Some(Work { market, journal, .. }) = &mut state.work {
            for prices in Prices::ALL {
                market.blocks().for_each(|block| journal.record(prices, block, None));
            }
        }
    }

    /// Works once on each pending market, and makes one daily fit.
    pub(crate) fn refit_pending(&self, now: TimeMs) -> Result<()> {
        self.begin_day(Date::of(now).0);
        let mut queue = Vec::from_iter(self.state().pending());
        queue.retain(|id| self.database.catalog().has_market(*id));
        queue.sort_by_cached_key(|id| self.state().held.contains_key(id));
        let due = self.state().next_due(now).filter(|id| !queue.contains(id));
        let tasks = queue.iter().map(|id| (*id, Task::Scoring));
        for (id, task) in tasks.chain(due.map(|id| (id, Task::DailyFit))) {
            self.load_models(now)?;
            self.work_on(id, task, || self.refit(id, now))?;
        }
        if queue.is_empty() && due.is_none() { Ok(()) } else { self.save_ledger() }
    }

    /// Loads the models that changes or requests have needed since a restart.
    pub(crate) fn load_models(&self, now: TimeMs) -> Result<()> {
        self.begin_day(Date::of(now).0);
        let mut waiting: Vec<MarketId> = self.state().unscored.keys().copied().collect();
        waiting.retain(|id| self.state().held.contains_key(id));
        waiting.into_iter().try_for_each(|id| {
            self.work_on(id, Task::Scoring, || {
                for tenure in Tenure::ALL {
                    if !self.state().layer(tenure).markets.contains_key(&id) {
                        self.publish(tenure, id, Supply::Database, Offers::OnDemand, now)?;
                    }
                }
                self.finish(id)
            })
        })
    }

    /// Admits the sales that were dated in the future until today.
    fn begin_day(&self, today: i32) {
        if self.state().day == today {
            return;
        }
        let held = Vec::from_iter(self.state().held.keys().copied());
        for id in held {
            let _committing = self.exclude_commits();
            Tenure::ALL.into_iter().for_each(|tenure| self.set_date(tenure, id, today));
        }
        let mut state = self.state_mut();
        state.sales.forget_guests();
        state.leases.forget_guests();
        state.day = today;
    }

    fn set_date(&self, tenure: Tenure, id: MarketId, today: i32) {
        let old = self.state().layer(tenure).markets.get(&id).cloned();
        let Some((new, admitted)) = old.map(|old| old.on(today)) else {
            // Only a load can tell whether the market has such sales.
            let mut state = self.state_mut();
            let is_held = state.held.contains_key(&id);
            return state.outdated.extend(is_held.then_some(id));
        };
        let mut state = self.state_mut();
        let layer = state.layer_mut(tenure);
        if let Some(schedule) = layer.schedules.get_mut(&id) {
            let arrival = Arrival { changes: admitted, written_at: None, is_burst: false };
            layer.stale_markets.extend(schedule.count(arrival).then_some(id));
            // The sales of a market that is valued from asking prices are not in memory.
            schedule.is_uncertain |= new.fit.prices == Prices::Offers;
        }
        layer.markets.insert(id, Arc::new(new));
        state.outdated.extend((admitted > 0 && tenure == Tenure::Sale).then_some(id));
    }

    fn work_on(&self, id: MarketId, task: Task, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut state = self.state_mut();
        if !state.owns(id) {
            return Ok(());
        }
        state.work = Some(Work { market: id, task, journal: Journal::default() });
        drop(state);
        // From here on the market keeps its blocks, but it may have lost some since it was queued.
        let is_stored = self.database.catalog().has_market(id);
        let result = if is_stored { work() } else { Ok(()) };
        let listings = self.database.catalog().listings_read_by(id);
        if listings >= LARGE_MARKET_LISTINGS {
            release_free_pages();
        }
        let mut state = self.state_mut();
        state.work = None;
        if result.is_err() {
            state.sales.stale_markets.insert(id);
            state.leases.stale_markets.insert(id);
        }
        result
    }

    fn refit(&self, id: MarketId, now: TimeMs) -> Result<()> {
        let had_model = self.state().held.get(&id).is_some_and(|held| held.has_model);
        let mut is_prepared = false;
        for tenure in Tenure::ALL {
            let supply = self.state_mut().take_supply(tenure, id, now);
            if let Some(supply) = supply {
                self.publish(tenure, id, supply, Offers::First, now)?;
                is_prepared |= tenure == Tenure::Sale && supply == Supply::Rows;
            }
        }
        let is_outdated = self.state_mut().outdated.remove(&id);
        if is_outdated {
            // The flags of a first fit are not news, so they date from their prices.
            let at = if had_model { self.state().resolved_ms } else { 0 };
            self.state().sales.markets[&id].memo.set_complete();
            own_blocks(id).try_for_each(|block| self.rescore(block, is_prepared, at))?;
        }
        self.finish(id)
    }

    /// Holds a market that has both its snapshots.
    fn finish(&self, id: MarketId) -> Result<()> {
        let _committing = self.exclude_commits();
        let fitted = self.state().sales.markets[&id].clone();
        self.score_waiting(id, &fitted)?;
        self.save_flags()?;
        let mut state = self.state_mut();
        state.unscored.remove(&id);
        state.held.entry(id).or_default();
        state.summarize(id);
        Ok(())
    }

    /// Runs a long step, which must not exclude commits. It yields the cores to other work if the
    /// market is large, and its present model serves meanwhile.
    pub(super) fn step<T: Send>(
        &self,
        id: MarketId,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let is_large = self.database.catalog().listings_read_by(id) >= LARGE_MARKET_LISTINGS;
        if is_large && self.state().can_wait() { background::run(work)? } else { work() }
    }

    /// Rescores the offers of a block page by page, each with the snapshot of that moment.
    fn rescore(&self, block: BlockId, is_prepared: bool, flagged_at: u64) -> Result<()> {
        let id = MarketId::of(block);
        let keys = Source::Offered.keys(block);
        let current = || self.state().sales.markets[&id].clone();
        let mut next = Some(*keys.start());
        while let Some(first) = next {
            // The estimates are made first, so that commits wait only while the memo is read.
            if !is_prepared {
                let rows = self.database.page(first..=*keys.end())?.0;
                self.step(id, || {
                    rows.iter().for_each(|row| drop(current().assess(row)));
                    Ok(())
                })?;
            }
            let _committing = self.exclude_commits();
            let rows;
            (rows, next) = self.database.page(first..=*keys.end())?;
            let page = first..=next.map_or(*keys.end(), |next| next - 1);
            let mut results: BTreeMap<Key, _> =
                self.state().boards[&id].flagged_at.range(page).map(|it| (*it.0, None)).collect();
            let fitted = current();
            let found = rows.iter().filter_map(|row| Some((key(&row.sale), fitted.assess(row)?)));
            results.extend(found.map(|(key, opportunity)| (key, Some(opportunity))));
            let mut state = self.state_mut();
            results.into_iter().for_each(|(key, found)| state.set(id, key, found, flagged_at));
        }
        Ok(())
    }
}
