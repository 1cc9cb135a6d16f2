//! One wrong clock, on a node or on a router, is reported and affects no write. Clocks that are
//! wrong together leave nothing behind once they are corrected.

use std::time::{Duration, UNIX_EPOCH};

use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{Cluster, wait};
use platbook_protocol::Revision;
use serde_json::{Value, json};

use crate::installation::{cluster_with_clocks, report, run};

const TIMEOUT: Duration = Duration::from_secs(60);
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// Waits until the cluster's problems, as one text, satisfy `is_expected`, and returns them.
async fn problems(cluster: &Cluster, is_expected: impl Fn(&str) -> bool) -> String {
    let found = wait::until("the status changes", TIMEOUT, async || {
        let status = http::get(&cluster.router_address, "/v1/cluster", &[]).await;
        let text = status.map_err(|error| error.to_string())?.json()["problems"].to_string();
        if is_expected(&text) { Ok(text) } else { Err(text) }
    });
    found.await.expect("the expected problems")
}

/// Creates a listing, and returns the response's status and the time of its revision.
async fn create(cluster: &Cluster, id: &str, headers: &[(&str, &str)]) -> (u16, Option<u64>) {
    let (mut router, path) =
        (Connection::to(&cluster.router_address), format!("/v1/listings/{id}"));
    let body = json!({"ListingKey": id, "PostalCode": "98101"}).to_string();
    let response = router.put(&path, headers, body).await.expect("a response");
    let revision = response.json()["revision"].as_str().and_then(|text| text.parse().ok());
    (response.status, revision.map(|revision| Revision(revision).time().0))
}

