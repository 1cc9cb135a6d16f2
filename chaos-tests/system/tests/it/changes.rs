//! Tests the change stream over HTTP against a real cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::installation::{ZIPS, cluster, command, listing};
use futures_util::StreamExt;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, http};
use platbook_client::Client;
use platbook_client::changes::Event;
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{Seq, ShardId};
use serde_json::{Value, json};

/// Returns the events and control lines of a request with `live=false`.
async fn lines(cluster: &Cluster, query: &str) -> Vec<Value> {
    let path = format!("/v1/changes?live=false&{query}");
    let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
    assert_eq!(response.status, 200, "{query}: {}", response.text());
    let text = response.text();
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn events(lines: &[Value]) -> Vec<&Value> {
    lines.iter().filter(|line| line.get("control").is_none()).collect()
}

fn controls(lines: &[Value]) -> Vec<&str> {
    lines.iter().filter_map(|line| line["control"].as_str()).collect()
}

/// The last token of a response.
fn token(lines: &[Value]) -> String {
    let last = lines.iter().rev().find_map(|line| line["token"].as_str());
    last.expect("a response ends with a token").to_string()
}

async fn put(cluster: &Cluster, listing: &str) {
    let body = format!("{{\"op\":\"upsert\",\"listing\":{listing}}}");
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await;
    let response = response.expect("a response");
    assert!(response.text().contains("\"applied\":1"), "{}", response.text());
}

/// Applies events to a map of listings keyed by ZIP and ID.
fn apply(state: &mut BTreeMap<(String, String), Value>, lines: &[Value]) {
    for event in events(lines) {
        let text = |name: &str| event[name].as_str().expect("a string").to_string();
        let key = (text("zip"), text("id"));
        match event["op"].as_str() {
            Some("upsert") => drop(state.insert(key, event["listing"].clone())),
            _ => drop(state.remove(&key).expect("the deleted listing exists")),
        }
    }
}

/// Returns the store's listings keyed by ZIP and ID.
async fn stored(cluster: &Cluster) -> BTreeMap<(String, String), Value> {
    let mut state = BTreeMap::new();
    for zip in ZIPS {
        let path = format!("/v1/zips/{zip}/listings");
        let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        let listings: Vec<Value> = serde_json::from_slice(&response.body).expect("listings");
        for listing in listings {
            let id = listing["ListingKey"].as_str().expect("an id").to_string();
            state.insert((zip.to_string(), id), listing);
        }
    }
    state
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_plus_later_changes_equals_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    for number in 0..30 {
        put(&cluster, &listing(number, 100_000)).await;
    }
    let mut state = BTreeMap::new();
    let received = lines(&cluster, "from=beginning").await;
    assert_eq!(events(&received).len(), 30);
    assert!(controls(&received).contains(&"state-end"), "{received:?}");
    apply(&mut state, &received);
    assert_eq!(state, stored(&cluster).await);

    // Change prices and move listings between ZIPs while nodes are killed.
    let mut at = token(&received);
    for round in 0..3 {
        cluster.kill_node(round).expect("the kill succeeds");
        for number in 0..10 {
            put(&cluster, &listing(number, 200_000 + round)).await;
            put(&cluster, &listing(number + 1, 300_000 + round)).await;
        }
        let moved = listing(20 + round, 1).replace(ZIPS[(20 + round) % 3], ZIPS[round % 3]);
        if moved != listing(20 + round, 1) {
            put(&cluster, &moved).await;
        }
        let received = lines(&cluster, &format!("from={at}")).await;
        assert!(events(&received).len() >= 20, "{received:?}");
        apply(&mut state, &received);
        at = token(&received);
        cluster.restart_node(round).await.expect("the restart succeeds");
        assert_eq!(state, stored(&cluster).await, "round {round}");
    }
    // Resuming from the latest token repeats no change.
    let (first, again) = (lines(&cluster, &format!("from={at}")).await, at);
    assert!(events(&first).is_empty(), "{first:?} behind {again}");
    let history = lines(&cluster, "from=beginning&mode=history&body=false").await;
    let mut seqs: BTreeMap<u64, u64> = BTreeMap::new();
    for event in events(&history) {
        let seq: u64 = event["seq"].as_str().expect("a string").parse().expect("a number");
        let last = seqs.insert(event["shard"].as_u64().expect("a number"), seq);
        assert_eq!(seq, last.unwrap_or(0) + 1, "sequence numbers have no gaps: {event}");
        assert!(event.get("listing").is_none(), "{event}");
    }
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zip_list_plus_later_changes_equals_a_later_list() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let zip = ZIPS[0];
    let path = format!("/v1/zips/{zip}/listings");
    for round in 0..8 {
        for number in 0..12 {
            put(&cluster, &listing(number, 1_000 * (round + 1) + number)).await;
        }
        let list = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        let at = list.header("platbook-token").expect("a token").to_string();
        let mut state = BTreeMap::new();
        for listing in serde_json::from_slice::<Vec<Value>>(&list.body).expect("listings") {
            let id = listing["ListingKey"].as_str().expect("an id").to_string();
            state.insert((zip.to_string(), id), listing);
        }
        for number in round..round + 5 {
            put(&cluster, &listing(number, 50_000 + round)).await;
        }
        let received = lines(&cluster, &format!("from={at}&zip={zip}")).await;
        apply(&mut state, &received);
        let mut later = stored(&cluster).await;
        later.retain(|(at, _), _| at == zip);
        assert_eq!(state, later, "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_report_transitions_and_skipped_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let at = token(&lines(&cluster, "from=now").await);
    for price in [100, 200, 50, 300] {
        put(&cluster, &listing(0, price)).await;
    }
    put(&cluster, &listing(1, 10)).await;
    let received = lines(&cluster, &format!("from={at}&zip={}&max_price=150", ZIPS[0])).await;
    let transitions: Vec<&str> =
        events(&received).iter().map(|event| event["filter"].as_str().expect("a string")).collect();
    assert_eq!(transitions, ["enter", "leave", "enter", "leave"]);
    let cheap = lines(&cluster, &format!("from={at}&zip={}&max_price=60&op=upsert", ZIPS[0])).await;
    let seqs: Vec<&str> =
        events(&cheap).iter().map(|event| event["seq"].as_str().expect("a string")).collect();
    let skips: Vec<(&str, &str)> = cheap
        .iter()
        .filter(|line| line["control"] == "skip")
        .map(|line| (line["first"].as_str().expect("text"), line["last"].as_str().expect("text")))
        .collect();
    assert_eq!((seqs.len(), skips.len()), (2, 1), "{cheap:?}");
    // Delivered and skipped changes together are all changes, so both tokens advance equally.
    assert_eq!(token(&received), token(&cheap));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_resumes_from_its_position_file_and_prints_a_table() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    for number in 0..4 {
        put(&cluster, &listing(number, 100 + number)).await;
    }
    let state = follow(&cluster, &["--from", "beginning", "--until-now"]);
    let state: Vec<Value> =
        state.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let ids: BTreeSet<String> =
        events(&state).iter().map(|event| event["id"].to_string()).collect();
    assert_eq!((events(&state).len(), ids.len()), (4, 4), "{state:?}");
    let of_a_copy = ["resync-begin", "state-end"];
    assert_eq!(controls(&state), of_a_copy, "control lines delimit the snapshot");

    let at = token(&lines(&cluster, "from=now").await);
    for number in 0..5 {
        put(&cluster, &listing(number, 500 + number)).await;
    }
    let position = dir.path().join("position").display().to_string();
    let from = ["--from", &at, "--position", &position, "--limit"];
    let first = follow(&cluster, &[&from[..], &["3"]].concat());
    let rest = follow(&cluster, &[&from[..], &["2", "-o", "table"]].concat());
    let rows: Vec<&str> = rest.lines().collect();
    assert_eq!((first.lines().count(), rows.len()), (3, 3), "a header and two rows: {rest}");
    assert!(first.contains(r#""before":{"price":10"#), "{first}");
    assert!(rows[0].contains("BEFORE"), "{rest}");
    for number in 0..5 {
        // The key appears twice in a JSON line: as the ID and in the body.
        let id = format!("L0000{number}");
        let received = first.matches(&id).count() / 2 + rest.matches(&id).count();
        assert_eq!(received, 1, "{id}: {first}{rest}");
    }
    let until_now = ["--from", &at, "--until-now", "--no-body"];
    let count = |more: &[&str]| follow(&cluster, &[&until_now, more].concat()).lines().count();
    assert_eq!((count(&[]), count(&["--op", "upsert"]), count(&["--op", "delete"])), (5, 5, 0));
    let by_shard = (1..=4).map(|shard| count(&["--shard", &shard.to_string()]));
    assert_eq!(by_shard.sum::<usize>(), 5, "each change belongs to one shard");
    let bad = command(&cluster, "changes")
        .args(["--from", "nonsense"])
        .output()
        .expect("the command runs");
    let error = String::from_utf8_lossy(&bad.stderr).into_owned();
    assert!(bad.status.code() == Some(1) && error.lines().count() == 1, "{error}");
    assert!(error.contains("token"), "{error}");
}

/// Regression test: the router restarted a snapshot indefinitely when 512 KiB of entries contained
/// no row, so later changes were never delivered.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_completes_even_if_its_rows_are_sparse() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    // With a single ZIP, the other shards contain only registers.
    let line = |number: usize| {
        let key = format!("{number:0250}");
        json!({"op": "upsert", "listing": {"ListingKey": key, "PostalCode": ZIPS[0]}}).to_string()
    };
    let body = (0..6_000).map(line).collect::<Vec<_>>().join("\n");
    // On a busy machine, this many writes can outlast the default deadline.
    let headers = [("x-deadline-ms", "60000")];
    let response = http::post(&cluster.router_address, "/v1/listings", &headers, body).await;
    let response = response.expect("a response");
    assert!(response.text().contains("\"applied\":6000"), "{}", response.text());
    let client = Client::new(format!("http://{}", cluster.router_address)).expect("a valid url");
    let mut changes = client.changes().without_bodies().follow().expect("valid");
    let ends = async { while !matches!(changes.next().await, Some(Ok(Event::StateEnd { .. }))) {} };
    tokio::time::timeout(TIMEOUT, ends).await.expect("the snapshot completes");
}

/// Runs `platbook changes` and returns its output.
fn follow(cluster: &Cluster, args: &[&str]) -> String {
    let output = command(cluster, "changes").args(args).output().expect("the command runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Requests changes and returns the status and error code.
async fn refused(cluster: &Cluster, query: &str) -> (u16, String) {
    let path = format!("/v1/changes?{query}");
    let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
    let problem: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    (response.status, problem["code"].as_str().unwrap_or_default().to_string())
}

/// Checks that a position file with a lost `token` is refused with a remedy that works.
fn assert_stale_position_is_named(cluster: &Cluster, dir: &Path, token: &str) {
    let position = dir.join("position").display().to_string();
    std::fs::write(&position, token).expect("written");
    let stale = ["--position", &position, "--from", "beginning", "--until-now"];
    let output = command(cluster, "changes").args(stale).output().expect("the command runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(&format!("delete {position}")), "{said}");
    std::fs::remove_file(&position).expect("the file exists");
    assert!(follow(cluster, &stale).contains("L00000"), "the remedy works");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_invalid_token_is_rejected_with_its_error_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    put(&cluster, &listing(0, 1)).await;
    let good = token(&lines(&cluster, "from=now").await);
    let decoded = Token::decode(&good).expect("a token");
    let with = |change: &dyn Fn(&mut Token)| {
        let mut token = decoded.clone();
        change(&mut token);
        token.encode().expect("short")
    };
    let foreign = with(&|token| token.cluster.0 ^= 1);
    let earlier = with(&|token| token.incarnation += 1);
    let future = with(&|token| {
        token.shards.insert(ShardId(1), Position::Follow { seq: Seq(1 << 40) });
    });
    let partial = with(&|token| drop(token.shards.remove(&ShardId(2))));
    let nowhere = with(&|token| {
        let cursor = b"no key of a row".to_vec();
        token.shards.insert(ShardId(1), Position::State { seq: Seq(0), cursor });
    });
    assert_stale_position_is_named(&cluster, dir.path(), &earlier);
    let cases = [
        ("x".to_string(), 400, "bad_token"),
        (good[..good.len() - 2].to_string(), 400, "bad_token"),
        ("A".repeat(8_192), 400, "token_too_long"),
        (foreign, 400, "token_cluster"),
        (earlier, 410, "token_incarnation"),
        (future, 400, "token_future"),
        (partial, 400, "token_scope"),
        (nowhere, 400, "token_scope"),
    ];
    for (token, status, code) in cases {
        let responded = refused(&cluster, &format!("live=false&from={token}")).await;
        assert_eq!(responded, (status, code.to_string()), "{token:.40}");
    }
    // Corruption is detected anywhere in the token.
    for at in (0..good.len()).step_by(7) {
        let mut bytes = good.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        let token = String::from_utf8(bytes).expect("ASCII");
        let (status, code) = refused(&cluster, &format!("live=false&from={token}")).await;
        assert!(status == 400 && code == "bad_token", "{at}: {status} {code}");
    }
    for (query, status, code) in [
        ("mode=fast", 400, "unknown_mode"),
        ("min_price=2&max_price=1", 400, "impossible_filter"),
        ("speed=1", 400, "bad_query"),
        ("zip=9810", 400, "bad_zip"),
        ("shard=99", 400, "bad_query"),
        ("shard=0", 400, "bad_query"),
        ("wait=5", 400, "bad_query"),
        ("heartbeat=0", 400, "bad_query"),
    ] {
        assert_eq!(refused(&cluster, query).await, (status, code.to_string()), "{query}");
    }
    let large = "A".repeat(1 << 20);
    let body = format!("{{\"from\":\"{large}\"}}");
    let response = http::post(&cluster.router_address, "/v1/changes", &[], body).await;
    let problem: Value = serde_json::from_slice(&response.expect("a response").body).expect("JSON");
    assert_eq!(problem["code"], "token_too_long");
    let large = format!("from={large}");
    let response = http::get(&cluster.router_address, &format!("/v1/changes?{large}"), &[]).await;
    let status = response.map(|response| response.status);
    assert!(matches!(status, Err(_) | Ok(400..=499)), "{status:?}");
    assert_eq!(refused(&cluster, &format!("live=false&from={good}")).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_with_a_small_limit_makes_progress() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = cluster(dir.path()).await;
    for number in 0..25 {
        put(&cluster, &listing(number, 100)).await;
    }
    let (mut state, mut sizes, mut from) = (BTreeMap::new(), Vec::new(), "beginning".to_string());
    loop {
        let response = lines(&cluster, &format!("limit=7&from={from}")).await;
        apply(&mut state, &response);
        sizes.push(events(&response).len());
        from = token(&response);
        match controls(&response).last() {
            Some(&"end") => break,
            _ => assert!(sizes.len() < 10, "too many pages: {sizes:?}"),
        }
    }
    assert_eq!(sizes[..3], [7, 7, 7], "{sizes:?}");
    assert_eq!(state, stored(&cluster).await);
    cluster.stop().await.expect("the cluster stops");
}
