//! Presents the recorded sales as a live housing market for the demo.
//!
//! The oldest sales are closed, the next ones are for sale, and the newest are held back as future
//! listings. A closing always has its recorded price and date, so valuations use only real sales.
//! Homes for sale have synthetic asking prices, and listing dates relative to the present.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::calendar::{self, DAY_MS};
use super::chance::Chance;
use super::listing::{ListingInput, SENTENCES, introduction, listing};
use super::plan::{MarketEvent, PostalCode};
use super::sales::{Sale, Sales};

/// The percentage of sales that start as closed.
pub(super) const CLOSED_PERCENT: usize = 88;
/// The percentage of sales that start as closed or active.
pub(super) const LISTED_PERCENT: usize = 96;
/// Price cuts stop below this percentage of the recorded price.
const FLOOR_PERCENT: u64 = 95;
/// Generated fields that would mislead a valuation or contradict the status.
const OMITTED: [&str; 7] = [
    "BathroomsTotalInteger",
    "GarageSpaces",
    "ParkingFeatures",
    "TaxAssessedValue",
    "MajorChangeType",
    "MajorChangeTimestamp",
    "SourceSystemKey",
];

/// The position of a listing in its life cycle.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    /// For sale since the given Unix time in milliseconds.
    Active {
        since: u64,
    },
    Closed,
}

#[derive(Clone, Copy, Debug)]
struct ActiveListing {
    sale: usize,
    /// The price before the seller's markup.
    price: u64,
    since: u64,
}

/// An endless, seeded feed of new listings, price cuts and closings.
#[derive(Debug)]
pub struct Market {
    sales: Sales,
    seed: u64,
    rng: Chance,
    /// Oldest first.
    active: VecDeque<ActiveListing>,
    /// Future listings. A home that closes returns here, so the feed never runs out.
    upcoming: VecDeque<usize>,
}

impl Market {
    /// Creates the market as it is after `replayed`, which is sent at `now`.
    pub(super) fn after(replayed: &[MarketEvent], sales: Sales, seed: u64, now: u64) -> Market {
        let mut prices = vec![None; sales.count()];
        for event in replayed {
            match *event {
                MarketEvent::Upsert { sale, price, .. } => prices[sale] = Some(price),
                MarketEvent::Delete { sale } => prices[sale] = None,
                MarketEvent::Poison(_) => {}
            }
        }
        let active = prices.into_iter().enumerate().filter_map(|(sale, price)| {
            let Stage::Active { since } = initial_stage(&sales, sale, now) else { return None };
            Some(ActiveListing { sale, price: price?, since })
        });
        let active = active.collect();
        let upcoming = (sales.count() * LISTED_PERCENT / 100..sales.count()).collect();
        Market { sales, seed, rng: Chance::new(seed, "market"), active, upcoming }
    }

    /// Returns the next upsert, or `None` if the randomly chosen event is not possible.
    pub fn next(&mut self, now: u64) -> Option<String> {
        let (home, stage) = match self.rng.below(4) {
            0 => {
                let sale = self.upcoming.pop_front()?;
                let home = ActiveListing { sale, price: self.sales.sales[sale].price, since: now };
                self.active.push_back(home);
                (home, Stage::Active { since: now })
            }
            1 => {
                let home = self.active.pop_front()?;
                self.upcoming.push_back(home.sale);
                (home, Stage::Closed)
            }
            _ => {
                let index = self.rng.below(self.active.len().max(1) as u64);
                let home = self.active.get_mut(index as usize)?;
                if home.price * 100 < self.sales.sales[home.sale].price * FLOOR_PERCENT {
                    return None;
                }
                home.price = home.price * (98 - self.rng.below(4)) / 100;
                (*home, Stage::Active { since: home.since })
            }
        };
        let sale = &self.sales.sales[home.sale];
        let input = ListingInput {
            sale,
            city: self.sales.city(sale),
            place: &PostalCode::True,
            price: home.price,
            edition: 0,
            modified: now,
            seed: self.seed,
        };
        Some(json!({"op": "upsert", "listing": render(&input, stage)}).to_string())
    }
}

/// Returns the stage of a sale in a market that opens at `now`.
pub(super) fn initial_stage(sales: &Sales, index: usize, now: u64) -> Stage {
    if index < sales.count() * CLOSED_PERCENT / 100 {
        return Stage::Closed;
    }
    Stage::Active { since: now - days_on_market(&sales.sales[index]) * DAY_MS }
}

