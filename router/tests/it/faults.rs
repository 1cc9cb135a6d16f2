//! Tests that success, rejection and unknown outcomes are reported correctly when nodes fail.

use std::time::Duration;

use http::{Method, StatusCode};
use platbook_protocol::level::Level;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ShardId, Slot};
use platbook_router::Config;
use platbook_router::config::Limits;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::client::{Client, TestResponse, listing};
use crate::node::{Cluster, Fault, router};

const SHARD: ShardId = ShardId(1);
const SOON: (&str, &str) = ("x-deadline-ms", "400");

async fn put_soon(client: &Client) -> TestResponse {
    let body = listing("a", "94110", 1, 1_000);
    client.ask(Method::PUT, "/v1/listings/a", &[SOON], &body).await
}

#[tokio::test]
async fn a_wrong_leader_is_corrected_and_remembered() {
    let cluster = Cluster::with(3, Limits::default()).await;
    let client = &cluster.client;
    client.put("a", "94110", 1, 1_000).await;
    cluster.shared().leader = NodeId(3);
    assert_eq!(client.put("a", "94110", 2, 2_000).await.json()["outcome"], "applied");
    assert_eq!(client.ids("94110").await, ["a"]);
    let before = cluster.calls("zip-eras") + cluster.calls("rescan");
    client.ids("94110").await;
    let after = cluster.calls("zip-eras") + cluster.calls("rescan");
    assert!(after - before <= 2, "no call goes to the wrong node");
}

#[tokio::test]
async fn a_listing_is_read_even_if_the_early_read_of_its_row_fails() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    client.put("a", "94110", 1, 1_000).await;
    let reason = "unknown variant".to_string();
    cluster.fail("rows", [Fault::Refuse(RpcError::BadRequest { reason })]);
    let before = cluster.calls("rows");
    assert_eq!(client.get("/v1/listings/a").await.status, StatusCode::OK);
    assert_eq!(
        cluster.calls("rows") - before,
        2,
        "one speculative read and one after the register"
    );
}

#[tokio::test]
async fn a_router_sends_nothing_to_a_cluster_of_an_old_format_level_until_that_is_raised() {
    let cluster = Cluster::start().await;
    cluster.shared().state.map.level = Level(7);
    let nodes = vec![cluster.shared().state.map.nodes[0].address.clone()];
    let stop = CancellationToken::new();
    let client = router(Config { nodes, ..Config::default() }, stop.clone()).await;
    while !client.get("/readyz").await.json()["detail"].to_string().contains("format level 7") {}
    assert_eq!(put_soon(&client).await.problem(), (503, "shard_unavailable".to_string()));
    assert_eq!(cluster.calls("propose-named"), 0);
    cluster.shared().state.map.level = Level(8);
    assert_eq!(client.put("a", "94110", 1, 1_000).await.json()["outcome"], "applied");
    stop.cancel();
}

#[tokio::test]
async fn a_write_without_a_response_has_an_unknown_outcome() {
    let cluster = Cluster::start().await;
    cluster.fail("propose-named", [Fault::Hang]);
    let response = put_soon(&cluster.client).await;
    assert_eq!(response.problem(), (504, "outcome_unknown".to_string()));
}

#[tokio::test]
async fn a_write_completes_after_its_first_response_is_lost() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    cluster.fail("propose-named", [Fault::DoAndBreak, Fault::Break, Fault::DoAndBreak]);
    let put = client.put("a", "94110", 1, 1_000).await;
    assert_eq!(put.status, StatusCode::OK, "{}", put.text());
    assert_eq!(client.ids("94110").await, ["a"]);
}

