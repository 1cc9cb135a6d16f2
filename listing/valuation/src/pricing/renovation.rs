//! The value of a home after a renovation, learned from the market's quick resales.
//!
//! Renovated homes fetch more than comparables in good condition suggest, and a home that was
//! bought far below them usually has a fault that no work removes. A market therefore fits a line
//! that gives the resale price from the *gap* between the estimate and the purchase price. The gap
//! and the *lift* of the resale price over the estimate are logarithms.

use bincode::{Decode, Encode};
use platbook_listing::statistics::{median, quantile};

use super::Hindsight;
use crate::blend::{Value, Z90};
use crate::repair::WORK_DEVIATION;
use crate::repeats::Repeat;
use crate::{Condition, Home, Interval, Level, Market, Sale};

/// Each resale costs one estimate in every fit.
const RESALES_MAX: usize = 1_000;
/// The default counts as much as this many of a market's own resales.
const DEFAULT_RESALES: f64 = 20.0;
const RESALES_MIN: usize = 5;
/// `docs/reference/model-card.md` describes how this was chosen.
const DEFAULT: Line = Line { lift: 0.15, slope: 0.3, low: -1.1, high: 1.1, resales: 0 };
/// Few investors pay more than this, so a dearer home gets no further lift.
const GAP_MIN: f64 = 0.15;
/// A price below 40% of the estimate is suspect, and earns no further credit.
const GAP_MAX: f64 = 0.9;
/// The gap at a discount of 10%, the smallest that is flagged.
const FLAGGED_GAP_MIN: f64 = 0.105;
/// The number of sales whose median is the price level of a day.
const LEVEL_SALES: usize = 500;

/// The median price per square foot over time. Unlike an index of repeat sales, it exists in a
/// market with only a year or two of records.
#[derive(Debug)]
pub struct PriceLevels(Vec<(i32, f64)>);

impl PriceLevels {
    /// Reads the sales before `day`.
    pub fn new(market: &Market, day: i32) -> PriceLevels {
        let rate = |sale: &Sale| (sale.day, f64::from(sale.price) / f64::from(sale.home.area));
        PriceLevels(market.latest(usize::MAX, day).into_iter().map(rate).collect())
    }

    fn on(&self, day: i32) -> Option<f64> {
        let end = self.0.partition_point(|(sold_on, _)| *sold_on <= day);
        let latest = &self.0[end.saturating_sub(LEVEL_SALES)..end];
        median(&mut Vec::from_iter(latest.iter().map(|(_, rate)| *rate)))
    }

    /// Restates a resale price at the level of its first sale. No later sale affects the result.
    pub fn deflated(&self, one: Repeat) -> Option<Repeat> {
        let change = self.on(one.resold_on)? / self.on(one.first.day)?;
        Some(Repeat { resale_price: one.resale_price / change, ..one })
    }
}

/// What one quick resale shows.
struct Point {
    gap: f64,
    lift: f64,
    spread: f64,
}

fn spread(deviation: f64) -> f64 {
    deviation.hypot(WORK_DEVIATION)
}

#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
struct Line {
    /// The lift at a gap of 0.
    lift: f64,
    /// The part of the gap that remains after the work.
    slope: f64,
    /// The 10% and 90% quantiles of the errors, in units of the spread.
    low: f64,
    high: f64,
    resales: usize,
}

fn median_of(points: &[Point], of: impl Fn(&Point) -> f64) -> f64 {
    median(&mut Vec::from_iter(points.iter().map(of))).unwrap_or(0.0)
}

impl Line {
    fn at(&self, gap: f64) -> f64 {
        self.lift - self.slope * gap.clamp(GAP_MIN, GAP_MAX) - (gap - GAP_MAX).max(0.0)
    }

