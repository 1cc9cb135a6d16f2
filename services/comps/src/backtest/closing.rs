//! How well the likely closing price predicts the real one.

use std::collections::BTreeMap;

use platbook_listing::statistics::upper_median;
use platbook_valuation::{BlockId, MarketId};
use serde::Serialize;

use super::Outcome;
use super::months::{Pricings, id};
use crate::closings::{Closings, Pace};
use crate::valuation::percent;
use crate::value::{Asking, Stage};

/// The results on the sales that had a likely closing price, as fractions.
#[derive(Debug, Serialize)]
pub(super) struct Results {
    sales: usize,
    median_error: f64,
    coverage: f64,
    /// The median error of the asking price itself.
    asking_error: f64,
    /// The median signed error after more than 30 days on the market.
    stale_bias: Option<f64>,
}

/// Gives each sale with an asking price the ratios of earlier days. `all` is ordered by date.
pub(super) fn add_ratios(all: &mut [Outcome]) {
    let mut markets: BTreeMap<MarketId, Closings> = BTreeMap::new();
    for same_day in all.chunk_by_mut(|a, b| a.row.sale.day == b.row.sale.day) {
        let mut known = BTreeMap::new();
        for Outcome { row, ratios, .. } in same_day.iter_mut() {
            let (Some(_), days) = row.last_offer() else { continue };
            let block = BlockId::of(&row.sale.home);
            let pace = Pace::of(days);
            let find = || Some(markets.get(&row.market())?.ratios(row.sale.day - 1));
            let table = known.entry(row.market()).or_insert_with(find);
            *ratios = table.as_ref().and_then(|table| table.get(block, pace));
        }
        for Outcome { row, .. } in same_day {
            for id in MarketId::reading(BlockId::of(&row.sale.home)) {
                markets.entry(id).or_default().add(row);
            }
        }
    }
}

pub(super) fn test(scored: &[Outcome], pricings: &Pricings<'_>) -> Option<Results> {
    let mut errors = Vec::new();
    let mut stale_errors = Vec::new();
    let mut asking_errors = Vec::new();
    let mut covered = 0;
    for one in scored {
        let (asking, days) = one.row.last_offer();
        let Some((ratios, asking)) = one.ratios.zip(asking) else { continue };
        let offer = Asking { price: asking, days, stage: Stage::Offered };
        let known = pricings.get(&id(&one.row.sale)).zip(one.interval);
        let premiums = known.map_or([1.0; 3], |(pricing, it)| offer.premiums(pricing, it.estimate));
        let likely = ratios.bid_up(premiums).likely_close(asking);
        let error = likely.price as f64 / one.price() - 1.0;
        errors.push(error.abs());
        stale_errors.extend((Pace::of(days) > Pace::Month).then_some(error));
        asking_errors.push((asking as f64 / one.price() - 1.0).abs());
        covered += u32::from((likely.p10..=likely.p90).contains(&one.row.sale.price.into()));
    }
    Some(Results {
        sales: errors.len(),
        coverage: f64::from(covered) / errors.len() as f64,
        median_error: upper_median(&mut errors)?,
        asking_error: upper_median(&mut asking_errors)?,
        stale_bias: upper_median(&mut stale_errors),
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