/// Returns the response to a conditional write that is overtaken before the router retries it.
async fn overtaken(is_key_replaced: bool) -> TestResponse {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let first = client.put("a", "94110", 1, 1_000).await.json();
    let proposed = async |count| {
        while cluster.calls("propose-named") < count {
            tokio::task::yield_now().await;
        }
    };
    // The register releases the body after the response is sent.
    proposed(3).await;
    // The write is applied but its response is lost. Another write arrives before the retry.
    let busy = Fault::Refuse(RpcError::Overloaded { retry_after_ms: 500 });
    cluster.fail("propose-named", [Fault::DoAndBreak, busy]);
    let condition = format!("\"{}\"", first["revision"].as_str().expect("a revision"));
    let headers = [("if-match", condition.as_str())];
    let body = listing("a", "94110", 2, 2_000);
    let mine = client.ask(Method::PUT, "/v1/listings/a", &headers, &body);
    let theirs = async {
        proposed(5).await;
        let plain = client.put("a", "94110", 3, 3_000).await;
        if !is_key_replaced {
            return plain;
        }
        let headers = [("if-match", plain.headers["etag"].to_str().expect("text"))];
        client.ask(Method::PUT, "/v1/listings/a", &headers, &listing("a", "94110", 4, 4_000)).await
    };
    let (mine, theirs) = tokio::join!(mine, theirs);
    assert_eq!(theirs.json()["outcome"], "applied");
    mine
}

#[tokio::test]
async fn a_condition_that_fails_after_a_lost_response_is_unknown() {
    assert_eq!(overtaken(true).await.problem(), (504, "outcome_unknown".to_string()));
}

#[tokio::test]
async fn an_overtaken_conditional_write_succeeds_without_the_tag_of_the_other_write() {
    let response = overtaken(false).await;
    assert_eq!(response.json()["outcome"], "duplicate");
    assert!(!response.headers.contains_key("etag"), "{response:?}");
}

#[tokio::test]
async fn a_shard_without_quorum_is_unavailable_and_had_no_effect() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let unavailable = RpcError::Unavailable { shard: SHARD, reason: "no quorum".to_string() };
    cluster.fail("propose-named", vec![Fault::Refuse(unavailable.clone()); 800]);
    cluster.fail("rescan", vec![Fault::Refuse(unavailable); 200]);
    let mut put = put_soon(client).await;
    // An attempt in flight at the deadline has an unknown outcome, and is reported so.
    for _ in 0..3 {
        if put.problem() == (504, "outcome_unknown".to_string()) {
            put = put_soon(client).await;
        }
    }
    assert_eq!(put.problem(), (503, "shard_unavailable".to_string()));
    let headers = [SOON];
    let read = client.ask(Method::GET, "/v1/zips/94110/listings", &headers, "").await;
    assert_eq!(read.problem(), (503, "shard_unavailable".to_string()));
    assert!(cluster.shared().state.registers.is_empty());
}

/// Regression test for simulation seed 301. Requests in one batch time out at different times, and
/// a write reported as rejected must not be applied when the batch is retried for the others.
#[tokio::test]
async fn a_refused_write_is_not_repeated_together_with_another_requests_write() {
    let cluster = Cluster::start().await;
    let in_first_shard = |id: &String| Slot::of_id(id).0 < u16::MAX / 4;
    let mut ids = (0..).map(|number| format!("id-{number}")).filter(in_first_shard);
    let put = |id: String, deadline_ms: &'static str| {
        let client = cluster.client.clone();
        tokio::spawn(async move {
            let (path, body) = (format!("/v1/listings/{id}"), listing(&id, "94110", 1, 1_000));
            client.ask(Method::PUT, &path, &[("x-deadline-ms", deadline_ms)], &body).await
        })
    };
    // Two calls are in flight at most: while they hang, the other writes form one batch.
    cluster.fail("propose-named", [Fault::Hang, Fault::Hang]);
    for count in 1..=2 {
        put(ids.next().unwrap(), "200");
        // Send them sequentially, because concurrent requests would share a call.
        while cluster.calls("propose-named") < count {
            tokio::task::yield_now().await;
        }
    }
    let unavailable = RpcError::Unavailable { shard: SHARD, reason: "no quorum".to_string() };
    cluster.fail("propose-named", vec![Fault::Refuse(unavailable); 20]);
    let early = ["300", "400", "500"].map(|deadline_ms| {
        let id = ids.next().unwrap();
        (id.clone(), put(id, deadline_ms))
    });
    let last = ids.next().unwrap();
    let done = put(last.clone(), "20000");
    let mut refused = Vec::new();
    for (id, response) in early {
        // An attempt in flight at the deadline has an unknown outcome, and is reported so.
        match response.await.unwrap().problem() {
            (503, code) if code == "shard_unavailable" => refused.push(id),
            unknown => assert_eq!(unknown, (504, "outcome_unknown".to_string())),
        }
    }
    assert!(!refused.is_empty());
    let tried = cluster.calls("propose-named");
    assert_eq!(done.await.unwrap().json()["outcome"], "applied");
    assert!(cluster.calls("propose-named") > tried, "it was tried again after the others gave up");
    let registers = &cluster.shared().state.registers;
    assert!(registers.contains_key(&last));
    for id in refused {
        assert!(!registers.contains_key(&id), "a rejected write was applied");
    }
}

