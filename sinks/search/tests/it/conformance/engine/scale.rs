//! Tests and measurements that need thousands of listings in a real engine.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::operator::{self, Messages, Sales, now_ms};
use platbook_client::changes::{ChangeOp, Event};
use serde_json::{Value, json};

use super::faults::Site;
use crate::service::{Service, client};

const TIMEOUT: Duration = Duration::from_secs(300);
/// Frequent polls would add to the measured CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MESSAGES_PER_REQUEST: usize = 500;
/// The number of requests of each kind, once to warm up the JVM and once for the measurement.
const REQUESTS: usize = 200;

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

/// Returns the CPU time in milliseconds that the service and the engine have used.
async fn cpu_ms(site: &Site, service: &Service) -> [f64; 2] {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", service.process.pid())).unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    let ticks: f64 = fields.skip(11).take(2).map(|field| field.parse::<f64>().unwrap()).sum();
    let nodes = site.engine.call("GET /_nodes/stats/process", Value::Null).await;
    let node = nodes["nodes"].as_object().unwrap().values().next().unwrap();
    [ticks * 10.0, node["process"]["cpu"]["total_in_millis"].as_f64().unwrap()]
}

#[expect(clippy::print_stdout, reason = "this is the result of the benchmark")]
async fn measure(site: &Site, service: &Service, name: &str, work: impl Future<Output = usize>) {
    let before = cpu_ms(site, service).await;
    let count = work.await as f64;
    // The engine caches its statistics for one second.
    let settled = now_ms() + 1_000;
    expect_at(service, settled).await;
    let after = cpu_ms(site, service).await;
    let [own, engine] = [0, 1].map(|side| (after[side] - before[side]) / count);
    println!("{name}: {own:.3} ms in Platbook and {engine:.3} ms in OpenSearch ({count} times)");
}

async fn stored_listings(site: &Site) -> Vec<Value> {
    let mut changes = client(&site.cluster).changes().until_now().follow().unwrap();
    let mut listings = Vec::new();
    while let Some(event) = changes.try_next().await.unwrap() {
        if let Event::Change(change) = event
            && let ChangeOp::Upsert(Some(listing)) = &change.what
        {
            listings.push(serde_json::from_slice(listing.body()).unwrap());
        }
    }
    listings
}

/// Returns a request whose values come from a listing, so that the engine's caches rarely apply.
fn request(kind: &str, listing: &Value) -> String {
    let text = |field: &str| platbook_http::encode(listing[field].as_str().unwrap_or("main"));
    let price = listing["ListPrice"].as_u64().unwrap_or(500_000);
    let lat = listing["Latitude"].as_f64().unwrap_or(47.6);
    let lon = listing["Longitude"].as_f64().unwrap_or(-122.3);
    let bounds = format!("{},{},{},{}", lat - 0.05, lon - 0.08, lat + 0.05, lon + 0.08);
    match kind {
        "filters" => format!("/v1/search?city={}&max_price={price}&sort=price", text("City")),
        "text" => format!("/v1/search?q=3+bed+{}+kitchen+under+{price}", text("City")),
        "map" => format!("/v1/clusters?bounds={bounds}&zoom=12"),
        _ => format!("/v1/suggest?q={}", text("StreetName").get(..3).unwrap_or("sea")),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark that needs OpenSearch: make bench-search"]
#[expect(clippy::print_stdout, reason = "this is the result of the benchmark")]
async fn costs() {
    let site = Site::start().await;
    let mut messages = Messages::new(Sales::built_in().unwrap(), 7, 6_000);
    post(&site, &messages.batch(now_ms(), usize::MAX)).await;
    let [indexer, api] = ["indexer", "api"].map(|role| {
        let dir = site.dir.path().join(role);
        Service::with_engine(&site.cluster, &dir, site.engine.direct_flags(), &["--role", role])
    });
    let mut listings = stored_listings(&site).await;
    expect_at(&api, now_ms()).await;
    for name in ["warm-up", "change"] {
        let update = |listing: &mut Value| {
            listing["ListPrice"] = (listing["ListPrice"].as_u64().unwrap_or(1) + 1).into();
            listing["ModificationTimestamp"] = operator::timestamp(now_ms()).into();
            listing.to_string()
        };
        let updates: Vec<_> = listings.iter_mut().map(update).collect();
        let before = changes_made(&site).await;
        measure(&site, &indexer, name, async {
            post(&site, &updates).await;
            changes_made(&site).await - before
        })
        .await;
    }
    site.engine.call("POST /NAME/_forcemerge?max_num_segments=1", Value::Null).await;
    site.engine.call("POST /NAME/_refresh", Value::Null).await;
    let segments = site.engine.call("GET /NAME/_segments", Value::Null).await;
    println!("segments: {}", segments["indices"]["NAME-2-1"]["shards"]["0"][0]["segments"]);
    let bytes: usize = listings.iter().map(|listing| listing.to_string().len()).sum();
    println!("{} listings of {} bytes", listings.len(), bytes / listings.len());
    let mut connection = Connection::to(&api.address);
    let mut sample = listings.iter().step_by(7).cycle();
    for round in ["warm-up", "request"] {
        for kind in ["filters", "text", "map", "suggest"] {
            measure(&site, &api, &format!("{round} ({kind})"), async {
                for listing in sample.by_ref().take(REQUESTS) {
                    let response = connection.get(&request(kind, listing), &[]).await.unwrap();
                    assert_eq!(response.status, 200, "{}", response.text());
                }
                REQUESTS
            })
            .await;
        }
    }
}

/// Returns the number of changes in the history of the store.
async fn changes_made(site: &Site) -> usize {
    let token = http::get(&site.cluster.router_address, "/v1/changes?live=false", &[]).await;
    let last: Value = token.unwrap().text().lines().last().unwrap().parse().unwrap();
    let token = platbook_runtime::decode_token(&last["token"].as_str().unwrap().into()).unwrap();
    token.shards.values().map(|position| position.seq().0 as usize).sum()
}
