//! Turns the samples of both builds into ratios with confidence intervals. Performs no I/O.

use platbook_program::table::{self, Column};
use serde::Serialize;

use crate::ingest::shown;

/// On a busier machine, timers skip ticks and batches grow, so the costlier build does less work.
const BUSY_SHARE_MAX: f64 = 0.9;
/// The 97.5th percentile of Student's t distribution, from one degree of freedom on.
const STUDENT: [f64; 10] = [12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228];

/// Circumstances that can bias a ratio without widening its interval.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Conditions {
    /// The highest utilisation of the machine, or `None` if the phase is meant to saturate it.
    pub(super) busy_share: Option<f64>,
    pub(super) elections: u64,
    /// Calls that the ingester had to repeat.
    pub(super) failed_calls: u64,
}

impl Conditions {
    pub(super) fn merge(self, other: Conditions) -> Conditions {
        Conditions {
            busy_share: self.busy_share.into_iter().chain(other.busy_share).reduce(f64::max),
            elections: self.elections + other.elections,
            failed_calls: self.failed_calls + other.failed_calls,
        }
    }

    fn warnings(self) -> Vec<String> {
        let busy = self.busy_share.filter(|share| *share > BUSY_SHARE_MAX).map(|share| {
            format!(
                "the machine was {:.0}% busy, which hides differences; use --take-turns on an idle \
                 machine, or more cores",
                share * 100.0
            )
        });
        let events = [("failed calls", self.failed_calls), ("elections", self.elections)];
        let events = events.into_iter().filter(|(_, count)| *count > 0);
        let events = events.map(|(name, count)| format!("the figures include {name} ({count})"));
        busy.into_iter().chain(events).collect()
    }
}

/// The figures of one build in one round of a phase.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) phase: String,
    pub(super) figures: Vec<(&'static str, f64)>,
    pub(super) conditions: Conditions,
}

/// The result of all rounds of a phase.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    phase: String,
    figures: Vec<Estimate>,
    #[serde(flatten)]
    conditions: Conditions,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Estimate {
    figure: &'static str,
    baseline: f64,
    candidate: f64,
    /// The candidate's mean divided by the baseline's.
    ratio: Option<f64>,
    /// Half the width of the ratio's 95% confidence interval.
    error: Option<f64>,
    /// The values of the baseline and the candidate in each round.
    rounds: Vec<[f64; 2]>,
}

fn student(freedom: usize) -> f64 {
    // Beyond the table, this approximation is too high by less than 0.5%.
    STUDENT.get(freedom - 1).copied().unwrap_or(1.96 + 2.68 / freedom as f64)
}

/// Applies the ratio estimator. Unlike a mean of logarithms, it lets the candidate's cost be zero.
fn estimate(figure: &'static str, rounds: Vec<[f64; 2]>) -> Estimate {
    let count = rounds.len() as f64;
    let [baseline, candidate] =
        [0, 1].map(|side| rounds.iter().map(|round| round[side]).sum::<f64>() / count);
    let ratio = (baseline > 0.0).then(|| candidate / baseline);
    // The interval does not hold for a denominator that may be zero.
    let has_error = rounds.len() > 1 && rounds.iter().all(|[baseline, _]| *baseline > 0.0);
    let error = ratio.filter(|_| has_error).map(|ratio| {
        // A round in which both builds were equally slow leaves no residual.
        let squares: f64 = rounds.iter().map(|[old, new]| (new - ratio * old).powi(2)).sum();
        student(rounds.len() - 1) * (squares / (count - 1.0) / count).sqrt() / baseline
    });
    Estimate { figure, baseline, candidate, ratio, error, rounds }
}

/// Pairs the samples by position. A last round that only one build has finished is ignored.
pub(super) fn summarise([baseline, candidate]: &[Vec<Sample>; 2]) -> Vec<Summary> {
    let pairs: Vec<[&Sample; 2]> = baseline.iter().zip(candidate).map(Into::into).collect();
    let mut summaries: Vec<Summary> = Vec::new();
    for [first, _] in &pairs {
        if summaries.iter().any(|summary| summary.phase == first.phase) {
            continue;
        }
        let rounds = pairs.iter().filter(|[sample, _]| sample.phase == first.phase);
        let figures = first.figures.iter().enumerate().map(|(at, (name, _))| {
            estimate(name, rounds.clone().map(|pair| pair.map(|one| one.figures[at].1)).collect())
        });
        let figures = figures.collect();
        let conditions = rounds.flatten().map(|sample| sample.conditions);
        let conditions = conditions.fold(Conditions::default(), Conditions::merge);
        let warnings = conditions.warnings();
        summaries.push(Summary { phase: first.phase.clone(), figures, conditions, warnings });
    }
    summaries
}

