//! Keeps the demo's market moving with new listings, price cuts and closings.
//!
//! A home closes once, today, at its recorded price. The real market had about 60 sales a day, so
//! the events start quickly for the visitor's sake and then slow down. Otherwise they would replace
//! every listing within an hour.

use std::collections::VecDeque;

use serde_json::json;

use super::calendar::DAY_MS;
use super::chance::Chance;
use super::listing::ListingInput;
use super::plan::{MarketEvent, PostalCode};
use super::present::{Present, Stage};
use super::story::render;

/// Price cuts stop below this percentage of the recorded price.
const FLOOR_PERCENT: u64 = 95;
/// The pause after an event is this fraction of the time since the first, within these bounds.
const PAUSE_DIVISOR: u64 = 100;
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 600_000;

#[derive(Clone, Copy, Debug)]
struct ActiveListing {
    sale: usize,
    /// The price before the seller's markup.
    price: u64,
    since: u64,
}

/// A seeded feed of new listings, price cuts and closings. It lasts for weeks with all the sales.
#[derive(Debug)]
pub struct Market {
    present: Present,
    seed: u64,
    rng: Chance,
    /// In the order of their recorded sales.
    active: VecDeque<ActiveListing>,
    /// Future listings.
    upcoming: std::ops::Range<usize>,
    /// The times of the first event and of the next, in Unix milliseconds.
    first_at: Option<u64>,
    due_at: u64,
}

impl Market {
    /// Creates the market as it is after `replayed`.
    pub(super) fn after(replayed: &[MarketEvent], present: Present, seed: u64) -> Market {
        let mut prices = vec![None; present.sales.count()];
        for event in replayed {
            match *event {
                MarketEvent::Upsert { sale, price, .. } => prices[sale] = Some(price),
                MarketEvent::Delete { sale } => prices[sale] = None,
                MarketEvent::Poison(_) => {}
            }
        }
        let active = prices.into_iter().enumerate().filter_map(|(sale, price)| {
            let Stage::Active { since } = present.initial_stage(sale) else { return None };
            Some(ActiveListing { sale, price: price?, since })
        });
        let active = active.collect();
        let upcoming = present.listed()..present.sales.count();
        let rng = Chance::new(seed, "market");
        Market { present, seed, rng, active, upcoming, first_at: None, due_at: 0 }
    }

    /// Returns the next upsert, or `None` if none is due or the chosen event is not possible.
    pub fn next(&mut self, now: u64) -> Option<String> {
        if now < self.due_at {
            return None;
        }
        let age = now.saturating_sub(*self.first_at.get_or_insert(now));
        self.due_at = now + (age / PAUSE_DIVISOR).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        let (home, stage) = self.choose(now)?;
        let sale = &self.present.sales.sales[home.sale];
        let input = ListingInput {
            sale,
            city: self.present.sales.city(sale),
            place: &PostalCode::True,
            price: home.price,
            edition: 0,
            modified: now,
            seed: self.seed,
        };
        Some(json!({"op": "upsert", "listing": render(&self.present, &input, stage)}).to_string())
    }

