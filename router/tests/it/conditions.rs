//! `If-Match`, `If-None-Match` and the entity tags of writes.

use http::{Method, StatusCode};
use platbook_router::{Config, config::Ordering};
use platbook_server::Clock;
use serde_json::json;

use crate::client::{Client, TestResponse, listing};
use crate::node::{Cluster, Fault};

const PATH: &str = "/v1/listings/a";

/// Puts a listing at this price and time, sent at that time.
async fn put_if(client: &Client, price: u64, header: (&str, &str)) -> TestResponse {
    let (body, sent) = (listing("a", "94110", price, price * 1_000), (price * 1_000).to_string());
    client.ask(Method::PUT, PATH, &[header, ("platbook-sent", &sent)], &body).await
}

async fn delete_if(client: &Client, sent: u64, header: (&str, &str)) -> TestResponse {
    client.ask(Method::DELETE, PATH, &[header, ("platbook-sent", &sent.to_string())], "").await
}

fn failed() -> (u16, String) {
    (412, "precondition_failed".to_string())
}

#[tokio::test]
async fn if_none_match_creates_a_listing_and_never_replaces_one() {
    let cluster = Cluster::start().await;
    let (client, create) = (&cluster.client, ("if-none-match", "*"));
    assert_eq!(put_if(client, 1, create).await.json()["outcome"], "applied");
    assert_eq!(put_if(client, 1, create).await.status, StatusCode::OK, "a retry succeeds");
    assert_eq!(put_if(client, 2, create).await.problem(), failed());
    assert_eq!(client.get(PATH).await.json()["ListPrice"], 1);
    let deleted = client.ask(Method::DELETE, PATH, &[], "").await;
    assert_eq!(deleted.json()["outcome"], "applied");
    assert_eq!(put_if(client, 3, create).await.json()["outcome"], "applied");
}

/// The response to the router's first attempt is lost, so it retries the write.
#[tokio::test]
async fn a_create_succeeds_after_a_lost_response() {
    let cluster = Cluster::start().await;
    cluster.fail("propose-named", [Fault::DoAndBreak]);
    let created = put_if(&cluster.client, 1, ("if-none-match", "*")).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.text());
}

#[tokio::test]
async fn if_match_with_an_asterisk_replaces_a_listing_and_never_creates_one() {
    let cluster = Cluster::start().await;
    let (client, update) = (&cluster.client, ("if-match", "*"));
    assert_eq!(put_if(client, 1, update).await.problem(), failed());
    assert_eq!(delete_if(client, 1_000, update).await.problem(), failed());
    client.put("a", "94110", 1, 1_000).await;
    assert_eq!(put_if(client, 2, update).await.json()["outcome"], "applied");
    assert_eq!(put_if(client, 2, update).await.status, StatusCode::OK, "a retry succeeds");
    assert_eq!(delete_if(client, 3_000, update).await.json()["outcome"], "applied");
    assert_eq!(delete_if(client, 3_000, update).await.status, StatusCode::OK, "a retry succeeds");
    assert_eq!(put_if(client, 4, update).await.problem(), failed());
}

#[tokio::test]
async fn any_listed_tag_matches_and_a_retry_succeeds() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let tag = |response: &TestResponse| response.header("etag").expect("an entity tag").to_string();
    let old = tag(&client.put("a", "94110", 1, 1_000).await);
    let current = tag(&client.put("a", "94110", 2, 2_000).await);
    let either = format!("{old}, \"of,another\" ,W/\"7\",{current}");
    let put = put_if(client, 3, ("if-match", &either)).await;
    assert_eq!(put.json()["outcome"], "applied");
    assert_eq!(put_if(client, 3, ("if-match", &either)).await.status, StatusCode::OK);
    assert_eq!(put_if(client, 4, ("if-match", &either)).await.problem(), failed());
    let either = format!("{old}, {}", tag(&put));
    assert_eq!(delete_if(client, 5_000, ("if-match", &either)).await.json()["outcome"], "applied");
    assert_eq!(delete_if(client, 5_000, ("if-match", &either)).await.status, StatusCode::OK);
}

#[tokio::test]
async fn weak_or_foreign_tags_never_match_and_malformed_tags_are_rejected() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let first = client.put("a", "94110", 1, 1_000).await;
    let tag = first.header("etag").expect("an entity tag");
    let digits = tag.trim_matches('"');
    let never = [
        format!("W/{tag}"),
        format!("\"0{digits}\""),
        format!("\"+{digits}\""),
        "\"x\"".to_string(),
        format!("\"{}\"", u64::MAX),
        format!("\"{}\"", u64::MAX - 1),
    ];
    for tag in never {
        assert_eq!(put_if(client, 2, ("if-match", &tag)).await.problem(), failed(), "{tag}");
    }
    let many = vec![tag; 17].join(",");
    for bad in [digits, "\"1", "\"1\" \"2\"", "*, \"1\"", "", &many] {
        let refused = put_if(client, 2, ("if-match", bad)).await;
        assert_eq!(refused.problem(), (400, "bad_header".to_string()), "{bad}");
    }
    // Ignoring the header would overwrite a version that the caller wants to keep.
    let refused = put_if(client, 2, ("if-none-match", tag)).await;
    assert_eq!(refused.problem(), (400, "bad_header".to_string()));
    assert_eq!(client.get(PATH).await.json()["ListPrice"], 1);
    let weak = [("if-none-match", &*format!("\"x\", W/{tag}"))];
    let read = client.ask(Method::GET, PATH, &weak, "").await;
    assert_eq!(read.status, StatusCode::NOT_MODIFIED, "reads compare weakly");
}

