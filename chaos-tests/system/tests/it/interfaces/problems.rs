//! Triggers the error codes that a client can cause.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, http, wait};
use platbook_protocol::problem::Code;
use serde_json::{Value, json};

use super::shapes::{HttpResponse, Server, TEXT};
use crate::installation::{ZIPS, cluster, listing};

/// Invalid requests without a body, and their error codes.
const REFUSED: [(&str, &str); 17] = [
    ("GET /v1/nowhere", "not_found"),
    ("PATCH /v1/listings/a", "method_not_allowed"),
    ("GET /v1/listings/none", "listing_not_found"),
    ("GET /v1/listings/%01", "bad_id"),
    ("GET /v1/listings?colour=red&ids=a", "bad_query"),
    ("GET /v1/zips/9810/listings", "bad_zip"),
    ("GET /v1/zips/98103/listings?limit=0", "bad_query"),
    ("GET /v1/zips/98103/listings?cursor=x", "bad_cursor"),
    ("GET /v1/changes?mode=fast", "unknown_mode"),
    ("GET /v1/changes?min_price=2&max_price=1", "impossible_filter"),
    ("GET /v1/changes?from=x&live=false", "bad_token"),
    ("GET /v1/quarantine/none", "not_found"),
    ("GET /v1/quarantine?cursor=x", "bad_cursor"),
    ("GET /v1/groups/none", "group_not_found"),
    ("POST /v1/groups/a%20b", "bad_group"),
    ("POST /v1/groups/none/pause", "group_not_found"),
    ("POST /v1/cluster/transfer-leader", "bad_json"),
];

/// Invalid headers, each with a route that reads it.
const HEADERS: [(&str, &str, &str, &str); 6] = [
    ("GET /v1/listings/a", "x-deadline-ms", "soon", "bad_header"),
    ("DELETE /v1/listings/a", "if-match", "1", "bad_header"),
    ("DELETE /v1/listings/a", "platbook-sent", "99999999999999", "sent_in_future"),
    ("GET /v1/zips/98103/listings", "accept", "text/html", "not_acceptable"),
    ("GET /v1/changes", "accept", "text/html", "not_acceptable"),
    ("PUT /v1/listings/a", "content-encoding", "compress", "unsupported_media_type"),
];

/// Asserts the error code and status, and returns the problem details.
fn refused(response: &HttpResponse, code: &str) -> Value {
    let status = Code::try_parse(code).expect("a known code").status();
    assert_eq!(response.header("content-type"), "application/problem+json", "{response:?}");
    let (title, detail) = (TEXT, TEXT);
    let problem = json!({
        "type": "about:blank", "title": title, "status": status, "code": code, "detail": detail,
    });
    response.is(status, problem)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_invalid_request_is_rejected_with_its_error_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let router = Server::at(&cluster.router_address);
    for (line, code) in REFUSED {
        refused(&router.ask(line, &[], "").await, code);
    }
    for (line, name, value, code) in HEADERS {
        refused(&router.ask(line, &[(name, value)], "").await, code);
    }
    let long = "x".repeat(40_000);
    refused(&router.get(&format!("/v1/listings/{}", &long[..256])).await, "id_too_long");
    refused(&router.get(&format!("/v1/listings?ids=a{}", ",a".repeat(100))).await, "too_many_ids");
    let header = [("x-long", long.as_str())];
    refused(&router.ask("GET /v1/version", &header, "").await, "header_too_large");
    let token = format!("/v1/changes?from={}", &long[..8_192]);
    refused(&router.get(&token).await, "token_too_long");
    bodies(&router).await;
    lines(&router).await;
    tokens(&router).await;

    let mut old = TcpStream::connect(&cluster.router_address).expect("it listens");
    old.write_all(b"GET /v1/changes HTTP/1.0\r\n\r\n").expect("is sent");
    let mut response = String::new();
    old.read_to_string(&mut response).expect("the request succeeds");
    assert!(response.contains(" 505 ") && response.contains("http_version"), "{response}");
}

async fn bodies(router: &Server) {
    let put = async |body: Vec<u8>| router.ask("PUT /v1/listings/a", &[], body).await;
    refused(&put(b"{".to_vec()).await, "bad_json");
    refused(&put(b"{\"ListingKey\":\"\xff\"}".to_vec()).await, "bad_utf8");
    refused(&put(listing(1, 1).into()).await, "id_mismatch");
    refused(&put("[".repeat(200).into()).await, "too_deep");
    refused(&put(vec![b' '; (1 << 20) + 1]).await, "listing_too_large");
    let body = vec![b' '; 2 << 20];
    refused(&router.ask("POST /v1/quarantine/m/retry", &[], body).await, "body_too_large");
    let no_body = r#"{"message_id":"m","code":"c","detail":"d","sent":1}"#;
    refused(&router.ask("POST /v1/quarantine", &[], no_body).await, "bad_field");
}

/// Checks that the messages of a bulk request are rejected individually.
async fn lines(router: &Server) {
    let long = format!(r#"{{"op":"delete","id":"{}"}}"#, "x".repeat(256));
    let cases = [
        (r#"{"op":"upsert","listing":{"PostalCode":"98103","ListPrice":1}}"#, "no_id"),
        (r#"{"op":"upsert","id":"a"}"#, "no_listing"),
        (r#"{"op":"merge","id":"a"}"#, "unknown_op"),
        (r#"{"op":"delete","id":"a\u0001"}"#, "bad_id"),
        (&long, "id_too_long"),
        (r#"{"op":"#, "bad_json"),
    ];
    let body: Vec<&str> = cases.iter().map(|(line, _)| *line).collect();
    // This header signals that the sender reads per-line results.
    let time = super::recently().to_string();
    let sent = [("platbook-sent", time.as_str())];
    let response = router.ask("POST /v1/listings", &sent, body.join("\n")).await.is(200, json!({}));
    let rejected = response["rejected"].as_array().expect("a list");
    let found: Vec<&str> = rejected.iter().filter_map(|line| line["code"].as_str()).collect();
    assert_eq!(found, cases.map(|(_, code)| code));
}

/// Checks invalid resume tokens and group requests.
async fn tokens(router: &Server) {
    let zip = router.get(&format!("/v1/zips/{}/listings", ZIPS[0])).await;
    let token = zip.header("platbook-token");
    refused(&router.get(&format!("/v1/changes?from={token}")).await, "token_scope");
    let create = |hours: u32| json!({"lease_hours": hours}).to_string();
    assert_eq!(router.ask("POST /v1/groups/a", &[], create(1)).await.status, 201);
    refused(&router.ask("POST /v1/groups/a", &[], create(2)).await, "group_exists");
    let acknowledged = json!({"token": token}).to_string();
    refused(&router.ask("POST /v1/groups/a/ack", &[], acknowledged).await, "ack_past_delivery");
}

#[tokio::test]
async fn a_router_without_nodes_is_not_ready() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses = free_addresses(2).expect("free ports");
    let args = ["router", "--listen", &addresses[0], "--nodes", &addresses[1]];
    let _router = Process::start(Program::new("router", crate::platbook_path(), args, dir.path()))
        .expect("it starts");
    let listens = async || http::get(&addresses[0], "/healthz", &[]).await;
    wait::until("the router listens", Duration::from_secs(20), listens).await.expect("it does");
    let router = Server::at(&addresses[0]);
    refused(&router.get("/readyz").await, "not_ready");
    let soon = [("x-deadline-ms", "50")];
    refused(&router.ask("GET /v1/listings/a", &soon, "").await, "shard_unavailable");
}
