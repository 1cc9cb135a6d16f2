//! Tests the change stream with consumers that share no code with the servers: the manual's Python
//! example and a third-party server-sent events client.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::installation::{ZIPS, cluster, listing};
use crate::python;
use platbook_chaos_tests::beside::package_file;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, http, wait};
use serde_json::Value;

const EXAMPLE: &str = "../../docs/examples/follow.py";
const SSE: &str = "tests/python/sse.py";

fn url(cluster: &Cluster) -> String {
    format!("http://{}", cluster.router_address)
}

async fn put(cluster: &Cluster, listing: &str) {
    let body = format!("{{\"op\":\"upsert\",\"listing\":{listing}}}");
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await;
    let response = response.expect("a response");
    assert!(response.text().contains("\"applied\":1"), "{}", response.text());
}

/// Returns the stored prices by ZIP and ID.
async fn prices(cluster: &Cluster) -> BTreeMap<String, u64> {
    let mut prices = BTreeMap::new();
    for zip in ZIPS {
        let path = format!("/v1/zips/{zip}/listings");
        let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        let listings: Vec<Value> = serde_json::from_slice(&response.body).expect("listings");
        for listing in listings {
            let id = listing["ListingKey"].as_str().expect("an id");
            prices.insert(format!("{zip} {id}"), listing["ListPrice"].as_u64().expect("a price"));
        }
    }
    prices
}

/// Returns the prices in an example's SQLite database by ZIP and ID.
pub(crate) fn mirrored_prices(database: &Path) -> Result<BTreeMap<String, u64>, String> {
    let script =
        "import sqlite3, sys; print(*next(sqlite3.connect(sys.argv[1]).execute(sys.argv[2])))";
    let query = "SELECT json_group_object(zip || ' ' || id, CAST(price AS INTEGER)) FROM prices";
    let output = Command::new("python3").args(["-c", script]).arg(database).arg(query).output();
    let output = output.expect("python3 runs");
    serde_json::from_slice(&output.stdout)
        .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Starts the documentation's consumer.
fn example(cluster: &Cluster, state: &Path) -> Child {
    let mut command = Command::new(python::interpreter());
    command
        .envs(python::environment())
        .env("PLATBOOK_ROUTER", url(cluster))
        .arg(package_file(EXAMPLE))
        .arg(state)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command.spawn().expect("PLATBOOK_PYTHON is a Python")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_consumer_survives_consumer_and_router_crashes() {
    let text = std::fs::read_to_string(EXAMPLE).expect("the example");
    assert!(text.lines().count() <= 17, "{} lines, 17 are promised", text.lines().count());
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let state = dir.path().join("prices.db");
    for round in 0..3 {
        let mut consumer = example(&cluster, &state);
        for number in 0..20 {
            put(&cluster, &listing(number, 1_000 * (round + 1) + number)).await;
            if (round, number) == (1, 10) {
                cluster.router.kill().expect("the kill succeeds");
                cluster.router.start_again().expect("it starts");
                cluster.ready().await.expect("the restart succeeds");
            }
        }
        let prices = prices(&cluster).await;
        wait::until("the consumer has every price", TIMEOUT, async || {
            let kept = mirrored_prices(&state)?;
            if kept == prices { Ok(()) } else { Err(format!("round {round}: {kept:?}")) }
        })
        .await
        .expect("the consumer catches up");
        consumer.kill().expect("the kill succeeds");
        consumer.wait().expect("the process exits");
    }
}

/// Events as the independent client prints them, up to `count` changes after `last_event_id`.
fn sse(cluster: &Cluster, last_event_id: &str, count: usize) -> Vec<Value> {
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let args = [&package_file(SSE), &url(cluster), last_event_id, &count.to_string()];
    let output = Command::new(python).args(args).output().expect("PLATBOOK_PYTHON is a Python");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn changes(events: &[Value]) -> Vec<&Value> {
    events.iter().filter(|event| event["event"] == "change").map(|event| &event["data"]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_party_sse_client_resumes_at_the_next_event() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    for number in 0..9 {
        put(&cluster, &listing(number, 100 + number)).await;
    }
    // Read the snapshot over several connections, resuming from the last event ID each time.
    let (mut received, mut last) = (Vec::new(), String::new());
    for count in [1, 3, 5] {
        let events = sse(&cluster, &last, count);
        last = events.last().and_then(|event| event["id"].as_str()).expect("an id").to_string();
        received.extend(events);
    }
    let mut ids: Vec<&str> =
        changes(&received).iter().map(|change| change["id"].as_str().expect("an id")).collect();
    ids.sort_unstable();
    let expected: Vec<String> = (0..9).map(|number| format!("L{number:05}")).collect();
    assert_eq!(ids, expected, "each row once");
    // A listing that moves produces an event in both ZIPs.
    put(&cluster, &listing(0, 5).replace(ZIPS[0], ZIPS[1])).await;
    let moved = sse(&cluster, &last, 2);
    let mut moves: Vec<(&Value, &Value)> =
        changes(&moved).iter().map(|change| (&change["op"], &change["moved_to"])).collect();
    moves.sort_by_key(|(op, _)| op.to_string());
    let expected =
        [(&Value::from("delete"), &Value::from(ZIPS[1])), (&"upsert".into(), &Value::Null)];
    assert_eq!(moves, expected);
}
