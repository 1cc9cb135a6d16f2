//! The filters by source, by listing office and by history.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::{package_path, package_text, program, store};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, http, wait};
use serde_json::{Value, json};

use crate::service::Service;

async fn filled_store(dir: &Path) -> Cluster {
    let cluster = store(dir, 1).await.expect("the cluster starts");
    let listings = package_text("tests/stored/listings.ndjson");
    let loaded = http::post(&cluster.router_address, "/v1/listings", &[], listings).await;
    assert_eq!(loaded.expect("a response").json()["applied"], 5);
    let pulled = json!({
        "ListingKey": "pulled", "ListingId": "ACT1354500", "MlgCanView": true, "ListPrice": 1,
        "@platbook.source": "north-2", "Status": "Active", "DaysOnMarket": 14,
        "@platbook.history": {"first_price": 1, "cuts": 1, "returns": 1},
    });
    let loaded = http::post(&cluster.router_address, "/v1/listings", &[], pulled.to_string()).await;
    assert_eq!(loaded.expect("a response").json()["applied"], 1);
    cluster
}

async fn filters_select_listings(service: &Service) {
    for (query, expected) in [
        ("source=metro+mls", "1"),
        ("source=Trestle", "1"),
        ("source=metro", ""),
        ("source=north-2", "pulled"),
        ("q=price+cut", "pulled"),
        ("min_cuts=1&back_on_market=true", "pulled"),
        ("min_cuts=2", ""),
        ("min_days_on_market=14&max_days_on_market=15", "pulled"),
        ("min_days_on_market=16", ""),
        ("q=ACT1354500", "pulled"),
        ("q=1354500", "pulled"),
        ("q=MLS%23+1354500", "pulled"),
        ("source=coast&source=county-", "2 county-1"),
        ("office=pena+%26+co", "1 2"),
        ("office=Pe%C3%B1a+Co&source=coast", "2"),
        ("office=Elm+Realty&office=Pena+Co&q=over+150k", "2 county-1"),
        // Neither a private key nor a hidden listing can be found.
        ("office=O1", ""),
        ("office=Secret+Homes", ""),
    ] {
        let (ids, total) = service.ids(&format!("sort=price&{query}")).await;
        assert_eq!((ids.join(" ").as_str(), total), (expected, ids.len() as u64), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_are_filtered_by_source_and_office() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = filled_store(dir.path()).await;
    let service = Service::start(&cluster, dir.path(), &[]);
    service.ready().await;
    filters_select_listings(&service).await;
    let none = service.get("/v1/search?source=coast&office=Secret+Homes").await;
    assert_eq!(none["unmatched"], json!(["office"]));
    let map = service.get("/v1/clusters?bounds=47,-123,48,-122&zoom=4&source=coast").await;
    assert_eq!(map["clusters"][0]["listings"], 1, "{map}");
    let body = json!({"source": ["coast", "county"], "office": "Elm Realty"}).to_string();
    let posted = http::post(&service.address, "/v1/search", &[], body).await;
    assert_eq!(super::ids(&posted.expect("a response").json()), ["county-1"]);

    let find = |format: &str| {
        let mut command = Command::new(program("platbook-search"));
        command.args(["find", "--search", &format!("http://{}", service.address), "-o", format]);
        command.args(["--source", "Metro MLS", "--office", "Peña & Co.", "--zip", "98103"]);
        command.args(["--param", "zip=98103"]);
        let output = command.output().expect("the program runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let hits: Vec<Value> = serde_json::from_str(&find("json")).expect("JSON");
    assert_eq!((hits.len(), &hits[0]["id"]), (1, &json!("1")));
    assert!(!find("ndjson").contains("ListOfficeKey"), "the default view is public");
    assert!(find("table").contains("$100,000"));
    assert!(find("csv").starts_with("ID,PRICE,UNIT,STATUS,OFFICE,ADDRESS\n1,100000,,"));
    let mut short = Command::new(program("platbook-search"));
    short
        .args(["over 150k", "--source=county-"])
        .arg(format!("--search=http://{}", service.address));
    let output = short.output().expect("the program runs");
    assert!(output.stdout.starts_with(br#"{"id":"county-1""#), "{output:?}");
}

/// `tests/stored/a201da72` is the index that this release built from `listings.ndjson`.
#[tokio::test(flavor = "multi_thread")]
async fn a_released_index_refuses_the_filters_until_it_has_been_rebuilt() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = filled_store(dir.path()).await;
    let data = dir.path().join("search");
    let sample = package_path("tests/stored/a201da72");
    let copied = Command::new("cp").arg("-rL").arg(sample).arg(&data).status();
    assert!(copied.expect("cp runs").success());
    // This directory delays the promotion of the new index.
    let obstacle = data.join("current.new");
    std::fs::create_dir(&obstacle).expect("a directory");
    let service = Service::with_engine(&cluster, dir.path(), Vec::new(), &[]);
    service.ready().await;
    assert_eq!(service.ids("sort=price").await.0, ["1", "2", "county-1", "plain"]);
    assert_eq!(service.error("/v1/search?source=coast").await, (503, "not_ready".to_string()));

    std::fs::remove_dir(&obstacle).expect("the directory is removed");
    let rebuilt = wait::until("the new index", TIMEOUT, async || {
        let status = service.get("/v1/search/status").await;
        if status["current"]["outdated"] == false { Ok(()) } else { Err(status.to_string()) }
    });
    rebuilt.await.expect("the index is rebuilt");
    filters_select_listings(&service).await;
}
