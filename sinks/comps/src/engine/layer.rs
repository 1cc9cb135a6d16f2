//! The markets of one kind of price. Sales and leases are fitted independently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use anyhow::Result;
use platbook_valuation::{BlockId, MarketId};

use super::fitted::Evidence;
use super::{Fitted, own_blocks};

const GUESTS_MAX: usize = 8;

/// A market that a request has needed although it is not in memory.
#[derive(Default)]
pub(super) struct Guest {
    fitted: OnceLock<Arc<Fitted>>,
    fitting: Mutex<()>,
    expiry: OnceLock<Instant>,
}

impl Guest {
    pub(super) fn expire_at(&self, time: Instant) {
        self.expiry.get_or_init(|| time);
    }

    pub(super) fn get_or_fit(
        &self,
        fit: impl FnOnce() -> Result<Arc<Fitted>>,
    ) -> Result<Arc<Fitted>> {
        let _turn = self.fitting.lock();
        let fitted = self.fitted.get().cloned().map_or_else(fit, Ok)?;
        Ok(self.fitted.get_or_init(|| fitted).clone())
    }
}

#[derive(Default)]
pub(super) struct Layer {
    pub(super) markets: BTreeMap<MarketId, Arc<Fitted>>,
    pub(super) blocks: BTreeMap<BlockId, Arc<Evidence>>,
    pub(super) stale_blocks: BTreeSet<BlockId>,
    pub(super) stale_markets: BTreeSet<MarketId>,
    /// The most recently used comes first.
    guests: VecDeque<(MarketId, Arc<Guest>)>,
}

impl Layer {
    pub(super) fn comparables(&self, id: MarketId) -> usize {
        let blocks = own_blocks(id).filter_map(|block| self.blocks.get(&block));
        blocks.map(|one| one.block.sales().len()).sum()
    }

    /// Clears the stale mark of a market, and returns whether it must be fitted.
    pub(super) fn take_stale(&mut self, id: MarketId) -> bool {
        self.stale_markets.remove(&id) || !self.markets.contains_key(&id)
    }

    /// Clears the stale mark of a block, and returns it unless it must be loaded.
    pub(super) fn current_block(&mut self, id: BlockId) -> Option<Arc<Evidence>> {
        let is_stale = self.stale_blocks.remove(&id);
        self.blocks.get(&id).filter(|_| !is_stale).cloned()
    }

    /// Adds a market with its blocks, which the release of a neighbour may have dropped.
    pub(super) fn insert(
        &mut self,
        id: MarketId,
        fitted: Arc<Fitted>,
        blocks: Vec<(BlockId, Arc<Evidence>)>,
    ) {
        self.markets.insert(id, fitted);
        self.blocks.extend(blocks);
        self.invalidate_guest(id, false);
    }

    pub(super) fn invalidate(&mut self, markets: &[MarketId]) {
        self.stale_markets.extend(markets);
        self.stale_blocks.extend(self.blocks.keys());
        self.forget_guests();
    }

    pub(super) fn forget_guests(&mut self) {
        self.guests.clear();
    }

    pub(super) fn release(&mut self, id: MarketId) {
        self.stale_markets.remove(&id);
        for block in self.markets.remove(&id).into_iter().flat_map(|_| id.blocks()) {
            if !MarketId::reading(block).iter().any(|other| self.markets.contains_key(other)) {
                self.blocks.remove(&block);
            }
        }
    }

    pub(super) fn guest(&mut self, id: MarketId) -> Arc<Guest> {
        self.guests.retain(|(_, guest)| guest.expiry.get().is_none_or(|at| Instant::now() < *at));
        let known = self.guests.iter().position(|(known, _)| *known == id);
        let guest = known.and_then(|at| self.guests.remove(at));
        self.guests.push_front(guest.unwrap_or_else(|| (id, Arc::default())));
        self.guests.truncate(GUESTS_MAX);
        self.guests[0].1.clone()
    }

    pub(super) fn invalidate_guest(&mut self, id: MarketId, is_by_offer: bool) {
        self.guests.retain(|(known, guest)| {
            *known != id
                || is_by_offer && guest.fitted.get().is_some_and(|it| it.is_based_on_sales())
        });
    }
}
