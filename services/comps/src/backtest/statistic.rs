//! Medians and shares with 95% confidence intervals, because resales are few.

use platbook_listing::statistics::median;
use serde::Serialize;

const Z95: f64 = 1.96;

/// A fraction and its confidence interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Statistic {
    value: f64,
    /// `None` if the sample is too small for one.
    interval: Option<[f64; 2]>,
}

impl Statistic {
    /// The interval lies between two ranks, so it assumes nothing about the distribution.
    pub(super) fn median(values: impl Iterator<Item = f64>) -> Option<Statistic> {
        let mut values = Vec::from_iter(values);
        let value = median(&mut values)?;
        values.sort_unstable_by(f64::total_cmp);
        let count = values.len() as f64;
        let rank = ((count + 1.0 - Z95 * count.sqrt()) / 2.0) as usize;
        let interval = (rank > 0).then(|| [values[rank - 1], values[values.len() - rank]]);
        Some(Statistic { value, interval })
    }

    /// Uses Wilson's interval, which also holds near 0 and 1.
    pub(super) fn share(outcomes: impl Iterator<Item = bool>) -> Option<Statistic> {
        let (hits, count) =
            outcomes.fold((0.0, 0.0), |(hits, count), hit| (hits + f64::from(hit), count + 1.0));
        let square = Z95 * Z95;
        let half = Z95 * (hits * (count - hits) / count + square / 4.0).sqrt();
        let ends = [-half, half].map(|by| (hits + square / 2.0 + by) / (count + square));
        (count > 0.0).then_some(Statistic { value: hits / count, interval: Some(ends) })
    }

    /// Returns a percentage with its interval.
    pub(super) fn cell(statistic: Option<Statistic>) -> String {
        let Some(Statistic { value, interval }) = statistic else { return String::new() };
        let ends = interval.map(|[low, high]| format!(" ({:.0} to {:.0})", 1e2 * low, 1e2 * high));
        format!("{:.1}%{}", 100.0 * value, ends.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_agree_with_the_tables() {
        // The sign test puts the median of 100 values between the 40th and the 61st.
        let median = |count| Statistic::median((1..=count).map(|rank| f64::from(rank) / 100.0));
        assert_eq!(Statistic::cell(median(100)), "50.5% (40 to 61)");
        assert_eq!([5, 0].map(median).map(Statistic::cell), ["3.0%", ""]);
        let share = Statistic::share((0..10).map(|at| at < 8));
        assert_eq!(Statistic::cell(share), "80.0% (49 to 94)");
    }
}
