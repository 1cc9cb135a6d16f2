//! The models and flagged listings that are derived from the database.
//!
//! A commit scores the changed listings with the current models, and queues the markets whose sales
//! changed. A refit replaces a market's model and rescores its listings in the background.
//! Once the queue is empty, the state depends only on the rows and the date, so replicas agree.
//! The exceptions are the times of flags and of price changes, which record what a replica saw.
//!
//! All methods that take the database or fit a model block.

mod fitted;
mod layer;
mod refit;
mod scorecard;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use anyhow::Result;
use platbook_listing::HomeIdentity;
use platbook_protocol::Zip;
use platbook_valuation::{BlockId, Home, MarketId, Sale};

pub(crate) use self::fitted::Fitted;
use self::layer::Layer;
pub(crate) use self::layer::Tenure;
pub(crate) use self::scorecard::RunningAccuracy;
use self::scorecard::Scorecard;
use crate::database::{Database, Position, Replacement};
use crate::flag::Flags;
use crate::price_age::PriceAge;
use crate::profile::{Locality, Profile};
use crate::row::{Key, Row, Source, Update, key};

/// A public listing whose asking price is flagged.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Opportunity {
    pub(crate) id: Box<str>,
    pub(crate) zip: Zip,
    pub(crate) home: HomeIdentity,
    pub(crate) price: u64,
    pub(crate) flags: Flags,
    pub(crate) allows_valuation: bool,
    pub(crate) price_age: Option<PriceAge>,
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
    /// The keys of `opportunities` in each ZIP and city.
    by_locality: BTreeMap<Locality, BTreeSet<Key>>,
    /// When each flag appeared. After a restart, it is known before the flags are.
    pub(crate) flagged_at: BTreeMap<Key, u64>,
    /// The changes to `flagged_at` that the database lacks.
    unsaved: BTreeMap<Key, Option<u64>>,
    pub(crate) scorecard: Scorecard,
    pub(crate) sales: Layer,
    pub(crate) leases: Layer,
    /// The markets that have enough sales, and therefore ignore changes to asking prices.
    based_on_sales: BTreeSet<MarketId>,
    /// The rows that commits have scored since the running refit published its model.
    rescored: BTreeSet<Key>,
}

impl State {
    pub(crate) fn pending_markets(&self) -> usize {
        self.sales.pending_markets() + self.leases.pending_markets()
    }

    /// Returns the opportunities in `places`, or all of them if it is empty.
    pub(crate) fn opportunities_in(
        &self,
        places: BTreeSet<Locality>,
    ) -> impl Iterator<Item = (&Key, &Opportunity)> {
        let all = places.is_empty().then_some(&self.opportunities).into_iter().flatten();
        let keys = places.into_iter().filter_map(|place| self.by_locality.get(&place)).flatten();
        let local = keys.filter_map(|key| self.opportunities.get_key_value(key));
        all.chain(local).map(|(key, one)| (key, &**one))
    }

    fn layer(&self, tenure: Tenure) -> &Layer {
        if tenure == Tenure::Sale { &self.sales } else { &self.leases }
    }

    fn layer_mut(&mut self, tenure: Tenure) -> &mut Layer {
        if tenure == Tenure::Sale { &mut self.sales } else { &mut self.leases }
    }

    fn invalidate(&mut self, sale: &Sale) {
        let block = BlockId::of(&sale.home);
        let mut markets = MarketId::reading(block);
        let tenure = Tenure::of(Source::of(sale));
        if Source::of(sale) == Source::Offered {
            markets.retain(|market| !self.based_on_sales.contains(market));
        } else {
            self.layer_mut(tenure).stale_blocks.insert(block);
        }
        self.layer_mut(tenure).stale_markets.extend(markets);
    }

    /// Replaces the flag of a row. A new flag has appeared at `at`, or with its price if later.
    fn set(&mut self, key: Key, opportunity: Option<Box<Opportunity>>, at: u64) {
        let old = self.opportunities.remove(&key);
        for place in old.iter().flat_map(|old| old.profile.localities(old.zip)) {
            let keys = self.by_locality.entry(place).or_default();
            keys.remove(&key);
            if keys.is_empty() {
                self.by_locality.remove(&place);
            }
        }
        let Some(opportunity) = opportunity else {
            self.unsaved.extend(self.flagged_at.remove(&key).map(|_| (key, None)));
            return;
        };
        self.flagged_at.entry(key).or_insert_with(|| {
            let at = opportunity.price_age.map_or(self.resolved_ms, |age| age.written_at).max(at);
            self.unsaved.insert(key, Some(at));
            at
        });
        for place in opportunity.profile.localities(opportunity.zip) {
            self.by_locality.entry(place).or_default().insert(key);
        }
        self.opportunities.insert(key, opportunity);
    }
}

pub(crate) struct Engine {
    pub(crate) database: Database,
    state: RwLock<State>,
    /// Held during a commit, so that no model is replaced between scoring a row and publishing it.
    committing: Mutex<()>,
}

impl Engine {
    pub(crate) fn new(database: Database) -> Result<Engine> {
        let state = RwLock::new(State { flagged_at: database.flag_times()?, ..State::default() });
        Ok(Engine { database, state, committing: Mutex::default() })
    }

    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the market of a home, or `None` while it awaits its first fit.
    pub(crate) fn market(&self, tenure: Tenure, home: &Home) -> Option<Arc<Fitted>> {
        let state = self.state();
        let layer = state.layer(tenure);
        let id = layer.zips.market(home);
        let is_pending = layer.stale_markets.contains(&id) || layer.refitting == Some(id);
        layer.markets.get(&id).cloned().or_else(|| (!is_pending).then(Arc::default))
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
        self.save_flag_times()
    }

    /// The caller holds `committing`, which keeps the saves in order.
    fn save_flag_times(&self) -> Result<()> {
        let changes = self.state().unsaved.clone();
        if !changes.is_empty() {
            self.database.save_flag_times(&changes)?;
            self.state_mut().unsaved.retain(|key, at| changes.get(key) != Some(at));
        }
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

    fn replace(&self, Replacement { old, new, at }: Replacement, is_live: bool) {
        let is_sale = |row: &Row| Source::of(&row.sale) == Source::Closed;
        let mut opportunity = None;
        if let Some(row) = &new
            && let Some(market) = self.market(Tenure::Sale, &row.sale.home)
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
        let id = |row: &Row| (key(&row.sale), MarketId::of(BlockId::of(&row.sale.home)));
        let [old, new] = [old, new].map(|row| row.as_ref().map(id));
        // Without a model, the flag is unknown rather than gone. The first refit decides it.
        let scored = new.filter(|(_, market)| state.sales.markets.contains_key(market));
        for (id, opportunity) in [(old.filter(|_| old != new), None), (scored, opportunity)] {
            let Some((key, market)) = id else { continue };
            state.set(key, opportunity, at);
            if state.sales.refitting == Some(market) {
                state.rescored.insert(key);
            }
        }
    }
}
