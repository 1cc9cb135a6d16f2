//! Limits the confidence of an estimate to what its comparables support, and says why.

use crate::{Comparable, Confidence, Estimate, Home};

/// The confidence is low if the fifth-nearest sale of the subject's type is further away.
const CONFIDENT_KM: f32 = 2.0;
/// The same if every comparable is this many times larger or smaller than the subject.
const SIZE_RATIO_MAX: f32 = 2.0;
/// A comparable whose price is adjusted by more than either fraction is weak evidence.
const NET_MAX: f64 = 0.25;
const GROSS_MAX: f64 = 0.5;
/// If weak comparables have more of the weight, a narrow interval covers too few prices.
const WEAK_WEIGHT_MAX: f64 = 1.0 / 3.0;
/// The number of comparables that a valuation shows by default.
const SHOWN: usize = 10;

/// What keeps the confidence of an estimate from being higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// Only the home's ZIP is known.
    ZipOnly,
    /// No comparable has a similar living area.
    UnusualSize,
    /// Few homes of its type were sold nearby.
    DistantSales,
    /// The comparables disagree, so that the interval is wide.
    WideInterval,
    /// No field says how much work a home needs.
    NeedsRepair,
    /// The comparables need large adjustments.
    WeakComparables,
}

/// Compounds the sizes of the adjustments. Their sum could be less than the net adjustment.
pub fn gross_adjustment(comparable: &Comparable) -> f64 {
    comparable.adjustments().map(|(_, fraction)| 1.0 + fraction.abs()).product::<f64>() - 1.0
}

/// Returns whether a comparable differs so much from the subject that it is weak evidence.
pub fn is_weak(comparable: &Comparable) -> bool {
    let net = comparable.effects.iter().sum::<f64>().exp_m1();
    net.abs() > NET_MAX || gross_adjustment(comparable) > GROSS_MAX
}

/// `comparables` are ordered by descending weight.
fn relies_on_weak(comparables: &[Comparable]) -> bool {
    let shown = &comparables[..comparables.len().min(SHOWN)];
    let weight: f64 = comparables.iter().filter(|one| is_weak(one)).map(|one| one.weight).sum();
    weight > WEAK_WEIGHT_MAX || 2 * shown.iter().filter(|one| is_weak(one)).count() > shown.len()
}

fn has_like_size(home: &Home, comparables: &[Comparable]) -> bool {
    let ratio = |one: &Comparable| f32::from(one.sale.home.area) / f32::from(home.area);
    comparables.iter().any(|one| ratio(one).ln().abs() < SIZE_RATIO_MAX.ln())
}

/// Returns the highest confidence that the evidence permits, however narrow the interval.
pub(crate) fn permitted(home: &Home, comparables: &[Comparable], fifth_km: f32) -> Confidence {
    if fifth_km > CONFIDENT_KM || !has_like_size(home, comparables) {
        Confidence::Low
    } else if home.needs_repair() || relies_on_weak(comparables) {
        Confidence::Medium
    } else {
        Confidence::High
    }
}

/// Returns the main reason for the confidence of a home's estimate, unless that is high.
pub fn doubt(home: &Home, Estimate { interval, comparables, .. }: &Estimate) -> Option<Doubt> {
    let is_widest = Confidence::of(interval.p10, interval.p90) == Confidence::Low;
    Some(match interval.confidence {
        Confidence::High => return None,
        Confidence::Medium if home.needs_repair() => Doubt::NeedsRepair,
        Confidence::Medium if relies_on_weak(comparables) => Doubt::WeakComparables,
        Confidence::Medium => Doubt::WideInterval,
        Confidence::Low if comparables.iter().any(|one| one.is_zip_only) => Doubt::ZipOnly,
        Confidence::Low if !has_like_size(home, comparables) => Doubt::UnusualSize,
        Confidence::Low if is_widest => Doubt::WideInterval,
        Confidence::Low => Doubt::DistantSales,
    })
}
