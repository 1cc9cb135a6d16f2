//! The measures of a ratio study that assessors compute with and without extreme outliers.

use platbook_listing::statistics::{median, quantile};
use platbook_valuation::Accuracy;
use serde::Serialize;

/// A ratio is extreme at this many interquartile ranges beyond a quartile.
const FENCE: f64 = 3.0;

#[derive(Debug, Serialize)]
pub(super) struct Uniformity {
    prb: f64,
    trimmed: Trimmed,
}

#[derive(Debug, Serialize)]
struct Trimmed {
    outliers: usize,
    cod: f64,
    prd: f64,
    prb: f64,
}

fn ratio((price, estimate): &(f64, f64)) -> f64 {
    estimate / price
}

/// Returns the price-related bias: the relative change in the ratio when the value doubles.
fn prb(pairs: &[(f64, f64)]) -> Option<f64> {
    let typical = median(&mut Vec::from_iter(pairs.iter().map(ratio)))?;
    // Either amount alone would correlate with the ratio through its own error.
    let size = |(price, estimate): &(f64, f64)| price.midpoint(estimate / typical).log2();
    let mean = pairs.iter().map(size).sum::<f64>() / pairs.len() as f64;
    let variance: f64 = pairs.iter().map(|one| (size(one) - mean).powi(2)).sum();
    let covariance: f64 = pairs.iter().map(|one| (size(one) - mean) * ratio(one) / typical).sum();
    (variance > 1e-9).then(|| covariance / variance)
}

impl Uniformity {
    /// Scores pairs of a price and its estimate. Returns `None` unless they vary.
    pub(super) fn of(pairs: &[(f64, f64)]) -> Option<Uniformity> {
        let mut ratios = Vec::from_iter(pairs.iter().map(ratio));
        let low = quantile(&mut ratios, 0.25)?;
        let high = quantile(&mut ratios, 0.75)?;
        let usual = low - FENCE * (high - low)..=high + FENCE * (high - low);
        let kept = Vec::from_iter(pairs.iter().copied().filter(|one| usual.contains(&ratio(one))));
        let Accuracy { cod, prd, .. } = Accuracy::of_points(&kept)?;
        let trimmed = Trimmed { outliers: pairs.len() - kept.len(), cod, prd, prb: prb(&kept)? };
        Some(Uniformity { prb: prb(pairs)?, trimmed })
    }
}

impl std::fmt::Display for Uniformity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Trimmed { outliers, cod, prd, prb } = self.trimmed;
        write!(f, "PRB {:+.3}. Without {outliers} extreme outliers: ", self.prb)?;
        write!(f, "COD {cod:.1}, PRD {prd:.3}, PRB {prb:+.3}.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_that_fall_by_5_percent_per_doubling_show_once_a_typo_is_trimmed() {
        let pairs = [(1.0, 1.1), (2.0, 2.1), (4.0, 4.0), (8.0, 7.6), (16.0, 14.4), (3.0, 30.0)];
        let Uniformity { prb, trimmed } = Uniformity::of(&pairs).unwrap();
        assert!(prb > 0.0 && trimmed.outliers == 1 && (trimmed.prb + 0.052).abs() < 0.001);
    }
}
