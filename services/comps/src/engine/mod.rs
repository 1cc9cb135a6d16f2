//! The models and flagged listings that are derived from the database.
//!
//! A valuation is a function of a market's `fit` and of its current sales. A `commit` scores the
//! changed offers, and `revalue` applies its changed sales to the markets in memory. A `refit` runs
//! in the background when the `schedule` asks for one, and `publish` puts its result to use. All
//! this concerns only this replica's `share` of the markets, which also decides its `storage`.
//!
//! Once no market is pending, the state depends only on the fits, the rows and the date. The
//! exceptions are the times of flags and of price changes, which record what a replica saw.
//!
//! All methods that take the database or fit a model block.

mod commit;
mod fit;
mod fitted;
mod journal;
mod layer;
mod lookup;
mod memo;
mod publish;
mod refit;
mod schedule;
mod scorecard;
mod share;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use anyhow::Result;
use platbook_protocol::TimeMs;
use platbook_protocol::correction::follow_time;
use platbook_valuation::{Block, BlockId, Identity, MODEL_VERSION, MarketId};

use self::commit::Unflagged;
pub(crate) use self::fit::Stamp;
use self::fitted::Blocks;
pub(crate) use self::fitted::Fitted;
use self::layer::Layer;
pub(crate) use self::lookup::Holders;
pub(crate) use self::lookup::Markets;
use self::refit::{Task, Work};
use self::schedule::Inflow;
pub(crate) use self::scorecard::RunningAccuracy;
use self::scorecard::Scorecard;
pub(crate) use self::share::Load;
pub(crate) use self::share::Summary;
pub(crate) use crate::board::{Board, Opportunity, Rank, Ranked};
use crate::database::{Database, Position, StoredFlag};
pub(crate) use crate::row::Tenure;
use crate::row::{Key, Prices, Row, Source};

#[derive(Default)]
pub(crate) struct State {
    pub(crate) position: Position,
    /// Every write acknowledged before this time is applied. It is 0 until the sink has caught up.
    pub(crate) resolved_ms: u64,
    /// The date up to which sales are comparables in the markets that are in memory.
    day: i32,
    /// All markets that have read any listing, on this replica or another in its group.
    pub(crate) known: BTreeSet<MarketId>,
    /// The markets that this replica should hold, or `None` for all.
    assigned: Option<BTreeSet<MarketId>>,
    pub(crate) held: BTreeMap<MarketId, Summary>,
    boards: BTreeMap<MarketId, Board>,
    /// The changes to the boards that the database lacks.
    unsaved: BTreeMap<Key, Option<StoredFlag>>,
    /// The held markets whose models must be loaded, with the rows that wait for them.
    unscored: BTreeMap<MarketId, BTreeSet<Key>>,
    pub(crate) unflagged: Unflagged,
    pub(crate) scorecard: Scorecard,
    pub(crate) refits: u64,
    /// The number of offers that were rescored because they are within the reach of a sale.
    pub(crate) revalued: u64,
    /// The number of listings that were read for newly assigned markets.
    pub(crate) loaded: u64,
    sales: Layer,
    leases: Layer,
    /// The comparables of the markets in memory, which overlapping markets share.
    blocks: BTreeMap<(Prices, BlockId), Arc<Block>>,
    /// The markets whose fits stand, but whose offers must all be rescored.
    outdated: BTreeSet<MarketId>,
    inflows: BTreeMap<(Prices, MarketId), Inflow>,
    work: Option<Work>,
    /// How much later than scheduled this replica makes its daily fits.
    delay_ms: u64,
}

impl State {
    /// Returns whether the rows have caught up with the store since the start or the last snapshot.
    pub(crate) fn is_current(&self) -> bool {
        self.position.is_complete && self.resolved_ms > 0
    }

    /// Returns whether changed rows wait for the model of a market.
    pub(crate) fn has_unscored(&self, id: MarketId) -> bool {
        self.unscored.get(&id).is_some_and(|keys| !keys.is_empty())
    }

