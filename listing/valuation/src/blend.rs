//! The market value of an offered home: a blend of its price and its independent estimate.
//!
//! When a home asks 30% less than its estimate, most of that gap is the estimator's error, because
//! the seller has seen the home. The value therefore starts from the *anchor*, the price at which
//! the home is likely to close, and adds only the share of the gap that resales have recovered.
//! Gaps are logarithms, and are positive for a home that is cheaper than its estimate.

use bincode::{Decode, Encode};
use platbook_listing::statistics::upper_median;

use crate::pricing::{Hindsight, past_estimates};
use crate::repeats::Repeat;
use crate::{Interval, Market};

/// Each resale costs one estimate in every fit.
const RESALES_MAX: usize = 1_000;
/// The default counts as much as this many of a market's own resales.
const DEFAULT_RESALES: f64 = 50.0;
const DEFAULT: Side = Side { share: 0.3, low: -1.0, high: 1.0, resales: 0 };
const SIDE_RESALES_MIN: usize = 20;
/// A higher share is more likely the result of unrecorded renovations than of cheap purchases.
const SHARE_MAX: f64 = 0.65;
/// A real bargain sells quickly, so its share halves at this interval once it is no longer fresh.
const HALF_LIFE_DAYS: f64 = 90.0;
const FRESH_DAYS: u32 = 30;
/// A price below half of the estimate is suspect, and earns no further credit.
pub(crate) const GAP_MAX: f64 = std::f64::consts::LN_2;
/// Anyone can ask any price, so one beyond about 150% of the estimate adds nothing more.
const GAP_MIN: f64 = -0.4;
/// The part of a gap that adds to the uncertainty.
const GAP_DEVIATION: f64 = 0.6;
/// The 90% quantile of the standard normal distribution.
pub(crate) const Z90: f64 = 1.281_6;

/// A predicted resale price at today's level.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Value {
    /// The median.
    pub price: f64,
    /// The lower end of the 80% interval.
    pub p10: f64,
    /// Its upper end.
    pub p90: f64,
    /// The weight of the anchor in the geometric mean.
    pub asking_weight: f64,
    /// The number of resales to which the weight was fitted.
    pub resales: usize,
}

impl Value {
    /// Returns the value of a home that has no asking price.
    pub fn unpriced(&Interval { estimate, p10, p90, .. }: &Interval) -> Value {
        Value { price: estimate, p10, p90, asking_weight: 0.0, resales: 0 }
    }

    /// Raises the value to what buyers are expected to bid, but not beyond the estimate.
    pub fn at_least(self, bid: f64, estimate: f64) -> Value {
        let price = self.price.max(bid.min(estimate));
        if price <= self.price {
            return self;
        }
        let [p10, p90] = [self.p10, self.p90].map(|end| end * price / self.price);
        let remaining = (estimate / price).ln() / (estimate / self.price).ln();
        Value { price, p10, p90, asking_weight: self.asking_weight * remaining, ..self }
    }
}

/// What one resale shows.
#[derive(Clone, Copy, Debug)]
pub struct Resale {
    /// The ID hash of the first sale.
    pub listing: u64,
    gap: f64,
    deviation: f64,
    days: Option<u32>,
    /// The log of the resale price over the anchor.
    gain: f64,
}

fn is_stale(days: Option<u32>) -> bool {
    days > Some(FRESH_DAYS)
}

/// Returns the part of a gap that the time on the market has not refuted.
fn credible(gap: f64, days: Option<u32>) -> f64 {
    let stale_days = f64::from(days.unwrap_or(0).saturating_sub(FRESH_DAYS));
    if gap > 0.0 { gap.min(GAP_MAX) * (-stale_days / HALF_LIFE_DAYS).exp2() } else { gap }
}

fn spread(gap: f64, deviation: f64) -> f64 {
    deviation.hypot(GAP_DEVIATION * gap.clamp(-GAP_MAX, GAP_MAX))
}

/// Estimates the latest of the [deflated](crate::repeats::deflated) repeat sales as of their first
/// closing. Where the asking price is unknown, that closing price is the anchor.
pub fn resales(market: &Market, repeats: &[Repeat]) -> Vec<Resale> {
    resales_by(repeats, &|sales| past_estimates(market, sales))
}