/// Returns the listing ID, which differs between repeat sales of a parcel.
pub(super) fn key(sale: &Sale) -> String {
    format!("{}-{}", sale.id, &sale.date[..8])
}

fn days_on_market(sale: &Sale) -> u64 {
    3 + Chance::new(0, &key(sale)).below(60)
}

/// Generates a listing whose status, prices and dates are consistent with `stage`.
pub(super) fn render(input: &ListingInput<'_>, stage: Stage) -> Value {
    let sale = input.sale;
    let mut body = listing(input);
    let mut rng = Chance::new(input.seed, &key(sale));
    let markup_percent = 100 + rng.below(5);
    let asking = |price: u64| (price * markup_percent / 100).next_multiple_of(1_000);
    let (status, since, until) = match stage {
        Stage::Active { since } => {
            body["ClosePrice"].take();
            body["CloseDate"].take();
            ("Active", since, input.modified)
        }
        Stage::Closed => {
            let date = body["CloseDate"].as_str().unwrap_or_default();
            let closed = calendar::parse(&format!("{date}T00:00:00.000Z")).unwrap_or_default();
            ("Closed", closed.saturating_sub(days_on_market(sale) * DAY_MS), closed)
        }
    };
    let mut remarks = vec![introduction(input)];
    remarks.extend(SENTENCES.iter().filter(|_| rng.happens(350)).map(ToString::to_string));
    let overrides = json!({
        "ListingKey": key(sale),
        "StandardStatus": status,
        "MlsStatus": status,
        "ListingContractDate": calendar::date(since),
        "DaysOnMarket": until.saturating_sub(since) / DAY_MS,
        "ListPrice": asking(input.price),
        "OriginalListPrice": asking(sale.price),
        "PreviousListPrice": null,
        "PropertySubType": "Single Family Residence",
        "Stories": sale.floors.parse::<f64>().ok(),
        "BathroomsTotalDecimal": sale.bathrooms,
        "ViewYN": sale.view > 0,
        "InternetAutomatedValuationDisplayYN": true,
        "PublicRemarks": remarks.join(" "),
    });
    let fields = body.as_object_mut().expect("a listing is an object");
    fields.extend(overrides.as_object().cloned().unwrap_or_default());
    fields.retain(|name, value| {
        !value.is_null() && !OMITTED.contains(&name.as_str()) && !name.starts_with("ListAgent")
    });
    body
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::Messages;
    use super::super::sales::for_tests;
    use super::*;

    const NOW: u64 = 1_780_000_000_000;

    #[test]
    fn the_market_keeps_moving_and_closes_only_at_recorded_prices_and_dates() {
        let sales = for_tests();
        let recorded: BTreeMap<String, Sale> =
            sales.sales.iter().map(|sale| (key(sale), sale.clone())).collect();
        let (mut replay, mut market) = Messages::with_market(sales, 1, 500, NOW);
        let mut bodies = replay.batch(NOW, usize::MAX);
        let late = bodies.len() + 500;
        bodies.extend((1..1_500).filter_map(|second| market.next(NOW + second * 1_000)));
        let mut asking = BTreeMap::new();
        let mut late_events: BTreeMap<&str, usize> = BTreeMap::new();
        for (index, body) in bodies.iter().enumerate() {
            let message: Value = serde_json::from_str(body).unwrap_or_default();
            let listing = message.get("listing").unwrap_or(&message);
            let Some(price) = listing["ListPrice"].as_u64() else { continue };
            let id = listing["ListingKey"].as_str().unwrap();
            let event = if listing["StandardStatus"] == "Closed" {
                let date = listing["CloseDate"].as_str().unwrap();
                assert_eq!(listing["ClosePrice"], recorded[id].price);
                assert_eq!(date.replace('-', ""), recorded[id].date[..8]);
                assert!(listing["ListingContractDate"].as_str().unwrap() < date);
                asking.remove(id);
                "closed"
            } else {
                assert!(listing.get("ClosePrice").or(listing.get("CloseDate")).is_none());
                assert!(price * 10 >= recorded[id].price * 9, "{listing}");
                match asking.insert(id.to_string(), price) {
                    None => "listed",
                    Some(before) if price < before => "cut",
                    Some(_) => "other",
                }
            };
            if index >= late {
                *late_events.entry(event).or_default() += 1;
            }
        }
        assert!(late_events.keys().eq(&["closed", "cut", "listed"]), "{late_events:?}");
        assert!(late_events.values().all(|count| *count > 50), "{late_events:?}");
    }
}
