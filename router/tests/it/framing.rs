//! Tests message framing for HTTP/1.0, `HEAD`, empty bodies and responses sent before the request
//! body has been read.

use http::{Method, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::{Client, listing};
use crate::node::{Cluster, Fault};

const ZIP: &str = "/v1/zips/94110/listings";

/// Splits an HTTP/1.0 response into its headers, its body and its declared content length.
fn parts(response: &str) -> (&str, &str, Option<usize>) {
    let (head, body) = response.split_once("\r\n\r\n").expect("a head ends");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    (head, body, length.map(|length| length.parse().expect("a number")))
}

async fn put_large(client: &Client, id: &str) {
    let remarks = format!(r#","PublicRemarks":"{}"}}"#, "x".repeat(900_000));
    let large = listing(id, "94110", 1, 1_000).replace('}', &remarks);
    let written = client.ask(Method::PUT, &format!("/v1/listings/{id}"), &[], &large).await;
    assert!(written.status.is_success(), "{written:?}");
}

/// Without a length, a truncated HTTP/1.0 response would look complete.
#[tokio::test]
async fn in_http_1_0_every_response_has_its_length() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    client.put("a", "94110", 1, 1_000).await;
    for path in [ZIP, "/v1/listings?ids=a", "/v1/changes?live=false", "/v1/listings/a", "/healthz"]
    {
        let response = client.get_in_http_1_0(path).await;
        let (head, body, length) = parts(&response);
        assert!(head.starts_with("HTTP/1.0 200") && !body.is_empty(), "{path}: {response}");
        assert_eq!(length, Some(body.len()), "{path}: {response}");
    }
    assert_eq!(parts(&client.get_in_http_1_0(ZIP).await).1, client.get(ZIP).await.text());
}

#[tokio::test]
async fn in_http_1_0_endless_and_oversized_responses_are_rejected() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    for number in 0..9 {
        put_large(client, &format!("id{number}")).await;
    }
    let fits = client.get_in_http_1_0(ZIP).await;
    assert!(fits.starts_with("HTTP/1.0 200"), "{}", parts(&fits).0);
    put_large(client, "id9").await;
    for path in [ZIP, "/v1/changes"] {
        let refused = client.get_in_http_1_0(path).await;
        let (head, body, _) = parts(&refused);
        assert!(head.starts_with("HTTP/1.0 505") && body.contains("http_version"), "{head}");
    }
    assert_eq!(client.get(ZIP).await.json().as_array().map(Vec::len), Some(10));
}

#[tokio::test]
async fn in_http_1_0_a_truncated_scan_is_an_error() {
    let cluster = Cluster::start().await;
    cluster.client.put("a", "94110", 1, 1_000).await;
    cluster.fail("rescan", [Fault::CutScan(40)]);
    let broken = cluster.client.get_in_http_1_0(ZIP).await;
    assert!(broken.starts_with("HTTP/1.0 503") && broken.contains("shard_unavailable"), "{broken}");
}

/// Regression test: `HEAD` reported a length of 0, so tools showed the ZIP as empty.
#[tokio::test]
async fn content_length_is_absent_or_matches_get() {
    let cluster = Cluster::start().await;
    cluster.client.put("a", "94110", 1, 1_000).await;
    for client in [cluster.client.clone(), cluster.client.over_http2()] {
        for path in [ZIP, "/v1/zips/94110/listings?limit=1", "/v1/listings/a"] {
            let get = client.get(path).await;
            let tag = [("if-none-match", get.header("etag").expect("an entity tag"))];
            let unmodified = client.ask(Method::GET, path, &tag, "").await;
            assert_eq!(unmodified.status, StatusCode::NOT_MODIFIED);
            assert_eq!(unmodified.header("content-length"), None, "{path}");
            let head = client.ask(Method::HEAD, path, &[], "").await;
            assert_eq!((head.status, head.header("etag")), (StatusCode::OK, get.header("etag")));
            let length = head.header("content-length");
            assert!(length.is_none() || length == get.header("content-length"), "{path}: {head:?}");
        }
        let dropped = client.ask(Method::DELETE, "/v1/suspects/a", &[], "").await;
        assert_eq!(dropped.status, StatusCode::NO_CONTENT);
        assert_eq!(dropped.header("content-length"), None);
    }
}

#[tokio::test]
async fn an_early_rejection_is_readable_and_keeps_the_connection_usable() {
    let cluster = Cluster::start().await;
    let bytes = 3 << 20;
    let head = format!("POST /nowhere HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n");
    let mut stream = cluster.client.connect().await;
    stream.write_all(format!("{head}\r\n").as_bytes()).await.expect("the request is sent");
    let mut refused = Vec::new();
    while !refused.ends_with(b"}") {
        assert_ne!(stream.read_buf(&mut refused).await.expect("the router responds"), 0);
    }
    assert!(refused.starts_with(b"HTTP/1.1 404"));
    stream.write_all(&vec![b' '; bytes]).await.expect("the peer is reading");
    let next = b"GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    stream.write_all(next).await.expect("the request is sent");
    let mut healthy = String::new();
    stream.read_to_string(&mut healthy).await.expect("the router responds");
    assert!(healthy.starts_with("HTTP/1.1 200"), "{healthy}");

    // A client rejected after `Expect: 100-continue` sends no body. The connection must close, or
    // its next request would be read as that body.
    let mut stream = cluster.client.connect().await;
    let asks = format!("{head}expect: 100-continue\r\n\r\n");
    stream.write_all(asks.as_bytes()).await.expect("the request is sent");
    let mut refused = String::new();
    stream.read_to_string(&mut refused).await.expect("the connection ends");
    assert!(refused.starts_with("HTTP/1.1 404"), "{refused}");
}
