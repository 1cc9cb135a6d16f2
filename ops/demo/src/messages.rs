//! Generates the MLS provider's messages.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::chance::Chance;
use super::listing::{ListingInput, listing};
use super::market::Market;
use super::plan::{MarketEvent, Poison, PostalCode, plan};
use super::present::{self, Present, Stage};
use super::sales::Sales;
use super::story;

/// Maximum delay between a modification and its message, in milliseconds.
const LAG_MS_MAX: u64 = 2_000;
/// Probabilities, per mille, that a message has no envelope and that it is pretty-printed.
const BARE: u64 = 100;
const INDENTED: u64 = 50;

/// A deterministic message generator. The caller supplies the current time.
#[derive(Debug)]
pub struct Messages {
    sales: Sales,
    events: std::vec::IntoIter<MarketEvent>,
    seed: u64,
    rng: Chance,
    /// The last modification time of each id, used to keep these times strictly increasing.
    modified: BTreeMap<String, u64>,
    /// Present if the messages describe the initial state of a [`Market`].
    present: Option<Present>,
    /// The market's homes for rent, which follow the events.
    rentals: Vec<(usize, Stage)>,
}

impl Messages {
    /// Creates a generator for the first `limit` sales.
    pub fn new(mut sales: Sales, seed: u64, limit: usize) -> Messages {
        sales.sales.truncate(limit);
        let events = plan(&sales.sales, seed).into_iter();
        let rng = Chance::new(seed, "messages");
        let modified = BTreeMap::new();
        Messages { sales, events, seed, rng, modified, present: None, rentals: Vec::new() }
    }

    /// Creates the initial state of a market from the first `limit` sales, and the [`Market`] that
    /// continues from it. `now` is the Unix time in milliseconds.
    pub fn with_market(sales: Sales, seed: u64, limit: usize, now: u64) -> (Messages, Market) {
        let all = Messages::new(sales, seed, limit);
        let present = Present::new(all.sales.clone(), now);
        let events = plan(&all.sales.sales[..present.listed()], seed);
        let market = Market::after(&events, present.clone(), seed);
        let (events, rentals) = (events.into_iter(), present.rentals());
        (Messages { events, rentals, present: Some(present), ..all }, market)
    }

    /// Number of remaining messages.
    pub fn remaining(&self) -> usize {
        self.events.len() + self.rentals.len()
    }

    /// Returns up to `most` message bodies to send at `now`. The batch is empty once the feed is
    /// exhausted.
    pub fn batch(&mut self, now: u64, most: usize) -> Vec<String> {
        std::iter::from_fn(|| self.next(now)).take(most).collect()
    }

    /// Returns the next message body to send at `now` (milliseconds since the Unix epoch).
    pub fn next(&mut self, now: u64) -> Option<String> {
        let (event, stage) = match self.events.next() {
            Some(event) => (event, None),
            None => {
                let (sale, stage) = self.rentals.pop()?;
                let (place, price) = (PostalCode::True, self.sales.sales[sale].price);
                (MarketEvent::Upsert { sale, edition: 0, place, price }, Some(stage))
            }
        };
        Some(match event {
            MarketEvent::Upsert { sale: index, edition, place, price } => {
                let sale = &self.sales.sales[index];
                let wanted = now - self.rng.below(LAG_MS_MAX);
                let last = self.modified.entry(sale.id.clone()).or_default();
                let modified = wanted.max(*last + 1);
                *last = modified;
                let (city, place, seed) = (self.sales.city(sale), &place, self.seed);
                let facts = ListingInput { sale, city, place, price, edition, modified, seed };
                let body = match &self.present {
                    None => listing(&facts),
                    Some(present) => {
                        let stage = stage.unwrap_or_else(|| present.initial_stage(index));
                        // A sale that closed long ago does not change its asking price now.
                        let is_closed = matches!(stage, Stage::Closed { .. });
                        let price = if is_closed { sale.price } else { price };
                        story::render(present, &ListingInput { price, ..facts }, stage)
                    }
                };
                self.wrap("upsert", "listing", body)
            }
            MarketEvent::Delete { sale } => {
                let sale = &self.sales.sales[sale];
                let id = if self.present.is_some() { present::key(sale) } else { sale.id.clone() };
                match self.rng.below(3) {
                    0 => json!({ "ListingKey": id }).to_string(),
                    1 => json!({ "id": id }).to_string(),
                    _ => json!({ "op": "delete", "id": id }).to_string(),
                }
            }
            MarketEvent::Poison(poison) => poisoned(poison),
        })
    }

    fn wrap(&mut self, op: &str, field: &str, body: Value) -> String {
        let bare = self.rng.happens(BARE);
        let message = if bare { body } else { json!({ "op": op, field: body }) };
        if self.rng.happens(INDENTED) {
            serde_json::to_string_pretty(&message).expect("a JSON value is printable")
        } else {
            message.to_string()
        }
    }
}

fn poisoned(poison: Poison) -> String {
    match poison {
        Poison::BadJson => r#"{"op":"upsert","listing":{"ListingKey":"cut off"#.to_string(),
        Poison::NoId => r#"{"op":"upsert","listing":{"PostalCode":"98101"}}"#.to_string(),
        Poison::UnknownOp => r#"{"op":"paint","id":"7129300520"}"#.to_string(),
        Poison::LongId => json!({ "op": "delete", "id": "9".repeat(256) }).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::sales::for_tests;
    use super::*;

    const NOW: u64 = 1_780_000_000_000;

    fn all(seed: u64, limit: usize) -> Vec<String> {
        let mut messages = Messages::new(for_tests(), seed, limit);
        let mut now = NOW;
        std::iter::from_fn(|| {
            now += 5;
            messages.next(now)
        })
        .collect()
    }

    #[test]
    fn the_same_seed_gives_the_same_bytes() {
        assert_eq!(all(1, 300), all(1, 300));
        assert_ne!(all(1, 300), all(2, 300));
    }

    #[test]
    fn every_zip_appears_and_bodies_have_the_size_of_real_ones() {
        let bodies = all(1, usize::MAX);
        let mut zips = BTreeSet::new();
        let mut bytes = Vec::new();
        for body in &bodies {
            let Ok(message) = serde_json::from_str::<Value>(body) else { continue };
            let listing = message.get("listing").unwrap_or(&message);
            let is_listing = listing["ListingKey"].is_string();
            let zip = listing["PostalCode"].as_str().filter(|zip| is_listing && zip.len() == 5);
            if let Some(zip) = zip {
                zips.insert(zip.to_string());
                bytes.push(body.len());
            }
        }
        assert_eq!(zips.len(), 70);
        bytes.sort_unstable();
        let median = bytes[bytes.len() / 2];
        assert!((3_000..4_500).contains(&median), "median {median}");
        assert!(bytes[bytes.len() - 1] < 8_000);
    }

    #[test]
    fn an_id_never_gets_the_same_modified_twice() {
        let mut seen = BTreeSet::new();
        for body in all(3, 5_000) {
            let Ok(message) = serde_json::from_str::<Value>(&body) else { continue };
            let listing = message.get("listing").unwrap_or(&message);
            let key = listing["ListingKey"].as_str().map(str::to_string);
            if let (Some(key), Some(at)) = (key, listing["ModificationTimestamp"].as_str()) {
                assert!(seen.insert((key, at.to_string())), "twice");
            }
        }
        assert!(seen.len() > 5_000);
    }
}
