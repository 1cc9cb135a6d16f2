//! The markets of one kind of price. Sales and leases are fitted independently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use anyhow::Result;
use platbook_valuation::MarketId;

use super::Fitted;
use super::fit::Stamp;
use super::schedule::Schedule;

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
    /// The held markets that have a stored fit, and the one that is getting its first.
    pub(super) schedules: BTreeMap<MarketId, Schedule>,
    /// The markets that must be fitted at once.
    pub(super) stale_markets: BTreeSet<MarketId>,
    /// The newest fit of each market among the other members of the group.
    pub(super) offered: BTreeMap<MarketId, Stamp>,
    /// The most recently used comes first.
    guests: VecDeque<(MarketId, Arc<Guest>)>,
}

impl Layer {
    /// Returns whether another holder has a newer fit than this replica.
    pub(super) fn is_superseded(&self, id: MarketId) -> bool {
        let stamps = self.offered.get(&id).zip(self.schedules.get(&id));
        stamps.is_some_and(|(offered, own)| offered.supersedes(own.stamp))
    }

    /// Returns the markets that await a fit of their own or that of another holder.
    pub(super) fn pending(&self) -> impl Iterator<Item = MarketId> {
        let superseded = self.offered.keys().filter(|id| self.is_superseded(**id));
        self.stale_markets.iter().chain(superseded).copied()
    }

    pub(super) fn forget_guests(&mut self) {
        self.guests.clear();
    }

    pub(super) fn release(&mut self, id: MarketId) {
        self.stale_markets.remove(&id);
        self.markets.remove(&id);
        self.schedules.remove(&id);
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
