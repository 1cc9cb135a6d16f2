//! Listings that move and return, writes that their senders abandon, and `cluster republish`.

use std::collections::BTreeMap;

use platbook_chaos_tests::http::{self, Answer, Connection};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, wait};
use platbook_parser::{Clocks, Parser, Prepared, PreparedBody};
use platbook_protocol::command::{Operation, Response, Submission};
use platbook_protocol::frame::Compressor;
use platbook_protocol::op::OpList;
use platbook_protocol::register::Admission;
use platbook_protocol::rpc::{Propose, RpcError};
use platbook_protocol::{ListingId, Revision, ShardId, TimeMs, codec};
use serde_json::{Value, json};

use crate::installation::{cluster_with_clocks, report, run};

fn listing(id: &str, zip: &str, price: u64) -> Value {
    json!({"ListingKey": id, "PostalCode": zip, "ListPrice": price})
}

async fn get(cluster: &Cluster, path: &str) -> Answer {
    http::get(&cluster.router_address, path, &[]).await.expect("a response")
}

/// Sends upserts with their send times, and promises to resend them.
async fn feed(cluster: &Cluster, upserts: impl IntoIterator<Item = (u64, Value)>) -> Value {
    let line = |(sent, listing)| {
        format!("{}\n", json!({"op": "upsert", "sent": sent, "listing": listing}))
    };
    let body: String = upserts.into_iter().map(line).collect();
    let headers = [("platbook-resend", "promised")];
    http::post(&cluster.router_address, "/v1/listings", &headers, body)
        .await
        .expect("a response")
        .json()
}

/// Returns the event with the highest version of each listing.
async fn fold(cluster: &Cluster) -> BTreeMap<String, Value> {
    let text = get(cluster, "/v1/changes?from=beginning&mode=history&live=false").await.text();
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let mut events: Vec<Value> = events.filter(|event| event["op"].is_string()).collect();
    // Revisions have the same number of digits, and `delete` sorts before `upsert`.
    events.sort_by_key(|event| (event["revision"].to_string(), event["op"].to_string()));
    events
        .into_iter()
        .map(|event| (event["id"].as_str().expect("an ID").to_string(), event))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_keeps_listings_that_return_and_republishes_them_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, _) = cluster_with_clocks(dir.path(), (1, 4), &[], 0).await;
    let (ids, sent): (Vec<String>, _) =
        ((0..120).map(|n| format!("M{n}")).collect(), now_ms() - 9_000);
    let at = |after, zip| move |id: &String| (sent + after, listing(id, zip, 1));
    feed(&cluster, ids.iter().map(at(0, "98101"))).await;
    feed(&cluster, ids.iter().flat_map(|id| [at(1, "98115")(id), at(2, "98101")(id)])).await;
    let before = fold(&cluster).await;
    assert!(ids.iter().all(|id| before[id]["listing"] == listing(id, "98101", 1)), "{before:?}");

    let some = run(&cluster, &["cluster", "republish", "M0", "none"]);
    assert_eq!(report(&some), json!({"republished": 1, "absent": 1, "busy": 0}));
    assert_eq!(report(&run(&cluster, &["cluster", "republish", "--all"]))["republished"], 120);
    let after = fold(&cluster).await;
    for id in &ids {
        assert_eq!(after[id]["listing"], before[id]["listing"]);
        assert!(after[id]["revision"].as_str() > before[id]["revision"].as_str(), "{id}");
    }
    // The order of the feed's messages is unaffected.
    let said = feed(&cluster, [at(1, "98115")(&ids[0]), at(3, "98115")(&ids[1])]).await;
    assert_eq!((&said["stale"], &said["applied"]), (&json!(1), &json!(1)));
    cluster.stop().await.expect("the cluster stops");
}

