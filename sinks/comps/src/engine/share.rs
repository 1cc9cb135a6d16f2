//! The markets that this replica is responsible for, and their record across restarts.
//!
//! A market is *held* once all its flags are stored. Its flags and its models are loaded when they
//! are first needed, so a restart takes no longer with more markets.

use std::collections::BTreeSet;

use anyhow::Result;
use platbook_valuation::{MODEL_VERSION, MarketId};
use serde::{Deserialize, Serialize};

use super::{Engine, State, Tenure};

/// The counts of a held market. Field names are stored, and are sent to other replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Summary {
    pub(crate) sales: usize,
    pub(crate) leases: usize,
    pub(crate) flags: usize,
    pub(crate) has_model: bool,
    /// Whether the market has enough sales, and therefore ignores changes to asking prices.
    pub(super) is_based_on_sales: bool,
}

/// Describes the stored flags. Field names are part of the stored format.
#[derive(Deserialize, Serialize)]
struct Ledger {
    epoch: u32,
    edits: u64,
    model: String,
    day: i32,
    held: Vec<(MarketId, Summary)>,
    pending: BTreeSet<MarketId>,
}

impl State {
    pub(super) fn owns(&self, id: MarketId) -> bool {
        self.held.contains_key(&id) || self.assigned.as_ref().is_none_or(|all| all.contains(&id))
    }

    fn release(&mut self, id: MarketId) {
        self.held.remove(&id);
        self.boards.remove(&id);
        self.unscored.remove(&id);
        self.paces.remove(&id);
        self.sales.release(id);
        self.leases.release(id);
    }
}

impl Engine {
    /// Takes over the flags of the previous process.
    pub(super) fn resume(&self) -> Result<()> {
        let position = self.database.position()?;
        let ledger = self.database.ledger::<Ledger>()?;
        let Some(ledger) = ledger.filter(|it| it.epoch == position.epoch && position.is_complete)
        else {
            return Ok(());
        };
        let is_exact = ledger.edits == position.edits && ledger.model == MODEL_VERSION;
        self.state_mut().held = ledger.held.into_iter().collect();
        self.invalidate_all();
        let state = &mut *self.state_mut();
        state.position = position;
        state.day = ledger.day;
        let is_current = |id| is_exact && state.held.contains_key(&id);
        for layer in [&mut state.sales, &mut state.leases] {
            layer.stale_markets.retain(|id| !is_current(*id) || ledger.pending.contains(id));
        }
        Ok(())
    }

    /// Records which markets the next process need not refit.
    pub(crate) fn save_ledger(&self) -> Result<()> {
        let _committing = self.exclude_commits();
        let state = self.state();
        if !state.position.is_complete {
            return Ok(());
        }
        let ledger = Ledger {
            epoch: state.position.epoch,
            edits: state.position.edits,
            model: MODEL_VERSION.to_string(),
            day: state.day,
            held: state.held.clone().into_iter().collect(),
            pending: state.pending(),
        };
        drop(state);
        self.save_flags()?;
        self.database.save_ledger(&ledger)
    }

    /// Queues the new markets in `assigned`, and frees the others that are `held_elsewhere`.
    pub(crate) fn assign(&self, assigned: BTreeSet<MarketId>, held_elsewhere: &BTreeSet<MarketId>) {
        let _committing = self.exclude_commits();
        let state = &mut *self.state_mut();
        for id in state.known.clone() {
            let is_held = state.held.contains_key(&id);
            if state.refitting == Some(id) {
                continue;
            }
            if !assigned.contains(&id) && (!is_held || held_elsewhere.contains(&id)) {
                state.release(id);
            } else if !is_held {
                state.layer_mut(Tenure::Sale).stale_markets.insert(id);
            }
        }
        // The running refit must not miss a change, because its market will be held.
        state.assigned = Some(assigned.into_iter().chain(state.refitting).collect());
    }
}
