//! Tests and measurements that need thousands of listings in a real engine.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use platbook_chaos_tests::http;
use platbook_chaos_tests::operator::now_ms;
use serde_json::{Value, json};

use super::faults::Site;
use crate::service::Service;

const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MESSAGES_PER_REQUEST: usize = 500;

async fn expect_at(service: &Service, time: u64) {
    let check = async || {
        let status = http::get(&service.address, "/v1/search/status", &[]).await.ok();
        let at = status.and_then(|status| status.json()["current"]["at"].as_u64());
        at > Some(time)
    };
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    let reached = async {
        while !check().await {
            polls.tick().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.expect("the index catches up");
}

async fn post(site: &Site, messages: &[String]) {
    for chunk in messages.chunks(MESSAGES_PER_REQUEST) {
        let address = &site.cluster.router_address;
        let response = http::post(address, "/v1/listings", &[], chunk.join("\n")).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenSearch: make engines"]
async fn broad_suggestions_use_a_sample_and_have_exact_counts() {
    let site = Site::start().await;
    let cities = [("Seattle", 6_000), ("Spokane", 2_500), ("Salem", 900), ("Sequim", 1)];
    let mut messages = Vec::new();
    for (city, listings) in cities {
        let listing = |number| {
            let id = format!("{city}{number}");
            json!({"ListingKey": id, "PostalCode": "98103", "City": city})
        };
        messages.extend((0..listings).map(|number| listing(number).to_string()));
    }
    post(&site, &messages).await;
    let flags = site.engine.flags(&site.engine.address);
    let service =
        Service::with_engine(&site.cluster, site.dir.path(), flags, &["--engine-shards=2"]);
    expect_at(&service, now_ms()).await;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    site.engine.script(move |call| {
        if call.body.contains("aggs") {
            seen.lock().unwrap().push(call.body.parse::<Value>().unwrap());
        }
        None
    });
    let all = cities.map(|(text, count)| json!({"kind": "city", "text": text, "listings": count}));
    assert_eq!(service.get("/v1/suggest?q=s&limit=2").await["suggestions"], json!(all[..2]));
    assert_eq!(service.get("/v1/suggest?q=s").await["suggestions"], json!(all));
    let requests = requests.lock().unwrap().clone();
    assert!(!requests.is_empty());
    for request in requests {
        let aggregated = &site.engine.call("POST /NAME/_search", request).await["hits"]["total"];
        assert!(aggregated["value"].as_u64().unwrap() < 500, "{aggregated}");
    }
    assert_eq!(service.get("/v1/suggest?q=spokame").await["suggestions"], json!([all[1]]));
}
