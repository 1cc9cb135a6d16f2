//! Reads rows wherever they are stored.
//!
//! A request goes to a holder of its subject's market, but may need another one: a home without
//! coordinates or without nearby prices is valued where its ZIP has the most. Such reads are rare,
//! and go to a replica that stores the block.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use platbook_valuation::{BlockId, Home, MarketId};

use super::{Engine, Fitted, Tenure};
use crate::database::{Place, RowPage};
use crate::row::{Key, Row, block_of};

/// A market with rows from other replicas learns of no change, so it is kept only for this many
/// times the duration of its load.
const GUEST_LIFETIME_FITS: u32 = 20;

/// The other replicas. Calls block, and fail if no replica that stores the block answers.
pub(crate) trait Holders: Send + Sync {
    /// Returns the first rows in a range of keys within one block.
    fn page(&self, first: Key, last: Key) -> Result<RowPage>;

    fn count(&self, place: Place, block: BlockId) -> Result<u64>;

    /// Returns the stored form of the newest fit of a market.
    fn fit(&self, tenure: Tenure, id: MarketId) -> Result<Vec<u8>>;
}

impl Engine {
    /// Returns the replicas to ask, or `None` if the block is stored here.
    pub(super) fn holders_of(&self, block: BlockId) -> Result<Option<&dyn Holders>> {
        if self.database.catalog().has(block) {
            return Ok(None);
        }
        self.holders.as_deref().context("the market is still being loaded").map(Some)
    }

    /// Returns the blocks that may have prices of the home's ZIP, if the home has no coordinates.
    pub(super) fn candidates(&self, tenure: Tenure, home: &Home) -> Vec<BlockId> {
        if home.is_located() {
            return Vec::new();
        }
        self.database.catalog().blocks_of(Place::of_prices(tenure, home)).collect()
    }

    /// Returns the market that values a home. Without coordinates, that is where its ZIP has the
    /// most prices.
    pub(crate) fn market_of(&self, tenure: Tenure, home: &Home) -> Result<MarketId> {
        let place = Place::of_prices(tenure, home);
        let mut best = (0, BlockId::of(home));
        for block in self.candidates(tenure, home) {
            let count = match self.holders_of(block)? {
                Some(holders) => holders.count(place, block)?,
                None => self.database.count(place, block)?,
            };
            if count > 0 {
                best = best.max((count, block));
            }
        }
        Ok(MarketId::of(best.1))
    }

    pub(crate) fn row(&self, key: Key) -> Result<Option<Row>> {
        match self.holders_of(block_of(key))? {
            Some(holders) => Ok(holders.page(key, key)?.0.pop()),
            None => self.database.row(key),
        }
    }

    /// Returns the market of a home. One that is not in memory is loaded for the occasion.
    pub(crate) fn market(&self, tenure: Tenure, home: &Home, today: i32) -> Result<Arc<Fitted>> {
        self.market_by_id(tenure, self.market_of(tenure, home)?, today)
    }

    pub(super) fn market_by_id(
        &self,
        tenure: Tenure,
        id: MarketId,
        today: i32,
    ) -> Result<Arc<Fitted>> {
        let state = self.state();
        let loaded = state.layer(tenure).markets.get(&id).cloned();
        if loaded.is_some() || !state.known.contains(&id) {
            return Ok(loaded.unwrap_or_default());
        }
        drop(state);
        let mut state = self.state_mut();
        if state.held.contains_key(&id) {
            state.unscored.entry(id).or_default();
        }
        let guest = state.layer_mut(tenure).guest(id);
        drop(state);
        guest.get_or_fit(|| {
            let started = Instant::now();
            let is_local = self.database.catalog().has_market(id);
            let fitted = match self.stored_fit(tenure, id)?.or_else(|| self.holder_fit(tenure, id))
            {
                Some((_, fit)) => self.restore(id, fit, today)?,
                None => self.fit(tenure, id, today)?,
            };
            if !is_local {
                guest.expire_at(started + started.elapsed() * GUEST_LIFETIME_FITS);
            }
            Ok(Arc::new(fitted))
        })
    }
}