    /// Returns the markets whose valuations or flags are about to change without a further write.
    /// A daily fit does not count.
    pub(crate) fn pending(&self) -> BTreeSet<MarketId> {
        let work = self.work.as_ref().filter(|work| work.task != Task::DailyFit);
        let unfitted = self.sales.pending().chain(self.leases.pending());
        let unscored = self.unscored.keys().chain(&self.outdated).copied();
        unfitted.chain(unscored).chain(work.map(|work| work.market)).collect()
    }

    fn is_working_on(&self, id: MarketId) -> bool {
        self.work.as_ref().is_some_and(|work| work.market == id)
    }

    /// Replaces each block with the one in memory, if there is one.
    fn current_blocks(&self, prices: Prices, blocks: Blocks) -> Blocks {
        let current = |(id, own)| (id, self.blocks.get(&(prices, id)).cloned().unwrap_or(own));
        blocks.into_iter().map(current).collect()
    }

    /// Frees the blocks of a market that no snapshot uses any longer.
    fn drop_unread_blocks(&mut self, id: MarketId) {
        for block in id.blocks() {
            let readers = MarketId::reading(block);
            for prices in Prices::ALL {
                let markets = &self.layer(prices.tenure()).markets;
                let mut loaded = readers.iter().filter_map(|reader| markets.get(reader));
                if !loaded.any(|fitted| fitted.fit.prices == prices) {
                    self.blocks.remove(&(prices, block));
                }
            }
        }
    }

    /// Adds markets, and queues those that are new and belong to this replica.
    fn discover(&mut self, markets: impl IntoIterator<Item = MarketId>) {
        for id in markets {
            if self.known.insert(id) && self.owns(id) {
                self.sales.stale_markets.insert(id);
            }
        }
    }

    fn layer(&self, tenure: Tenure) -> &Layer {
        if tenure == Tenure::Sale { &self.sales } else { &self.leases }
    }

    fn layer_mut(&mut self, tenure: Tenure) -> &mut Layer {
        if tenure == Tenure::Sale { &mut self.sales } else { &mut self.leases }
    }

    /// Replaces the flag of a row on a loaded board. A new flag has appeared at `at`, or with its
    /// price if later.
    fn set(&mut self, id: MarketId, key: Key, opportunity: Option<Opportunity>, at: u64) {
        let Some(board) = self.boards.get_mut(&id) else { return };
        if let Some(new) = opportunity {
            // Rewriting an equal flag would also discard the market's sorted lists.
            if board.opportunities.get(&key).is_some_and(|old| **old == new) {
                return;
            }
            let since = new.price_age.map_or(self.resolved_ms, |age| age.written_at).max(at);
            let at = *board.flagged_at.entry(key).or_insert(since);
            let Opportunity { price, flags, has_suspect_words, .. } = new;
            self.unsaved.insert(key, Some(StoredFlag { at, price, flags, has_suspect_words }));
            board.insert(key, new);
        } else {
            self.unsaved.extend(board.flagged_at.remove(&key).map(|_| (key, None)));
            board.remove(key);
        }
        self.held.entry(id).and_modify(|summary| summary.flags = board.opportunities.len());
    }
}

/// Returns the blocks whose homes a market values.
pub(crate) fn own_blocks(id: MarketId) -> impl Iterator<Item = BlockId> {
    id.blocks().filter(move |block| MarketId::of(*block) == id)
}

pub(crate) struct Engine {
    pub(crate) database: Database,
    /// A hash of everything besides the store that valuations depend on.
    pub(crate) inputs: u64,
    /// Present if the markets are divided.
    holders: Option<Box<dyn Holders>>,
    state: RwLock<State>,
    /// Held during a commit, so that no model is replaced between scoring a row and publishing it.
    committing: Mutex<()>,
}

impl Engine {
    /// Opens an engine. If the markets are divided, it takes on new ones only when assigned.
    pub(crate) fn new(database: Database, holders: Option<Box<dyn Holders>>) -> Result<Engine> {
        let mut state = State::default();
        if holders.is_some() {
            state.assigned = Some(BTreeSet::new());
            state.delay_ms = rand::random_range(0..schedule::DELAY_MS_MAX);
        }
        let mut inputs = platbook_listing::mapping().fingerprint() ^ Identity::hash(MODEL_VERSION);
        database.scan(Source::Imported.all_keys(), &mut |Row { sale, .. }| {
            let summary = (sale.home.coordinates(), sale.home.area, sale.price, sale.day);
            inputs = inputs.wrapping_add(Identity::hash(&format!("{summary:?}")));
        })?;
        let state = RwLock::new(state);
        let engine = Engine { database, inputs, holders, state, committing: Mutex::default() };
        engine.resume().map(|()| engine)
    }

