//! Runs all clients, and checks their histories.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

pub use super::client::{CallOutcome, CallRecord};
use super::client::{Shared, run};
use crate::Error;
use crate::history::linear::{self, Verdict};
use crate::history::{Call, order};

/// ZIPs between which the listings move, far from those of other workloads.
const FIRST_ZIP: u32 = 60_000;

/// The workload's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The routers (`host:port`) that the clients are distributed over.
    pub routers: Vec<String>,
    /// Prefix of the listing ids, which must be unused.
    pub name: String,
    /// Number of clients.
    pub clients: u32,
    /// Number of shared listings.
    pub listings: u32,
    /// Random seed for the operations.
    pub seed: u64,
    /// Minimum interval between a client's requests.
    pub pause: Duration,
}

/// A set of running clients, which are aborted on drop.
#[derive(Debug)]
pub struct Registers {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

/// The result of checking all histories.
#[derive(Clone, Debug, Default)]
pub struct HistoryCheck {
    /// Number of successful requests.
    pub done: usize,
    /// Number of rejected requests, which had no effect.
    pub refused: usize,
    /// Number of requests with an unknown outcome.
    pub unknown: usize,
    /// Number of listings whose history is linearizable.
    pub linearizable: usize,
    /// Listings for which the linearizability check exceeded its search limit.
    pub undecided: Vec<String>,
    /// A message for each violation.
    pub violations: Vec<String>,
    /// The full history of each listing with a violation.
    pub histories: BTreeMap<String, Vec<Call>>,
}

impl Registers {
    /// Starts the clients.
    pub fn start(plan: &Plan) -> Registers {
        let zip = |number: u32| (FIRST_ZIP + number).to_string();
        let listings = (0..plan.listings)
            .map(|at| (format!("{}-{at}", plan.name), [zip(2 * at), zip(2 * at + 1)]))
            .collect();
        let shared = Arc::new(Shared {
            routers: plan.routers.clone(),
            listings,
            calls: (0..plan.listings).map(|_| Mutex::default()).collect(),
            last_stamp: AtomicU64::new(0),
            origin: Instant::now(),
            records: Mutex::default(),
            stop: AtomicBool::new(false),
        });
        let start = |number| tokio::spawn(run(shared.clone(), number, plan.seed, plan.pause));
        Registers { clients: (0..plan.clients).map(start).collect(), shared }
    }

    /// The listings and the two ZIPs between which each moves.
    pub fn listings(&self) -> &[(String, [String; 2])] {
        &self.shared.listings
    }

    /// Returns the workload's start time, to which report times are relative.
    pub fn origin(&self) -> Instant {
        self.shared.origin
    }

    /// Counts the successful requests that started at or after `from`.
    pub fn done_since(&self, from: Instant) -> usize {
        let from = from.duration_since(self.shared.origin).as_micros() as u64;
        let records = Shared::lock(&self.shared.records);
        records
            .iter()
            .rev()
            .take_while(|b| b.began + b.took >= from)
            .filter(|b| b.began >= from)
            .filter(|record| record.outcome == CallOutcome::Done)
            .count()
    }

    /// Stops the clients and checks their histories.
    pub async fn end(mut self) -> Result<(HistoryCheck, Vec<CallRecord>), Error> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.await.map_err(|panic| Error::Malformed {
                what: "a client of the registers".to_string(),
                reason: panic.to_string(),
            })?;
        }
        let records = std::mem::take(&mut *Shared::lock(&self.shared.records));
        let shared = self.shared.clone();
        let judged = tokio::task::spawn_blocking(move || {
            let histories = shared.listings.iter().zip(&shared.calls);
            histories
                .map(|((id, _), calls)| (id.clone(), Shared::lock(calls).clone()))
                .collect::<BTreeMap<_, _>>()
        });
        let histories = judged.await.map_err(|panic| Error::Malformed {
            what: "histories".to_string(),
            reason: panic.to_string(),
        })?;
        let mut check = check(&histories);
        let count = |end| records.iter().filter(|record| record.outcome == end).count();
        check.done = count(CallOutcome::Done);
        check.refused = count(CallOutcome::Refused);
        check.unknown = count(CallOutcome::Unknown);
        Ok((check, records))
    }
}

impl Drop for Registers {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.clients.iter().for_each(JoinHandle::abort);
    }
}

/// Checks each listing's history separately.
fn check(histories: &BTreeMap<String, Vec<Call>>) -> HistoryCheck {
    let mut check = HistoryCheck::default();
    for (id, calls) in histories {
        let before = check.violations.len();
        let violation = order::check(calls);
        check.violations.extend(violation.iter().map(|violation| format!("{id}: {violation}")));
        match linear::check(calls) {
            Verdict::Linearizable => check.linearizable += 1,
            Verdict::Undecided => check.undecided.push(id.clone()),
            Verdict::Violated { explained, stuck } => check.violations.push(format!(
                "{id}: history of {} calls is not linearizable; first conflict after \
                 {explained} calls: {stuck:?}",
                calls.len()
            )),
        }
        if check.violations.len() > before {
            check.histories.insert(id.clone(), calls.clone());
        }
    }
    check
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::script::{put, read};

    #[test]
    fn each_listing_is_checked_separately() {
        let histories = BTreeMap::from([
            ("good".to_string(), vec![put((0, 1), 1), read((2, 3), 1)]),
            ("bad".to_string(), vec![put((0, 1), 1), put((2, 3), 2), read((4, 5), 1)]),
        ]);
        let check = check(&histories);
        assert_eq!(check.linearizable, 1);
        assert_eq!(check.violations.len(), 2, "by order and by search: {check:?}");
        assert!(check.violations.iter().all(|violation| violation.starts_with("bad: ")));
    }
}