#[tokio::test]
async fn a_full_disk_is_a_refusal_before_the_admission_and_unknown_after_it() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let full = Fault::Refuse(RpcError::DiskFull { shard: SHARD });
    cluster.fail("propose-named", [full.clone()]);
    let refused = client.put("a", "94110", 1, 1_000).await;
    assert_eq!(refused.problem(), (507, "disk_full".to_string()));
    assert!(cluster.shared().state.registers.is_empty());
    cluster.fail("propose-named", [Fault::None, full]);
    let halfway = client.put("a", "94110", 1, 1_000).await;
    assert_eq!(halfway.problem(), (504, "outcome_unknown".to_string()));
    assert!(cluster.shared().state.registers["a"].held, "the register holds the body");
}

#[tokio::test]
async fn overload_in_the_middle_of_a_write_is_retried() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let overloaded = Fault::Refuse(RpcError::Overloaded { retry_after_ms: 1 });
    cluster.fail("propose-named", [Fault::None, overloaded.clone(), overloaded]);
    let put = client.put("a", "94110", 1, 1_000).await;
    assert_eq!(put.json()["outcome"], "applied");
    assert_eq!(client.ids("94110").await, ["a"]);
}

#[tokio::test]
async fn overload_is_answered_with_retry_after() {
    let cluster = Cluster::start().await;
    let overloaded = RpcError::Overloaded { retry_after_ms: 2_500 };
    cluster.fail("propose-named", vec![Fault::Refuse(overloaded); 50]);
    let response = put_soon(&cluster.client).await;
    assert_eq!(response.problem(), (429, "overloaded".to_string()));
    assert_eq!(response.header("retry-after"), Some("3"));
}

#[tokio::test]
async fn a_request_over_the_limit_is_answered_with_retry_after() {
    let limits = Limits { requests_max: 1, ..Limits::default() };
    let cluster = Cluster::with(1, limits).await;
    let client = cluster.client.clone();
    cluster.fail("propose-named", [Fault::Hang]);
    let first = tokio::spawn(async move { put_soon(&client).await });
    while cluster.calls("propose-named") == 0 {
        tokio::task::yield_now().await;
    }
    let second = cluster.client.get("/v1/zips/94110/listings").await;
    assert_eq!(second.problem(), (429, "overloaded".to_string()));
    assert!(second.header("retry-after").is_some());
    assert_eq!(cluster.client.get("/healthz").await.status, StatusCode::OK);
    assert_eq!(first.await.unwrap().problem().0, 504);
    let third = cluster.client.get("/v1/zips/94110/listings").await;
    assert_eq!(third.status, StatusCode::OK, "the permit was returned");
}

#[tokio::test]
async fn failed_lines_are_reported_separately_from_lines_that_were_done() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let line = |i: usize| listing(&format!("id{i}"), &format!("941{i:02}"), 1, 1_000);
    let lines: Vec<String> = (0..40).map(line).collect();
    cluster.fail("propose-named", [Fault::Refuse(RpcError::DiskFull { shard: SHARD })]);
    let response = client.ask(Method::POST, "/v1/listings", &[], &lines.join("\n")).await;
    let json = response.json();
    let rejected = json["rejected"].as_array().unwrap();
    assert!(!rejected.is_empty() && rejected.len() < 40, "{json}");
    assert_eq!(json["applied"].as_u64().unwrap() as usize + rejected.len(), 40);
    for entry in rejected {
        assert_eq!(entry["code"], "disk_full");
        let id = format!("id{}", entry["line"].as_u64().unwrap() - 1);
        assert!(!cluster.shared().state.registers.contains_key(&id), "{id} had no effect");
    }
}

