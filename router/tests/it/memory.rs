//! Tests that requests and cached responses are charged for the memory that they really use.

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use http::Method;
use platbook_router::config::Limits;

use crate::client::{Client, TestResponse};
use crate::node::{Cluster, Fault};

/// Returns a listing of a little more than `bytes`.
fn large(id: &str, bytes: usize) -> String {
    format!(r#"{{"ListingKey":"{id}","PostalCode":"98103","Note":"{}"}}"#, "x".repeat(bytes))
}

/// Returns small bodies in gzip, zstd and CSV that each expand to `count` listings of 50 KB.
fn expanding(name: &str, count: usize) -> [Bytes; 3] {
    let lines = |coding: &str| -> String {
        (0..count).map(|n| large(&format!("{name}-{coding}-{n}"), 50_000) + "\n").collect()
    };
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(lines("gzip").as_bytes()).unwrap();
    let zstd = zstd::encode_all(lines("zstd").as_bytes(), 1).unwrap();
    let rows: String = (0..count).map(|n| format!("{name}-csv-{n},98103,x\n")).collect();
    let table = format!("ListingKey,PostalCode,{}\n{rows}", "x".repeat(50_000));
    [gzip.finish().unwrap().into(), zstd.into(), table.into()]
}

async fn post(client: Client, body: Bytes) -> TestResponse {
    let patient = [("x-deadline-ms", "60000")];
    client.try_send(Method::POST, "/v1/listings", &patient, body).await.unwrap()
}

#[tokio::test]
async fn a_bulk_request_is_charged_for_its_expanded_size() {
    for body in expanding("a", 16) {
        let limits = Limits {
            request_bytes_in_flight_max: 1 << 20,
            queue_wait_ms_max: 50,
            ..Limits::default()
        };
        let cluster = Cluster::with(1, limits).await;
        cluster.fail("propose-named", [Fault::Hang]);
        let stuck = tokio::spawn(post(cluster.client.clone(), body));
        while cluster.calls("propose-named") == 0 {
            assert!(!stuck.is_finished());
            tokio::task::yield_now().await;
        }
        let other =
            cluster.client.ask(Method::PUT, "/v1/listings/b", &[], &large("b", 400_000)).await;
        assert_eq!(other.problem(), (429, "overloaded".to_string()));
    }
}

#[tokio::test]
async fn requests_that_each_exceed_the_budget_do_not_block_each_other() {
    let limits = Limits {
        request_bytes_in_flight_max: 1 << 20,
        queue_wait_ms_max: 60_000,
        ..Limits::default()
    };
    let cluster = Cluster::with(1, limits).await;
    let bodies = ["a", "b"].into_iter().flat_map(|name| expanding(name, 25));
    for response in join_all(bodies.map(|body| post(cluster.client.clone(), body))).await {
        assert_eq!(response.json()["applied"], 25, "{}", response.text());
    }
}

#[tokio::test]
async fn long_queries_displace_each_other_from_the_cache() {
    let cluster = Cluster::with(1, Limits { cache_bytes_max: 50_000, ..Limits::default() }).await;
    for number in [0, 1, 2, 0] {
        let path = format!("/v1/zips/98103/listings?limit=1&fields={number}{}", "x".repeat(20_000));
        assert_eq!(cluster.client.get(&path).await.status, 200);
    }
    let metrics = cluster.client.get("/metrics").await;
    assert!(metrics.text().contains("platbook_router_cache_hits_total 0\n"), "{}", metrics.text());
}
