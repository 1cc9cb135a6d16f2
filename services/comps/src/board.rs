//! The flagged listings of one market, by place and in the orders that requests ask for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use platbook_listing::HomeIdentity;
use platbook_protocol::Zip;

use crate::flag::Flags;
use crate::history::History;
use crate::origin::Origin;
use crate::price_age::PriceAge;
use crate::profile::{Locality, Profile};
use crate::relisting::Spell;
use crate::row::{Exposure, Key, Row, block_of};

/// The number of selections whose order a market keeps.
const ORDERS_MAX: usize = 4;

/// A public listing whose asking price is flagged.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Opportunity {
    pub(crate) id: Box<str>,
    pub(crate) zip: Zip,
    pub(crate) home: HomeIdentity,
    pub(crate) price: u64,
    pub(crate) flags: Flags,
    /// Whether the words of the remarks suggest a problem that no caveat states.
    pub(crate) has_suspect_words: bool,
    pub(crate) is_locatable: bool,
    pub(crate) allows_valuation: bool,
    pub(crate) price_age: Option<PriceAge>,
    pub(crate) exposure: Exposure,
    pub(crate) history: History,
    pub(crate) origin: Origin,
    pub(crate) profile: Profile,
}

impl Opportunity {
    /// Returns `None` unless the row is a public offer.
    pub(crate) fn new(row: &Row, flags: Flags, has_suspect_words: bool) -> Option<Opportunity> {
        Some(Opportunity {
            profile: row.profile.as_deref()?.clone(),
            id: row.id.as_str().into(),
            zip: row.zip,
            price: row.sale.price.into(),
            home: row.sale.home.home_identity(),
            flags,
            has_suspect_words,
            is_locatable: row.is_locatable,
            allows_valuation: row.allows_valuation,
            price_age: row.price_age,
            exposure: row.exposure,
            history: row.history,
            origin: row.origin.clone(),
        })
    }

    pub(crate) fn spell(&self, key: Key, today: i32) -> Spell {
        let earlier = || self.price_age?.days_listed(today);
        Spell {
            id_hash: key as u64,
            block: block_of(key),
            zip: self.zip,
            home: if self.is_locatable { self.home } else { HomeIdentity::default() },
            price: self.price,
            activity: self.history.activity(self.exposure.days(today).or_else(earlier)),
            last_day: today,
        }
    }
}

/// The position in an order, followed by the ID hash. In hexadecimal, it is the cursor of a list.
pub(crate) type Rank = u128;

/// A selected opportunity.
#[derive(Clone)]
pub(crate) struct Ranked {
    pub(crate) rank: Rank,
    pub(crate) key: Key,
    pub(crate) opportunity: Arc<Opportunity>,
    pub(crate) discount: f64,
    pub(crate) flagged_at: u64,
}

#[derive(Default)]
pub(crate) struct Board {
    pub(crate) opportunities: BTreeMap<Key, Arc<Opportunity>>,
    /// The keys of `opportunities` in each ZIP and city.
    pub(crate) by_locality: BTreeMap<Locality, BTreeSet<Key>>,
    /// When each flag appeared. It is kept while a changed row awaits its score.
    pub(crate) flagged_at: BTreeMap<Key, u64>,
    /// A score depends on the kind that is selected, so each selection has its own order.
    orders: Mutex<VecDeque<(String, Arc<[Ranked]>)>>,
}

impl Board {
    /// Returns the opportunities in `places`, or all of them if it is empty.
    pub(crate) fn within(
        &self,
        places: &BTreeSet<Locality>,
    ) -> impl Iterator<Item = (&Key, &Arc<Opportunity>)> {
        let all = places.is_empty().then_some(&self.opportunities).into_iter().flatten();
        let keys = places.iter().filter_map(|place| self.by_locality.get(place)).flatten();
        all.chain(keys.filter_map(|key| self.opportunities.get_key_value(key)))
    }

    /// Returns the order of a selection, which is sorted again only after a flag has changed.
    pub(crate) fn order(&self, name: &str, sort: impl FnOnce() -> Arc<[Ranked]>) -> Arc<[Ranked]> {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        let known = orders.iter().position(|(known, _)| known == name);
        let order = known.and_then(|at| orders.remove(at));
        orders.push_front(order.unwrap_or_else(|| (name.to_string(), sort())));
        orders.truncate(ORDERS_MAX);
        orders[0].1.clone()
    }

    pub(crate) fn insert(&mut self, key: Key, opportunity: Opportunity) {
        self.remove(key);
        for place in opportunity.profile.localities(opportunity.zip) {
            self.by_locality.entry(place).or_default().insert(key);
        }
        self.opportunities.insert(key, Arc::new(opportunity));
        self.orders = Mutex::default();
    }

    /// Removes an opportunity, but not the time of its flag.
    pub(crate) fn remove(&mut self, key: Key) {
        let Some(old) = self.opportunities.remove(&key) else { return };
        for place in old.profile.localities(old.zip) {
            let keys = self.by_locality.entry(place).or_default();
            keys.remove(&key);
            if keys.is_empty() {
                self.by_locality.remove(&place);
            }
        }
        self.orders = Mutex::default();
    }
}
