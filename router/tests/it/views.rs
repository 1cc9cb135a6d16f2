//! Tests of the public view.

use std::io::Read;

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::node::Cluster;

const PUBLIC: (&str, &str) = ("platbook-view", "public");
const ZIP: &str = "/v1/zips/94110/listings";

/// Stores two runs of hidden listings that fill whole segments, around the listings `b` and `d`.
async fn cluster() -> Cluster {
    let cluster = Cluster::start().await;
    let home = |id: &str, flag: &str| {
        let home = json!({
            "ListingKey": id, "PostalCode": "94110", "ListPrice": 5, flag: false,
            "UnparsedAddress": "77 Withheld Ln", "Latitude": 37.123, "Longitude": -122.456,
            "PrivateRemarks": "lockbox ".repeat(1_000),
        });
        format!("{home}\n")
    };
    let hidden = ["a", "c"].iter().flat_map(|run| (0..100).map(move |n| format!("{run}-out{n}")));
    let mut lines: String = hidden.map(|id| home(&id, "InternetEntireListingDisplayYN")).collect();
    lines.extend(["b", "d"].map(|id| home(id, "InternetAddressDisplayYN")));
    let headers = [("content-type", "application/x-ndjson")];
    let written = cluster.client.ask(Method::POST, "/v1/listings", &headers, &lines).await;
    assert_eq!(written.status, StatusCode::OK, "{written:?}");
    cluster
}

fn assert_public(text: &str, what: &str) {
    for secret in ["-out", "Withheld", "37.123", "lockbox"] {
        assert!(!text.contains(secret), "{what} shows {secret}: {text:.300}");
    }
}

#[tokio::test]
async fn every_form_of_a_zip_omits_what_is_private_even_beside_a_cached_full_response() {
    let cluster = cluster().await;
    for query in ["", "?view=summary", "?fields=ListingKey,Latitude,PrivateRemarks", "?limit=9"] {
        for coding in ["identity", "gzip", "zstd", "identity"] {
            let (path, coding) = (format!("{ZIP}{query}"), ("accept-encoding", coding));
            let full = cluster.client.ask(Method::GET, &path, &[coding], "").await;
            let public = cluster.client.ask(Method::GET, &path, &[coding, PUBLIC], "").await;
            assert_ne!(public.header("etag"), full.header("etag"));
            assert_eq!(public.header("platbook-view"), Some("public"));
            assert_eq!([public.header("platbook-count"), full.header("platbook-view")], [None; 2]);
            let (mut text, body) = (String::new(), &public.body[..]);
            match coding.1 {
                "gzip" => flate2::read::GzDecoder::new(body).read_to_string(&mut text),
                "zstd" => zstd::Decoder::new(body).unwrap().read_to_string(&mut text),
                _ => { body }.read_to_string(&mut text),
            }
            .unwrap();
            assert_public(&text, &path);
            let rows: Vec<Value> = serde_json::from_str(&text).unwrap();
            let ids = rows.iter().map(|row| row.get("ListingKey").unwrap_or(&row["id"]));
            assert_eq!(ids.collect::<Vec<_>>(), ["b", "d"], "{path} {coding:?}");
        }
    }
    assert!(cluster.client.get(ZIP).await.text().contains("lockbox"));
}

#[tokio::test]
async fn pages_count_and_name_only_visible_listings() {
    let cluster = cluster().await;
    let first = cluster.client.ask(Method::GET, &format!("{ZIP}?limit=1"), &[PUBLIC], "").await;
    assert_eq!(first.json()[0]["ListingKey"], "b");
    let path = format!("{ZIP}?limit=1&cursor={}", first.header("platbook-next").unwrap());
    let second = cluster.client.ask(Method::GET, &path, &[PUBLIC], "").await;
    assert_eq!(second.json()[0]["ListingKey"], "d");
    assert_eq!(second.header("platbook-next"), None);
}

#[tokio::test]
async fn a_hidden_listing_looks_missing_and_a_public_view_is_not_written_back() {
    let cluster = cluster().await;
    let get = async |path| cluster.client.ask(Method::GET, path, &[PUBLIC], "").await;
    assert_eq!(get("/v1/listings/a-out1").await.problem(), (404, "listing_not_found".into()));
    let both = get("/v1/listings?ids=a-out1,b").await;
    assert_public(both.text(), "a read by ID");
    assert_eq!((&both.json()[0], &both.json()[1]["ListPrice"]), (&Value::Null, &json!(5)));
    for path in ["/v1/listings/b", "/v1/listings/b?fields=PostalCode,ListPrice"] {
        let body = get(path).await;
        let written = cluster.client.ask(Method::PUT, "/v1/listings/b", &[], body.text()).await;
        assert_eq!(written.problem().1, "bad_field", "{path}");
    }
    for path in ["/v1/changes", "/v1/explain/b", "/v1/zips/94110/listings?view=full"] {
        let refused = get(path).await;
        assert_eq!(refused.problem(), (403, "forbidden".into()), "{path}");
        assert!(refused.text().contains("`private`"), "{refused:?}");
    }
}
