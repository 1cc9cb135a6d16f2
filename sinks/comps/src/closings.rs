//! Predicts a closing price from the asking price and the recent ratios of the two.

use std::collections::BTreeMap;

use platbook_valuation::BlockId;

use crate::row::Row;
use crate::valuation::{LikelyClose, round};

/// The number of latest closings that are used.
const CLOSINGS_MAX: usize = 200;
/// A block with fewer closings uses those of its whole market.
const LOCAL_MIN: usize = 50;
const MARKET_MIN: usize = 30;
/// The greatest age of a closing, counted from the market's newest sale.
const RECENT_DAYS: i32 = 365;

#[derive(Clone, Copy, Debug)]
struct Closing {
    day: i32,
    /// The hash of the ID, which orders the closings of one day alike on every replica.
    listing: u64,
    /// The closing price divided by the last asking price.
    ratio: f32,
}

fn keep_latest(closings: &mut Vec<Closing>, count: usize) {
    closings.sort_unstable_by_key(|one| std::cmp::Reverse((one.day, one.listing)));
    closings.truncate(count);
}

/// The latest closings of each block whose asking prices are known.
#[derive(Clone, Debug, Default)]
pub(crate) struct Closings(BTreeMap<BlockId, Vec<Closing>>);

impl Closings {
    /// Adds a closed sale. Other rows are ignored.
    pub(crate) fn add(&mut self, Row { sale, asking_price, .. }: &Row) {
        let is_sale = sale.day > 0 && !sale.home.details().is_rental;
        let Some(asking) = asking_price.filter(|price| is_sale && *price > 0) else { return };
        let ratio = (f64::from(sale.price) / asking as f64) as f32;
        let closings = self.0.entry(BlockId::of(&sale.home)).or_default();
        closings.push(Closing { day: sale.day, listing: sale.home.identity.listing, ratio });
        if closings.len() >= 2 * CLOSINGS_MAX {
            keep_latest(closings, CLOSINGS_MAX);
        }
    }

    /// Adds the closings of other blocks.
    pub(crate) fn merge(&mut self, other: &Closings) {
        for (block, closings) in &other.0 {
            let mut closings = closings.clone();
            keep_latest(&mut closings, CLOSINGS_MAX);
            self.0.insert(*block, closings);
        }
    }

    /// Returns the likely closing price of a home in `block`, from the closings up to `newest`.
    pub(crate) fn predict(&self, block: BlockId, newest: i32, asking: u64) -> Option<LikelyClose> {
        let is_recent = |one: &&Closing| (newest - RECENT_DAYS..=newest).contains(&one.day);
        let local = self.0.get(&block).into_iter().flatten();
        let mut closings: Vec<Closing> = local.filter(is_recent).copied().collect();
        if closings.len() < LOCAL_MIN {
            closings = self.0.values().flatten().filter(is_recent).copied().collect();
        }
        keep_latest(&mut closings, CLOSINGS_MAX);
        closings.sort_unstable_by(|a, b| a.ratio.total_cmp(&b.ratio));
        let sales = Some(closings.len()).filter(|count| *count >= MARKET_MIN)?;
        let [low, ratio, high] =
            [1, 5, 9].map(|tenths| f64::from(closings[sales * tenths / 10].ratio));
        let [p10, price, p90] = [low, ratio, high].map(|by| (asking as f64 * by).round() as u64);
        // Some feeds overwrite the asking price with the closing price, or have only one of them.
        (low < high).then_some(LikelyClose { price, p10, p90, ratio: round(ratio, 4), sales })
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
            let body = format!(
                r#"{{"Status":"Closed","ListPrice":500000,"ClosePrice":{price},"SqFt":1500,
                "CloseDate":"{date}","Latitude":{latitude},"Longitude":-122.1}}"#
            );
            let listing = platbook_listing::read(body.as_bytes());
            closings
                .add(&Row::read(&index.to_string(), Zip::Unknown, &listing, TimeMs(0)).unwrap());
        }
        closings
    }

    #[test]
    fn the_ratio_is_local_and_recent_and_needs_real_asking_prices() {
        let predict = |closings: &Closings, row| {
            let found = closings.predict(BlockId(row, -489), NEWEST, 400_000)?;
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
