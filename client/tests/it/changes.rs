//! The change stream over real connections: where it resumes after one ends, and when it stops.

use crate::scripted::{Call, Reply, Scripted, json, problem};
use bytes::Bytes;
use http_body_util::Full;
use platbook_client::changes::{ChangeOp, Filter, Mirror, Start};
use platbook_client::{Changes, Client, Error, Event, ListingId};
use platbook_protocol::frame::{Compressor, Dictionary};
use platbook_protocol::map::ClusterId;
use platbook_protocol::records::{MEDIA_TYPE, Record, RecordChange, RecordOp, RecordReason};
use platbook_protocol::token::{Position, Token as Vector};
use platbook_protocol::{Revision, Seq, ShardId, TimeMs};
use serde_json::json as value;

/// Returns a token at change `seq` of the only shard.
fn follow(seq: u64) -> String {
    encode(Position::Follow { seq: Seq(seq) })
}

fn state(seq: u64) -> String {
    encode(Position::State { seq: Seq(seq), cursor: Vec::new() })
}

fn encode(position: Position) -> String {
    let shards = [(ShardId(1), position)].into();
    let vector = Vector { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards };
    vector.encode().expect("is short")
}

/// A change; each listing is in a different ZIP.
fn upsert(seq: u64, id: &str) -> String {
    event(seq, "feed", id)
}

/// Returns a snapshot row.
fn row(seq: u64, id: &str) -> String {
    event(seq, "state", id)
}

fn event(seq: u64, reason: &str, id: &str) -> String {
    let (zip, listing) = (format!("981{seq:02}"), value!({"ListPrice": 1}));
    let seq = seq.to_string();
    let line = value!({"shard": 1, "seq": seq, "prev": "0", "op": "upsert", "reason": reason,
        "id": id, "zip": zip, "revision": seq, "at": 7, "listing": listing});
    format!("{line}\n")
}

fn control(name: &str, token: &str) -> String {
    format!("{}\n", value!({"control": name, "token": token}))
}

fn body(text: String) -> Reply {
    Ok(http::Response::new(Full::from(Bytes::from(text))))
}

/// Returns the resume position of a request.
fn from(call: &Call) -> String {
    let from = call.path.split("from=").nth(1).unwrap_or_default();
    from.split('&').next().unwrap_or_default().to_string()
}

async fn ids(changes: &mut Changes, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    while ids.len() < count {
        match changes.try_next().await.expect("no final error") {
            Some(Event::Change(change)) => ids.push(change.id.to_string()),
            Some(_) => {}
            None => panic!("it ended after {ids:?}"),
        }
    }
    ids
}

fn client(router: &Scripted) -> Client {
    Client::new(&router.url).expect("a valid url")
}

#[tokio::test]
async fn the_stream_resumes_at_the_next_change_after_a_disconnect() {
    let router = Scripted::start(|call| async move {
        match call.number {
            1 => {
                body(control("resolved", &follow(1)) + &upsert(2, "b") + &upsert(3, "c") + "{\"sh")
            }
            2 => problem(503, "shard_unavailable"),
            3 => Err(std::io::Error::other("cut")),
            4 => body(String::new()),
            // The stream restarts before the position, and the client must drop the duplicates.
            5 => body(upsert(3, "c") + &upsert(4, "d")),
            _ => body(upsert(5, "e")),
        }
    })
    .await;
    let filter = Filter::new().zip("98103").status("Active");
    let changes = client(&router).changes().from(Start::Now).filter(filter).follow();
    let mut changes = changes.expect("valid");
    assert_eq!(changes.token(), None);
    assert_eq!(ids(&mut changes, 4).await, ["b", "c", "d", "e"]);
    assert_eq!(changes.token().expect("stands").as_str(), follow(5));
    let asked: Vec<String> = router.calls().iter().map(from).collect();
    let (second, third) = (follow(3), follow(4));
    assert_eq!(asked, ["now", &second, &second, &second, &second, &third]);
    let path = &router.calls()[0].path;
    assert!(path.contains("zip=98103&status=Active") && path.contains("mode=state"), "{path}");
}

