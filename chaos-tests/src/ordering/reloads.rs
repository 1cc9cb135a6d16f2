//! A loader that promises to resend its messages and never does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use super::{Outcome, Request, Routers, Workloads, listing, read};
use crate::operator::{Chance, now_ms};

const LISTINGS: u64 = 6;
/// Unchanged listings per request. A request must fit in a record of the simulator's small log.
const RELOAD_LINES: usize = 100;
/// Enough such requests to make a router send digests first.
const RELOAD_REQUESTS: usize = 8;
/// The share of requests, per mille, that are such a reload.
const RELOAD_PER_MILLE: u64 = 30;
/// Bounds the deadline of an abandoned request, which should pass between two of its steps.
const ABANDONED_MS_MAX: u64 = 80;
/// The number of times that new listings get a last write, and the listings each time.
const LAST_WRITES: u64 = 12;
const LAST_LISTINGS: u64 = 2;
const POLL: Duration = Duration::from_millis(500);
const POLLS_MAX: u32 = 80;

fn ids(shared: &Workloads) -> Vec<String> {
    (0..LISTINGS).map(|at| shared.id(format!("copy-{at}"))).collect()
}

fn line(sent: u64, listing: &str) -> String {
    format!("{{\"op\":\"upsert\",\"sent\":{sent},\"listing\":{listing}}}\n")
}

fn bulk(body: String) -> Request {
    Request::new(Method::POST, "/v1/listings".to_string(), body).with("platbook-resend", "promised")
}

fn last_ids(shared: &Workloads, turn: u64) -> impl Iterator<Item = String> {
    (0..LAST_LISTINGS).map(move |at| shared.id(format!("last-{turn}-{at}")))
}

/// Creates listings whose last write moves them away and back, or is abandoned. The listings of
/// [`run`] rarely show the damage of such a write, because the next one repairs it.
pub(super) async fn run_last_writes(shared: &Workloads, routers: &impl Routers) {
    let mut rng = Chance::new(shared.seed, "last writes");
    for turn in 0..LAST_WRITES {
        if !shared.pause(&mut rng, 5).await {
            return;
        }
        let sent = now_ms();
        let lines = |step: u64, zip: u64, price: u64| -> String {
            last_ids(shared, turn).map(|id| line(sent + step, &listing(&id, zip, price))).collect()
        };
        let started = tokio::time::Instant::now();
        routers.send(turn, &bulk(lines(0, turn, 0))).await;
        let request = if turn % 3 == 0 {
            bulk(lines(1, turn + 1, 0) + &lines(2, turn, 0))
        } else {
            // A deadline within the duration of a whole write passes between two of its steps.
            let write_ms = (started.elapsed().as_millis() as u64).clamp(1, ABANDONED_MS_MAX);
            bulk(lines(1, turn, 1)).with("x-deadline-ms", 1 + rng.below(write_ms))
        };
        routers.send(turn, &request).await;
    }
}

pub(super) async fn run(shared: &Workloads, routers: &impl Routers) {
    let (ids, mut rng) = (ids(shared), Chance::new(shared.seed, "reloads"));
    let (mut prices, mut sent) = ([0; LISTINGS as usize], 0);
    while shared.pause(&mut rng, 5).await {
        sent = now_ms().max(sent + 2);
        let mut body = String::new();
        // Some listings are left out, so that a write stays abandoned for several requests.
        let changing = rng.below(LISTINGS) as usize;
        for (at, id) in ids.iter().enumerate().take(changing + 1) {
            let home = at as u64;
            match rng.below(2) {
                0 => prices[at] += 1,
                _ => body.push_str(&line(sent, &listing(id, home + 1, prices[at]))),
            }
            body.push_str(&line(sent + 1, &listing(id, home, prices[at])));
        }
        let (mut request, router) = (bulk(body), rng.below(2));
        if rng.happens(RELOAD_PER_MILLE) {
            request.body = line(sent, &listing(&shared.id("unchanged"), 0, 0));
            request.body = request.body.repeat(RELOAD_LINES);
            for _ in 1..RELOAD_REQUESTS {
                routers.send(router, &request).await;
            }
        } else if rng.below(2) == 0 {
            request = request.with("x-deadline-ms", 1 + rng.below(ABANDONED_MS_MAX));
        }
        routers.send(router, &request).await;
    }
}

