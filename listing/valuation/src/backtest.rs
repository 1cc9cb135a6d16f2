//! Estimates every sale of a data set from the sales of earlier days.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::hedonic::median;
use crate::model::{Replay, test};
use crate::{Block, BlockId, Interval, Market, MarketId, Sale, ZipIndex};

const BASELINE_DAYS: i32 = 180;
const BASELINE_SALES_MIN: usize = 5;
const BASELINE_SALES_MAX: usize = 2_000;

fn by_block(sales: &[Sale]) -> BTreeMap<BlockId, Vec<Sale>> {
    let mut groups: BTreeMap<BlockId, Vec<Sale>> = BTreeMap::new();
    for sale in sales {
        groups.entry(BlockId::of(&sale.home)).or_default().push(*sale);
    }
    groups
}

/// Returns how many sales [`backtest`] omits as parts of multi-parcel deeds.
pub fn multi_parcel_sales(sales: &[Sale]) -> usize {
    by_block(sales).values_mut().map(crate::block::qualify).sum()
}

/// Visits each distinct sale with its estimate, or with `None` if there were too few earlier sales.
pub fn backtest(sales: &[Sale], visit: &mut dyn FnMut(&Sale, Option<Interval>)) {
    let blocks: BTreeMap<_, _> =
        by_block(sales).into_iter().map(|(id, sales)| (id, Arc::new(Block::new(sales)))).collect();
    let mut zips = ZipIndex::default();
    blocks.iter().for_each(|(id, block)| zips.replace(*id, None, block));
    let mut subjects: BTreeMap<MarketId, Vec<&Sale>> = BTreeMap::new();
    for sale in blocks.values().flat_map(|block| block.sales()) {
        subjects.entry(zips.market(&sale.home)).or_default().push(sale);
    }
    for (id, mut subjects) in subjects {
        let market = Market::new(id.blocks().filter_map(|block| blocks.get(&block).cloned()));
        let is_own = |sale: &&Sale| zips.market(&sale.home) == id;
        // A sale without coordinates can be valued by a market that does not learn from it.
        let is_guest = |sale: &Sale| !MarketId::reading(BlockId::of(&sale.home)).contains(&id);
        subjects.retain(|sale| is_guest(sale));
        subjects.extend(market.latest(usize::MAX, i32::MAX));
        subjects.sort_by_key(|sale| sale.order());
        let mut replay = Replay::new(&market);
        for sales in subjects.chunk_by(|a, b| a.day == b.day) {
            let predictor = replay.predictor(sales[0].day);
            let needed = predictor.as_ref().filter(|_| sales.iter().any(is_own));
            let calibration = needed.and_then(|predictor| replay.calibration(predictor));
            for sale in sales {
                let prediction = match is_guest(sale) {
                    true => predictor.as_ref().and_then(|predictor| test(predictor, sale)),
                    false => replay.step(predictor.as_ref(), sale),
                };
                if is_own(sale) {
                    let both = calibration.zip(prediction);
                    visit(sale, both.map(|(calibration, found)| calibration.interval(&found)));
                }
            }
        }
    }
}

/// Estimates each sale by the median price per square foot in its ZIP over the previous 180 days,
/// or over the latest sales anywhere if the ZIP has too few. `sales` must be ordered by date.
pub fn zip_baseline(sales: &[(&str, &Sale)]) -> Vec<Option<f64>> {
    let typical = |history: &[(i32, f64)], since: i32| {
        let recent = history.iter().rev().take(BASELINE_SALES_MAX);
        let mut prices: Vec<f64> =
            recent.take_while(|(day, _)| *day >= since).map(|(_, price)| *price).collect();
        (prices.len() >= BASELINE_SALES_MIN).then(|| median(&mut prices))
    };
    let mut by_zip: BTreeMap<&str, Vec<(i32, f64)>> = BTreeMap::new();
    let mut all = Vec::new();
    let mut estimates = Vec::with_capacity(sales.len());
    for same_day in sales.chunk_by(|a, b| a.1.day == b.1.day) {
        let overall = typical(&all, i32::MIN);
        for (zip, sale) in same_day {
            let local = by_zip.get(zip).and_then(|past| typical(past, sale.day - BASELINE_DAYS));
            estimates.push(local.or(overall).map(|price| price * f64::from(sale.home.area)));
        }
        for (zip, sale) in same_day {
            let entry = (sale.day, f64::from(sale.price) / f64::from(sale.home.area));
            by_zip.entry(zip).or_default().push(entry);
            all.push(entry);
        }
    }
    estimates
}
