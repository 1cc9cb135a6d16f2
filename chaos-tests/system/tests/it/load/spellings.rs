//! Writes each listing in many spellings and requires the same values from every service.
//! Set `SEED` to try other listings.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, beside, http, wait};
use platbook_listing::spellings::Sample;
use platbook_listing::{Market, Status};
use serde_json::{Value, json};

const SPELLINGS: usize = 12;
const KINDS: [(Market, Status); 5] = [
    (Market::Sale, Status::Active),
    (Market::Sale, Status::Closed),
    (Market::Sale, Status::Pending),
    (Market::Lease, Status::Active),
    (Market::Land, Status::Active),
];
const COLUMNS: &str = "zip, visibility, market, standard_status, list_price, close_price, \
    close_date, listed_on, bedrooms_total, bathrooms_total, living_area, year_built, latitude";

pub(super) async fn start(dir: &Path, router: &str, words: &[&str]) -> (Process, String) {
    let address = free_addresses(1).expect("a free port").remove(0);
    let args = [words, &["--router", router, "--listen", &address]].concat();
    let process = Process::start(Program::new(
        words[0],
        crate::platbook_path(),
        args.iter(),
        dir.join("logs"),
    ));
    let process = process.expect("the service starts");
    beside::ready(&address).await.expect("the service becomes ready");
    (process, address)
}

