//! Detects performance regressions against a saved report. Absolute results vary between machines,
//! so only throughput ratios to etcd are compared. Short runs on shared machines are noisy, so the
//! tolerance is wide and a regression must recur in consecutive runs.

use std::fmt;

use serde_json::Value;

use super::targets::{median, read, written};

/// The tolerated relative drop in a ratio.
const SLACK: f64 = 0.25;

/// A ratio to etcd that has fallen.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Regression {
    pub(super) what: &'static str,
    now: f64,
    was: f64,
}

impl fmt::Display for Regression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:.2}, down from {:.2}", self.what, self.now, self.was)
    }
}

/// Returns a report's labelled throughput ratios to etcd. Higher is better.
fn ratios(report: &Value) -> Vec<(&'static str, f64)> {
    let rate = |way: Option<&Value>| way.and_then(|row| median(row, "listings_per_second"));
    let rows = |row: Option<&Value>| row.and_then(|row| median(row, "rows_per_second"));
    let put = rate(written(report, "etcd", "put one by one"));
    let transactions = rate(written(report, "etcd", "transactions of 100 puts"));
    let range = rows(read(report, "etcd", "whole", 5_000, 1));
    let pairs = [
        ("POST of 500 to puts", rate(written(report, "Platbook", "POST of 500")), put),
        (
            "POST of 500 to transactions",
            rate(written(report, "Platbook", "POST of 500")),
            transactions,
        ),
        ("PUT to puts", rate(written(report, "Platbook", "PUT one by one")), put),
        ("ZIP of 5,000 to a range", rows(read(report, "Platbook", "uncached", 5_000, 1)), range),
    ];
    let ratio = |(what, ours, theirs): (_, Option<f64>, Option<f64>)| Some((what, ours? / theirs?));
    pairs.into_iter().filter_map(ratio).collect()
}

/// Returns the regressions since `before`. Fails if the reports have no ratio in common, so that
/// the check cannot pass vacuously.
pub(super) fn lost(now: &Value, before: &Value) -> anyhow::Result<Vec<Regression>> {
    let before = ratios(before);
    let mut compared = 0;
    let mut lost = Vec::new();
    for (what, now) in ratios(now) {
        let Some((_, was)) = before.iter().find(|(known, _)| *known == what) else { continue };
        compared += 1;
        tracing::info!(what, now, was, "compared");
        if now < was * (1.0 - SLACK) {
            lost.push(Regression { what, now, was: *was });
        }
    }
    anyhow::ensure!(compared > 0, "the reports have no ratio to etcd in common");
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(ours: f64, theirs: f64) -> Value {
        let row = |system, way, rate: f64| {
            let figures = json!({"listings_per_second": {"median": rate}});
            json!({"system": system, "way": way, "figures": figures})
        };
        json!({"ingest": [
            row("Platbook", "POST of 500", ours), row("etcd", "put one by one", theirs),
        ]})
    }

    #[test]
    fn only_a_slowdown_relative_to_etcd_is_a_regression() {
        let before = report(20_000.0, 5_000.0);
        assert_eq!(lost(&report(10_000.0, 2_500.0), &before).unwrap(), []);
        assert_eq!(lost(&report(15_100.0, 5_000.0), &before).unwrap(), []);
        assert_eq!(lost(&report(14_900.0, 5_000.0), &before).unwrap().len(), 1);
        assert!(lost(&json!({}), &before).is_err());
    }
}
