//! A seeded feed leaves the same store whether the ingester sends its messages whole or digest
//! first, also when the router fails between the two steps.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use http_body_util::Full;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{Cluster, http as plain};
use platbook_ingest::Ingester;
use platbook_ingest::config::{IngestConfig, QueueConfig};
use platbook_parser::forward::{FORWARD_PATH, Forwarded, decode_forwarded};
use platbook_protocol::Revision;
use platbook_protocol::backup::{OrderingCursor, OrderingRecord, SavedRegister};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::installation::{client, cluster};
use crate::scripted::{self, Call, Reply, Scripted};

const ZIPS: [&str; 3] = ["98103", "10001", "60601"];
const LISTINGS: usize = 60;
const SEEDS: u64 = 3;
/// Enough repetitions for the ingester to detect a reload.
const WARM_UP: usize = 1_800;
const MESSAGES_PER_SEED: usize = 700;

#[derive(Clone)]
struct Message {
    sent: u64,
    body: String,
}

fn listing(id: &str, version: u64, began: u64) -> Value {
    let mut listing = json!({
        "ListingKey": id,
        "PostalCode": ZIPS[(version / 2) as usize % ZIPS.len()],
        "ListPrice": 100_000 + version,
        // Some versions have no time, and are ordered by their send time alone.
        "ModificationTimestamp": (version % 3 != 2).then_some(began + version),
        "PublicRemarks": "x".repeat(2_100),
    });
    // The ingester validates all of a message with few fields, and only part of the others.
    for number in 0..version % 2 * 12 {
        listing[format!("Rooms{number}")] = json!([{"ListingKey": "other", "ListPrice": "$1"}]);
    }
    listing
}

/// Returns a first load, followed by a reload that is delivered out of order.
fn feed(seed: u64, messages: usize, changed: f64, began: u64) -> Vec<Message> {
    let (mut random, mut versions) = (StdRng::seed_from_u64(seed), [0; LISTINGS]);
    let mut feed = Vec::new();
    for step in 0..LISTINGS + messages {
        let number = if step < LISTINGS { step } else { random.random_range(0..LISTINGS) };
        let id = format!("{seed}-{number}");
        let is_changed = step >= LISTINGS && random.random_bool(changed);
        let kind = is_changed.then(|| random.random_range(0..10));
        versions[number] += u64::from(matches!(kind, Some(0..3)));
        let current = listing(&id, versions[number], began);
        let body = match kind {
            Some(3 | 4) => json!({"op": "delete", "id": id}).to_string(),
            Some(5) => listing(&id, versions[number].saturating_sub(1), began).to_string(),
            Some(6) => format!("{}\n{current}", &current.to_string()[..2_100]),
            Some(7) => current.to_string().replace("ListingKey", "Key"),
            Some(8) => json!({"op": "upsert", "sent": 1, "listing": current}).to_string(),
            Some(9) => json!({"value": [current]}).to_string(),
            _ if step % 7 == 0 => serde_json::to_string_pretty(&current).expect("JSON"),
            _ => current.to_string(),
        };
        let message = Message { sent: began + step as u64, body };
        feed.extend(std::iter::repeat_n(message, 1 + usize::from(random.random_bool(0.05))));
    }
    feed[LISTINGS..].chunks_mut(100).for_each(|window| window.shuffle(&mut random));
    // Half of the deletes arrive after every repetition of their listing.
    feed.sort_by_cached_key(|message| message.body.contains("delete") && random.random_bool(0.5));
    feed
}