    /// Uses only medians, because some resales follow no work and others a complete rebuilding.
    fn fit(mut points: Vec<Point>) -> Line {
        if points.len() < RESALES_MIN {
            return DEFAULT;
        }
        let trust = points.len() as f64 / (points.len() as f64 + DEFAULT_RESALES);
        let shrink = |own: f64, default: f64| default + trust * (own - default);
        points.sort_by(|a, b| a.gap.total_cmp(&b.gap));
        let third = points.len().div_ceil(3);
        let [(near_gap, near_lift), (far_gap, far_lift)] =
            [&points[..third], &points[points.len() - third..]].map(|end| {
                (median_of(end, |one| one.gap.max(GAP_MIN)), median_of(end, |one| one.lift))
            });
        let own = (near_lift - far_lift) / (far_gap - near_gap);
        let slope = if own.is_finite() { own.clamp(0.0, 1.0) } else { DEFAULT.slope };
        let slope = shrink(slope, DEFAULT.slope);
        // The line turns about the middle of its points, where they and the default are compared.
        let middle = median_of(&points, |one| one.gap.max(GAP_MIN));
        let lift = median_of(&points, |one| one.lift + slope * one.gap.max(GAP_MIN));
        let lift = shrink(lift, DEFAULT.at(middle) + slope * middle);
        let line = Line { lift, slope, resales: points.len(), ..DEFAULT };
        let errors = points.iter().map(|one| (one.lift - line.at(one.gap)) / one.spread);
        let mut errors = Vec::from_iter(errors);
        let [low, high] = [0.1, 0.9].map(|part| quantile(&mut errors, part).unwrap_or(0.0));
        let [low, high] = [shrink(low.min(0.0), DEFAULT.low), shrink(high.max(0.0), DEFAULT.high)];
        Line { low, high, ..line }
    }
}

/// A listing that praises the home's condition leaves nothing to renovate.
fn may_be_improved(home: &Home) -> bool {
    home.facts().condition < Some(Condition::Good)
}

/// The lines of one market. The default is for a market without quick resales.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Renovation {
    /// For homes that need repair, from their estimates in good condition.
    damaged: Line,
    /// For flagged homes that state no such need, from their estimates as they are.
    flagged: Line,
}

impl Default for Renovation {
    fn default() -> Renovation {
        Renovation { damaged: DEFAULT, flagged: DEFAULT }
    }
}

impl Renovation {
    /// Fits the lines to the latest quick resales, whatever their gain or loss.
    pub fn fit(mut resales: Vec<Repeat>, hindsight: Hindsight<'_>) -> Renovation {
        resales.retain(|one| one.first.home.needs_repair() || may_be_improved(&one.first.home));
        resales.sort_unstable_by_key(|one| one.first.order());
        resales.drain(..resales.len().saturating_sub(RESALES_MAX));
        let repaired = |Repeat { first, .. }: &Repeat| Sale {
            home: first.home.repaired().unwrap_or(first.home),
            ..*first
        };
        let forecasts = hindsight(&Vec::from_iter(resales.iter().map(repaired)));
        let (mut damaged, mut flagged) = (Vec::new(), Vec::new());
        for (one, forecast) in resales.iter().zip(forecasts) {
            let Some(forecast) = forecast else { continue };
            let gap = forecast.log_price - one.first.log_price();
            let lift = one.resale_price.ln() - forecast.log_price;
            let point = Point { gap, lift, spread: spread(forecast.deviation) };
            if gap > GAP_MAX {
                continue;
            } else if one.first.home.needs_repair() {
                damaged.push(point);
            } else if gap > FLAGGED_GAP_MIN.max(Z90 * forecast.deviation) {
                flagged.push(point);
            }
        }
        Renovation { damaged: Line::fit(damaged), flagged: Line::fit(flagged) }
    }

    /// Values a home that needs repair and is bought for `price`, given its estimate in good
    /// condition. `floor` is its value as it is.
    pub fn repaired(&self, as_is: &Interval, repaired: &Interval, price: f64, floor: f64) -> Value {
        value(&self.damaged, repaired.estimate, as_is.deviation, price, floor)
    }

    /// The same for a home that states no need of work, if its asking price flags it.
    pub fn renovated(
        &self,
        home: &Home,
        as_is: &Interval,
        [asking_price, price]: [f64; 2],
        floor: f64,
    ) -> Option<Value> {
        let is_flagged = as_is.level(asking_price) >= Some(Level::Possible);
        (is_flagged && may_be_improved(home) && !home.needs_repair())
            .then(|| value(&self.flagged, as_is.estimate, as_is.deviation, price, floor))
    }
}

fn value(line: &Line, estimate: f64, deviation: f64, paid: f64, floor: f64) -> Value {
    let gap = (estimate / paid).ln();
    let price = (estimate * line.at(gap).exp()).max(floor);
    let [p10, p90] = [line.low, line.high].map(|error| price * (error * spread(deviation)).exp());
    // No resale calibrates such a gap. The price may be wrong, and the estimate right.
    let p90 = if gap > GAP_MAX { p90.max(estimate) } else { p90 };
    Value { price, p10, p90, asking_weight: line.slope, resales: line.resales }
}
