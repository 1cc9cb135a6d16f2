//! The weights that kriging does not decide: those of a previous sale and of added comparables.

use crate::Comparable;
use crate::hedonic::OUTLIER_FACTOR;

/// The weight of a previous sale that was dearer than the comparables suggest. Such a premium
/// usually pays for something lasting, such as the outlook or the quality of construction.
const PREVIOUS_ABOVE: f64 = 0.6;
/// The same for a cheaper one. A discount often reflects defects that have since been repaired.
const PREVIOUS_BELOW: f64 = 0.3;
/// A cheap purchase that is resold within this time was probably bought for renovation.
const RENOVATION_DAYS: i32 = 545;
/// The log difference beyond which a previous sale gains no further influence.
const DIFFERENCE_MAX: f64 = 0.4;
/// The least weight of a comparable that an analyst has added.
const ADDED_MIN: f64 = 0.1;

pub(crate) fn mean(comparables: &[Comparable]) -> f64 {
    comparables.iter().map(|one| one.weight * one.log_adjusted_price()).sum()
}

/// Adds the home's previous sale, which closed `age_days` before the valuation date.
pub(crate) fn add_previous(comparables: &mut Vec<Comparable>, previous: Comparable, age_days: i32) {
    let difference = previous.log_adjusted_price() - mean(comparables);
    let weight = match difference {
        _ if difference.abs() > OUTLIER_FACTOR.ln() => 0.0,
        0.0.. => PREVIOUS_ABOVE,
        _ if age_days <= RENOVATION_DAYS => 0.0,
        _ => PREVIOUS_BELOW,
    };
    let weight = weight * (DIFFERENCE_MAX / difference.abs()).min(1.0);
    comparables.iter_mut().for_each(|one| one.weight *= 1.0 - weight);
    comparables.push(Comparable { weight, ..previous });
}

/// Raises the weights of added comparables, which kriging ignores if they are distant or unusual.
pub(crate) fn favour_added(comparables: &mut [Comparable]) {
    let added = || comparables.iter().filter(|one| one.is_added).map(|one| one.weight);
    let even = 1.0 / added().count() as f64;
    let floor = ADDED_MIN.min(even);
    let Some(least) = added().min_by(f64::total_cmp).filter(|least| *least < floor) else { return };
    // Mixes in just enough of the plain mean of the added sales. The weights still sum to 1.
    let share = (floor - least) / (even - least);
    for one in comparables {
        one.weight = (1.0 - share) * one.weight + if one.is_added { share * even } else { 0.0 };
    }
}