#[tokio::test]
async fn a_completely_failed_bulk_request_has_an_error_status() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let full = Fault::Refuse(RpcError::DiskFull { shard: SHARD });
    cluster.fail("propose-named", vec![full; 10]);
    let body = listing("a", "94110", 1, 1_000);
    let response = client.ask(Method::POST, "/v1/listings", &[], &body).await;
    assert_eq!(response.problem(), (507, "disk_full".to_string()));
    assert_eq!(response.json()["rejected"][0]["line"], json!(1));
}

#[tokio::test]
async fn without_nodes_the_router_is_live_but_not_ready() {
    let stop = CancellationToken::new();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nobody = listener.local_addr().unwrap().to_string();
    drop(listener);
    let client = router(Config { nodes: vec![nobody], ..Config::default() }, stop.clone()).await;
    assert_eq!(client.get("/healthz").await.status, StatusCode::OK);
    assert_eq!(client.get("/readyz").await.problem(), (503, "not_ready".to_string()));
    let read = client.ask(Method::GET, "/v1/zips/94110/listings", &[SOON], "").await;
    assert_eq!(read.problem(), (503, "shard_unavailable".to_string()));
    let put = put_soon(&client).await;
    assert_eq!(put.problem(), (503, "shard_unavailable".to_string()));
    stop.cancel();
}

#[tokio::test]
async fn requests_in_flight_are_answered_before_the_router_stops() {
    let stop = CancellationToken::new();
    let cluster = Cluster::start().await;
    let address = cluster.shared().state.map.nodes[0].address.clone();
    let client = router(Config { nodes: vec![address], ..Config::default() }, stop.clone()).await;
    client.put("a", "94110", 1, 1_000).await;
    cluster.fail("propose-named", [Fault::Hang]);
    let before = cluster.calls("propose-named");
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { put_soon(&client).await }
    });
    while cluster.calls("propose-named") == before {
        tokio::task::yield_now().await;
    }
    stop.cancel();
    assert_eq!(waiting.await.unwrap().problem().0, 504);
    let late = tokio::time::timeout(Duration::from_secs(5), async {
        while client.try_request(Method::GET, "/healthz", &[], "").await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
    late.await.expect("nothing new is accepted");
}

#[tokio::test]
async fn an_oversized_document_returns_a_problem_response() {
    let cluster = Cluster::start().await;
    let long = " ".repeat(3 << 20);
    for path in ["/v1/changes", "/v1/groups/a", "/v1/cluster/transfer-leader"] {
        let response = cluster.client.ask(Method::POST, path, &[], &long).await;
        assert_eq!(response.problem(), (413, "body_too_large".to_string()), "{path}");
    }
}

#[tokio::test]
async fn replacing_an_unknown_replica_is_a_client_error() {
    let cluster = Cluster::start().await;
    let reason = "shard 1 never had a replica 4711".to_string();
    cluster.fail("replace-replica", [Fault::Refuse(RpcError::BadRequest { reason })]);
    let path = "/v1/cluster/replace-replica";
    for order in [r#"{"shard":1,"replica":4711,"on":1}"#, r#"{"shard":4711,"replica":1,"on":1}"#] {
        let response = cluster.client.ask(Method::POST, path, &[SOON], order).await;
        assert_eq!(response.problem(), (400, "bad_field".to_string()), "{order}");
    }
}

#[tokio::test]
async fn rejected_lines_are_all_listed_and_count_towards_request_memory() {
    let body = "{\"Key\":\"1\"}\n".repeat(30_000);
    for (request_bytes_in_flight_max, status) in [(1 << 20, 400), (200_000, 429)] {
        let limits =
            Limits { request_bytes_in_flight_max, wave_messages_max: 500, ..Limits::default() };
        let cluster = Cluster::with(1, limits).await;
        let response = cluster.client.ask(Method::POST, "/v1/listings", &[], &body).await;
        let listed = response.json()["rejected"].as_array().expect("a list").len();
        assert_eq!((response.status.as_u16(), listed == 30_000), (status, status == 400));
        assert_eq!(cluster.client.put("a", "98103", 1, 1).await.status, 200);
    }
}