    pub(crate) fn is_divided(&self) -> bool {
        self.holders.is_some()
    }

    /// Adds the markets that other replicas know, so that all compute the same assignment.
    pub(crate) fn discover(&self, markets: impl IntoIterator<Item = MarketId>) {
        self.state_mut().discover(markets);
    }

    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn exclude_commits(&self) -> MutexGuard<'_, ()> {
        self.committing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the flags of a market, or returns `None` if it is not held. Rows that wait for the
    /// market's model are scored first, because the flags would be incomplete without them.
    pub(crate) fn with_board<T>(
        &self,
        id: MarketId,
        read: impl FnOnce(&Board) -> T,
    ) -> Result<Option<T>> {
        let is_held = || self.state().held.contains_key(&id);
        if !self.state().boards.contains_key(&id) {
            let _committing = self.exclude_commits();
            is_held().then(|| self.load_board(id)).transpose()?;
        }
        let mut state = self.state();
        if state.held.contains_key(&id) && state.has_unscored(id) {
            let day = state.day;
            drop(state);
            let fitted = self.market_by_id(Tenure::Sale, id, day)?;
            // No commit may add a waiting row before the state is locked again.
            let _committing = self.exclude_commits();
            self.score_waiting(id, &fitted)?;
            self.save_flags()?;
            state = self.state();
        }
        Ok(state.held.get(&id).and(state.boards.get(&id)).map(read))
    }

    /// Scores the rows that wait for a market's model. The caller excludes commits.
    fn score_waiting(&self, id: MarketId, fitted: &Fitted) -> Result<()> {
        let waiting = self.state().unscored.get(&id).cloned();
        for key in waiting.into_iter().flatten() {
            let opportunity = self.database.row(key)?.and_then(|row| fitted.assess(&row));
            self.state_mut().set(id, key, opportunity, 0);
        }
        // Until here, readers must see that the board is incomplete.
        self.state_mut().unscored.entry(id).and_modify(BTreeSet::clear);
        Ok(())
    }

    /// The caller excludes commits.
    fn load_board(&self, id: MarketId) -> Result<()> {
        if self.state().boards.contains_key(&id) {
            return Ok(());
        }
        let mut board = Board::default();
        for block in own_blocks(id) {
            for (key, at, opportunity) in self.database.flags(Source::Offered.keys(block))? {
                board.flagged_at.insert(key, at);
                opportunity.into_iter().for_each(|one| board.insert(key, one));
            }
        }
        let mut state = self.state_mut();
        // These rows were stored after their flags, by the running commit or before a crash.
        for key in board.flagged_at.keys().filter(|key| !board.opportunities.contains_key(key)) {
            state.unscored.entry(id).or_default().insert(*key);
        }
        state.boards.insert(id, board);
        Ok(())
    }

    /// The caller excludes commits, which keeps the saves in order.
    fn save_flags(&self) -> Result<()> {
        let changes = self.state().unsaved.clone();
        if !changes.is_empty() {
            self.database.save_flags(&changes)?;
            self.state_mut().unsaved.retain(|key, flag| changes.get(key) != Some(flag));
        }
        Ok(())
    }

    /// Records that the committed rows are current at `token` and at the time `resolved_ms`.
    pub(crate) fn advance(&self, token: Option<String>, resolved_ms: u64) {
        let mut state = self.state_mut();
        state.position.token = token;
        if resolved_ms > 0 {
            state.resolved_ms = follow_time(TimeMs(state.resolved_ms), TimeMs(resolved_ms)).0;
        }
    }

    /// Suspends refits until a commit completes the snapshot, which then queues every market.
    pub(crate) fn suspend(&self) {
        self.state_mut().position.is_complete = false;
    }
}