/// Admits a message as a router would that dies immediately afterwards.
async fn abandon(cluster: &Cluster, sent: u64, listing: &Value, keep_body: bool) {
    let (id, text) = (listing["ListingKey"].as_str().expect("an ID"), listing.to_string());
    let parsed =
        Parser::default().listing(text.as_bytes(), &ListingId::try_new(id).expect("an ID"));
    let mut compressor = Compressor::try_new(None).expect("a compressor");
    let Prepared { message, queued_at, body, .. } =
        Prepared::upsert(parsed.expect("a listing"), Clocks::two(TimeMs(sent)), &mut compressor)
            .expect("a frame");
    let admission = Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body };
    let mut ops = OpList::default();
    ops.push(&Operation::Admit(Submission::new(
        id,
        admission,
        body.as_ref().map(PreparedBody::as_body),
    )));
    let request = Propose { shard: ShardId(1), deadline_ms: 30_000, count: 1, ops: ops.bytes() };
    let (node, headers) = (&cluster.node_addresses[0], [("platbook-levels", "8")]);
    let response = http::post(node, "/rpc/propose", &headers, codec::encode(&request)).await;
    let proposed = codec::decode::<Result<Response, RpcError>>(&response.expect("a response").body);
    proposed.expect("a result").expect("the message is admitted");
}

/// Replaces a listing on the condition that it is as a read returns it. Returns the status.
async fn edit(cluster: &Cluster, id: &str) -> u16 {
    let path = format!("/v1/listings/{id}");
    let read = get(cluster, &path).await;
    let condition = read.header("etag").map_or(("if-none-match", "*"), |etag| ("if-match", etag));
    let (mut router, body) = (Connection::to(&cluster.router_address), listing(id, "98101", 9));
    let headers = [condition, ("x-deadline-ms", "30000")];
    let status = router.put(&path, &headers, body.to_string()).await.expect("a response").status;
    assert_ne!(get(cluster, &path).await.header("etag"), read.header("etag"), "{id}: {status}");
    status
}

async fn suspects_are(cluster: &Cluster, count: usize) {
    wait::until("the suspects change", TIMEOUT, async || {
        let text = get(cluster, "/v1/suspects").await.text();
        (text.matches("half_written").count() == count).then_some(()).ok_or(text)
    })
    .await
    .expect("the expected suspects");
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_writes_are_reported_and_never_make_a_condition_fail_early() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, _) = cluster_with_clocks(dir.path(), (1, 1), &[], 0).await;
    let sent = now_ms() - 9_000;
    feed(
        &cluster,
        ["updated", "moved", "resent", "held"].map(|id| (sent, listing(id, "98101", 1))),
    )
    .await;
    for (id, zip) in
        [("updated", "98101"), ("moved", "98115"), ("resent", "98101"), ("new", "98101")]
    {
        abandon(&cluster, sent + 2, &listing(id, zip, 2), false).await;
    }
    abandon(&cluster, sent + 2, &listing("held", "98101", 2), true).await;
    // Either write may win the race, but `edit` checks that a refusal is visible to readers.
    assert!([200, 412].contains(&edit(&cluster, "held").await));
    suspects_are(&cluster, 4).await;
    assert_eq!(report(&run(&cluster, &["suspects", "clear", "--all", "--yes"]))["selected"], 0);
    for (id, state) in [("moved", "live in ZIP 98101"), ("new", "cannot be read yet")] {
        let text = String::from_utf8(run(&cluster, &["explain", id]).stdout).expect("text");
        let phrases = [state, "a sender stopped during a write", "is incomplete"];
        assert!(phrases.iter().all(|phrase| text.contains(phrase)), "{text}");
    }
    let verified = run(&cluster, &["cluster", "verify"]);
    assert!(String::from_utf8_lossy(&verified.stderr).contains("4 listings are half-written"));

    assert_eq!(
        feed(&cluster, [(sent + 2, listing("resent", "98101", 2))]).await["busy"],
        json!([])
    );
    for id in ["updated", "moved", "new"] {
        assert_eq!(edit(&cluster, id).await, 200, "{id}");
    }
    suspects_are(&cluster, 0).await;
    cluster.stop().await.expect("the cluster stops");
}
