//! Derives an ordered sequence of market events from the sales and a seed.

use std::collections::{BTreeMap, BTreeSet};

use super::chance::Chance;
use super::sales::Sale;

/// One event; events are sent in order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MarketEvent {
    /// A listing is created or updated.
    Upsert {
        /// Index of the sale.
        sale: usize,
        /// Number of earlier upserts of this listing.
        edition: u32,
        /// The postal code in the listing.
        place: PostalCode,
        /// The price in dollars.
        price: u64,
    },
    /// The listing is deleted.
    Delete {
        /// Index of the sale.
        sale: usize,
    },
    /// A message that cannot be applied.
    Poison(Poison),
}

/// The postal code in a listing.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PostalCode {
    /// The ZIP that the county recorded.
    True,
    /// The recorded ZIP with a ZIP+4 suffix.
    PlusFour,
    /// An incorrect ZIP that a later update corrects.
    Mistyped(String),
    /// No postal code.
    Missing,
}

/// Kinds of invalid messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poison {
    /// Truncated JSON.
    BadJson,
    /// A listing without its key.
    NoId,
    /// An operation other than upsert or delete.
    UnknownOp,
    /// An id that is one byte too long.
    LongId,
}

const POISONS: [Poison; 4] = [Poison::BadJson, Poison::NoId, Poison::UnknownOp, Poison::LongId];
/// How often each kind of invalid message is sent.
const POISON_ROUNDS: usize = 2;

/// Event probabilities, per mille.
const MISTYPED: u64 = 15;
const PLUS_FOUR: u64 = 30;
const MISSING: u64 = 3;
const DELETED: u64 = 60;
const RECREATED_OF_DELETED: u64 = 300;
const REPRICED: u64 = 80;
/// Maximum delay of a follow-up event, measured in sales.
const LATER_MAX: u64 = 3_000;

/// Generates all events for `sales`.
pub(crate) fn plan(sales: &[Sale], seed: u64) -> Vec<MarketEvent> {
    let mut planner = Planner {
        rng: Chance::new(seed, "plan"),
        zips: sales.iter().map(|sale| sale.zip.as_str()).collect::<BTreeSet<_>>(),
        events: BTreeMap::new(),
    };
    for at in 0..sales.len() {
        planner.sale(sales, at);
    }
    planner.poison(sales.len());
    number_editions(planner.events.into_values().flatten().collect(), sales)
}

struct Planner<'a> {
    rng: Chance,
    zips: BTreeSet<&'a str>,
    /// Events, keyed by the number of sales that precede them.
    events: BTreeMap<usize, Vec<MarketEvent>>,
}

impl Planner<'_> {
    fn at(&mut self, time: usize, event: MarketEvent) {
        self.events.entry(time).or_default().push(event);
    }

    fn later(&mut self, time: usize) -> usize {
        time + 1 + self.rng.below(LATER_MAX) as usize
    }

    fn sale(&mut self, sales: &[Sale], at: usize) {
        let sale = &sales[at];
        let upsert = |place, price| MarketEvent::Upsert { sale: at, edition: 0, place, price };
        let mut time = at;
        if self.rng.happens(MISTYPED) {
            let zips: Vec<&str> = self.zips.iter().copied().filter(|z| *z != sale.zip).collect();
            if !zips.is_empty() {
                let wrong = self.rng.pick(&zips).to_string();
                self.at(time, upsert(PostalCode::Mistyped(wrong), sale.price));
                time = self.later(time);
            }
        }
        let place = match self.rng.below(1000) {
            draw if draw < PLUS_FOUR => PostalCode::PlusFour,
            draw if draw < PLUS_FOUR + MISSING => PostalCode::Missing,
            _ => PostalCode::True,
        };
        self.at(time, upsert(place.clone(), sale.price));
        if self.rng.happens(REPRICED) {
            time = self.later(time);
            self.at(time, upsert(place.clone(), sale.price / 100 * 97));
        }
        if self.rng.happens(DELETED) {
            time = self.later(time);
            self.at(time, MarketEvent::Delete { sale: at });
            if self.rng.happens(RECREATED_OF_DELETED) {
                time = self.later(time);
                self.at(time, upsert(place, sale.price));
            }
        }
    }

    fn poison(&mut self, sales: usize) {
        let step = (sales / (POISONS.len() * POISON_ROUNDS)).max(1);
        for round in 0..POISON_ROUNDS {
            for (at, poison) in POISONS.into_iter().enumerate() {
                let time = (round * POISONS.len() + at) * step + step / 2;
                self.at(time, MarketEvent::Poison(poison));
            }
        }
    }
}

fn number_editions(mut events: Vec<MarketEvent>, sales: &[Sale]) -> Vec<MarketEvent> {
    let mut sent: BTreeMap<&str, u32> = BTreeMap::new();
    for event in &mut events {
        if let MarketEvent::Upsert { sale, edition, .. } = event {
            let count = sent.entry(&sales[*sale].id).or_default();
            *edition = *count;
            *count += 1;
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::super::sales::for_tests;
    use super::*;

    #[test]
    fn every_kind_of_event_occurs() {
        let sales = for_tests().sales;
        let events = plan(&sales, 1);
        let count = |is: fn(&MarketEvent) -> bool| events.iter().filter(|event| is(event)).count();
        let place = |is: fn(&PostalCode) -> bool| {
            let is = |e: &&MarketEvent| matches!(e, MarketEvent::Upsert { place, .. } if is(place));
            events.iter().filter(is).count()
        };
        let deletes = count(|event| matches!(event, MarketEvent::Delete { .. }));
        assert!((1_000..1_600).contains(&deletes), "{deletes} deletes");
        assert_eq!(count(|event| matches!(event, MarketEvent::Poison(_))), 8);
        assert!(place(|place| matches!(place, PostalCode::Mistyped(_))) > 200);
        assert!(place(|place| *place == PostalCode::PlusFour) > 400);
        assert!(place(|place| *place == PostalCode::Missing) > 30);
        let editions = |e: &&MarketEvent| matches!(e, MarketEvent::Upsert { edition: 1.., .. });
        assert!(events.iter().filter(editions).count() > 2_000);
    }

    #[test]
    fn the_seed_decides_the_plan() {
        let sales = for_tests().sales;
        assert_eq!(plan(&sales[..500], 7), plan(&sales[..500], 7));
        assert_ne!(plan(&sales[..500], 7), plan(&sales[..500], 8));
    }
}