    fn choose(&mut self, now: u64) -> Option<(ActiveListing, Stage)> {
        let sales = &self.present.sales.sales;
        // A home is neither cut nor sold on the day that it is listed.
        let is_settled = |home: &ActiveListing| home.since + DAY_MS < now;
        match self.rng.below(4) {
            0 => {
                let sale = self.upcoming.next()?;
                let home = ActiveListing { sale, price: sales[sale].price, since: now };
                self.active.push_back(home);
                Some((home, Stage::Active { since: now }))
            }
            1 => {
                let home = self.active.remove(self.active.iter().position(is_settled)?)?;
                Some((home, Stage::Closed { since: home.since, agreed: now, at: now }))
            }
            _ => {
                let index = self.rng.below(self.active.len().max(1) as u64);
                let home = self.active.get_mut(index as usize).filter(|home| is_settled(home))?;
                if home.price * 100 < sales[home.sale].price * FLOOR_PERCENT {
                    return None;
                }
                home.price = home.price * (98 - self.rng.below(4)) / 100;
                Some((*home, Stage::Active { since: home.since }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::Value;

    use super::super::present::key;
    use super::super::sales::{Sales, for_tests};
    use super::super::{Messages, calendar};
    use super::*;

    const NOW: u64 = 1_780_000_000_000;

    fn listing(body: &str) -> Option<Value> {
        let message: Value = serde_json::from_str(body).ok()?;
        let listing = message.get("listing").unwrap_or(&message);
        listing["ListPrice"].is_u64().then(|| listing.clone())
    }

    fn text<'a>(listing: &'a Value, field: &str) -> &'a str {
        listing[field].as_str().unwrap_or_default()
    }

    /// Returns the sales of two ZIPs in Kent.
    fn kent() -> Sales {
        let mut sales = for_tests();
        sales.sales.retain(|sale| ["98031", "98042"].contains(&sale.zip.as_str()));
        sales
    }

    #[test]
    fn the_market_opens_in_the_present_with_consistent_histories_fixers_and_rentals() {
        let (mut replay, _) = Messages::with_market(kent(), 1, usize::MAX, NOW);
        let count = replay.remaining();
        let bodies = replay.batch(NOW, usize::MAX);
        assert_eq!(bodies.len(), count);
        let listings = bodies.iter().filter_map(|body| listing(body));
        let latest: BTreeMap<_, _> =
            listings.map(|one| (text(&one, "ListingKey").to_string(), one)).collect();
        // The IDs of a parcel sort by date, with its rental last.
        let all: Vec<&Value> = latest.values().collect();
        let resales = all.windows(2).filter(|two| two[0]["ParcelNumber"] == two[1]["ParcelNumber"]);
        for two in resales {
            assert!(text(two[0], "CloseDate") < text(two[1], "ListingContractDate"), "{two:?}");
        }
        let mut closings: Vec<&str> = all.iter().map(|one| text(one, "CloseDate")).collect();
        closings.retain(|date| !date.is_empty());
        closings.sort_unstable();
        let ago = |days: u64| calendar::date(NOW - days * DAY_MS);
        assert!(*closings[0] < *ago(600) && *ago(3) < **closings.last().unwrap());
        let active = |is: &dyn Fn(&Value) -> bool| {
            all.iter().filter(|one| one["StandardStatus"] == "Active" && is(one)).count()
        };
        assert!(active(&|one| text(one, "PublicRemarks").contains("fixer upper")) > 0);
        assert!(active(&|one| one["PropertyType"] == "Residential Lease") > 20);
        assert!(all.iter().all(|one| text(one, "PublicRemarks").contains("synthetic")));
    }

    #[test]
    fn homes_close_once_and_today_at_their_recorded_prices_and_the_pace_slows() {
        let sales = kent();
        let recorded: BTreeMap<_, _> = sales.sales.iter().map(|it| (key(it), it.price)).collect();
        let (_, mut market) = Messages::with_market(sales, 1, usize::MAX, NOW);
        let mut closed = Vec::new();
        let mut events: BTreeMap<&str, usize> = BTreeMap::new();
        for now in (0..7_200).map(|second| NOW + second * 1_000) {
            let Some(one) = market.next(now).and_then(|body| listing(&body)) else { continue };
            let (id, today) = (text(&one, "ListingKey").to_string(), calendar::date(now));
            assert!(!closed.contains(&id), "{one}");
            assert!(one["ListPrice"].as_u64().unwrap() * 100 >= recorded[&id] * 85, "{one}");
            let event = if one["StandardStatus"] == "Closed" {
                assert!(one["ClosePrice"] == recorded[&id] && one["CloseDate"] == today, "{one}");
                assert!(text(&one, "ListingContractDate") < today.as_str(), "{one}");
                closed.push(id);
                "closed"
            } else if one["ListPrice"].as_u64() < one["OriginalListPrice"].as_u64() {
                "cut"
            } else {
                "listed"
            };
            *events.entry(event).or_default() += 1;
        }
        assert!(events.len() == 3 && events.values().all(|count| *count > 20), "{events:?}");
        assert!(market.due_at > NOW + 7_200_000 && events.values().sum::<usize>() < 530);
    }
}