/// Serves `messages` as a queue, and counts those that are deleted.
async fn queue(messages: &[Message], deleted: watch::Sender<usize>) -> Scripted {
    let waiting: VecDeque<_> = messages.iter().cloned().enumerate().collect();
    let waiting = Arc::new(Mutex::new(waiting));
    Scripted::start(move |call: Call| {
        let (waiting, deleted) = (waiting.clone(), deleted.clone());
        async move {
            let action = call.headers["x-amz-target"].to_str().expect("text");
            if action.ends_with("DeleteMessageBatch") {
                let request: Value = serde_json::from_slice(&call.body).expect("JSON");
                let entries = request["Entries"].as_array().expect("entries").len();
                deleted.send_modify(|deleted| *deleted += entries);
            }
            if !action.ends_with("ReceiveMessage") {
                return scripted::json(200, json!({"Successful": [], "Failed": []}));
            }
            let next = || waiting.lock().expect("not poisoned").pop_front();
            let delivery = |(number, message): (usize, Message)| {
                json!({
                    "MessageId": number.to_string(),
                    "ReceiptHandle": number.to_string(),
                    "Body": message.body,
                    "Attributes": {"SentTimestamp": message.sent.to_string()},
                })
            };
            match std::iter::from_fn(next).take(10).map(delivery).collect::<Vec<_>>() {
                none if none.is_empty() => std::future::pending().await,
                some => scripted::json(200, json!({"Messages": some})),
            }
        }
    })
    .await
}

/// What a proxy in front of the router has seen and done.
struct Traffic {
    random: StdRng,
    bodies: usize,
    digests: usize,
    rejected_digests: usize,
    /// Whether a digest was rejected, so that the next request probably holds its listing.
    is_between_steps: bool,
    failures: usize,
}

async fn pass_on(router: &str, call: &Call) -> (Value, Reply) {
    let headers = call.headers.iter().filter(|(name, _)| name.as_str().contains('-'));
    let headers = headers.map(|(name, value)| (name.as_str(), value.to_str().expect("text")));
    let headers: Vec<_> = headers.collect();
    let answer = plain::post(router, &call.path, &headers, call.body.clone()).await;
    let answer = answer.expect("the router responds");
    let response = http::Response::builder().status(answer.status);
    (answer.json(), Ok(response.body(Full::new(answer.body)).expect("a response")))
}

/// Passes a request on, or fails before or after the router has applied it.
async fn failing_router(router: String, traffic: Arc<Mutex<Traffic>>, call: Call) -> Reply {
    let killed = || Err(std::io::Error::other("killed"));
    let (fails, is_applied) = {
        let traffic = &mut *traffic.lock().expect("not poisoned");
        let fails =
            std::mem::take(&mut traffic.is_between_steps) && traffic.random.random_bool(0.5);
        traffic.failures += usize::from(fails);
        (fails, traffic.random.random_bool(0.5))
    };
    if fails && !is_applied {
        return killed();
    }
    let (answer, reply) = pass_on(&router, &call).await;
    if call.path == FORWARD_PATH {
        let traffic = &mut *traffic.lock().expect("not poisoned");
        let (_, messages) = decode_forwarded(&call.body).expect("a batch");
        let rejected = answer["rejected"].as_array().expect("a list");
        for (line, message) in (1..).zip(messages) {
            let is_digest = matches!(message, Forwarded::Digest(..));
            let is_rejected = is_digest && rejected.iter().any(|one| one["line"] == line);
            traffic.bodies += usize::from(matches!(message, Forwarded::Body(..)));
            traffic.digests += usize::from(is_digest);
            traffic.rejected_digests += usize::from(is_rejected);
            traffic.is_between_steps |= is_rejected;
        }
    }
    if fails { killed() } else { reply }
}

async fn ingest(messages: &[Message], router: &Scripted) {
    let (counter, mut deleted) = watch::channel(0);
    let queue = queue(messages, counter).await;
    let queue_url = format!("{}/000000000000/listings", queue.url);
    let config = IngestConfig {
        router: router.url.clone(),
        queue: QueueConfig { queue_url, endpoint_url: None, no_sign_request: true },
        consumers: 2,
        // Few messages are in flight, so that each form is chosen from recent responses.
        held_messages_max: 100,
        listen: "127.0.0.1:0".parse().expect("an address"),
        ..IngestConfig::default()
    };
    let stop = CancellationToken::new();
    let running =
        tokio::spawn(Ingester::bind(config, None).await.expect("binds").run(stop.clone()));
    deleted.wait_for(|deleted| *deleted >= messages.len()).await.expect("the queue is running");
    stop.cancel();
    running.await.expect("no panic").expect("no failure");
}

