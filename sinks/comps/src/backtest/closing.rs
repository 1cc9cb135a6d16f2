//! How well the likely closing price predicts the real one.

use std::collections::BTreeMap;

use platbook_listing::statistics::upper_median;
use platbook_valuation::{BlockId, MarketId};
use serde::Serialize;

use super::Outcome;
use crate::closings::Closings;
use crate::valuation::percent;

/// The results on the sales that had a likely closing price, as fractions.
#[derive(Debug, Serialize)]
pub(super) struct Results {
    sales: usize,
    median_error: f64,
    coverage: f64,
    /// The median error of the asking price itself.
    asking_error: f64,
}

/// Predicts the sales from `first_day` on, each from earlier days. `all` is ordered by date.
pub(super) fn test(all: &[Outcome], first_day: i32) -> Option<Results> {
    let mut markets: BTreeMap<MarketId, Closings> = BTreeMap::new();
    let (mut errors, mut asking_errors, mut covered) = (Vec::new(), Vec::new(), 0);
    let block = |one: &Outcome| BlockId::of(&one.row.sale.home);
    for same_day in all.chunk_by(|a, b| a.row.sale.day == b.row.sale.day) {
        let day = same_day[0].row.sale.day;
        for one in same_day.iter().filter(|_| day >= first_day) {
            let market = markets.get(&MarketId::of(block(one)));
            let Some((market, asking)) = market.zip(one.row.asking_price) else { continue };
            let Some(likely) = market.predict(block(one), day - 1, asking) else { continue };
            errors.push((likely.price as f64 / one.price() - 1.0).abs());
            asking_errors.push((asking as f64 / one.price() - 1.0).abs());
            covered += u32::from((likely.p10..=likely.p90).contains(&one.row.sale.price.into()));
        }
        for one in same_day {
            for id in MarketId::reading(block(one)) {
                markets.entry(id).or_default().add(&one.row);
            }
        }
    }
    Some(Results {
        sales: errors.len(),
        coverage: f64::from(covered) / errors.len() as f64,
        median_error: upper_median(&mut errors)?,
        asking_error: upper_median(&mut asking_errors)?,
    })
}

impl std::fmt::Display for Results {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [error, asking, covered] =
            [self.median_error, self.asking_error, self.coverage].map(percent);
        write!(
            f,
            "Likely closing price: median error {error} on {} sales (the asking price: {asking}), \
             {covered} covered.",
            self.sales
        )
    }
}
