//! End-to-end tests of the HTTP API.

mod areas;
mod provenance;
mod typed;

use crate::service::{Service, client};
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{http, wait};
use serde_json::{Value, json};

const NASTY: &str = "<script>alert('x')</script> \"quoted\" \u{202e}Café 100%&q=*:* OR 1=1; --";

fn listing(zip: &str, city: &str, street: &str, price: u64, remarks: &str) -> String {
    let status = if price.is_multiple_of(2) { "Active" } else { "Pending" };
    let listing = json!({
        "PostalCode": zip, "City": city, "StateOrProvince": "WA", "StreetName": street,
        "ListPrice": price, "StandardStatus": status, "PublicRemarks": remarks,
        "Latitude": 47.6 + price as f64 / 1e6, "Longitude": -122.3,
        "PrivateRemarks": "lockbox 4711",
    });
    listing.to_string()
}

fn ids(response: &Value) -> Vec<&str> {
    let hits = response["hits"].as_array().expect("a list");
    hits.iter().map(|hit| hit["id"].as_str().expect("an id")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_searches_rebuilds_and_verifies() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.expect("an installation starts");
    let store = client(&cluster);
    for (id, listing) in [
        ("a", listing("98103", "Seattle", "Fremont Ave", 500, "Lake view, new roof")),
        ("b", listing("98103", "Seattle", "Fremont Ave", 401, "View of the lake; old roof")),
        ("c", listing("98004", "Bellevue", "Lake Washington Blvd", 900, "Close to the water")),
        ("n/1", listing("98004", "Bellevue", "Main St", 700, NASTY)),
    ] {
        store.put(id, listing).await.expect("the write succeeds");
    }
    let service = Service::start(&cluster, dir.path(), &[]);
    service.ready().await;
    queries_find_listings(&service).await;
    suggestions_and_clusters_are_returned(&service).await;
    invalid_requests_are_rejected(&service).await;

    // A deleted listing disappears from the hits immediately, before the index catches up.
    store.delete("a").await.expect("the delete succeeds");
    assert_eq!(ids(&service.get("/v1/search?q=roof").await), ["b"]);
    let index = async || service.get("/v1/search/status").await["current"]["name"].clone();
    let before = index().await;
    let response = http::post(&service.address, "/v1/search/rebuild", &[], "").await;
    assert_eq!(response.expect("the service responds").status, 202);
    let rebuilt = wait::until("another index", TIMEOUT, async || {
        assert_eq!(ids(&service.get("/v1/search?q=roof").await), ["b"]);
        if index().await == before { Err("not yet") } else { Ok(()) }
    });
    rebuilt.await.expect("the index is replaced");
    let response = http::post(&service.address, "/v1/search/verify", &[], "").await;
    assert_eq!(response.expect("the service responds").status, 202);
    let verified = wait::until("a comparison", TIMEOUT, async || {
        let run = service.get("/v1/search/status").await["verified"].clone();
        if run["found"].is_null() { Err(run.to_string()) } else { Ok(run["found"].clone()) }
    });
    let verified = verified.await.expect("verification finishes");
    assert_eq!(verified, json!({"listings": 3, "different": 0, "ids": []}));
    let (is_equal, report) = service.verify(&["--zip", "98004"]);
    assert_eq!((is_equal, &report["listings"]), (true, &json!(2)), "{report}");
}

async fn queries_find_listings(service: &Service) {
    let found = service.get("/v1/search?q=lake+%22new+roof%22").await;
    assert_eq!((ids(&found), &found["total"]), (vec!["a"], &json!(1)));
    assert_eq!(found["hits"][0]["listing"]["PublicRemarks"], "Lake view, new roof");
    assert!(found["at"].as_u64().is_some_and(|at| at <= now_ms()));
    for (query, expected) in [
        ("q=lockbox", vec![]),
        ("q=washingtn", vec!["c"]),
        ("sort=price&max_price=600", vec!["b", "a"]),
        ("sort=-price&zip=98004&zip=98103-1234&limit=2", vec!["c", "n/1"]),
        ("city=bellevue&status=Active&sort=price", vec!["n/1", "c"]),
        ("near=47.6009,-122.3&km=0.02", vec!["c"]),
        ("q=caf%C3%A9+alert+script", vec!["n/1"]),
        ("q=%22quoted+Cafe%22", vec!["n/1"]),
    ] {
        assert_eq!(ids(&service.get(&format!("/v1/search?{query}")).await), expected, "{query}");
    }
    let strange = service.get("/v1/search?q=quoted").await;
    assert_eq!(strange["hits"][0]["listing"]["PublicRemarks"], NASTY);

    let body = json!({"q": "roof", "zip": ["98103", "98004"], "facets": true, "body": false});
    let response = http::post(&service.address, "/v1/search", &[], body.to_string()).await;
    let response = response.expect("the service responds").json();
    let statuses = json!([{"name": "Active", "listings": 1}, {"name": "Pending", "listings": 1}]);
    assert_eq!(
        (&response["facets"]["status"], response["hits"].as_array().map(Vec::len)),
        (&statuses, Some(2))
    );
}

async fn suggestions_and_clusters_are_returned(service: &Service) {
    let typed = async |text: &str| {
        let response = service.get(&format!("/v1/suggest?q={text}")).await;
        let found = response["suggestions"].as_array().expect("a list").clone();
        found
            .iter()
            .map(|one| format!("{} {} {}", one["kind"], one["text"], one["listings"]))
            .collect::<Vec<_>>()
    };
    let fremont = r#""street" "Fremont Ave, Seattle, WA" 2"#;
    assert_eq!(typed("frem").await, [fremont]);
    assert_eq!(typed("fermont").await, [fremont]);
    let boulevard = r#""street" "Lake Washington Blvd, Bellevue, WA" 1"#;
    assert_eq!(typed("lake+washingtn+blvd").await, [boulevard]);
    assert_eq!(typed(&"lake+".repeat(40)).await, [""; 0]);
    assert_eq!(typed("981").await, [r#""zip" "98103" 2"#]);
    assert_eq!(typed("belle").await, [r#""city" "Bellevue, WA" 2"#]);
    let map = service.get("/v1/clusters?bounds=47,-123,48,-122&zoom=4").await;
    let cell = &map["clusters"][0];
    assert_eq!((&cell["listings"], &cell["max_price"]), (&json!(4), &json!(900)), "{map}");
}

async fn invalid_requests_are_rejected(service: &Service) {
    for (path, status, code) in [
        ("/v1/search?speed=1", 400, "bad_query"),
        ("/v1/search?min_price=9&max_price=5", 400, "impossible_filter"),
        ("/v1/search?zip=none", 400, "bad_zip"),
        ("/v1/suggest", 400, "bad_query"),
        ("/v1/clusters?zoom=3", 400, "bad_query"),
        ("/v1/clusters?bounds=47,-123,48,-122", 400, "bad_query"),
        ("/v1/nothing", 404, "not_found"),
        ("/v1/search/rebuild", 405, "method_not_allowed"),
    ] {
        assert_eq!(service.error(path).await, (status, code.to_string()), "{path}");
    }
    let metrics =
        http::get(&service.address, "/metrics", &[]).await.expect("the service responds").text();
    assert!(metrics.contains("platbook_search_listings{index=\"current\"} 4"), "{metrics}");
}
