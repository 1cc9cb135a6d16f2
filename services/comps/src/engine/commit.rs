//! Stores changes, and scores those in this replica's markets.

use std::collections::HashSet;

use anyhow::Result;
use platbook_valuation::MarketId;

use super::revalue::Changes;
use super::{Engine, State, Tenure};
use crate::database::{Origin, Position, Replacement};
use crate::row::{Row, Source, Update, key};

/// The writes of about a minute at the design peak.
const UNFLAGGED_MIN: usize = 900_000;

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
}
