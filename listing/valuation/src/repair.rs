//! The value of a home after repair.

use crate::{Choice, Confidence, Home, Interval, Model};

/// The standard deviation of the log resale price that is due to the unknown scope and quality of
/// the work. `docs/reference/model-card.md` describes how it was chosen.
pub(crate) const WORK_DEVIATION: f64 = 0.11;

/// Values a home that needs repair as if it were in good condition.
pub fn after_repair(model: &Model, home: &Home, choice: &Choice<'_>) -> Option<Interval> {
    Some(with_unknown_work(model.estimate_with(&home.repaired()?, choice).ok()?.interval))
}

/// Widens the interval of a home whose assumed condition requires repairs.
pub fn with_unknown_work(known: Interval) -> Interval {
    // The market's errors calibrate homes that exist. This one has yet to be rebuilt.
    let deviation = known.deviation.hypot(WORK_DEVIATION);
    let widen =
        |price: f64| known.estimate * (price / known.estimate).powf(deviation / known.deviation);
    let [p02, p10, p90] = [known.p02, known.p10, known.p90].map(widen);
    let confidence = Confidence::of(p10, p90).min(known.confidence).min(Confidence::Medium);
    Interval { p02, p10, estimate: known.estimate, p90, deviation, confidence }
}
