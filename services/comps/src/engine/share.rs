//! The markets that this replica is responsible for, and their record across restarts.
//!
//! A market is *held* once all its flags are stored. Its flags and its models are loaded when they
//! are first needed, so a restart takes no longer with more markets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use platbook_valuation::{MODEL_VERSION, MarketId};
use serde::{Deserialize, Serialize};

use super::refit::Task;
use super::schedule::Schedule;
use super::{Engine, Stamp, State, Tenure};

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
    /// The markets that must be fitted.
    pending: BTreeSet<MarketId>,
    /// Those that must only be rescored. Before format 8, they were fitted too.
    #[serde(default)]
    outdated: BTreeSet<MarketId>,
    #[serde(default)]
    schedules: Vec<(Tenure, MarketId, Schedule)>,
}

impl State {
    pub(super) fn owns(&self, id: MarketId) -> bool {
        self.held.contains_key(&id) || self.assigned.as_ref().is_none_or(|all| all.contains(&id))
    }

    fn release(&mut self, id: MarketId) {
        self.held.remove(&id);
        self.boards.remove(&id);
        self.unscored.remove(&id);
        self.outdated.remove(&id);
        let is_loaded = Tenure::ALL.iter().any(|it| self.layer(*it).markets.contains_key(&id));
        self.sales.release(id);
        self.leases.release(id);
        if is_loaded {
            self.drop_unread_blocks(id);
        }
    }

    fn schedules(&self) -> impl Iterator<Item = (Tenure, MarketId, Schedule)> {
        Tenure::ALL.into_iter().flat_map(move |tenure| {
            let all = self.layer(tenure).schedules.iter();
            all.filter(|(id, _)| self.held.contains_key(id)).map(move |it| (tenure, *it.0, *it.1))
        })
    }

    /// Returns the fits that this replica can supply to the others.
    pub(crate) fn fits(&self) -> Vec<(Tenure, MarketId, Stamp)> {
        self.schedules().map(|(tenure, id, schedule)| (tenure, id, schedule.stamp)).collect()
    }
}

impl Engine {
    /// Takes over the fits and the flags of the previous process.
    pub(super) fn resume(&self) -> Result<()> {
        let position = self.database.position()?;
        let ledger = self.database.ledger::<Ledger>()?;
        let Some(ledger) = ledger.filter(|it| it.epoch == position.epoch && position.is_complete)
        else {
            return Ok(());
        };
        self.state_mut().held = ledger.held.into_iter().collect();
        self.request_fits();
        let state = &mut *self.state_mut();
        let is_exact = ledger.edits == position.edits;
        state.position = position;
        state.day = ledger.day;
        if ledger.model != MODEL_VERSION {
            return Ok(());
        }
        for layer in [&mut state.sales, &mut state.leases] {
            layer
                .stale_markets
                .retain(|it| !state.held.contains_key(it) || ledger.pending.contains(it));
        }
        // After a crash the fits stand, but any market may have changes that nothing has counted.
        state.outdated = state.held.keys().copied().collect();
        state.outdated.retain(|id| !is_exact || ledger.outdated.contains(id));
        for (tenure, id, mut schedule) in ledger.schedules {
            schedule.is_uncertain |= !is_exact;
            state.layer_mut(tenure).schedules.insert(id, schedule);
        }
        Ok(())
    }

    /// Records which markets the next process need not fit or rescore.
    pub(crate) fn save_ledger(&self) -> Result<()> {
        let _committing = self.exclude_commits();
        self.write_ledger()
    }

    /// Saves the flags and the ledger. The caller excludes commits.
    pub(super) fn write_ledger(&self) -> Result<()> {
        self.save_flags()?;
        let state = self.state();
        if !state.position.is_complete {
            return Ok(());
        }
        let work = state.work.as_ref();
        let fitting = work.filter(|work| work.task != Task::Scoring).map(|work| &work.market);
        let stale = state.sales.stale_markets.iter().chain(&state.leases.stale_markets);
        let unscored = state.unscored.keys().chain(work.map(|work| &work.market));
        let ledger = Ledger {
            epoch: state.position.epoch,
            edits: state.position.edits,
            model: MODEL_VERSION.to_string(),
            day: state.day,
            held: state.held.clone().into_iter().collect(),
            pending: stale.chain(fitting).copied().collect(),
            outdated: unscored.chain(&state.outdated).copied().collect(),
            schedules: state.schedules().collect(),
        };
        drop(state);
        self.database.save_ledger(&ledger)
    }

    /// Queues the new markets in `assigned`, and frees the others that are `held_elsewhere`.
    pub(crate) fn assign(&self, assigned: BTreeSet<MarketId>, held_elsewhere: &BTreeSet<MarketId>) {
        let _committing = self.exclude_commits();
        let state = &mut *self.state_mut();
        for id in state.known.clone() {
            let is_held = state.held.contains_key(&id);
            if state.is_working_on(id) {
                continue;
            }
            if !assigned.contains(&id) && (!is_held || held_elsewhere.contains(&id)) {
                state.release(id);
            } else if !is_held {
                state.layer_mut(Tenure::Sale).stale_markets.insert(id);
            }
        }
        // The running refit must not miss a change, because its market will be held.
        let working = state.work.as_ref().map(|work| work.market);
        state.assigned = Some(assigned.into_iter().chain(working).collect());
    }

    /// Learns the fits of the other members. The holders of a market all take its newest one.
    pub(crate) fn offer_fits(&self, fits: impl IntoIterator<Item = (Tenure, MarketId, Stamp)>) {
        let mut sales = BTreeMap::new();
        let mut leases = BTreeMap::new();
        for (tenure, id, stamp) in fits {
            let offered = if tenure == Tenure::Sale { &mut sales } else { &mut leases };
            let newest = offered.entry(id).or_insert(stamp);
            *newest = stamp.max(*newest);
        }
        let mut state = self.state_mut();
        state.sales.offered = sales;
        state.leases.offered = leases;
    }
}
