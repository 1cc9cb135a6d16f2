//! A queue that delivers in any order and more than once, and an ingester that crashes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use platbook_chaos_tests::operator::oracle::{self, Expected};
use platbook_chaos_tests::operator::{Chance, timestamp};
use platbook_parser::forward::{
    FORWARD_PATH, Forwarded, ListingDigest, QueueOrder, encode_forwarded,
};
use platbook_parser::{Parsed, Parser};
use platbook_protocol::TimeMs;
use serde_json::json;
use tokio::time::sleep;

use super::Phase;
use crate::http::Http;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::world;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const DEADLINE_MS: &str = "3000";
/// The visibility timeout, after which an undeleted message is redelivered.
const VISIBLE_AFTER_MS: u64 = 2_000;
/// Probability, per mille, that a deleted message is redelivered.
const REDELIVERY_PER_MILLE: u64 = 100;
/// Probability, per mille, that the ingester crashes during a batch and loses its state.
const CRASH_PER_MILLE: u64 = 30;
/// Probability, per mille, that a batch is first sent as digests and unread bodies.
const FORWARD_PER_MILLE: u64 = 500;
/// The error of the provider's clock in a few messages, which exceeds the allowed skew.
const PROVIDER_ERROR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
/// The longest time between a modification and its publication.
const BACKLOG_MS: u64 = 60_000;
const FIRST_ZIP: u64 = 70_000;
const ZIPS: u64 = 5;

/// The simulated queue and a record of every message sent to it.
pub(crate) struct Feed {
    recorder: Recorder,
    /// The time at which each queued message becomes visible.
    queue: RefCell<BTreeMap<usize, u64>>,
    /// Each message's JSON, without the closing brace, and its send time.
    messages: RefCell<Vec<(String, u64)>>,
    to_send: Cell<u64>,
    listings: u64,
}

impl Feed {
    pub(crate) fn new(plan: &Plan, recorder: Recorder) -> Rc<Feed> {
        Rc::new(Feed {
            recorder,
            queue: RefCell::default(),
            messages: RefCell::default(),
            to_send: Cell::new(plan.messages),
            listings: plan.feed_listings,
        })
    }

    /// Returns whether every message has been sent, received and deleted.
    pub(crate) fn is_drained(&self) -> bool {
        self.to_send.get() == 0 && self.queue.borrow().is_empty()
    }

    /// Returns the number of unsent and of queued messages, for timeout errors.
    pub(crate) fn left(&self) -> (u64, usize) {
        (self.to_send.get(), self.queue.borrow().len())
    }

    /// Returns the ZIPs that the feed writes to.
    pub(crate) fn zips(&self) -> Vec<String> {
        (0..ZIPS).map(|at| (FIRST_ZIP + at).to_string()).collect()
    }

    /// The expected content of the store.
    pub(crate) fn expected(&self) -> Expected {
        self.expected_of(&Vec::from_iter(0..self.messages.borrow().len()))
    }

    /// Returns each message and its send time, in the order of sending.
    pub(crate) fn sent(&self) -> Vec<(String, u64)> {
        self.messages.borrow().iter().map(|(body, sent)| (format!("{body}}}"), *sent)).collect()
    }

    /// The content of a store that has received only these messages.
    pub(crate) fn expected_of(&self, numbers: &[usize]) -> Expected {
        let line = |number: &usize| {
            let (body, sent) = &self.messages.borrow()[*number];
            let body = format!("{body}}}");
            json!({"message_id": number.to_string(), "sent": sent, "body": body}).to_string()
        };
        let lines: Vec<String> = numbers.iter().map(line).collect();
        oracle::expected(&lines.join("\n")).expect("the feed has no two bodies at one time")
    }

    fn send(&self, rng: &mut Chance) {
        let now = world::now_ms();
        let mut messages = self.messages.borrow_mut();
        let last_sent = messages.last().map(|(_, sent)| *sent);
        let mut sent = (world::BEGINS_MS + now).max(last_sent.map_or(0, |sent| sent + 1));
        let id = format!("feed-{}", rng.below(self.listings));
        let body = match rng.below(10) {
            0 | 1 => {
                // A delete that ties with an upsert wins.
                sent = last_sent.filter(|_| rng.below(3) == 0).unwrap_or(sent);
                format!("{{\"op\":\"delete\",\"id\":\"{id}\"")
            }
            // The provider publishes an earlier message again, with a new send time.
            2 if !messages.is_empty() => {
                messages[rng.below(messages.len() as u64) as usize].0.clone()
            }
            _ => {
                let zip = FIRST_ZIP + rng.below(ZIPS);
                let modified = match rng.below(20) {
                    0 => Some(sent + PROVIDER_ERROR_MS),
                    1 => Some(sent - PROVIDER_ERROR_MS),
                    2 | 3 => None,
                    // The provider publishes a backlog, in any order.
                    4..=7 => Some(sent - rng.below(BACKLOG_MS)),
                    _ => Some(sent - rng.below(2_000)),
                };
                let listing = json!({
                    "ListingKey": id,
                    "PostalCode": zip.to_string(),
                    "ModificationTimestamp": modified.map(timestamp),
                    "ListPrice": messages.len(),
                });
                format!("{{\"op\":\"upsert\",\"listing\":{listing}")
            }
        };
        self.queue.borrow_mut().insert(messages.len(), now + rng.below(3_000));
        messages.push((body, sent));
        self.to_send.set(self.to_send.get() - 1);
    }

