//! Tests of bulk input formats and of warnings about uninterpretable values.

use http::{Method, StatusCode};
use serde_json::json;

use crate::client::listing;
use crate::node::Cluster;

const BULK: &str = "/v1/listings";

#[tokio::test]
async fn odata_pages_arrays_and_csv_are_accepted() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let two = |first: &str, second: &str| {
        [first, second].map(|id| listing(id, "94110", 7, 1_750_000_000_000)).join(",\n")
    };
    let table = "Weekly export\n\nlisting key;Postal Code;List Price\nt1;94110;7,5\nt2;94110;8\n";
    let bodies = [
        format!("{{\"value\":[{}],\"@odata.nextLink\":\"p2\"}}", two("p1", "p2")),
        format!("\u{feff}[{}]", two("l1", "l2")),
        table.to_string(),
    ];
    for body in bodies {
        let response = client.ask(Method::POST, BULK, &[], &body).await;
        assert_eq!(response.json()["applied"], 2, "{body}: {}", response.text());
    }
    assert_eq!(client.ids("94110").await, ["l1", "l2", "p1", "p2", "t1", "t2"]);
    let workbook = client.ask(Method::POST, BULK, &[], "PK\u{3}\u{4}xl/workbook.xml").await;
    assert_eq!(workbook.problem(), (415, "unsupported_media_type".to_string()));
}

/// Regression test: posting a key list, as fetched for reconciliation, deleted those listings.
#[tokio::test]
async fn a_list_of_keys_deletes_nothing() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    client.put("a", "94110", 7, 1_750_000_000_000).await;
    for body in [
        r#"{"value":[{"ListingKey":"a"}]}"#,
        r#"[{"ListingKey":"a"}]"#,
        "{\n  \"ListingKey\": \"a\"\n}\n",
        "ListingKey\na\n",
    ] {
        let response = client.ask(Method::POST, BULK, &[], body).await;
        assert_eq!(response.problem(), (400, "no_listing".to_string()), "{body}");
    }
    assert_eq!(client.ids("94110").await, ["a"]);
    let line = client.ask(Method::POST, BULK, &[], r#"{"ListingKey":"a"}"#).await;
    assert_eq!(line.json()["applied"], 1, "a line is a message, and this one a delete");
    assert!(client.ids("94110").await.is_empty());
}

#[tokio::test]
async fn uninterpretable_values_are_counted_and_listed() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    let odd = json!({
        "ListingKey": "a", "PostalCode": "L6A 1P9", "ListPrice": "ask",
        "ModificationTimestamp": "2025-06-15T12:00:00",
    });
    let body = format!("{odd}\n{}\n", listing("b", "94110", 1, 1_750_000_000_000));
    let response = client.ask(Method::POST, BULK, &[], &body).await.json();
    let expected = json!({
        "unknown_zip": 1, "unreadable_price": 1, "time_without_zone": 1, "unreadable_time": 0,
    });
    assert_eq!(response["warnings"], expected);
    let named: Vec<(u64, &str)> = response["warned"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|one| (one["line"].as_u64().expect("a line"), one["code"].as_str().expect("a code")))
        .collect();
    assert_eq!(named, [(1, "unknown_zip"), (1, "time_without_zone"), (1, "unreadable_price")]);
    let zone = ("platbook-time-zone", "America/Chicago");
    let zoned = client.ask(Method::POST, BULK, &[zone], &body).await.json();
    assert_eq!(zoned["warnings"]["time_without_zone"], 0);

    let put = client.ask(Method::PUT, "/v1/listings/a", &[], &odd.to_string()).await;
    let warnings = "unknown_zip, time_without_zone, unreadable_price";
    assert_eq!(put.header("platbook-warnings"), Some(warnings));
    let metrics = client.get("/metrics").await;
    let counted = "platbook_router_listings_doubtful_total{doubt=\"unknown_zip\"} 3\n";
    assert!(metrics.text().contains(counted), "{}", metrics.text());
    let bad = ("platbook-time-zone", "Eastern");
    let refused = client.ask(Method::POST, BULK, &[bad], &body).await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    assert_eq!(client.get("/v1/zips/unknown/listings").await.json()[0]["ListingKey"], "a");
}
