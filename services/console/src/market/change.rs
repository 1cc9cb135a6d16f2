//! The annual change of a city or ZIP, from the indexes of the markets in which it lies.
//!
//! A market is the ZIPs that share their first three digits.

use std::collections::{BTreeMap, BTreeSet};

use platbook_listing::Date;
use platbook_protocol::Zip;
use platbook_valuation::Sale;
use platbook_valuation::index::{Change, PriceIndex};
use serde::Serialize;

use super::recent::{QUARTER_DAYS, YEAR_DAYS};

const MARKET_ZIPS: u32 = 100;
/// A region with more markets borrows only from its own ZIPs, because there are too many others.
const MARKETS_MAX: usize = 4;
/// An index that ends this long before the region's latest sale describes another year.
const LAG_DAYS_MAX: i32 = 91;
/// A wider interval says nothing, but its middle would still lead a ranking.
const WIDTH_MAX: f64 = 0.3;
/// The share of a place's sales that must lie in markets with an index.
const COVERED_MIN: f64 = 0.8;
/// The days over which the sales of the earlier quarter must spread, and their middle half.
const SPAN_DAYS_MIN: i32 = 45;
const MIDDLE_DAYS_MIN: i32 = 14;

#[derive(Debug, Serialize)]
pub(super) struct ChangeInterval {
    p10: f64,
    p90: f64,
    /// Whether the place has so few sales that the figure is mostly that of its market.
    borrowed: bool,
}

/// Returns every other ZIP that may exist in the markets of a small region.
pub(super) fn neighbours(zips: &BTreeSet<Zip>) -> Vec<Zip> {
    let numbers = zips.iter().filter_map(|zip| zip.as_str().parse::<u32>().ok());
    let markets = BTreeSet::from_iter(numbers.map(|zip| zip / MARKET_ZIPS));
    if markets.len() > MARKETS_MAX {
        return Vec::new();
    }
    let all = markets.into_iter().flat_map(|it| it * MARKET_ZIPS..(it + 1) * MARKET_ZIPS);
    let all = all.filter_map(|zip| Zip::try_parse(&format!("{zip:05}")));
    all.filter(|zip| *zip != Zip::Unknown && !zips.contains(zip)).collect()
}

fn by_market(sales: impl Iterator<Item = Sale>) -> BTreeMap<u32, Vec<Sale>> {
    let mut markets: BTreeMap<u32, Vec<Sale>> = BTreeMap::new();
    for sale in sales {
        markets.entry(sale.home.details().zip / MARKET_ZIPS).or_default().push(sale);
    }
    markets
}

/// Returns whether the sales on `days` cover the quarter a year before the latest of them.
///
/// An export of one year reaches a few days into that quarter. Those days may have enough sales,
/// but they say nothing about the rest of it, and a stray older sale does not change that.
fn covers_both_years(days: impl Iterator<Item = i32> + Clone) -> bool {
    let Some(last) = days.clone().max() else { return false };
    let earlier = |day: &i32| (0..=QUARTER_DAYS).contains(&(last - YEAR_DAYS - day));
    let mut days = Vec::from_iter(days.filter(earlier));
    days.sort_unstable();
    let Some(end) = days.len().checked_sub(1) else { return false };
    let span = |omitted: usize| days[end - omitted] - days[omitted];
    span(0) >= SPAN_DAYS_MIN && span(days.len() / 4) >= MIDDLE_DAYS_MIN
}

pub(super) struct Indexes(BTreeMap<u32, PriceIndex>);

impl Indexes {
    pub(super) fn fit(sales: impl Iterator<Item = Sale>, until: Date) -> Indexes {
        let fit = |(market, sales): (u32, Vec<Sale>)| Some((market, PriceIndex::fit(&sales)?));
        let mut markets = by_market(sales);
        markets.retain(|_, sales| covers_both_years(sales.iter().map(|sale| sale.day)));
        let fitted = markets.into_iter().filter_map(fit);
        Indexes(fitted.filter(|(_, index)| until.0 - index.last_day() <= LAG_DAYS_MAX).collect())
    }

    /// Returns the change of the place that has these sales.
    pub(super) fn change(&self, sales: &[Sale]) -> Option<(f64, ChangeInterval)> {
        let mut parts = by_market(sales.iter().copied());
        parts.retain(|market, _| self.0.contains_key(market));
        let covered = parts.values().map(Vec::len).sum::<usize>() as f64;
        if covered <= COVERED_MIN * sales.len() as f64 {
            return None;
        }
        let mut total = Change::default();
        let mut borrowed = true;
        for (market, sales) in &parts {
            let Change { mean, variance } = self.0[market].change(sales)?;
            let share = sales.len() as f64 / covered;
            total.mean += share * mean;
            total.variance += share * share * variance;
            borrowed &= self.0[market].is_thin(sales.iter());
        }
        let [p10, change, p90] = total.fractions().map(|exact| (exact * 1e4).round() / 1e4);
        (p90 - p10 <= WIDTH_MAX).then_some((change, ChangeInterval { p10, p90, borrowed }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annual_change_needs_most_of_the_earlier_quarter() {
        // Four sales a day for so many days, and single ones of the other ages.
        let covers = |days: i32, strays: &[i32]| {
            let ages = (0..4 * days).map(|n| n / 4).chain(strays.iter().copied());
            covers_both_years(ages.map(|age| 20_000 - age))
        };
        assert!(covers(456, &[]) && covers(420, &[]));
        assert!(!covers(365, &[]) && !covers(368, &[]) && !covers(395, &[]));
        assert!(!covers(368, &[420, 450]));
    }
}