#[tokio::test]
async fn after_a_resync_a_mirror_drops_listings_that_no_longer_exist() {
    let gone = || {
        let resync = state(9);
        json(410, value!({"status": 410, "code": "token_too_old", "detail": "d", "resync": resync}))
    };
    let router = Scripted::start(move |call| async move {
        if from(&call) != state(9) {
            return gone();
        }
        let begin = control("resync-begin", &state(9));
        body(begin + &row(8, "kept") + &control("state-end", &follow(9)) + &upsert(10, "new"))
    })
    .await;
    let old = follow(2);
    let mut mirror = Mirror::new();
    let state_with = |id: &str| {
        let line = upsert(1, id);
        body(control("resolved", &follow(0)) + &line + &upsert(2, "dropped"))
    };
    // Load the state that the consumer had before it fell behind.
    let before = Scripted::start(move |_| {
        let reply = state_with("kept");
        async move { reply }
    })
    .await;
    let mut changes = client(&before).changes().follow().expect("valid");
    while mirror.len() < 2 {
        let event = changes.try_next().await.expect("no final error").expect("the stream is live");
        mirror.apply(&event, |_| "old");
    }
    let token = platbook_client::Token::from(old);
    let mut changes = client(&router).changes().from(&token).follow().expect("valid");
    let new = ListingId::try_new("new").expect("an id");
    while mirror.get(&new).is_none() {
        let event = changes.try_next().await.expect("no final error").expect("the stream is live");
        mirror.apply(&event, |_| "new");
    }
    let mut left: Vec<(&str, &str)> =
        mirror.iter().map(|(id, _, value)| (id.as_str(), *value)).collect();
    left.sort_unstable();
    assert_eq!(left, [("kept", "new"), ("new", "new")]);

    let history = client(&router).changes().from(&token).history().follow();
    let error = history.expect("valid").try_next().await.expect_err("history has a hole");
    assert!(error.problem().is_some_and(|problem| problem.code == "token_too_old"), "{error}");
}

#[tokio::test]
async fn a_permanent_error_ends_the_stream() {
    let router = Scripted::start(|_| async { problem(400, "bad_token") }).await;
    let token = platbook_client::Token::from("damaged");
    let mut changes = client(&router).changes().from(token).follow().expect("valid");
    let error = changes.try_next().await.expect_err("is refused");
    assert!(matches!(error, Error::Refused(_)), "{error}");
    assert_eq!(changes.try_next().await.expect("is over"), None);
    assert_eq!(router.calls().len(), 1);
    let wrong = client(&router).changes().filter(Filter::new().zip("9810")).follow();
    assert!(wrong.is_err(), "no ZIP");
}

#[tokio::test]
async fn a_persistent_gap_is_an_error() {
    let router = Scripted::start(|call| async move {
        match call.number {
            1 => body(control("resolved", &follow(1)) + &upsert(2, "b") + &upsert(4, "d")),
            _ => body(upsert(4, "d")),
        }
    })
    .await;
    let mut changes = client(&router).changes().follow().expect("valid");
    assert_eq!(ids(&mut changes, 1).await, ["b"]);
    let error = changes.try_next().await.expect_err("change 3 never comes");
    let message = platbook_client::error::chain(&error);
    assert!(message.contains("change 4 follows 2"), "{message}");
    assert_eq!(changes.token().expect("stands").as_str(), follow(2));
    let asked: Vec<String> = router.calls().iter().skip(1).map(from).collect();
    assert!(asked.len() >= 2 && asked.iter().all(|from| *from == follow(2)), "{asked:?}");
}

#[tokio::test]
async fn a_reader_that_gives_up_gets_the_last_error() {
    let router = Scripted::start(|_| async { problem(503, "not_ready") }).await;
    let timeout = std::time::Duration::from_millis(200);
    let changes = client(&router).changes().give_up_after(timeout).follow();
    let error = changes.expect("valid").try_next().await.expect_err("no router is ready");
    assert!(matches!(error, Error::Unavailable { .. }) && error.retryable(), "{error}");
}

#[tokio::test]
async fn stalled_streams_do_not_block_other_calls() {
    let router = Scripted::start(|call| async move {
        match call.path.starts_with("/v1/changes") {
            false => problem(404, "listing_not_found"),
            // This exceeds the HTTP/2 flow control window of one stream.
            true => {
                let line =
                    format!("{{\"control\":\"x\",\"padding\":\"{}\"}}\n", "x".repeat(1 << 20));
                body(upsert(1, "a") + &line.repeat(6))
            }
        }
    })
    .await;
    let timeout = std::time::Duration::from_secs(5);
    let client = client(&router).with_deadline(timeout);
    let mut stalled = Vec::new();
    for _ in 0..6 {
        let mut changes = client.changes().follow().expect("valid");
        let first = tokio::time::timeout(timeout, ids(&mut changes, 1)).await;
        assert_eq!(first.expect("it is not held up by the others"), ["a"]);
        stalled.push(changes);
    }
    assert_eq!(client.get("a").await.expect("is answered in time"), None);
    assert_eq!(stalled.len(), 6);
}