    /// Receives up to `most` visible messages in random order.
    fn receive(&self, rng: &mut Chance, most: u64) -> Vec<usize> {
        let now = world::now_ms();
        let mut queue = self.queue.borrow_mut();
        let mut visible: Vec<usize> =
            queue.iter().filter(|(_, from)| **from <= now).map(|(number, _)| *number).collect();
        let mut taken = Vec::new();
        while !visible.is_empty() && (taken.len() as u64) < most {
            let number = visible.swap_remove(rng.below(visible.len() as u64) as usize);
            queue.insert(number, now + VISIBLE_AFTER_MS);
            taken.push(number);
        }
        taken
    }

    fn delete(&self, rng: &mut Chance, number: usize) {
        // A standard queue may deliver a deleted message again.
        if !rng.happens(REDELIVERY_PER_MILLE) {
            self.queue.borrow_mut().remove(&number);
        }
    }
}

/// Simulates the MLS provider, which sends messages throughout the run.
pub(crate) async fn send(feed: Rc<Feed>, plan: Plan) {
    let mut rng = Chance::new(plan.seed, "operator");
    let pause = (plan.fault_phase_ms / plan.messages).max(1);
    while feed.to_send.get() > 0 {
        sleep(plan.lull_after(turmoil::sim_elapsed().unwrap_or_default())).await;
        feed.send(&mut rng);
        sleep(Duration::from_millis(1 + rng.below(2 * pause))).await;
    }
}

/// Runs one ingester until the workload finishes.
pub(crate) async fn ingest(feed: Rc<Feed>, phase: Phase, plan: Plan, number: u64, router: String) {
    let mut rng = Chance::new(plan.seed, &format!("ingester {number}"));
    let mut http = Http::to(router);
    while !phase.is_finished() {
        let mut batch = feed.receive(&mut rng, plan.batch_max);
        if batch.is_empty() {
            sleep(Duration::from_millis(20)).await;
            continue;
        }
        if rng.happens(CRASH_PER_MILLE) {
            feed.recorder.reached("ingester died");
            http = Http::to(format!("router{}:8080", 1 + rng.below(plan.routers)));
            continue;
        }
        let mut done = Vec::new();
        if rng.happens(FORWARD_PER_MILLE) {
            done = forward(&feed, &mut http, &mut rng, &batch).await;
            batch.retain(|number| !done.contains(number));
        }
        if !batch.is_empty() {
            done.extend(post(&feed, &mut http, "/v1/listings", lines(&feed, &batch), &batch).await);
        }
        done.iter().for_each(|number| feed.delete(&mut rng, *number));
        if done.is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

fn lines(feed: &Feed, batch: &[usize]) -> Vec<u8> {
    let line = |number: &usize| {
        let (body, sent) = &feed.messages.borrow()[*number];
        format!("{body},\"sent\":{sent}}}\n")
    };
    batch.iter().map(line).collect::<String>().into()
}

/// Sends most upserts as digests and the other messages unread. Returns those that the store
/// acknowledged.
async fn forward(feed: &Feed, http: &mut Http, rng: &mut Chance, batch: &[usize]) -> Vec<usize> {
    let message = |number: &usize| {
        let (body, sent) = &feed.messages.borrow()[*number];
        (format!("{body}}}"), QueueOrder { sent: TimeMs(*sent), sequence: None })
    };
    let (parser, messages) = (Parser::default(), batch.iter().map(message).collect::<Vec<_>>());
    let forms = messages.iter().map(|(body, order)| match parser.message(body.as_bytes()) {
        Ok(Parsed::Upsert(listing)) if rng.below(4) > 0 => {
            Forwarded::Digest(*order, ListingDigest::of(&listing))
        }
        _ => Forwarded::Body(*order, body.as_bytes()),
    });
    let forms: Vec<Forwarded<'_>> = forms.collect();
    let body = encode_forwarded(parser.fingerprint(), forms.clone(), 0);
    let done = post(feed, http, FORWARD_PATH, body, batch).await;
    for (number, form) in batch.iter().zip(forms) {
        if done.contains(number) && matches!(form, Forwarded::Digest(..)) {
            feed.recorder.reached("digest acknowledged");
        }
    }
    done
}

/// Sends a batch and returns the messages that the store acknowledged.
async fn post(
    feed: &Feed,
    http: &mut Http,
    path: &str,
    body: Vec<u8>,
    batch: &[usize],
) -> Vec<usize> {
    let is_binary = path == FORWARD_PATH;
    let headers = [
        (
            "content-type",
            if is_binary { "application/octet-stream" } else { "application/x-ndjson" },
        ),
        ("platbook-resend", "promised"),
        ("x-deadline-ms", DEADLINE_MS),
    ];
    let Ok(response) = http.call(Method::POST, path, &headers, body, REQUEST_TIMEOUT).await else {
        return Vec::new();
    };
    let said = response.json();
    if response.status != 200 {
        let (client, what) = ("ingester".to_string(), format!("{} {said}", response.status));
        feed.recorder.take(&TraceEvent::Answered { client, what });
        return Vec::new();
    }
    let lines = |name: &str| said[name].as_array().cloned().unwrap_or_default();
    let busy: Vec<u64> = lines("busy").iter().filter_map(|line| line.as_u64()).collect();
    let rejected: Vec<u64> =
        lines("rejected").iter().filter_map(|entry| entry["line"].as_u64()).collect();
    let is_done = |at: &usize| {
        let line = *at as u64 + 1;
        !busy.contains(&line) && !rejected.contains(&line)
    };
    let done: Vec<usize> = (0..batch.len()).filter(is_done).map(|at| batch[at]).collect();
    let (client, what) =
        ("ingester".to_string(), format!("{} of {} done", done.len(), batch.len()));
    feed.recorder.take(&TraceEvent::Answered { client, what });
    done
}
