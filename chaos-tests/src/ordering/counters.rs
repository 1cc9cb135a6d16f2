//! Clients that increment one listing with conditional writes. Each increment also moves it.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use serde_json::Value;

use super::{Outcome, Request, Routers, Workloads, listing, lock, read};
use crate::operator::{Chance, now_ms};

/// A successful read. An absent listing has no entity tag and the value 0.
#[derive(Clone, Debug)]
struct Read {
    began: u64,
    etag: Option<String>,
    value: u64,
}

/// An attempt to replace what was read.
#[derive(Clone, Debug)]
struct Increment {
    from: Read,
    ended: u64,
    outcome: Outcome,
}

/// The requests of all clients.
#[derive(Debug, Default)]
pub(super) struct History {
    reads: Vec<Read>,
    increments: Vec<Increment>,
}

pub(super) async fn run(shared: &Workloads, routers: &impl Routers, client: u64) {
    let (id, mut rng) =
        (shared.id("counter"), Chance::new(shared.seed, &format!("counter {client}")));
    while shared.pause(&mut rng, 2).await {
        let Some(from) = observe(shared, routers, client, &id).await else { continue };
        // Rivals are likelier to hold the same entity tag after a pause.
        shared.pause(&mut rng, 1).await;
        // Most values keep the ZIP, so that writes within one shard occur too.
        let body = listing(&id, from.value / 3, from.value + 1);
        let mut request = Request::listing(Method::PUT, &id, body).expecting(from.etag.as_deref());
        let may_retry = rng.below(2) == 0;
        if may_retry {
            // Whole seconds make the send times of rivals equal too.
            let (sent, write_id) = (now_ms() / 1_000 * 1_000, shared.moment());
            request = request.with("platbook-sent", sent).with("platbook-write-id", write_id);
        }
        let mut outcome = Outcome::of(routers.send(client, &request).await);
        if may_retry && outcome == Outcome::Unknown {
            let retried = Outcome::of(routers.send(client + 1, &request).await);
            outcome = if retried == Outcome::Done { retried } else { outcome };
        }
        lock(&shared.counters).increments.push(Increment { from, ended: shared.moment(), outcome });
        if outcome == Outcome::ConditionFailed {
            observe(shared, routers, client + 1, &id).await;
        }
    }
}

/// Reads the counter and records the result.
async fn observe(shared: &Workloads, routers: &impl Routers, turn: u64, id: &str) -> Option<Read> {
    let began = shared.moment();
    let (etag, body) = read(routers, turn, id).await?.unzip();
    let price = |body: String| serde_json::from_str::<Value>(&body).ok()?["ListPrice"].as_u64();
    let observed = Read { began, etag, value: body.and_then(price).unwrap_or(0) };
    lock(&shared.counters).reads.push(observed.clone());
    Some(observed)
}

pub(super) async fn check(shared: &Workloads, routers: &impl Routers) {
    observe(shared, routers, 0, &shared.id("counter")).await;
    let (history, mut findings) = (lock(&shared.counters), shared.findings());
    let count = |outcome| history.increments.iter().filter(|one| one.outcome == outcome).count();
    findings.increments = count(Outcome::Done) as u64;
    findings.refusals = count(Outcome::ConditionFailed) as u64;
    findings.violations.extend(history.violations());
}

impl History {
    fn violations(&self) -> Vec<String> {
        let mut last_seen: BTreeMap<&Option<String>, &Read> = BTreeMap::new();
        for read in &self.reads {
            let last = last_seen.entry(&read.etag).or_insert(read);
            *last = if read.began > last.began { read } else { last };
        }
        let mut succeeded = BTreeSet::new();
        let mut violations = Vec::new();
        for Increment { from: Read { etag, value, .. }, ended, outcome } in &self.increments {
            let is_seen_later = last_seen.get(etag).is_some_and(|read| read.began > *ended);
            let what = match outcome {
                Outcome::Done if !succeeded.insert(value) => "succeeded twice",
                Outcome::Done if is_seen_later => "succeeded, but a later read missed it",
                Outcome::ConditionFailed if is_seen_later => {
                    "failed, but a later read returned the entity tag that it had expected"
                }
                _ => continue,
            };
            violations.push(format!("the increment from {value} ({etag:?}) {what}"));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_increments_and_early_refusals_are_found() {
        let read = |began| Read { began, etag: Some("\"7\"".to_string()), value: 3 };
        let violations = |last_read, outcomes: &[Outcome]| {
            let increment = |&outcome| Increment { from: read(0), ended: 5, outcome };
            let increments = outcomes.iter().map(increment).collect();
            History { reads: vec![read(last_read), read(0)], increments }.violations().len()
        };
        assert_eq!(violations(4, &[Outcome::Done, Outcome::ConditionFailed, Outcome::Unknown]), 0);
        assert_eq!(violations(4, &[Outcome::Done, Outcome::Done]), 1);
        assert_eq!(violations(6, &[Outcome::Done, Outcome::ConditionFailed]), 2);
        assert_eq!(violations(6, &[Outcome::Refused, Outcome::Unknown]), 0);
    }
}
