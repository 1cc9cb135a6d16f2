//! A client that performs random operations on shared listings and records every response.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::history::{Call, ObservedVersion, Operation, WriteAnswer};
use crate::http::{Answer, Connection};
use crate::operator::{Chance, now_ms, timestamp};

/// The percentages of requests that are reads and deletes.
const READS: u64 = 50;
const DELETES: u64 = 12;
/// The request deadline sent to the router, long enough to cover an election.
const DEADLINE_MS: &str = "6000";
/// Filler text that makes the body larger than the headers.
const REMARKS: &str = "Quiet street, afternoon sun, a garden that needs hands. ";

/// The state that all clients share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) routers: Vec<String>,
    /// Listings and the two ZIPs between which each moves.
    pub(super) listings: Vec<(String, [String; 2])>,
    pub(super) calls: Vec<Mutex<Vec<Call>>>,
    /// The last stamp issued. Every write gets a unique stamp.
    pub(super) last_stamp: AtomicU64,
    pub(super) origin: Instant,
    pub(super) records: Mutex<Vec<CallRecord>>,
    pub(super) stop: AtomicBool,
}

/// The timing and outcome of one request, for the report.
#[derive(Clone, Copy, Debug)]
pub struct CallRecord {
    /// When the request was sent, in microseconds since the workload began.
    pub began: u64,
    /// The latency in microseconds.
    pub took: u64,
    /// Whether the request was a write.
    pub is_write: bool,
    /// The request's outcome.
    pub outcome: CallOutcome,
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The request succeeded.
    Done,
    /// The request was rejected and had no effect.
    Refused,
    /// The request may have taken effect.
    Unknown,
}

impl Shared {
    fn now(&self) -> u64 {
        self.origin.elapsed().as_micros() as u64
    }

    fn stamp(&self) -> u64 {
        let now = now_ms();
        let next = |last: u64| Some(now.max(last + 1));
        let last = self.last_stamp.try_update(Ordering::SeqCst, Ordering::SeqCst, next);
        now.max(last.unwrap_or_default() + 1)
    }

    pub(super) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
        mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Sends requests, at least `pause` apart, until `stop` is set.
pub(super) async fn run(shared: Arc<Shared>, number: u32, seed: u64, pause: Duration) {
    let mut rng = Chance::new(seed, &format!("register client {number}"));
    let router = shared.routers[number as usize % shared.routers.len()].clone();
    let mut client = Client { shared, number, connection: Connection::to(&router) };
    let mut ticks = tokio::time::interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !client.shared.stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        let at = rng.below(client.shared.listings.len() as u64) as usize;
        match rng.below(100) {
            draw if draw < READS => client.read(at).await,
            draw => client.write(at, draw < READS + DELETES, rng.below(2) as usize).await,
        }
    }
}

struct Client {
    shared: Arc<Shared>,
    number: u32,
    connection: Connection,
}

impl Client {
    async fn read(&mut self, at: usize) {
        let path = self.path(at);
        let began = self.shared.now();
        let response = self.connection.get(&path, &[("x-deadline-ms", DEADLINE_MS)]).await;
        let seen = response.ok().and_then(|response| seen(&response));
        self.record(
            began,
            false,
            if seen.is_some() { CallOutcome::Done } else { CallOutcome::Refused },
        );
        // A failed read has no effect, so it is omitted from the history.
        if let Some(seen) = seen {
            self.note(at, began, true, Operation::Read { seen });
        }
    }

