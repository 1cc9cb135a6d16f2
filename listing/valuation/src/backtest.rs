//! Estimates every sale of a data set from the sales of earlier days.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_listing::sales::Defect;

use crate::block::qualify;
use crate::calibration::{CALIBRATION_SALES, Replay};
use crate::hedonic::median;
use crate::{Block, BlockId, Choice, Interval, Market, MarketId, Model, Sale, ZipIndex};

/// The age up to which the price of a sale is a fair test of a current estimate.
const SERVED_DAYS: i32 = 60;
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
    let rejected = by_block(sales).into_values().flat_map(|mut sales| qualify(&mut sales));
    rejected.filter(|(_, defect)| *defect == Defect::MultiParcel).count()
}

/// The sales of a data set, arranged as the service arranges them.
struct Markets {
    blocks: BTreeMap<BlockId, Arc<Block>>,
    zips: ZipIndex,
}

impl Markets {
    fn new(sales: &[Sale]) -> Markets {
        let index = |(id, sales)| (id, Arc::new(Block::new(sales)));
        let blocks: BTreeMap<_, _> = by_block(sales).into_iter().map(index).collect();
        let mut zips = ZipIndex::default();
        blocks.iter().for_each(|(id, block)| zips.replace(*id, None, block));
        Markets { blocks, zips }
    }

    /// Returns each market with the sales that it values, by date.
    fn iter(&self) -> impl Iterator<Item = (Market, Vec<&Sale>)> {
        let mut subjects: BTreeMap<MarketId, Vec<&Sale>> = BTreeMap::new();
        for sale in self.blocks.values().flat_map(|block| block.sales()) {
            subjects.entry(self.zips.market(&sale.home)).or_default().push(sale);
        }
        subjects.into_iter().map(|(id, mut subjects)| {
            subjects.sort_by_key(|sale| sale.order());
            let blocks = id.blocks().filter_map(|block| self.blocks.get(&block).cloned());
            (Market::new(blocks), subjects)
        })
    }
}

/// Visits each distinct sale with its estimate, or with `None` if there were too few earlier sales.
pub fn backtest(sales: &[Sale], visit: &mut dyn FnMut(&Sale, Option<Interval>)) {
    backtest_by_period(sales, |_| None, &mut |sale, interval, _| visit(sale, interval));
}

/// Receives a sale, its estimate and the model of its period.
pub type PeriodVisitor<'a> = &'a mut dyn FnMut(&Sale, Option<Interval>, Option<&Model>);

/// Like [`backtest`], but also passes the model of the day on which the sale's period starts.
pub fn backtest_by_period(
    sales: &[Sale],
    period_start: fn(i32) -> Option<i32>,
    visit: PeriodVisitor<'_>,
) {
    for (market, subjects) in Markets::new(sales).iter() {
        // A market also learns from the sales around its square, and values sales without
        // coordinates that it does not learn from.
        let evidence = market.latest(usize::MAX, i32::MAX);
        let mut unlearned = evidence.chunk_by(|a, b| a.day == b.day).peekable();
        let mut replay = Replay::new(&market);
        let (mut period, mut period_model) = (None, None);
        for subjects in subjects.chunk_by(|a, b| a.day == b.day) {
            let day = subjects[0].day;
            let mut forecasts = BTreeMap::new();
            let mut model_before = |day: i32| {
                while let Some(sales) = unlearned.next_if(|sales| sales[0].day < day) {
                    replay.learn(sales[0].day, sales, &BTreeMap::new());
                }
                replay.model(day)
            };
            if period != period_start(day) {
                period = period_start(day);
                period_model = period.and_then(&mut model_before);
            }
            let model = model_before(day);
            for sale in subjects {
                let choice = Choice::for_known_price(sale);
                let found = model.as_ref().and_then(|model| model.assess(&sale.home, &choice));
                let (estimate, forecast) = found.unzip();
                forecasts.extend(forecast.map(|found| (sale.home.identity.listing, found)));
                visit(sale, estimate.map(|found| found.interval), period_model.as_ref());
            }
            if let Some(sales) = unlearned.next_if(|sales| sales[0].day == day) {
                replay.learn(day, sales, &forecasts);
            }
        }
    }
}

/// Visits the latest sales with their estimates from the models that a service would fit to all
/// the sales. No sale is its own comparable.
///
/// A replay scores a day before learning from it, so it never tests the model after the last day.
pub fn test_served_models(sales: &[Sale], visit: &mut dyn FnMut(&Sale, Interval)) {
    for (market, subjects) in Markets::new(sales).iter() {
        let Some(newest) = market.latest(1, i32::MAX).first().map(|sale| sale.day) else {
            continue;
        };
        let Some(model) = Model::from_sales(&market, newest + 1) else { continue };
        let recent = subjects.iter().rev().take_while(|sale| sale.day > newest - SERVED_DAYS);
        for sale in recent.take(CALIBRATION_SALES) {
            if let Ok(found) = model.estimate_with(&sale.home, &Choice::for_known_price(sale)) {
                visit(sale, found.interval);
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
