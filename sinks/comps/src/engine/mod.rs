//! The models and flagged listings that are derived from the database.
//!
//! A commit scores the changed listings with the current models, and queues the markets whose sales
//! changed. A refit replaces a market's model and rescores its listings in the background.
//! Once the queue is empty, the state depends only on the rows and the date, so replicas agree.
//!
//! All methods that take the database or fit a model block.

mod fitted;
mod refit;
mod scorecard;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use anyhow::Result;
use platbook_listing::HomeIdentity;
use platbook_protocol::Zip;
use platbook_valuation::{Block, BlockId, Confidence, Home, Interval, Level, MarketId, Sale};

pub(crate) use self::fitted::Fitted;
pub(crate) use self::scorecard::RunningAccuracy;
use self::scorecard::Scorecard;
use crate::database::{Database, Position, Replacement};
use crate::profile::Profile;
use crate::row::{Key, Row, Source, Update, key};

/// The assessment of a low asking price.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Flag {
    pub(crate) level: Level,
    pub(crate) confidence: Confidence,
    pub(crate) discount: f64,
    pub(crate) score: f64,
}

impl Flag {
    pub(crate) fn of(interval: &Interval, price: f64) -> Option<Flag> {
        Some(Flag {
            level: interval.level(price)?,
            confidence: interval.confidence,
            discount: interval.discount(price),
            score: interval.score(price),
        })
    }
}

/// A public listing whose asking price is flagged.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Opportunity {
    pub(crate) id: Box<str>,
    pub(crate) zip: Zip,
    pub(crate) home: HomeIdentity,
    pub(crate) price: u64,
    pub(crate) flag: Flag,
    pub(crate) allows_valuation: bool,
    pub(crate) is_distressed: bool,
    pub(crate) profile: Profile,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) position: Position,
    /// Every write acknowledged before this time is applied. It is 0 until the sink has caught up.
    pub(crate) resolved_ms: u64,
    /// Whether every market has been fitted once.
    pub(crate) is_ready: bool,
    pub(crate) opportunities: BTreeMap<Key, Box<Opportunity>>,
    pub(crate) markets: BTreeMap<MarketId, Arc<Fitted>>,
    pub(crate) scorecard: Scorecard,
    blocks: BTreeMap<BlockId, Arc<Block>>,
    stale_blocks: BTreeSet<BlockId>,
    stale_markets: BTreeSet<MarketId>,
    /// The markets that have enough sales, and therefore ignore changes to asking prices.
    based_on_sales: BTreeSet<MarketId>,
    refitting: Option<MarketId>,
    /// The rows that commits have scored since the running refit published its model.
    rescored: BTreeSet<Key>,
}

impl State {
    pub(crate) fn pending_markets(&self) -> usize {
        let running = self.refitting.filter(|market| !self.stale_markets.contains(market));
        self.stale_markets.len() + running.iter().count()
    }

    pub(crate) fn sales(&self) -> usize {
        self.blocks.values().map(|block| block.sales().len()).sum()
    }

    fn invalidate(&mut self, sale: &Sale) {
        let block = BlockId::of(&sale.home);
        let mut markets = MarketId::reading(block);
        if Source::of(sale) == Source::Offered {
            markets.retain(|market| !self.based_on_sales.contains(market));
        } else {
            self.stale_blocks.insert(block);
        }
        self.stale_markets.extend(markets);
    }

    fn set(&mut self, key: Key, opportunity: Option<Box<Opportunity>>) {
        match opportunity {
            Some(opportunity) => self.opportunities.insert(key, opportunity),
            None => self.opportunities.remove(&key),
        };
    }
}

pub(crate) struct Engine {
    pub(crate) database: Database,
    state: RwLock<State>,
    /// Held during a commit, so that no model is replaced between scoring a row and publishing it.
    committing: Mutex<()>,
}

impl Engine {
    pub(crate) fn new(database: Database) -> Engine {
        Engine { database, state: RwLock::default(), committing: Mutex::default() }
    }

    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the market of a home, or `None` while it awaits its first fit.
    pub(crate) fn market(&self, home: &Home) -> Option<Arc<Fitted>> {
        let id = MarketId::of(BlockId::of(home));
        let state = self.state();
        let is_pending = state.stale_markets.contains(&id) || state.refitting == Some(id);
        state.markets.get(&id).cloned().or_else(|| (!is_pending).then(Arc::default))
    }

    /// Stores the updates with their position and scores the changed listings.
    pub(crate) fn commit(&self, updates: Vec<Update>, mut position: Position) -> Result<()> {
        let _committing = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let was_complete = self.state().position.is_complete;
        for replacement in self.database.commit(updates, &mut position)? {
            self.replace(replacement, was_complete);
        }
        if position.is_complete && !was_complete {
            self.invalidate_all()?;
        }
        self.state_mut().position = position;
        Ok(())
    }

    /// Records that the committed rows are current at `token` and at the time `resolved_ms`.
    pub(crate) fn advance(&self, token: Option<String>, resolved_ms: u64) {
        let mut state = self.state_mut();
        state.position.token = token;
        state.resolved_ms = state.resolved_ms.max(resolved_ms);
    }

    /// Suspends refits until a commit completes the snapshot, which then queues every market.
    pub(crate) fn suspend(&self) {
        self.state_mut().position.is_complete = false;
    }

    fn replace(&self, Replacement { old, new }: Replacement, is_live: bool) {
        let is_sale = |row: &Row| Source::of(&row.sale) == Source::Closed;
        let mut opportunity = None;
        if let Some(row) = &new
            && let Some(market) = self.market(&row.sale.home)
        {
            opportunity = market.assess(row);
            let is_new_sale = is_sale(row) && !old.as_ref().is_some_and(is_sale);
            if is_live && is_new_sale && market.is_current_on(row.sale.day) {
                let interval = market.interval(&row.sale.home);
                self.state_mut().scorecard.record(row.sale.price.into(), interval);
            }
        }
        let mut state = self.state_mut();
        let evidence = [&old, &new].map(|row| row.as_ref().and_then(Row::evidence));
        if evidence[0] != evidence[1] {
            evidence.iter().flatten().for_each(|sale| state.invalidate(sale));
        }
        for (row, opportunity) in [(old, None), (new, opportunity)] {
            let Some(Row { sale, .. }) = row else { continue };
            state.set(key(&sale), opportunity);
            if state.refitting == Some(MarketId::of(BlockId::of(&sale.home))) {
                state.rescored.insert(key(&sale));
            }
        }
    }
}
