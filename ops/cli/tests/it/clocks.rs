//! One wrong clock, on a node or on a router, is reported and affects no write.

use std::time::Duration;

use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{Cluster, wait};
use platbook_protocol::Revision;
use serde_json::json;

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
    clocks.set(0, 0).expect("the clock is set");
    cluster.roll_node(0).await.expect("the node restarts");
    let text = problems(&cluster, |text| text.contains("is 90 days ahead in shard 1")).await;
    let command = text.split('`').nth(1).and_then(|command| command.strip_prefix("platbook "));
    let repaired = run(&cluster, &command.expect("a command").split(' ').collect::<Vec<_>>());
    assert_eq!(report(&repaired), json!({"repaired": [1]}));
    problems(&cluster, |text| text == "[]").await;
    assert_eq!(create(&cluster, "new", &from_the_feed).await.0, 200);
    cluster.stop().await.expect("the cluster stops");
}