#[tokio::test]
async fn sequenced_ordering_rejects_conditions() {
    let config = Config { ordering: Ordering::Sequenced, ..Config::default() };
    let cluster = Cluster::configured(1, config).await;
    for header in [("if-none-match", "*"), ("if-match", "*"), ("if-match", "W/\"1\"")] {
        let refused = put_if(&cluster.client, 1, header).await;
        assert_eq!(refused.problem(), (400, "bad_header".to_string()), "{header:?}");
    }
}

/// A client that received the tag of a body it has not seen could overwrite that body.
#[tokio::test]
async fn a_write_returns_an_entity_tag_only_if_its_body_is_stored() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let now = Clock::system().wall().0;
    let put = async |price, modified, sent: u64| {
        let body = listing("a", "94110", price, modified);
        let headers = [("platbook-sent", &*sent.to_string())];
        client.ask(Method::PUT, PATH, &headers, &body).await
    };
    let cases = [
        (put(1, now - 9_000_000, now - 9_000).await, "applied", true),
        (put(1, now - 9_000_000, now - 8_000).await, "unchanged", true),
        (put(1, now - 9_000_000, now - 9_000).await, "duplicate", true),
        (put(2, now - 9_500_000, now - 7_000).await, "stale", false),
    ];
    let stored = client.get(PATH).await;
    for (response, outcome, has_tag) in cases {
        let json = response.json();
        assert_eq!((&json["outcome"], json["revision"].is_string()), (&json!(outcome), true));
        let wanted = stored.header("etag").filter(|_| has_tag);
        assert_eq!(response.header("etag"), wanted, "{outcome}");
    }
    let deleted = delete_if(client, now - 5_000, ("x-deadline-ms", "10000")).await;
    assert_eq!((&deleted.json()["outcome"], deleted.header("etag")), (&json!("applied"), None));
    let cases = [
        (put(1, now - 9_000_000, now - 9_000).await, "duplicate"),
        (put(3, now - 8_000_000, now - 1_000).await, "suspect"),
    ];
    for (response, outcome) in cases {
        assert_eq!((&response.json()["outcome"], response.header("etag")), (&json!(outcome), None));
    }
}

#[tokio::test]
async fn only_a_retry_of_the_same_write_succeeds_twice() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let sent = ("platbook-sent", "9000");
    let id = |id| ("platbook-write-id", id);
    let cases: [(&[_], &[_], u16); 5] = [
        (&[], &[], 412),
        (&[sent], &[("platbook-sent", "9001")], 412),
        (&[sent, id("mine")], &[sent, id("theirs")], 412),
        (&[sent], &[sent], 200),
        (&[sent, id("mine")], &[sent, id("mine")], 200),
    ];
    client.put("a", "94110", 0, 1_000).await;
    for (price, (first, second, expected)) in (1..).zip(cases) {
        let tag = client.get(PATH).await.header("etag").expect("an entity tag").to_string();
        let mut statuses = Vec::new();
        for headers in [first, second] {
            let headers = [headers, &[("if-match", &tag)]].concat();
            let body = listing("a", "94110", price, 1_000);
            statuses.push(client.ask(Method::PUT, PATH, &headers, &body).await.status.as_u16());
        }
        assert_eq!(statuses, [200, expected], "{first:?} and {second:?}");
    }
}

#[tokio::test]
async fn a_write_without_a_send_time_follows_one_from_a_clock_that_is_ahead() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let body = r#"{"ListingKey":"a","PostalCode":"94110"}"#;
    let soon = |ms: u64| (Clock::system().wall().0 + ms).to_string();
    client.ask(Method::PUT, PATH, &[("platbook-sent", &soon(20_000))], body).await;
    assert_eq!(client.ask(Method::DELETE, PATH, &[], "").await.json()["outcome"], "applied");
    assert_eq!(client.get(PATH).await.status, StatusCode::NOT_FOUND);
    assert_eq!(client.ask(Method::PUT, PATH, &[], body).await.json()["outcome"], "applied");
    assert_eq!(client.get(PATH).await.status, StatusCode::OK);
    let late = client.ask(Method::DELETE, PATH, &[("platbook-sent", &soon(0))], "").await;
    assert_eq!(late.json()["outcome"], "stale", "a client's own send time is respected");
}
