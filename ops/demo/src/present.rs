//! Moves the recorded sales to the present, for the demo.
//!
//! The oldest sales are closed, the next ones are for sale, and the newest are held back as future
//! listings. Closings keep their prices and their order. They are spread over twice their real
//! time, because an annual change needs more than the one year that was recorded.

use std::collections::{BTreeMap, BTreeSet};

use super::calendar::{self, DAY_MS};
use super::chance::Chance;
use super::sales::{Sale, Sales};

/// The percentage of sales that start as closed.
const CLOSED_PERCENT: usize = 88;
/// The percentage of sales that start as closed or active.
const LISTED_PERCENT: usize = 96;
const STRETCH: u64 = 2;
/// The days between a contract and its closing.
const ESCROW_DAYS: u64 = 30;
/// The percentage of each ZIP's homes that counts as cheap for its size.
const CHEAP_PERCENT: usize = 10;
/// Every this many closed sales, the buyer offers the home for rent.
const RENTAL_EVERY: usize = 16;
/// The least time between buying a home and offering it for rent.
const RENTAL_DELAY_DAYS: u64 = 90;

/// The position of a listing in its life cycle. Times are in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Active { since: u64 },
    Closed { since: u64, agreed: u64, at: u64 },
    ForRent { since: u64 },
}

/// The recorded sales as a market that opens at one time.
#[derive(Clone, Debug)]
pub(super) struct Present {
    pub(super) sales: Sales,
    opens: u64,
    /// For each sale, the previous one of its parcel.
    previous: Vec<Option<usize>>,
    /// For each ZIP, the [`unit_price`] below which a home is cheap.
    cheap_below: BTreeMap<String, f64>,
}

/// Returns the listing ID, which differs between repeat sales of a parcel.
pub(super) fn key(sale: &Sale) -> String {
    format!("{}-{}", sale.id, &sale.date[..8])
}

/// Returns the demand in a ZIP, from 0 to 10. It shortens sales and raises their prices.
pub(super) fn demand(sale: &Sale) -> u64 {
    Chance::new(0, &sale.zip).below(11)
}

fn recorded_day(Sale { date, .. }: &Sale) -> u64 {
    let text = format!("{}-{}-{}T00:00:00.000Z", &date[..4], &date[4..6], &date[6..8]);
    calendar::parse(&text).unwrap_or_default() / DAY_MS
}

/// Prices grow more slowly than the living area.
fn unit_price(sale: &Sale) -> f64 {
    sale.price as f64 / (sale.living_area as f64).powf(0.7)
}

/// Most homes find a buyer within weeks, and a few wait for months.
fn days_on_market(sale: &Sale) -> u64 {
    let mut rng = Chance::new(0, &key(sale));
    let longest = 140 - 9 * demand(sale);
    2 + rng.below(longest) * rng.below(100) / 100
}

impl Present {
    pub(super) fn new(sales: Sales, opens: u64) -> Present {
        let mut latest = BTreeMap::new();
        let indexed = sales.sales.iter().enumerate();
        let previous = indexed.map(|(index, sale)| latest.insert(&sale.id, index)).collect();
        let mut prices: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        for sale in &sales.sales {
            prices.entry(sale.zip.clone()).or_default().push(unit_price(sale));
        }
        let limit = |(zip, mut prices): (String, Vec<f64>)| {
            prices.sort_by(f64::total_cmp);
            (zip, prices[prices.len() * CHEAP_PERCENT / 100])
        };
        Present { previous, cheap_below: prices.into_iter().map(limit).collect(), sales, opens }
    }

    fn closed(&self) -> usize {
        self.sales.count() * CLOSED_PERCENT / 100
    }

    /// Returns the number of sales that are closed or active when the market opens.
    pub(super) fn listed(&self) -> usize {
        self.sales.count() * LISTED_PERCENT / 100
    }

    pub(super) fn is_cheap(&self, sale: &Sale) -> bool {
        unit_price(sale) < self.cheap_below[&sale.zip]
    }

    /// Returns the time of a sale that starts as closed. The last one closed yesterday.
    fn closed_at(&self, index: usize) -> u64 {
        let [sale, last] = [index, self.closed() - 1].map(|at| &self.sales.sales[at]);
        // Without the random part, every other day would have no sale.
        let days = STRETCH * (recorded_day(last) - recorded_day(sale))
            + Chance::new(1, &key(sale)).below(STRETCH);
        self.opens.saturating_sub((1 + days) * DAY_MS)
    }

    /// Returns the stage of a sale when the market opens.
    pub(super) fn initial_stage(&self, index: usize) -> Stage {
        let days = days_on_market(&self.sales.sales[index]);
        // A home cannot be listed again before its previous sale has closed.
        let previous = self.previous[index].filter(|previous| *previous < self.closed());
        let earliest = previous.map_or(0, |previous| self.closed_at(previous) + DAY_MS);
        let before = |time: u64, days: u64| time.saturating_sub(days * DAY_MS).max(earliest);
        if index >= self.closed() {
            return Stage::Active { since: before(self.opens, days) };
        }
        let at = self.closed_at(index);
        let agreed = before(at, ESCROW_DAYS).min(at);
        Stage::Closed { since: before(agreed, days).min(agreed), agreed, at }
    }

    /// Returns the sales whose homes are for rent when the market opens, with their stages.
    pub(super) fn rentals(&self) -> Vec<(usize, Stage)> {
        let resold: BTreeSet<usize> = self.previous.iter().flatten().copied().collect();
        let rental = |index: usize| {
            let days = days_on_market(&self.sales.sales[index]) / 2;
            let since = self.opens.saturating_sub(days * DAY_MS);
            let is_settled = self.closed_at(index) + RENTAL_DELAY_DAYS * DAY_MS <= since;
            (is_settled && !resold.contains(&index)).then_some((index, Stage::ForRent { since }))
        };
        (0..self.closed()).step_by(RENTAL_EVERY).filter_map(rental).collect()
    }
}