/// Checks that a write without a timestamp gets the true time, and that the feed can follow it.
async fn writes_are_unaffected(cluster: &Cluster, id: &str) {
    let began = now_ms();
    let (status, stamped) = create(cluster, id, &[]).await;
    assert_eq!(status, 200, "{id}");
    assert!(stamped.is_some_and(|at| (began - 2_000..now_ms() + 2_000).contains(&at)), "{id}");
    let delete = json!({"op": "delete", "id": id, "sent": now_ms() + 2_000}).to_string();
    let deleted = http::post(&cluster.router_address, "/v1/listings", &[], delete).await;
    assert_eq!(deleted.expect("a response").json()["applied"], 1, "{id}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_process_with_the_wrong_clock_is_named_and_writes_keep_the_true_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, clocks) = cluster_with_clocks(dir.path(), (3, 3), &[], 0).await;
    writes_are_unaffected(&cluster, "before").await;
    let node = format!("the clock of node 2 ({})", cluster.node_addresses[1]);
    let router = format!("the clock of router {}", cluster.router_address);
    for (at, seconds, expected) in [
        (1, 90 * DAY_SECONDS, format!("{node} is 90 days ahead")),
        // The node stays a leader, because the error is small.
        (1, 8, format!("{node} is 8 seconds ahead")),
        (3, -5, format!("{router} is 5 seconds behind")),
        (3, DAY_SECONDS, format!("{router} is 24 hours ahead")),
    ] {
        clocks.set(at, seconds).expect("the clock is set");
        let alone = json!([expected]).to_string();
        problems(&cluster, |text| text == alone).await;
        assert!(!run(&cluster, &["cluster", "status", "--check"]).status.success());
        for number in 0..6 {
            writes_are_unaffected(&cluster, &format!("{seconds}-{number}")).await;
        }
        clocks.set(at, 0).expect("the clock is set");
    }
    problems(&cluster, |text| text == "[]").await;
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_ignores_a_jump_and_survives_a_restart_with_a_wrong_clock() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut cluster, clocks) = cluster_with_clocks(dir.path(), (1, 1), &[], 0).await;
    writes_are_unaffected(&cluster, "before").await;
    clocks.set(0, 90 * DAY_SECONDS).expect("the clock is set");
    problems(&cluster, |text| text.contains("is 90 days ahead")).await;
    writes_are_unaffected(&cluster, "during").await;
    cluster.roll_node(0).await.expect("the node restarts");
    let sent = now_ms().to_string();
    assert_eq!(create(&cluster, "restarted", &[("platbook-sent", &sent)]).await.0, 200);
    clocks.set(0, 0).expect("the clock is set");
    wait::until("the node follows the correction", TIMEOUT, async || {
        let (_, stamped) = create(&cluster, &now_ms().to_string(), &[]).await;
        stamped.filter(|at| *at < now_ms() + 2_000).ok_or("the stamp is ahead")
    })
    .await
    .expect("the true time returns");
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_in_the_status_repairs_a_horizon_that_has_jumped() {
    let dir = tempfile::tempdir().expect("a directory");
    // A node whose clock is wrong from the start has no way to know.
    let (mut cluster, clocks) =
        cluster_with_clocks(dir.path(), (1, 1), &[], 90 * DAY_SECONDS).await;
    let sent = now_ms().to_string();
    let from_the_feed = [("platbook-sent", sent.as_str())];
    wait::until("a sweep has run", TIMEOUT, async || {
        let (status, _) = create(&cluster, &now_ms().to_string(), &from_the_feed).await;
        (status == 409).then_some(()).ok_or(status)
    })
    .await
    .expect("new listings are too old");
    assert_eq!(create(&cluster, "future", &[]).await.0, 200);
    clocks.set(0, 0).expect("the clock is set");
    cluster.roll_node(0).await.expect("the node restarts");
    let text = problems(&cluster, |text| text.contains("is 90 days ahead in shard 1")).await;
    let command = text.split('`').nth(1).and_then(|command| command.strip_prefix("platbook "));
    let listed = report(&run(&cluster, &["cluster", "repair-clock", "--dry-run"]));
    assert_eq!(
        (&listed["repaired"], &listed["listings"][0]["id"]),
        (&json!([1]), &json!("future"))
    );
    let repaired = run(&cluster, &command.expect("a command").split(' ').collect::<Vec<_>>());
    let expected = json!({"repaired": [1], "future": 1, "listings": listed["listings"]});
    assert_eq!(report(&repaired), expected);
    assert_eq!(report(&run(&cluster, &["cluster", "repair-clock"])), json!({"repaired": []}));
    problems(&cluster, |text| text == "[]").await;
    assert_eq!(create(&cluster, "new", &from_the_feed).await.0, 200);
    cluster.stop().await.expect("the cluster stops");
}

/// Waits until every process follows nodes 1 and 2, whose clocks are `seconds` ahead. Node 3 and
/// the router, whose own clocks have not jumped, each notice that up to five seconds later.
async fn cluster_time_is_ahead(cluster: &Cluster, seconds: i64) {
    wait::until("all processes follow the majority", TIMEOUT, async || {
        let status = http::get(&cluster.router_address, "/v1/cluster", &[]).await;
        let status = status.map_err(|error| error.to_string())?.json();
        let is_near = |found: &Value, expected: i64| {
            found.as_i64().is_some_and(|found| found.abs_diff(expected) < 5_000)
        };
        let mut offsets = [0, 0, -seconds * 1_000].into_iter().enumerate();
        let is_followed = is_near(&status["now"], now_ms() as i64 + seconds * 1_000)
            && offsets.all(|(at, ms)| is_near(&status["nodes"][at]["clock_offset_ms"], ms));
        is_followed.then_some(()).ok_or(format!("{} {}", status["now"], status["nodes"]))
    })
    .await
    .expect("the cluster time changes");
}

#[tokio::test(flavor = "multi_thread")]
async fn future_times_are_lowered_and_sessions_end_once_most_clocks_are_right_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, clocks) = cluster_with_clocks(dir.path(), (3, 2), &[], 0).await;
    let set = |seconds| (0..2).for_each(|at| clocks.set(at, seconds).expect("the clock is set"));
    let get = async |path: &str| {
        http::get(&cluster.router_address, path, &[]).await.expect("a response").text()
    };
    writes_are_unaffected(&cluster, "before").await;
    assert!(run(&cluster, &["group", "create", "g"]).status.success());
    set(DAY_SECONDS);
    cluster_time_is_ahead(&cluster, DAY_SECONDS).await;
    assert_eq!(create(&cluster, "A", &[]).await.0, 200);
    get("/v1/groups/g/changes?member=dead&live=false&session=3").await;
    assert!(get("/v1/groups/g").await.contains("dead"));
    let early = run(&cluster, &["cluster", "repair-clock"]);
    assert!(String::from_utf8_lossy(&early.stderr).contains("the clock of node 3"), "{early:?}");
    assert!(!early.status.success());
    set(0);
    cluster_time_is_ahead(&cluster, 0).await;
    // `doctor` reads the time of each process from this header.
    for address in &cluster.node_addresses {
        let response = http::get(address, "/metrics", &[]).await.expect("a response");
        let date = httpdate::parse_http_date(response.header("date").expect("a date"));
        let sent = date.expect("a valid date").duration_since(UNIX_EPOCH).expect("after 1970");
        assert!(sent.as_secs().abs_diff(now_ms() / 1_000) < 600, "{address}: {sent:?}");
    }

    get("/v1/groups/g/changes?member=live&live=false").await;
    assert!(!get("/v1/groups/g").await.contains("dead"));
    wait::until("the listing is repaired and reported", TIMEOUT, async || {
        Some(get("/v1/suspects").await).filter(|text| text.contains("\"A\"")).ok_or("no suspect")
    })
    .await
    .expect("no administrator is needed");
    let delete = json!({"op": "delete", "id": "A", "sent": now_ms() + 2_000}).to_string();
    let deleted = http::post(&cluster.router_address, "/v1/listings", &[], delete).await;
    assert_eq!(deleted.expect("a response").json()["applied"], 1);
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_meets_a_future_time_is_refused_until_the_repair() {
    let dir = tempfile::tempdir().expect("a directory");
    // The retention clock starts from the wrong time, so the shard lowers nothing by itself.
    let (mut cluster, clocks) = cluster_with_clocks(dir.path(), (1, 1), &[], 600).await;
    for id in ["CUT", "GONE", "REPLACED"] {
        assert_eq!(create(&cluster, id, &[]).await.0, 200);
    }
    clocks.set(0, 0).expect("the clock is set");
    cluster.roll_node(0).await.expect("the node restarts");
    let text = problems(&cluster, |text| text.contains("shard 1 has send times")).await;
    wait::until("the router follows the correction", TIMEOUT, async || {
        let status = http::get(&cluster.router_address, "/v1/cluster", &[]).await;
        let now = status.map_err(|error| error.to_string())?.json()["now"].as_u64();
        now.filter(|now| *now < now_ms() + 2_000).ok_or("it is ahead".to_string())
    })
    .await
    .expect("the true time returns");
    let (sent, cut) = (now_ms(), json!({"ListingKey": "CUT", "PostalCode": "98101", "x": 1}));
    let lines = [
        json!({"op": "upsert", "sent": sent, "listing": cut}),
        json!({"op": "delete", "sent": sent, "id": "GONE"}),
        json!({"op": "delete", "sent": sent, "id": "REPLACED"}),
    ];
    let feed = async || {
        let body = lines.iter().map(|line| format!("{line}\n")).collect::<String>();
        let headers = [("content-type", "application/x-ndjson")];
        http::post(&cluster.router_address, "/v1/listings", &headers, body)
            .await
            .expect("a response")
    };
    let refused = feed().await.json();
    assert!((0..3).all(|line| refused["rejected"][line]["code"] == "too_old"), "{refused}");
    let suspects = http::get(&cluster.router_address, "/v1/suspects", &[]).await;
    assert_eq!(suspects.expect("a response").text().matches("modified_ahead").count(), 3);
    // This write really is later than the delete, whatever the error of the router's time.
    let later = (sent + 1_000).to_string();
    let conditional = [("if-match", "*"), ("platbook-sent", later.as_str())];
    assert_eq!(create(&cluster, "REPLACED", &conditional).await.0, 200);

    let command = text.rsplit('`').nth(1).and_then(|command| command.strip_prefix("platbook "));
    let repaired = run(&cluster, &command.expect("a command").split(' ').collect::<Vec<_>>());
    assert_eq!(report(&repaired)["future"], 3);
    problems(&cluster, |text| text == "[]").await;
    let retried = feed().await.json();
    assert_eq!((&retried["applied"], &retried["stale"]), (&json!(2), &json!(1)), "{retried}");
    cluster.stop().await.expect("the cluster stops");
}
