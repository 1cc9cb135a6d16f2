//! The markets that this replica is responsible for, their record across restarts, and the stored
//! blocks, which are kept equal to those that these markets read.
//!
//! A market is *held* once all its flags are stored. Its flags and its models are loaded when they
//! are first needed, so a restart takes no longer with more markets.
//!
//! A market is fitted only while all its blocks are stored, and a block is dropped only when no
//! market that reads it is assigned or held. A held market therefore never lacks a row.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use platbook_protocol::Zip;
use platbook_valuation::{BlockId, MODEL_VERSION, MarketId};
use serde::{Deserialize, Serialize};

use super::commit::Changes;
use super::refit::Task;
use super::schedule::Schedule;
use super::{Engine, Stamp, State, Tenure};
use crate::database::{Directory, Origin, Standing};
use crate::row::{Row, Update};

/// The markets of one load. Fewer would serve sooner, but read more ZIPs repeatedly.
const LOAD_MARKETS_MAX: usize = 16;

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

/// Blocks whose changes are being stored, and the ZIPs that have the rest of their listings.
pub(crate) struct Load {
    pub(crate) blocks: BTreeSet<BlockId>,
    pub(crate) zips: BTreeSet<Zip>,
    epoch: u32,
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

    fn needs(&self, block: BlockId) -> bool {
        MarketId::reading(block).into_iter().any(|id| self.owns(id))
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
