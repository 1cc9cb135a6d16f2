//! Scores the running service against each new sale, before any model has seen it.

use std::collections::VecDeque;

use platbook_valuation::{Accuracy, Interval};
use serde::Serialize;

const RECENT_SALES: usize = 2_000;

#[derive(Default)]
pub(crate) struct Scorecard {
    scored: u64,
    abstained: u64,
    recent: VecDeque<(f64, Interval)>,
}

/// Counts since startup, and fractions over the recent sales.
#[derive(Serialize)]
pub(crate) struct RunningAccuracy {
    pub(crate) scored: u64,
    pub(crate) abstained: u64,
    pub(crate) median_error: Option<f64>,
    pub(crate) ppe10: Option<f64>,
    pub(crate) coverage: Option<f64>,
}

impl Scorecard {
    pub(super) fn record(&mut self, price: f64, interval: Option<Interval>) {
        if let Some(interval) = interval {
            self.scored += 1;
            self.recent.push_front((price, interval));
            self.recent.truncate(RECENT_SALES);
        } else {
            self.abstained += 1;
        }
    }

    pub(crate) fn summary(&self) -> RunningAccuracy {
        let accuracy = Accuracy::of(&Vec::from(self.recent.clone()));
        RunningAccuracy {
            scored: self.scored,
            abstained: self.abstained,
            median_error: accuracy.map(|accuracy| accuracy.median_error),
            ppe10: accuracy.map(|accuracy| accuracy.ppe10),
            coverage: accuracy.and_then(|accuracy| accuracy.coverage),
        }
    }
}
