//! Predicts a closing price from the asking price and the recent ratios of the two.
//!
//! A home that sells at once is often bid up, and one that lingers is bargained down, so sales are
//! compared only with those that spent a similar time on the market.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use platbook_valuation::BlockId;
use platbook_valuation::pricing::bidding::Contest;

use crate::row::Row;
use crate::valuation::{LikelyClose, round};

/// The number of latest closings that are used.
const CLOSINGS_MAX: usize = 200;
/// A block with fewer closings uses those of its whole market.
const LOCAL_MIN: usize = 50;
const MARKET_MIN: usize = 30;
/// The greatest age of a closing, counted from the market's newest sale.
const RECENT_DAYS: i32 = 365;

/// A range of times on the market.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub(crate) enum Pace {
    Unknown,
    Fortnight,
    Month,
    Quarter,
    Longer,
}

impl Pace {
    pub(crate) fn of(days: Option<u32>) -> Pace {
        match days {
            None => Pace::Unknown,
            Some(0..=14) => Pace::Fortnight,
            Some(15..=30) => Pace::Month,
            Some(31..=90) => Pace::Quarter,
            Some(91..) => Pace::Longer,
        }
    }
}

/// The quantiles of the closing price divided by the last asking price.
#[derive(Clone, Copy, Debug, Decode, Encode)]
pub(crate) struct Ratios {
    low: f64,
    pub(crate) median: f64,
    high: f64,
    sales: usize,
}

impl Ratios {
    /// Applies the premiums that a discount draws.
    pub(crate) fn bid_up(self, [least, usual, most]: [f64; 3]) -> Ratios {
        // The range of all sales already includes some that were bid up.
        let high = self.high.max(self.median * most);
        Ratios { low: self.low * least, median: self.median * usual, high, ..self }
    }

    pub(crate) fn likely_close(self, asking: u64) -> LikelyClose {
        let Ratios { low, median, high, sales } = self;
        let [p10, price, p90] = [low, median, high].map(|by| (asking as f64 * by).round() as u64);
        LikelyClose { price, p10, p90, ratio: round(median, 4), sales }
    }
}

#[derive(Clone, Copy, Debug)]
struct Closing {
    day: i32,
    /// The hash of the ID, which orders the closings of one day alike on every replica.
    listing: u64,
    /// The closing price divided by the last asking price.
    ratio: f32,
}

/// Returns a closed sale with its last offer, if that is known.
pub(crate) fn contest(row: &Row) -> Option<Contest> {
    let (asking_price, days) = row.last_offer();
    let is_sale = row.sale.day > 0 && !row.sale.home.details().is_rental;
    Some(Contest { sale: row.sale, asking_price: asking_price.filter(|_| is_sale)?, days })
}

fn keep_latest(closings: &mut Vec<Closing>, count: usize) {
    if closings.len() > count {
        closings.select_nth_unstable_by_key(count, |one| std::cmp::Reverse((one.day, one.listing)));
        closings.truncate(count);
    }
}

/// The latest closings of each block and pace whose asking prices are known.
#[derive(Clone, Debug, Default)]
pub(crate) struct Closings(BTreeMap<(BlockId, Pace), Vec<Closing>>);

impl Closings {
    /// Adds a closed sale. Other rows are ignored.
    pub(crate) fn add(&mut self, row: &Row) {
        let Some(Contest { sale, asking_price, days }) = contest(row) else { return };
        let ratio = (f64::from(sale.price) / asking_price as f64) as f32;
        let closings = self.0.entry((BlockId::of(&sale.home), Pace::of(days))).or_default();
        closings.push(Closing { day: sale.day, listing: sale.home.identity.listing, ratio });
        if closings.len() >= 2 * CLOSINGS_MAX {
            keep_latest(closings, CLOSINGS_MAX);
        }
    }

    /// Adds the closings of other blocks.
    pub(crate) fn merge(&mut self, other: &Closings) {
        for (key, closings) in &other.0 {
            let mut closings = closings.clone();
            keep_latest(&mut closings, CLOSINGS_MAX);
            self.0.insert(*key, closings);
        }
    }

    /// Returns the ratios of the closings up to `newest`.
    pub(crate) fn ratios(&self, newest: i32) -> RatioTable {
        let mut groups: BTreeMap<Group, Vec<Closing>> = BTreeMap::new();
        for ((block, pace), closings) in &self.0 {
            let is_recent = |one: &&Closing| (newest - RECENT_DAYS..=newest).contains(&one.day);
            for group in [Some(*block), None].map(|it| [(it, Some(*pace)), (it, None)]).concat() {
                groups.entry(group).or_default().extend(closings.iter().filter(is_recent));
            }
        }
        groups.retain(|(block, _), closings| block.is_none() || closings.len() >= LOCAL_MIN);
        RatioTable(groups.into_iter().map(|(group, all)| (group, quantiles(all))).collect())
    }
}