pub(crate) fn resales_by(repeats: &[Repeat], hindsight: Hindsight<'_>) -> Vec<Resale> {
    let mut latest: Vec<&Repeat> = repeats.iter().rev().take(RESALES_MAX).collect();
    latest.sort_unstable_by_key(|one| one.first.order());
    let ratios = [false, true].map(|stale| {
        let alike = latest.iter().filter(|one| is_stale(one.days) == stale);
        let ratios =
            alike.filter_map(|it| Some(f64::from(it.first.price) / it.asking_price? as f64));
        upper_median(&mut ratios.collect::<Vec<_>>()).unwrap_or(1.0)
    });
    let forecasts = hindsight(&Vec::from_iter(latest.iter().map(|one| one.first)));
    let resales = latest.into_iter().zip(forecasts).filter_map(|(one, forecast)| {
        let forecast = forecast?;
        let ratio = ratios[usize::from(is_stale(one.days))];
        let anchor = one.asking_price.map_or(one.first.price.into(), |it| it as f64 * ratio);
        let gap = forecast.log_price - anchor.ln();
        (GAP_MIN..GAP_MAX).contains(&gap).then(|| Resale {
            listing: one.first.home.identity.listing,
            gap,
            deviation: forecast.deviation,
            days: one.days,
            gain: (one.resale_price / anchor).ln(),
        })
    });
    resales.collect()
}

/// The parameters for the homes on one side of their estimates.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
struct Side {
    /// The share of a credible gap that a resale recovers.
    share: f64,
    /// The 10% and 90% quantiles of the errors, in units of the spread.
    low: f64,
    high: f64,
    resales: usize,
}

/// Returns a quantile of nonempty pairs of a value and its weight.
fn weighted_quantile(pairs: impl Iterator<Item = (f64, f64)>, part: f64) -> f64 {
    let mut pairs: Vec<_> = pairs.collect();
    pairs.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut remaining = part * pairs.iter().map(|pair| pair.1).sum::<f64>();
    let found = pairs.iter().find(|(_, weight)| {
        remaining -= weight;
        remaining <= 0.0
    });
    found.map_or(0.0, |pair| pair.0)
}

impl Side {
    fn fit(resales: &[&Resale]) -> Side {
        if resales.len() < SIDE_RESALES_MIN {
            return DEFAULT;
        }
        let trust = resales.len() as f64 / (resales.len() as f64 + DEFAULT_RESALES);
        let shrink = |own: f64, default: f64| default + trust * (own - default);
        // This median minimizes the absolute errors, so a few renovations cannot raise the share.
        let ratios = resales.iter().map(|one| {
            let gap = credible(one.gap, one.days);
            (one.gain / gap, gap.abs())
        });
        let share = shrink(weighted_quantile(ratios, 0.5).clamp(0.0, SHARE_MAX), DEFAULT.share);
        // The interval matters most far from the estimate, so such homes count for more.
        let errors = resales.iter().map(|one| {
            let spread = spread(one.gap, one.deviation);
            ((one.gain - share * credible(one.gap, one.days)) / spread, one.gap.abs() / spread)
        });
        let low = shrink(weighted_quantile(errors.clone(), 0.1).min(0.0), DEFAULT.low);
        let high = shrink(weighted_quantile(errors, 0.9).max(0.0), DEFAULT.high);
        Side { share, low, high, resales: resales.len() }
    }
}

/// The weights of one market. The default is for a market without resales.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Blend {
    cheap: Side,
    dear: Side,
}

impl Default for Blend {
    fn default() -> Blend {
        Blend { cheap: DEFAULT, dear: DEFAULT }
    }
}

impl Blend {
    /// Fits the weights, which stay near the default while the resales are few.
    pub fn fit<'a>(resales: impl IntoIterator<Item = &'a Resale>) -> Blend {
        let informative = resales.into_iter().filter(|one| credible(one.gap, one.days) != 0.0);
        let (cheap, dear): (Vec<_>, Vec<_>) = informative.partition(|one| one.gap > 0.0);
        Blend { cheap: Side::fit(&cheap), dear: Side::fit(&dear) }
    }

    /// Values a home that is likely to close at `anchor` after `days` on the market.
    pub fn value(&self, estimate: &Interval, anchor: f64, days: Option<u32>) -> Value {
        let gap = (estimate.estimate / anchor).ln();
        let Side { share, low, high, resales } = if gap > 0.0 { self.cheap } else { self.dear };
        let limited = gap.max(GAP_MIN);
        let correction = limited - share * credible(limited, days);
        let price = estimate.estimate / correction.exp();
        let spread = spread(gap, estimate.deviation);
        let [p10, p90] = [low, high].map(|error| price * (error * spread).exp());
        Value {
            price,
            // No resale calibrates such gaps. The price may be wrong, and the estimate right.
            p10: if gap < GAP_MIN { p10.min(estimate.estimate) } else { p10 },
            p90: if gap > GAP_MAX { p90.max(estimate.estimate) } else { p90 },
            asking_weight: if gap == 0.0 { 1.0 - share } else { correction / gap },
            resales,
        }
    }
}
