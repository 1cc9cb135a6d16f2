//! The parameters and results of a run.

use std::collections::BTreeMap;

use serde::Serialize;

use super::round::Plan;
use crate::Error;
use crate::history::Call;
use crate::registers::run::{CallOutcome, CallRecord, HistoryCheck};
use crate::status::Status;

/// All results of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Version of the program.
    pub version: String,
    /// Random seed for the faults and requests.
    pub seed: u64,
    /// The start time, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// The duration in milliseconds.
    pub length_ms: u64,
    /// Number of storage nodes.
    pub nodes: usize,
    /// Number of data shards.
    pub shards: u32,
    /// The injected faults, in order.
    pub faults: Vec<InjectedFault>,
    /// The shard leaders, sampled about once per second.
    pub leaders: Vec<Leaders>,
    /// Client statistics for each second of the run.
    pub seconds: Vec<SecondStats>,
    /// The maximum change stream lag in each second, in milliseconds, or 0 if there were no
    /// changes.
    pub lags_ms: Vec<u32>,
    /// Request counts for shared listings: successful, rejected and unknown.
    pub calls: [usize; 3],
    /// Write counts for single-writer listings: successful, rejected and unknown.
    pub own_writes: [usize; 3],
    /// Number of successful reads of single-writer listings.
    pub own_reads: u64,
    /// A summary of each completed check.
    pub checked: Vec<String>,
    /// The violations found. Empty if the run passed.
    pub violations: Vec<String>,
    /// The full history of each shared listing with a violation.
    pub histories: BTreeMap<String, Vec<Call>>,
}

/// An injected fault. Times are in milliseconds since the run began.
#[derive(Clone, Debug, Serialize)]
pub struct InjectedFault {
    /// The fault's name.
    pub fault: String,
    /// A description of the fault's target.
    pub whom: String,
    /// When the fault was injected.
    pub from_ms: u64,
    /// When the fault was reverted.
    pub to_ms: u64,
    /// When all nodes were ready and requests succeeded again.
    pub recovered_ms: u64,
}

/// A sample of all shard leaders.
#[derive(Clone, Debug, Serialize)]
pub struct Leaders {
    /// The sample time, in milliseconds since the run began.
    pub at_ms: u64,
    /// The leader of each shard, or `None` if it is unknown.
    pub by_shard: BTreeMap<u32, Option<u64>>,
}

/// Client statistics for one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SecondStats {
    /// Number of successful requests.
    pub done: u32,
    /// Number of rejected requests.
    pub refused: u32,
    /// Number of requests with an unknown outcome.
    pub unknown: u32,
    /// The p99 latency of the successful requests that completed in this second, in milliseconds.
    pub p99_ms: u32,
}

impl Report {
    /// Creates an empty report for a new run.
    pub(super) fn new(plan: &Plan, began_ms: u64, nodes: usize, status: &Status) -> Report {
        Report {
            version: plan.version.clone(),
            seed: plan.seed,
            began_ms,
            length_ms: 0,
            nodes,
            shards: status.shards.iter().filter(|shard| shard.slots.is_some()).count() as u32,
            faults: Vec::new(),
            leaders: Vec::new(),
            seconds: Vec::new(),
            lags_ms: Vec::new(),
            calls: [0; 3],
            own_writes: [0; 3],
            own_reads: 0,
            checked: Vec::new(),
            violations: Vec::new(),
            histories: BTreeMap::new(),
        }
    }

    /// Adds the result of a check.
    pub(super) fn on_check(&mut self, found: Result<String, Error>) {
        match found {
            Ok(sentence) => self.checked.push(sentence),
            Err(error) => self.violations.push(error.to_string()),
        }
    }

    /// Adds the results of the clients with shared listings.
    pub(super) fn on_history_check(&mut self, check: &HistoryCheck, records: &[CallRecord]) {
        self.calls = [check.done, check.refused, check.unknown];
        self.seconds = seconds(records);
        self.histories = check.histories.clone();
        self.violations.extend(check.violations.iter().cloned());
        self.violations.extend(
            check.undecided.iter().map(|id| format!("{id}: linearizability check gave up")),
        );
        self.checked.push(format!(
            "{} listings shared by clients: {} are linearizable",
            check.linearizable + check.undecided.len() + non_linearizable(check),
            check.linearizable
        ));
    }
}

/// Counts the listings whose history is not linearizable.
fn non_linearizable(check: &HistoryCheck) -> usize {
    check.violations.iter().filter(|violation| violation.contains("not linearizable")).count()
}

/// Groups requests by the second in which they completed.
fn seconds(records: &[CallRecord]) -> Vec<SecondStats> {
    let mut all: Vec<(SecondStats, Vec<u64>)> = Vec::new();
    for record in records {
        let at = ((record.began + record.took) / 1_000_000) as usize;
        if all.len() <= at {
            all.resize_with(at + 1, Default::default);
        }
        let (second, took) = &mut all[at];
        match record.outcome {
            CallOutcome::Done => {
                second.done += 1;
                took.push(record.took);
            }
            CallOutcome::Refused => second.refused += 1,
            CallOutcome::Unknown => second.unknown += 1,
        }
    }
    let felt = |(mut second, mut took): (SecondStats, Vec<u64>)| {
        took.sort_unstable();
        let rank = (took.len() * 99).div_ceil(100).max(1);
        second.p99_ms = took.get(rank - 1).map_or(0, |us| (us / 1000) as u32);
        second
    };
    all.into_iter().map(felt).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_counts_in_the_second_in_which_it_ended() {
        let record = |began_ms: u64, took_ms: u64, outcome| CallRecord {
            began: began_ms * 1000,
            took: took_ms * 1000,
            is_write: true,
            outcome,
        };
        let records = [
            record(100, 5, CallOutcome::Done),
            record(900, 200, CallOutcome::Done),
            record(1_000, 7, CallOutcome::Refused),
            record(2_500, 1, CallOutcome::Unknown),
        ];
        let second =
            |done, refused, unknown, p99_ms| SecondStats { done, refused, unknown, p99_ms };
        assert_eq!(
            seconds(&records),
            [second(1, 0, 0, 5), second(1, 1, 0, 200), second(0, 0, 1, 0)]
        );
    }
}
