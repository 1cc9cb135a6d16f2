//! Searches listings in the spellings of real feeds with text as people type it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, http, wait};
use platbook_http::encode;
use serde_json::{Value, json};

use crate::interface::ids;
use crate::service::{Service, client};

const DIR: &str = "tests/typed";

fn read(name: &str) -> String {
    fs::read_to_string(format!("{DIR}/{name}")).unwrap()
}

async fn serve(dir: &Path, listings: &str) -> (Cluster, Service) {
    let cluster = store(dir, 1).await.unwrap();
    let store = client(&cluster);
    for line in read(listings).lines() {
        let listing: Value = line.parse().unwrap();
        store.put(listing["ListingKey"].as_str().unwrap(), line.to_string()).await.unwrap();
    }
    let service = Service::start(&cluster, dir, &[]);
    service.ready().await;
    (cluster, service)
}

/// These queries are model-labelled and were written without reference to the parser. Where a
/// query has several reasonable readings, the disputed listings are `optional`.
#[tokio::test(flavor = "multi_thread")]
async fn held_out_queries_find_the_expected_listings() {
    #[derive(serde::Deserialize)]
    struct Case {
        q: String,
        required: BTreeSet<String>,
        optional: BTreeSet<String>,
    }
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, service) = serve(dir.path(), "held_out/listings.ndjson").await;
    for line in read("held_out/queries.ndjson").lines() {
        let Case { q, required, optional } = serde_json::from_str(line).unwrap();
        let (found, _) = service.ids(&format!("q={}", encode(&q))).await;
        assert_eq!(&BTreeSet::from_iter(found) - &optional, required, "{q}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_queries_find_the_expected_listings() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, service) = serve(dir.path(), "listings.ndjson").await;
    let mut failures = Vec::new();
    for line in read("queries.txt").lines().filter(|line| !line.starts_with('#')) {
        let (queries, expected) = line.split_once(" =>").unwrap();
        for query in queries.split(" | ") {
            let params = query.strip_prefix('?').map_or(format!("q={}", encode(query)), Into::into);
            let page = service.get(&format!("/v1/search?body=false&{params}")).await;
            if BTreeSet::from_iter(ids(&page)) != expected.split_whitespace().collect() {
                failures.push(format!("{query}: {:?} {}", ids(&page), page["interpretation"]));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    responses_explain_the_query(&service).await;
    only_public_values_are_exposed(&service).await;

    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let args = [format!("{DIR}/openapi.py"), format!("http://{}", service.address)];
    let output = Command::new(python).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

async fn responses_explain_the_query(service: &Service) {
    let page = service.get("/v1/search?q=3+bed+seattle+pool&highlight=true").await;
    let beds = json!({
        "kind": "range", "text": "3 bed", "label": "3+ beds", "negated": false, "group": 0,
        "params": {"min_beds": ["3"]}, "q_without": "seattle pool",
    });
    assert_eq!(page["interpretation"][0], beds);
    assert_eq!(page["hits"][0]["highlights"], json!(["pools"]));
    let relaxations = json!([
        {"label": "Waterfront", "q": "seattle", "total": 3},
        {"label": "Seattle", "q": "waterfront", "total": 1},
    ]);
    assert_eq!(service.get("/v1/search?q=seattle+waterfront").await["relaxations"], relaxations);
    for (query, unmatched) in [
        ("city=Seattle+WA&status=active", json!(["city"])),
        ("city=seattle&status=actve&type=hose&subtype=cndo", json!(["status", "type", "subtype"])),
        ("zip=00501&city=seattle", json!(["zip"])),
        ("zip=97021&city=seattle", json!(["city"])),
        ("city=seattle&type=condo&min_beds=99", json!(null)),
    ] {
        let page = service.get(&format!("/v1/search?{query}")).await;
        assert_eq!((&page["total"], &page["unmatched"]), (&json!(0), &unmatched), "{query}");
    }
    let page = service.get("/v1/search?min_area=1&sort=price_per_sqft&facets=true").await;
    assert_eq!(ids(&page), ["rainier", "shore", "4b"]);
    assert_eq!(page["facets"]["market"], json!([{"name": "sale", "listings": 3}]));
    assert_eq!(page["facets"]["feature"].as_array().unwrap().len(), 5);
    assert_eq!(ids(&service.get("/v1/search?q=cheapest+condo").await), ["maine", "4b"]);
    assert_eq!(
        service.get("/v1/suggest?q=saint+l").await["suggestions"][0]["text"],
        "St. Louis, MO"
    );
    let metrics = http::get(&service.address, "/metrics", &[]).await.unwrap().text();
    assert!(metrics.contains("listing_warnings_total{field=\"YearBuilt\"} 1\n"), "{metrics}");
}

async fn only_public_values_are_exposed(service: &Service) {
    let page = service.get("/v1/search?view=public&zip=97021&zip=98103").await.to_string();
    assert!(page.contains("$550,000") && !page.contains("Lockbox") && !page.contains("Withheld"));
    assert_eq!(service.get("/v1/suggest?q=withh").await["suggestions"], json!([]));
    assert_eq!(service.get("/v1/clusters?bounds=10,10,11,11&zoom=8").await["clusters"], json!([]));
    let elsewhere = service.get("/v1/search?q=castro+st&zip=98103").await;
    assert_eq!(elsewhere["interpretation"][0]["kind"], "text", "the street is in another ZIP");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_mapping_rebuilds_the_index_and_hides_listings_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    for (id, web, street) in [("a", true, true), ("b", false, true), ("c", true, false)] {
        let listing = json!({
            "PostalCode": "98103", "UnparsedAddress": "5 Quince St", "Lat": 1.5, "Lon": 1.5,
            "Offer": {"Amount": 7, "Web": web, "Street": street},
        });
        client(&cluster).put(id, listing.to_string()).await.unwrap();
    }
    let config = dir.path().join("platbook.toml");
    fs::write(&config, "").unwrap();
    let flags = ["--config", config.to_str().unwrap()];
    let mut service = Service::with_engine(&cluster, dir.path(), Vec::new(), &flags);
    service.ready().await;
    assert_eq!(service.ids("q=quince").await.1, 3);

    // A directory in place of this file prevents the promotion of a new index.
    let obstacle = dir.path().join("search/current.new");
    fs::create_dir(&obstacle).unwrap();
    let hiding = "[fields]\nInternetEntireListingDisplayYN = '/Offer/Web'\n\
                  InternetAddressDisplayYN = '/Offer/Street'\n";
    // The second change also makes the unfinished index outdated.
    for mapping in [hiding.to_string(), format!("{hiding}price = '/Offer/Amount'")] {
        service.process.kill().unwrap();
        fs::write(&config, mapping).unwrap();
        service.process.start_again().unwrap();
        service.ready().await;
        assert_eq!(service.ids("").await.1, 2);
        for query in ["q=quince", "q=5+Quince+St", "bounds=1,1,2,2"] {
            assert_eq!(service.ids(query).await, (vec!["a".to_string()], 1), "{query}");
        }
        assert_eq!(service.get("/v1/suggest?q=quin").await["suggestions"], json!([]));
        assert_eq!(service.error("/v1/clusters?bounds=1,1,2,2&zoom=8").await.0, 503);
    }
    fs::remove_dir(obstacle).unwrap();
    let rebuilt = wait::until("the new index", TIMEOUT, async || {
        if service.ids("max_price=7").await.1 == 2 { Ok(()) } else { Err("prices are missing") }
    });
    rebuilt.await.unwrap();
    assert_eq!(service.get("/v1/search/status").await["current"]["outdated"], false);
}

#[test]
fn the_openapi_document_has_every_route_and_no_other() {
    let document: Value = include_str!("../../../src/openapi.json").parse().unwrap();
    let described = document["paths"].as_object().unwrap().keys().map(String::as_str);
    let routes = include_str!("../../../src/api.rs").split(".route(\"").skip(1);
    let routes: BTreeSet<_> = routes.filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(routes, described.collect());
}
