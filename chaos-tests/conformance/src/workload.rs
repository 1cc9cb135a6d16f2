//! Deterministic writes and the model of their result.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

/// The ZIPs of all listings. There are enough to populate both halves of a split.
pub const ZIPS: [&str; 8] =
    ["98101", "98102", "98103", "98104", "98105", "98106", "98107", "98108"];
/// The start of a listing id in a binary change record: its length, then its prefix.
pub(crate) const ID_MARKER: &[u8] = b"\x0ahome-";
/// One round of changes touches at most this many existing listings.
const ROUND_LISTINGS: usize = 60;

/// An active residential listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// Its `PostalCode`.
    pub zip: &'static str,
    /// Its `ListPrice`, which every update reduces by 10%.
    pub price: u64,
}

/// The state that a sink must reflect.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    /// Every live listing, by id.
    pub listings: BTreeMap<String, Home>,
    /// The ids written since the previous check that an event sink must have delivered. An id that
    /// is absent from `listings` was deleted.
    pub changed: BTreeSet<String>,
    created: usize,
    round: usize,
}

impl Expected {
    /// Fails unless `found` contains exactly the live listings with their current prices.
    pub fn ensure_prices(&self, found: &BTreeMap<String, u64>) -> Result<()> {
        let ids: BTreeSet<&String> = self.listings.keys().chain(found.keys()).collect();
        let describe = |id: &String| {
            let expected = self.listings.get(id).map(|home| home.price);
            let found = found.get(id).copied();
            (expected != found).then(|| format!("{id}: expected {expected:?}, found {found:?}"))
        };
        let wrong: Vec<String> = ids.into_iter().filter_map(describe).collect();
        let examples = wrong[..wrong.len().min(5)].join("; ");
        ensure!(wrong.is_empty(), "{} listings differ: {examples}", wrong.len());
        Ok(())
    }

    /// Adds listings and returns their messages.
    pub(crate) fn create(&mut self, count: usize) -> Vec<Value> {
        let numbers = self.created..self.created + count;
        self.created += count;
        let create = |number: usize| {
            let home = Home { zip: ZIPS[number % ZIPS.len()], price: 900_000 + number as u64 };
            self.upsert(format!("home-{number:05}"), home)
        };
        numbers.map(create).collect()
    }

    /// Applies a round of price cuts, moves, deletes and inserts, and returns its messages. Most
    /// listings stay unchanged, so that later writes do not conceal lost rows.
    pub(crate) fn mutate(&mut self) -> Vec<Value> {
        self.round += 1;
        let chosen = self.listings.clone().into_iter().skip(self.round % 7).step_by(7);
        let mut messages = Vec::new();
        for (index, (id, mut home)) in chosen.take(ROUND_LISTINGS).enumerate() {
            if index % 3 == 0 {
                messages.push(json!({"op": "delete", "id": id}));
                self.listings.remove(&id);
                self.changed.insert(id);
                continue;
            }
            if index % 3 == 1 {
                home.zip = ZIPS[(index + self.round) % ZIPS.len()];
            }
            home.price -= home.price / 10;
            messages.push(self.upsert(id, home));
        }
        messages.extend(self.create(3));
        messages
    }

    /// Returns to the listings of `earlier`, and returns the messages that load them.
    pub(crate) fn restore(&mut self, earlier: Expected) -> Vec<Value> {
        self.listings.clear();
        earlier.listings.into_iter().map(|(id, home)| self.upsert(id, home)).collect()
    }

    fn upsert(&mut self, id: String, home: Home) -> Value {
        let message = json!({
            "ListingKey": id,
            "PostalCode": home.zip,
            "ListPrice": home.price,
            "StandardStatus": "Active",
            "PropertyType": "Residential",
        });
        self.changed.insert(id.clone());
        self.listings.insert(id, home);
        message
    }
}
