//! Gives a market a snapshot, with a new fit, another holder's fit or its stored one.

use std::sync::Arc;

use anyhow::{Context, Result};
use platbook_protocol::TimeMs;
use platbook_valuation::MarketId;

use super::fit::{Fit, Stamp};
use super::journal::Journal;
use super::refit::Task;
use super::schedule::Schedule;
use super::{Engine, Fitted, State, Tenure};

/// Where the fit of a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Supply {
    Rows,
    Holder,
    Database,
}

/// When a new snapshot estimates the offers of its market.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Offers {
    /// Before it is used, so that no ranking waits.
    First,
    /// When they are needed, so that a restart stays short.
    OnDemand,
}

/// A snapshot that commits do not use yet.
struct Draft {
    fitted: Fitted,
    supply: Supply,
    /// `None` for a new fit, which gets its version when it is published.
    stamp: Option<Stamp>,
}

impl State {
    /// Returns the version that makes a new fit replace all known ones, whatever their clocks.
    fn next_version(&self, tenure: Tenure, id: MarketId, now: TimeMs) -> u64 {
        let layer = self.layer(tenure);
        let own = layer.schedules.get(&id).map(|it| it.stamp);
        let latest = own.max(layer.offered.get(&id).copied()).unwrap_or_default();
        now.0.max(latest.version.saturating_add(1))
    }

    /// Makes commits use a snapshot that has caught up with the journal.
    fn install(&mut self, id: MarketId, fitted: Arc<Fitted>, journal: &Journal) {
        let prices = fitted.fit.prices;
        let mut is_stale = false;
        for (block, sales) in &fitted.blocks {
            if journal.has_lost(prices, *block) {
                is_stale = true;
            } else {
                self.blocks.insert((prices, *block), sales.clone());
            }
        }
        let layer = self.layer_mut(prices.tenure());
        if is_stale || layer.schedules.get(&id).is_some_and(Schedule::has_drifted) {
            layer.stale_markets.insert(id);
        }
        layer.markets.insert(id, fitted);
        layer.invalidate_guest(id, false);
        self.drop_unread_blocks(id);
        self.summarize(id);
    }
}

impl Engine {
    /// Replaces the snapshot of a market, and scores the rows that waited for it.
    pub(super) fn publish(
        &self,
        tenure: Tenure,
        id: MarketId,
        supply: Supply,
        offers: Offers,
        now: TimeMs,
    ) -> Result<()> {
        // A commit that has already written its rows must finish before the journal begins.
        let committing = self.exclude_commits();
        self.state_mut().work.iter_mut().for_each(|work| work.journal = Journal::default());
        drop(committing);
        let Some(draft) = self.draft(tenure, id, supply)? else { return Ok(()) };
        if offers == Offers::First && draft.supply != Supply::Database {
            self.step(id, || self.prepare(id, &draft.fitted))?;
        }
        let _committing = self.exclude_commits();
        self.load_board(id)?;
        let journal = self.state_mut().work.as_mut().map(|work| std::mem::take(&mut work.journal));
        let journal = journal.context("the market is not being worked on")?;
        let prices = draft.fitted.fit.prices;
        // Overlapping markets share one copy of each block.
        let share = |blocks| self.state().current_blocks(prices, blocks);
        let fitted = Arc::new(journal.replay(&draft.fitted, share));
        self.record(tenure, id, &draft, fitted.drift(), now)?;
        self.state_mut().install(id, fitted.clone(), &journal);
        if tenure == Tenure::Sale {
            self.score_waiting(id, &fitted)?;
        }
        Ok(())
    }

    /// Returns `None` if no holder supplies its fit, and the present snapshot serves meanwhile.
    fn draft(&self, tenure: Tenure, id: MarketId, supply: Supply) -> Result<Option<Draft>> {
        let today = self.state().day;
        let restored = |(stamp, fit): (Stamp, Fit), supply| {
            let fitted = self.step(id, || self.restore(id, fit, today))?;
            Ok(Some(Draft { fitted, supply, stamp: Some(stamp) }))
        };
        if supply == Supply::Holder {
            if let Some(found) = self.holder_fit(tenure, id) {
                return restored(found, Supply::Holder);
            }
            // The next poll of the group offers the fit again.
            let mut state = self.state_mut();
            state.layer_mut(tenure).offered.remove(&id);
            if state.held.contains_key(&id) && state.layer(tenure).markets.contains_key(&id) {
                return Ok(None);
            }
        }
        if supply != Supply::Rows
            && let Some(found) = self.stored_fit(tenure, id)?
        {
            return restored(found, Supply::Database);
        }
        // A change is counted after its row is written, so it is either in the fit or in the count.
        self.state_mut().layer_mut(tenure).schedules.entry(id).and_modify(Schedule::reset);
        let fitted = self.step(id, || self.fit(tenure, id, today))?;
        Ok(Some(Draft { fitted, supply: Supply::Rows, stamp: None }))
    }

    /// Stores a fit that is new to this replica, and updates the market's schedule. The caller
    /// excludes commits.
    fn record(
        &self,
        tenure: Tenure,
        id: MarketId,
        Draft { fitted, supply, stamp }: &Draft,
        drift: u64,
        now: TimeMs,
    ) -> Result<()> {
        let next_version = || self.state().next_version(tenure, id, now);
        let (stamp, record) = fitted.fit.encode(stamp.map_or_else(next_version, |it| it.version));
        let old = self.state().layer(tenure).schedules.get(&id).copied().unwrap_or_default();
        let is_new = *supply != Supply::Database;
        if is_new {
            let is_held = self.state().held.contains_key(&id);
            if is_held && tenure == Tenure::Sale {
                // After a crash, the stored flags would otherwise pass for those of this fit.
                self.write_ledger()?;
            }
            self.database.save_fit(tenure, id, &record)?;
        }
        // What has changed since another replica's fit is unknown, except in the number of sales.
        let is_foreign = *supply == Supply::Holder;
        let changes = if is_foreign { 0 } else { old.changes };
        let schedule = Schedule {
            stamp,
            fitted_at: if is_new { now.0 } else { old.fitted_at },
            comparables: if fitted.model.is_some() { fitted.fit.comparables } else { 0 },
            // A crash loses the latest counts, but a load also shows in the number of comparables.
            changes: changes.max(drift),
            is_uncertain: is_foreign || old.is_uncertain,
            ..old
        };
        let mut state = self.state_mut();
        state.layer_mut(tenure).schedules.insert(id, schedule);
        if is_new && tenure == Tenure::Sale {
            state.outdated.insert(id);
            state.refits += u64::from(*supply == Supply::Rows);
            if let Some(work) = state.work.as_mut() {
                work.task = Task::Scoring;
            }
        }
        Ok(())
    }
}