pub(super) fn run(args: &[&str]) -> String {
    let output =
        Command::new(crate::platbook_path()).args(args).output().expect("the command runs");
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Polls until `items` extracts exactly one item per public spelling.
async fn collect(address: &str, path: &str, items: fn(&Value) -> Vec<Value>) -> Vec<Value> {
    let poll = async || {
        let response = http::get(address, path, &[]).await.map_err(|error| error.to_string())?;
        let found = items(&response.json());
        if found.len() == SPELLINGS { Ok(found) } else { Err(response.text()) }
    };
    wait::until(path, TIMEOUT, poll).await.expect("one result per spelling")
}

fn hits(response: &Value) -> Vec<Value> {
    let hits = response["hits"].as_array().into_iter().flatten();
    hits.map(|hit| hit["listing"].clone()).collect()
}

/// Returns the paragraphs of all emails that describe a listing.
fn email_cards(response: &Value) -> Vec<Value> {
    let emails = response["mails"].as_array().into_iter().flatten();
    let paragraphs = emails.flat_map(|email| email["text"].as_str().unwrap().split("\n\n").skip(1));
    paragraphs.filter(|text| text.contains("Tamarack")).map(|text| json!(text.trim())).collect()
}

/// Returns filters that only the sample's exact values satisfy.
fn criteria(sample: &Sample, zip: &str) -> Value {
    let feature = if sample.is_waterfront { "feature" } else { "without_feature" };
    let mut criteria = json!({"zip": zip, "market": sample.market.name(), feature: "waterfront"});
    for (name, value) in [
        ("price", json!(sample.list_price)),
        ("beds", json!(sample.beds)),
        ("baths", json!(sample.baths)),
        ("area", json!(sample.living_area)),
        ("year", json!(sample.year_built)),
    ] {
        criteria[format!("min_{name}")] = value.clone();
        criteria[format!("max_{name}")] = value;
    }
    criteria
}

fn check_projection(listing: &Value, sample: &Sample) {
    let is_closed = sample.status == Status::Closed;
    let price = if is_closed { sample.close_price } else { sample.list_price };
    assert_eq!(listing["Price"]["amount"].as_f64(), Some(price as f64), "{listing}");
    assert_eq!(listing["Baths"].as_f64(), Some(sample.baths), "{listing}");
    assert_eq!(listing["BedroomsTotal"], sample.beds, "{listing}");
    assert_eq!(listing["LivingArea"], sample.living_area, "{listing}");
    assert_eq!(listing["StandardStatus"], sample.status.name(), "{listing}");
    assert_eq!(listing["Market"], sample.market.name(), "{listing}");
}

fn check_warehouse(tables: &str, router: &str, samples: &[(String, Sample)]) {
    run(&["warehouse", "--warehouse", tables, "--until-now", "--router", router]);
    let query = format!(
        "SELECT {COLUMNS}, count(*) AS n FROM listing_changes WHERE visibility = 'public' \
         GROUP BY {COLUMNS} ORDER BY zip"
    );
    let rows = run(&["sql", "--warehouse", tables, &query]);
    assert_eq!(rows.lines().count(), samples.len(), "{rows}");
    for (row, (_, sample)) in rows.lines().zip(samples) {
        let row: Value = serde_json::from_str(row).expect("JSON");
        let closing = (sample.status == Status::Closed).then_some(sample.close_price as f64);
        assert_eq!(row["n"], SPELLINGS, "{row}");
        assert_eq!(row["list_price"].as_f64(), Some(sample.list_price as f64), "{row}");
        assert_eq!(row["close_price"].as_f64(), closing, "{row}");
        assert_eq!(row["bathrooms_total"].as_f64(), Some(sample.baths), "{row}");
        assert_eq!(row["living_area"].as_f64(), Some(sample.living_area.into()), "{row}");
        assert_eq!(row["standard_status"], sample.status.name(), "{row}");
        assert_eq!(row["market"], sample.market.name(), "{row}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_service_reads_the_same_values_from_every_spelling() {
    let seed: u64 = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let path = |name: &str| dir.join(name).display().to_string();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let store = &cluster.router_address;
    let router = &format!("http://{store}");
    let (_search, search) = start(dir, router, &["search", "--data", &path("search")]).await;
    let (_alerts, alerts) = start(dir, router, &["alerts", "--wait=1", "--data", &path("a")]).await;
    let (_console, console) = start(dir, router, &["console"]).await;

    let mut samples = Vec::new();
    for (index, (market, status)) in (0..).zip(KINDS) {
        let zip = format!("9703{index}");
        let mut sample = Sample::new(seed * 10 + index);
        sample.market = market;
        sample.status = status;
        let mut saved = criteria(&sample, &zip);
        saved["email"] = json!(format!("{zip}@example.com"));
        let route = format!("/v1/users/{zip}/searches/exact");
        let response = http::Connection::to(&alerts).put(&route, &[], saved.to_string()).await;
        assert_eq!(response.expect("a response").status, 200);
        // Hidden copies are written first, so a leak would appear before the public copies do.
        for is_public in [false, true] {
            sample.is_public = is_public;
            let spell = |n| {
                sample
                    .spell(&format!("{zip}-{is_public}-{n}"), &zip, seed << 16 | index << 8 | n)
                    // Listings of one parcel would be mailed only once.
                    .replacen('{', &format!(r#"{{"ParcelNumber":"1-{n}","#), 1)
            };
            let lines: Vec<String> = (0..SPELLINGS as u64).map(spell).collect();
            let response = http::post(store, "/v1/listings", &[], lines.join("\n")).await;
            assert_eq!(response.expect("a response").json()["applied"], SPELLINGS);
        }
        samples.push((zip, sample));
    }
    check_warehouse(&path("warehouse"), router, &samples);
    for (zip, sample) in &samples {
        let price = sample.list_price;
        let route = format!("/v1/zips/{zip}/listings?min_price={price}&max_price={price}");
        let stored = http::get(store, &route, &[]).await.expect("a response").json();
        assert_eq!(stored.as_array().map(Vec::len), Some(2 * SPELLINGS), "{stored}");

        let mut route = "/v1/search?view=public&limit=100&q=southwest+tamarack+avenue".to_string();
        for (name, value) in criteria(sample, zip).as_object().unwrap() {
            route += &format!("&{name}={}", value.to_string().trim_matches('"'));
        }
        let found = collect(&search, &route, hits).await;
        let shown = collect(&console, &format!("/api/zips/{zip}"), hits).await;
        found.iter().chain(&shown).for_each(|listing| check_projection(listing, sample));
        if sample.status == Status::Active {
            let cards = collect(&alerts, &format!("/v1/users/{zip}/mails"), email_cards).await;
            let cards: BTreeSet<&str> = cards.iter().filter_map(Value::as_str).collect();
            let price = found[0]["Price"]["text"].as_str().expect("a formatted price");
            assert!(cards.len() == 1 && cards.iter().all(|c| c.contains(price)), "{cards:#?}");
        }
    }
}