    async fn write(&mut self, at: usize, deletes: bool, zip: usize) {
        let path = self.path(at);
        // The stamp is assigned after the call starts, so concurrent writes race: one with a newer
        // stamp may have started earlier.
        let began = self.shared.now();
        let stamp = self.shared.stamp();
        let sent = stamp.to_string();
        let mut headers = vec![("platbook-sent", sent.as_str()), ("x-deadline-ms", DEADLINE_MS)];
        let response = if deletes {
            self.connection.delete(&path, &headers).await
        } else {
            let (id, zips) = &self.shared.listings[at];
            let body = json!({
                "ListingKey": id,
                "PostalCode": zips[zip],
                "ModificationTimestamp": timestamp(stamp),
                "ListPrice": stamp,
                "PublicRemarks": REMARKS.repeat(10),
            });
            headers.push(("content-type", "application/json"));
            self.connection.put(&path, &headers, body.to_string()).await
        };
        let result = write_answer(&response);
        let outcome = match result {
            WriteAnswer::Refused { .. } => CallOutcome::Refused,
            WriteAnswer::Nothing => CallOutcome::Unknown,
            WriteAnswer::Done { .. } | WriteAnswer::Stale => CallOutcome::Done,
        };
        self.record(began, true, outcome);
        let has_response = result != WriteAnswer::Nothing;
        self.note(at, began, has_response, Operation::Write { stamp, deletes, answer: result });
    }

    fn path(&self, at: usize) -> String {
        format!("/v1/listings/{}", self.shared.listings[at].0)
    }

    fn note(&self, at: usize, began: u64, has_response: bool, what: Operation) {
        let ended = has_response.then(|| self.shared.now());
        let call = Call { client: self.number, began, ended, what };
        Shared::lock(&self.shared.calls[at]).push(call);
    }

    fn record(&self, began: u64, is_write: bool, outcome: CallOutcome) {
        let took = self.shared.now() - began;
        Shared::lock(&self.shared.records).push(CallRecord { began, took, is_write, outcome });
    }
}

/// Classifies the response to a write. A transport error means that the outcome is unknown.
pub fn write_answer<E>(response: &Result<Answer, E>) -> WriteAnswer {
    let Ok(response) = response else { return WriteAnswer::Nothing };
    let said = response.json();
    let revision = said["revision"].as_str().and_then(|revision| revision.parse().ok());
    match (response.status, said["outcome"].as_str(), revision) {
        (200, Some("applied"), Some(revision)) => WriteAnswer::Done { revision },
        // An earlier attempt was applied, but the response has the latest write's revision, which
        // may not be this one's.
        (200, Some("duplicate"), _) => WriteAnswer::Nothing,
        (200, Some("stale"), _) => WriteAnswer::Stale,
        (status @ (400..=499 | 503 | 507), _, _) => WriteAnswer::Refused { status },
        (_, _, _) => WriteAnswer::Nothing,
    }
}

/// Parses the response to a read. Returns `None` if it failed, and `Some(None)` if the listing was
/// not found.
pub fn seen(response: &Answer) -> Option<Option<ObservedVersion>> {
    let said = response.json();
    match response.status {
        404 if said["code"] == "listing_not_found" => Some(None),
        200 => {
            let revision = response.header("platbook-revision")?.parse().ok()?;
            Some(Some(ObservedVersion { stamp: said["ListPrice"].as_u64()?, revision }))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    fn respond(status: u16, body: &str) -> Answer {
        Answer { status, headers: Default::default(), body: body.to_string().into() }
    }

    #[test]
    fn only_an_explicit_rejection_counts_as_refused() {
        let response_of = |status, body| write_answer(&Ok::<_, Error>(respond(status, body)));
        let done = response_of(200, r#"{"outcome":"applied","revision":"7"}"#);
        assert_eq!(done, WriteAnswer::Done { revision: 7 });
        assert_eq!(response_of(200, r#"{"outcome":"stale","revision":"9"}"#), WriteAnswer::Stale);
        assert_eq!(response_of(503, "{}"), WriteAnswer::Refused { status: 503 });
        assert_eq!(response_of(429, "{}"), WriteAnswer::Refused { status: 429 });
        assert_eq!(response_of(504, "{}"), WriteAnswer::Nothing);
        assert_eq!(response_of(200, "{}"), WriteAnswer::Nothing);
        let error = Error::Http { url: "x".into(), reason: "reset".into() };
        assert_eq!(write_answer(&Err(error)), WriteAnswer::Nothing);
    }

    #[test]
    fn a_failed_read_yields_no_observation() {
        assert_eq!(seen(&respond(404, r#"{"code":"listing_not_found"}"#)), Some(None));
        assert_eq!(seen(&respond(404, "{}")), None);
        assert_eq!(seen(&respond(503, "{}")), None);
    }
}