fn quantiles(mut closings: Vec<Closing>) -> Option<Ratios> {
    keep_latest(&mut closings, CLOSINGS_MAX);
    closings.sort_unstable_by(|a, b| a.ratio.total_cmp(&b.ratio));
    let sales = Some(closings.len()).filter(|count| *count >= MARKET_MIN)?;
    let [low, median, high] =
        [1, 5, 9].map(|tenths| f64::from(closings[sales * tenths / 10].ratio));
    // Some feeds overwrite the asking price with the closing price, or have only one of them.
    (low < high).then_some(Ratios { low, median, high, sales })
}

/// A block or the whole market, and one pace or all of them.
type Group = (Option<BlockId>, Option<Pace>);

/// The ratios of a market, and of each block that has enough closings. The encoding is stored.
#[derive(Debug, Default, Decode, Encode)]
pub(crate) struct RatioTable(BTreeMap<Group, Option<Ratios>>);

impl RatioTable {
    /// Returns the ratios for a home in `block`.
    pub(crate) fn get(&self, block: BlockId, pace: Pace) -> Option<Ratios> {
        let among = |pace| *self.0.get(&(Some(block), pace)).or(self.0.get(&(None, pace)))?;
        among(Some(pace)).filter(|_| pace != Pace::Unknown).or_else(|| {
            let all = among(None)?;
            // Whatever other homes fetch, nobody has offered this one its price for a month.
            let excess = if pace > Pace::Month { all.median.max(1.0) } else { 1.0 };
            let [low, median, high] = [all.low, all.median, all.high].map(|by| by / excess);
            Some(Ratios { low, median, high, ..all })
        })
    }
}

#[cfg(test)]
mod tests {
    use platbook_listing::Date;
    use platbook_protocol::{TimeMs, Zip};

    use super::*;

    const NEWEST: i32 = 20_000;

    /// Returns closings on the days before `last`, at up to `spread` thousandths above `ratio`.
    fn closings(latitude: f64, count: i32, last: i32, ratio: i32, spread: i32) -> Closings {
        let mut closings = Closings::default();
        for index in 0..count {
            let (date, price) = (Date(last - index), 500 * (ratio + index % (spread + 1)));
            let days = if ratio < 1_000 { 120 } else { 5 };
            let body = format!(
                r#"{{"Status":"Closed","ListPrice":500000,"ClosePrice":{price},"SqFt":1500,
                "DaysOnMarket":{days},
                "CloseDate":"{date}","Latitude":{latitude},"Longitude":-122.1}}"#
            );
            let listing = platbook_listing::read(body.as_bytes());
            closings
                .add(&Row::read(&index.to_string(), Zip::Unknown, &listing, TimeMs(0)).unwrap());
        }
        closings
    }

    #[test]
    fn a_home_that_lingers_closes_like_others_that_did_and_is_not_bid_up() {
        let mut market = closings(47.1, 200, NEWEST, 1_025, 9);
        market.merge(&closings(47.3, 40, NEWEST, 925, 9));
        let prices = [3, 60, 200].map(|days| {
            let ratios = market.ratios(NEWEST).get(BlockId(188, -489), Pace::of(Some(days)));
            ratios.unwrap().likely_close(100_000).price
        });
        assert_eq!(prices, [103_000, 100_000, 93_000]);
    }

    #[test]
    fn the_ratio_is_local_and_recent_and_needs_real_asking_prices() {
        let predict = |closings: &Closings, row| {
            let found = closings
                .ratios(NEWEST)
                .get(BlockId(row, -489), Pace::Unknown)?
                .likely_close(400_000);
            Some((found.p10, found.price, found.p90, found.sales))
        };
        let mut market = closings(47.1, 900, NEWEST, 1_020, 9);
        market.merge(&closings(47.3, 60, NEWEST - 200, 950, 9));
        assert_eq!(predict(&market, 188), Some((408_400, 410_000, 411_600, 200)));
        assert_eq!(predict(&market, 189), Some((380_400, 382_000, 383_600, 60)));
        assert_eq!(predict(&market, 190), predict(&market, 188), "the market's latest");
        for (count, last, spread) in [(29, NEWEST, 9), (99, NEWEST - 366, 9), (99, NEWEST, 0)] {
            assert_eq!(predict(&closings(47.1, count, last, 1_000, spread), 188), None);
        }
    }
}