const COLUMNS: [Column; 6] = [
    table::text("PHASE", 8),
    table::text("FIGURE", 21),
    table::number("BASELINE", 10),
    table::number("CANDIDATE", 10),
    table::number("RATIO", 8),
    table::number("ERROR", 8),
];

pub(super) fn table(summaries: &[Summary]) -> String {
    let signed = |value: f64| format!("{}{}", if value < 0.0 { "-" } else { "" }, shown(value));
    let known = |value: Option<f64>| value.map_or("unknown".into(), |value| format!("{value:.3}"));
    let mut lines = vec![table::head(&COLUMNS)];
    for Summary { phase, figures, warnings, .. } in summaries {
        for one in figures {
            let names = [phase.clone(), one.figure.to_string()].into_iter();
            let cells = names.chain([one.baseline, one.candidate].map(signed));
            lines.push(table::row(&COLUMNS, cells.chain([one.ratio, one.error].map(known))));
        }
        lines.extend(warnings.iter().map(|warning| format!("warning: {phase}: {warning}")));
        lines.push(String::new());
    }
    lines.join("\n")
        + "\nFigures are per message, or per second when idle. CPU times are in µs, and exclude \
           compaction unless they name it. A ratio below 1 favours the candidate, and RATIO ± \
           ERROR is its 95% confidence interval."
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn shared_noise_cancels_and_the_interval_covers_the_true_ratio_19_times_in_20() {
        let mut random = StdRng::seed_from_u64(1);
        for count in [4, 8, 20] {
            let mut covered = 0;
            for _ in 0..1_000 {
                let round = |_| {
                    let speed: f64 = random.random_range(0.8..1.2);
                    [100.0, 70.0].map(|cost| cost * speed * random.random_range(0.99..1.01))
                };
                let found = estimate("", (0..count).map(round).collect());
                let error = found.error.unwrap();
                assert!(error < 0.03, "{found:?}");
                covered += u32::from((found.ratio.unwrap() - 0.7).abs() <= error);
            }
            assert!((920..=975).contains(&covered), "{count} rounds: {covered}");
        }
    }

    #[test]
    fn what_the_rounds_cannot_show_is_unknown() {
        let of = |rounds: &[[f64; 2]]| {
            let found = estimate("", rounds.to_vec());
            (found.ratio, found.error)
        };
        assert_eq!(of(&[[2.0, 1.0]]), (Some(0.5), None));
        assert_eq!(of(&[[0.0, 1.0], [0.0, 0.0]]), (None, None));
        assert_eq!(of(&[[0.0, 0.0], [2.0, 1.0]]), (Some(0.5), None));
        assert_eq!(of(&[[1.0, 0.0], [2.0, 0.0]]), (Some(0.0), Some(0.0)));
    }

    #[test]
    fn rounds_are_paired_by_phase_and_one_disturbed_sample_gives_a_warning() {
        let sample = |phase: &str, cost| Sample {
            phase: phase.to_string(),
            figures: vec![("nodes", cost)],
            conditions: Conditions { busy_share: Some(0.5), ..Conditions::default() },
        };
        let baseline = vec![sample("a", 2.0), sample("b", 1.0), sample("a", 4.0), sample("b", 9.0)];
        let mut candidate = vec![sample("a", 1.0), sample("b", -3.0), sample("a", 2.0)];
        candidate[0].conditions =
            Conditions { busy_share: Some(0.97), elections: 2, failed_calls: 1 };
        let text = table(&summarise(&[baseline, candidate]));
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            text.contains("a nodes 3.00 1.50 0.500 0.000 warning: a: the machine was 97%"),
            "{text}"
        );
        assert!(text.contains("a: the figures include failed calls (1)"), "{text}");
        assert!(text.contains("elections (2) b nodes 1.00 -3.00 -3.000 unknown Figures"), "{text}");
    }
}
