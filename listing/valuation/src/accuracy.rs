//! The statistics of a ratio study, and the precision of flags.

use serde::Serialize;

use crate::hedonic::median;
use crate::{Confidence, Interval, Level};

/// The accuracy of estimates against closing prices. No outliers are trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Accuracy {
    /// The median absolute error as a fraction of the price.
    pub median_error: f64,
    /// The fraction of estimates within 10% of the price.
    pub ppe10: f64,
    /// The coefficient of dispersion: the mean deviation from the median ratio, in percent.
    pub cod: f64,
    /// The price-related differential. Above 1, cheap homes are relatively overvalued.
    pub prd: f64,
    /// The fraction of prices within the 80% interval, if there are intervals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<f64>,
}

impl Accuracy {
    /// Scores pairs of a price and its estimate. Returns `None` if there are none.
    pub fn of_points(pairs: &[(f64, f64)]) -> Option<Accuracy> {
        pairs.first()?;
        let mean = |term: &dyn Fn(f64, f64) -> f64| {
            pairs.iter().map(|pair| term(pair.0, pair.1)).sum::<f64>() / pairs.len() as f64
        };
        let mut ratios: Vec<f64> = pairs.iter().map(|(price, estimate)| estimate / price).collect();
        let mut errors: Vec<f64> = ratios.iter().map(|ratio| (ratio - 1.0).abs()).collect();
        let typical = median(&mut ratios);
        let weighted_ratio = mean(&|_, estimate| estimate) / mean(&|price, _| price);
        Some(Accuracy {
            median_error: median(&mut errors),
            ppe10: mean(&|price, estimate| f64::from((estimate - price).abs() <= 0.1 * price)),
            cod: 100.0 * mean(&|price, estimate| (estimate / price / typical - 1.0).abs()),
            prd: mean(&|price, estimate| estimate / price) / weighted_ratio,
            coverage: None,
        })
    }

    /// Scores pairs of a price and its interval. Returns `None` if there are none.
    pub fn of(pairs: &[(f64, Interval)]) -> Option<Accuracy> {
        let points: Vec<_> = pairs.iter().map(|(price, found)| (*price, found.estimate)).collect();
        let covered = pairs.iter().filter(|(price, found)| (found.p10..=found.p90).contains(price));
        let coverage = Some(covered.count() as f64 / pairs.len() as f64);
        Some(Accuracy { coverage, ..Accuracy::of_points(&points)? })
    }
}

/// How well a flag finds simulated bargains: 5% of homes offered below their closing price, among
/// others offered at it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct FlagAccuracy {
    /// The lowest level that counts as flagged.
    pub level: Level,
    /// The lowest confidence that counts as flagged.
    pub confidence: Confidence,
    /// The discount of a bargain from its closing price.
    pub cut: f64,
    /// The fraction of the other homes that is flagged.
    pub false_positives: f64,
    /// The fraction of flagged homes that are bargains, if any are flagged.
    pub precision: Option<f64>,
    /// The fraction of all bargains that is flagged.
    pub recall: f64,
}

impl FlagAccuracy {
    const BARGAINS: f64 = 0.05;

    /// Computes the expected values over pairs of a closing price and its interval.
    pub fn of(pairs: &[(f64, Interval)], level: Level, confidence: Confidence, cut: f64) -> Self {
        let flagged = |factor: f64| {
            let flagged = pairs.iter().filter(|(price, found)| {
                found.confidence >= confidence && found.level(price * factor) >= Some(level)
            });
            flagged.count() as f64 / pairs.len().max(1) as f64
        };
        let false_positives = flagged(1.0);
        let recall = flagged(1.0 - cut);
        let all = Self::BARGAINS * recall + (1.0 - Self::BARGAINS) * false_positives;
        let precision = (all > 0.0).then(|| Self::BARGAINS * recall / all);
        FlagAccuracy { level, confidence, cut, false_positives, precision, recall }
    }
}
