//! Workloads in which timestamps and bodies do not tell writes apart. `chaos run` and the simulator
//! both run them.
//!
//! - `counters` increments listings with conditional writes, so rivals send identical bodies.
//! - `sequence` writes without timestamps, through one router after another.
//! - `reloads` moves listings away and back, and abandons writes that it promised to resend.
//! - `corrections` has future times stored, and checks that they have no lasting effect.

pub mod corrections;
mod counters;
mod reloads;
mod sequence;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;

use crate::http::{Answer, Connection};
use crate::operator::Chance;

/// The ZIPs between which all listings move, far from those of other workloads.
pub const ZIPS: [&str; 2] = ["65001", "65002"];
const DEADLINE: (&str, &str) = ("x-deadline-ms", "4500");

/// One HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// The path and query.
    pub path: String,
    /// The headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body, which may be empty.
    pub body: String,
}

impl Request {
    fn new(method: Method, path: String, body: String) -> Request {
        Request { method, path, headers: vec![(DEADLINE.0, DEADLINE.1.to_string())], body }
    }

    fn listing(method: Method, id: &str, body: String) -> Request {
        Request::new(method, format!("/v1/listings/{id}"), body)
    }

    /// Sets a header, replacing any earlier value.
    fn with(mut self, name: &'static str, value: impl ToString) -> Request {
        self.headers.retain(|(known, _)| *known != name);
        self.headers.push((name, value.to_string()));
        self
    }

    /// Makes a write conditional on the listing's entity tag, or on its absence.
    fn expecting(self, etag: Option<&str>) -> Request {
        match etag {
            Some(etag) => self.with("if-match", etag),
            None => self.with("if-none-match", "*"),
        }
    }

    /// Returns the headers in the form that the HTTP clients take.
    pub fn header_pairs(&self) -> Vec<(&str, &str)> {
        self.headers.iter().map(|(name, value)| (*name, value.as_str())).collect()
    }
}

/// The routers of a real or simulated cluster.
pub trait Routers {
    /// Sends a request to the router `turn`, modulo their number. Returns `None` without a
    /// response.
    fn send(&self, turn: u64, request: &Request) -> impl Future<Output = Option<Answer>>;
}

/// Real routers, by their addresses (`host:port`).
impl Routers for Vec<String> {
    async fn send(&self, turn: u64, request: &Request) -> Option<Answer> {
        let mut connection = Connection::to(&self[turn as usize % self.len()]);
        let (method, body) = (request.method.clone(), request.body.clone().into());
        connection.send(method, &request.path, &request.header_pairs(), body).await.ok()
    }
}

/// What a response says about a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    ConditionFailed,
    /// The write was rejected for another reason, and had no effect.
    Refused,
    Unknown,
}

impl Outcome {
    fn of(response: Option<Answer>) -> Outcome {
        match response.map(|response| response.status) {
            Some(200) => Outcome::Done,
            Some(412) => Outcome::ConditionFailed,
            Some(400..=499 | 503 | 507) => Outcome::Refused,
            Some(_) | None => Outcome::Unknown,
        }
    }
}

/// A listing's entity tag and body, or `None` if it does not exist.
type Seen = Option<(String, String)>;

/// Reads a listing. Returns `None` if the read fails.
async fn read(routers: &impl Routers, turn: u64, id: &str) -> Option<Seen> {
    let response = routers.send(turn, &Request::listing(Method::GET, id, String::new())).await?;
    match response.status {
        200 => Some(Some((response.header("etag")?.to_string(), response.text()))),
        404 => Some(None),
        _ => None,
    }
}

/// Returns a body without a modification time, so that equal values give identical bodies.
fn listing(id: &str, zip: u64, price: u64) -> String {
    let zip = ZIPS[zip as usize % ZIPS.len()];
    format!(r#"{{"ListingKey":"{id}","PostalCode":"{zip}","ListPrice":{price}}}"#)
}

/// What the workloads have done and found.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// The IDs of all listings that may have been written.
    pub ids: BTreeSet<String>,
    /// Successful conditional writes.
    pub increments: u64,
    /// Conditional writes that failed with 412.
    pub refusals: u64,
    /// Writes without a timestamp that a later read confirmed.
    pub in_order: u64,
    /// Listings that were left half-written, and were reported and then replaced.
    pub half_written: u64,
    /// A message for each violation.
    pub violations: Vec<String>,
}

/// The state that the workloads share.
#[derive(Debug)]
pub struct Workloads {
    name: String,
    seed: u64,
    pause_ms: u64,
    stop: AtomicBool,
    /// Orders the beginnings and ends of requests, without any clock.
    moments: AtomicU64,
    counters: Mutex<counters::History>,
    findings: Mutex<Findings>,
}

impl Workloads {
    /// Creates workloads whose IDs start with `name`, and whose clients pause for up to `pause`.
    pub fn new(name: &str, seed: u64, pause: Duration) -> Workloads {
        Workloads {
            name: name.to_string(),
            seed,
            pause_ms: pause.as_millis().max(1) as u64,
            stop: AtomicBool::default(),
            moments: AtomicU64::default(),
            counters: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    /// Sends requests until [`Workloads::stop`] is called.
    pub async fn run(&self, routers: &impl Routers) {
        let counter = |number| counters::run(self, routers, number);
        let others = (sequence::run(self, routers), reloads::run(self, routers));
        let last = reloads::run_last_writes(self, routers);
        tokio::join!(biased; counter(0), counter(1), counter(2), others.0, others.1, last);
    }

    /// Makes [`Workloads::run`] return once its requests have ended.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Performs the final checks, which need a healthy cluster and complete any abandoned write.
    pub async fn check(&self, routers: &impl Routers) -> Findings {
        counters::check(self, routers).await;
        if let Err(violation) = reloads::check(self, routers).await {
            self.findings().violations.push(violation);
        }
        self.findings().clone()
    }

    fn id(&self, suffix: impl std::fmt::Display) -> String {
        let id = format!("{}-{suffix}", self.name);
        self.findings().ids.insert(id.clone());
        id
    }

    fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::SeqCst)
    }

    /// Pauses a client for up to `factor` times the usual limit. Returns whether it should go on.
    async fn pause(&self, rng: &mut Chance, factor: u64) -> bool {
        tokio::time::sleep(Duration::from_millis(1 + rng.below(factor * self.pause_ms))).await;
        !self.stop.load(Ordering::Relaxed)
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        lock(&self.findings)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