#[tokio::test]
async fn until_now_ends_the_stream_after_the_last_change_and_not_before() {
    let router = Scripted::start(|call| async move {
        match call.number {
            // A router that shuts down also ends its response, but without an `end` line.
            1 => body(control("resolved", &follow(1)) + &upsert(2, "b")),
            _ => body(upsert(3, "c") + &control("end", &follow(3))),
        }
    })
    .await;
    let changes = client(&router).changes().filter(Filter::new().upserts()).until_now().follow();
    let (mut changes, mut events) = (changes.expect("valid"), Vec::new());
    while let Some(event) = changes.try_next().await.expect("no final error") {
        if let Event::Change(change) = event {
            events.push(change.id.to_string());
        }
    }
    assert_eq!(events, ["b", "c"]);
    assert_eq!(changes.token().expect("stands").as_str(), follow(3));
    let path = &router.calls()[0].path;
    assert!(path.contains("live=false") && path.contains("op=upsert"), "{path}");
}

/// Encodes changes in one ZIP as binary records, using two dictionaries.
fn records(changes: u64) -> Vec<u8> {
    let mut out = Vec::new();
    Record::Head.push(&mut out);
    Record::Control(control("resolved", &follow(0)).trim_end().as_bytes()).push(&mut out);
    for (id, seqs) in [(1, 1..=changes / 2), (2, changes / 2 + 1..=changes)] {
        let dictionary = Dictionary::try_new(id, b"PublicRemarks".repeat(id as usize));
        let dictionary = dictionary.expect("any bytes will do");
        Record::Dictionary { id, bytes: dictionary.bytes() }.push(&mut out);
        let mut compressor = Compressor::try_new(Some(&dictionary)).expect("starts");
        for seq in seqs {
            let noise = (0..40).map(|n| format!("{:x}", (seq + n).wrapping_mul(0x9e37_79b9_7f4a)));
            let noise: String = noise.collect();
            let listing = value!({"ListPrice": seq, "PublicRemarks": noise}).to_string();
            let frame = compressor.compress(listing.as_bytes()).expect("is short");
            let change = RecordChange {
                op: RecordOp::Upsert,
                reason: RecordReason::Feed,
                passage: None,
                shard: ShardId(1),
                seq: Seq(seq),
                prev: Seq(seq - 1),
                revision: Revision(seq),
                at: TimeMs(7),
                zip: "98103",
                id: "a",
                moved_to: None,
                before: None,
                after: None,
                frame: &frame,
            };
            Record::Change(change).push(&mut out);
        }
    }
    out
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn parallel_decoding_preserves_the_order_of_events_and_errors() {
    const CHANGES: u64 = 3_000;
    let mut binary = records(CHANGES);
    assert!(binary.len() > 1 << 20, "{} bytes are too few for several parts", binary.len());
    binary.extend_from_slice(b"\x02\0\0\0\x02\x09");
    let router = Scripted::start(move |_| {
        let response = http::Response::builder().header("content-type", MEDIA_TYPE);
        let response = response.body(Full::from(binary.clone())).expect("an answer");
        async move { Ok(response) }
    })
    .await;
    let mut changes = client(&router).changes().from(Start::Now).follow().expect("valid");
    for seq in 1..=CHANGES {
        let event = changes.try_next().await.expect("no final error").expect("the stream is live");
        let Event::Change(change) = event else { panic!("{event:?}") };
        let ChangeOp::Upsert(Some(listing)) = change.what else { panic!("{seq}: no listing") };
        let listing: serde_json::Value = listing.json().expect("JSON");
        assert_eq!((change.seq, &listing["ListPrice"]), (Seq(seq), &value!(seq)));
    }
    let error = changes.try_next().await.expect_err("the last record is corrupt");
    assert!(matches!(error, Error::BadAnswer { .. }), "{error}");
    assert_eq!(changes.token().expect("stands").as_str(), follow(CHANGES));
}

#[tokio::test]
async fn the_initial_snapshot_begins_exactly_once() {
    let router = Scripted::start(|call| async move {
        match call.number {
            1 => Err(std::io::Error::other("cut")),
            2 => body(control("heartbeat", &state(9)) + &row(8, "a")),
            _ => {
                body(row(8, "a") + &control("state-end", &follow(9)) + &control("end", &follow(9)))
            }
        }
    })
    .await;
    let mut changes = client(&router).changes().until_now().follow().expect("valid");
    let mut events = Vec::new();
    while let Some(event) = changes.try_next().await.expect("no final error") {
        events.push(event);
    }
    let [Event::StateBegin, Event::Change(_), Event::StateEnd { is_whole: true }] = events[..]
    else {
        panic!("{events:?}")
    };
}