/// Returns the rows, the registers without their revisions, and the quarantine.
async fn contents(cluster: &Cluster) -> BTreeMap<String, String> {
    let (client, mut contents) = (client(cluster), BTreeMap::new());
    for zip in ZIPS {
        for listing in client.zip(zip).collect().await.expect("a response") {
            let listing: Value = listing.json().expect("JSON");
            contents.insert(format!("row {zip} {}", listing["ListingKey"]), listing.to_string());
        }
    }
    let mut cursors = vec![OrderingCursor::start(0, u16::MAX)];
    while let Some(cursor) = cursors.pop() {
        let page = client.admin().export_ordering(&cursor).await.expect("a page").page;
        cursors.extend(page.remainder.into_iter().chain(page.has_more.then_some(page.next)));
        for record in page.records {
            match record {
                OrderingRecord::Register { id, state: Some(state), .. } => {
                    let state = SavedRegister { revision: Revision(0), ..state };
                    contents.insert(format!("register {id}"), format!("{state:?}"));
                }
                OrderingRecord::Quarantine { id, message: Some(saved), .. } => {
                    let reason = format!("{} {}", saved.0.code, saved.0.detail);
                    contents.insert(format!("quarantine {id}"), reason);
                }
                _ => {}
            }
        }
    }
    contents
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_is_the_same_whether_messages_arrive_whole_or_digest_first() {
    let began = now_ms() - 60_000;
    let mut messages = feed(0, WARM_UP, 0.0, began);
    messages.extend((1..=SEEDS).flat_map(|seed| feed(seed, MESSAGES_PER_SEED, 0.1, began)));
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (whole, digested) = tokio::join!(cluster(dirs[0].path()), cluster(dirs[1].path()));

    // A router of an earlier release has no route for the other forms.
    let address = whole.router_address.clone();
    let earlier = Scripted::start(move |call: Call| {
        let address = address.clone();
        async move {
            match call.path.as_str() {
                FORWARD_PATH => scripted::problem(404, "not_found"),
                _ => pass_on(&address, &call).await.1,
            }
        }
    });
    let traffic = Arc::new(Mutex::new(Traffic {
        random: StdRng::seed_from_u64(1),
        bodies: 0,
        digests: 0,
        rejected_digests: 0,
        is_between_steps: false,
        failures: 0,
    }));
    let (address, shared) = (digested.router_address.clone(), traffic.clone());
    let failing =
        Scripted::start(move |call| failing_router(address.clone(), shared.clone(), call));
    let (earlier, failing) = tokio::join!(earlier, failing);
    tokio::join!(ingest(&messages, &earlier), ingest(&messages, &failing));

    assert!(earlier.calls().iter().any(|call| call.path == FORWARD_PATH));
    let Traffic { bodies, digests, rejected_digests, failures, .. } =
        *traffic.lock().expect("not poisoned");
    assert!(
        bodies > 500 && digests > 500 && rejected_digests > 20 && failures > 2,
        "{bodies} bodies, {digests} digests, {rejected_digests} rejected, {failures} failures"
    );
    let (expected, found) = (contents(&whole).await, contents(&digested).await);
    let count = |kind: &str| expected.keys().filter(|key| key.starts_with(kind)).count();
    assert_eq!(count("register"), LISTINGS * (SEEDS as usize + 1));
    assert!(count("row") > 0 && count("row") < count("register") && count("quarantine") > 20);
    for key in expected.keys().chain(found.keys()) {
        assert_eq!(found.get(key), expected.get(key), "{key}");
    }
}