/// Checks that every half-written listing is reported, and that each listing accepts a write with
/// the entity tag that a read returns.
pub(super) async fn check(shared: &Workloads, routers: &impl Routers) -> Result<(), String> {
    let mut ids = ids(shared);
    ids.push(shared.id("unchanged"));
    let rewritten = ids.clone();
    ids.extend((0..LAST_WRITES).flat_map(|turn| last_ids(shared, turn)));
    let half_written = reported(routers, &ids).await?;
    shared.findings().half_written = half_written.len() as u64;
    // The other last writes stay as they are, for the comparison with the change stream.
    for id in ids.iter().filter(|id| rewritten.contains(id) || half_written.contains(*id)) {
        replace(routers, id).await?;
    }
    match reported(routers, &ids).await? {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?} are half-written after a successful write")),
    }
}

/// Waits until the listings that block older messages are exactly the suspects, apart from those
/// that a wrong clock has made.
async fn reported(routers: &impl Routers, ids: &[String]) -> Result<BTreeSet<String>, String> {
    let mut last = (None, None);
    for _ in 0..POLLS_MAX {
        last = (blocked(routers, ids).await, suspects(routers, ids).await);
        match last {
            (Some(blocked), Some(suspects)) if are_reported(&blocked, &suspects) => {
                return Ok(blocked);
            }
            _ => tokio::time::sleep(POLL).await,
        }
    }
    Err(format!("the half-written listings are {:?}, but the suspects are {:?}", last.0, last.1))
}

fn are_reported(blocked: &BTreeSet<String>, reasons: &BTreeMap<String, String>) -> bool {
    blocked.iter().all(|id| reasons.contains_key(id))
        && reasons.iter().all(|(id, reason)| blocked.contains(id) || reason == "modified_ahead")
}

/// Returns the listings for which a message that is older than all others is `busy`.
async fn blocked(routers: &impl Routers, ids: &[String]) -> Option<BTreeSet<String>> {
    let yesterday = now_ms() - 24 * 60 * 60 * 1_000;
    let body = ids.iter().map(|id| line(yesterday, &listing(id, 0, u64::from(u32::MAX)))).collect();
    let said = routers.send(0, &bulk(body)).await?.json();
    said["rejected"].as_array().filter(|rejected| rejected.is_empty())?;
    let id_at = |line: &Value| ids.get(line.as_u64()? as usize - 1).cloned();
    said["busy"].as_array()?.iter().map(id_at).collect()
}

/// Returns the reason of each suspect among `ids`.
async fn suspects(routers: &impl Routers, ids: &[String]) -> Option<BTreeMap<String, String>> {
    #[derive(Deserialize)]
    struct Suspect {
        id: String,
        reason: String,
    }
    let request = Request::new(Method::GET, "/v1/suspects?limit=1000".to_string(), String::new());
    let text = routers.send(0, &request).await.filter(|response| response.status == 200)?.text();
    let all: Vec<Suspect> = serde_json::from_str(&text).ok()?;
    Some(all.into_iter().filter(|one| ids.contains(&one.id)).map(|it| (it.id, it.reason)).collect())
}

async fn replace(routers: &impl Routers, id: &str) -> Result<(), String> {
    let mut refused = None;
    for attempt in 0..POLLS_MAX {
        if let Some(seen) = read(routers, 0, id).await {
            let etag = seen.map(|(etag, _)| etag);
            if refused.as_ref() == Some(&etag) {
                return Err(format!("{id} refuses its own entity tag, {etag:?}"));
            }
            let body = listing(id, 0, 1_000_000_000 + u64::from(attempt));
            let request = Request::listing(Method::PUT, id, body).expecting(etag.as_deref());
            match Outcome::of(routers.send(0, &request).await) {
                Outcome::Done => return Ok(()),
                Outcome::ConditionFailed => refused = Some(etag),
                Outcome::Refused | Outcome::Unknown => {}
            }
        }
        tokio::time::sleep(POLL).await;
    }
    Err(format!("{id} accepts no conditional write"))
}
