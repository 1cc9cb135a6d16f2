//! Runs the program on the demo's King County sales.

mod analyst;
mod backtest;
mod fits;
mod group;
mod latency;
mod privacy;
mod service;
mod strategy;

use std::fs::File;
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::{self, program};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, cluster, http, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

const SALES: &str = "../../ops/demo/data/king-county-sales.csv.gz";

/// Returns the sales whose ZIP starts with `prefix` as closed listings, by date.
fn sales(prefix: &str) -> Vec<Value> {
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(File::open(SALES).unwrap()));
    let text = text.unwrap().replace('"', "");
    let listing = |cells: Vec<&str>| {
        let number = |column: usize| cells[column].parse::<f64>().unwrap();
        let condition = ["Fixer", "Fair", "Average", "Good", "Very Good"][number(10) as usize - 1];
        json!({
            "ListingKey": format!("{}-{}", &cells[1][..8], cells[0]), "ParcelNumber": cells[0],
            "StandardStatus": "Closed", "CloseDate": cells[1][..8], "ClosePrice": number(2) as u64,
            "BedroomsTotal": number(3), "Baths": number(4), "LivingArea": number(5),
            "LotSizeSquareFeet": number(6), "Stories": number(7), "WaterfrontYN": number(8) > 0.0,
            "ViewYN": number(9) > 0.0, "PropertyCondition": condition, "YearBuilt": number(14),
            "BelowGradeFinishedArea": number(13), "YearBuiltEffective": number(15),
            "PostalCode": cells[16], "Latitude": number(17), "Longitude": number(18),
        })
    };
    let rows = text.lines().skip(1).map(|line| line.split(',').collect::<Vec<_>>());
    let mut sales: Vec<_> =
        rows.filter(|cells| cells[16].starts_with(prefix)).map(listing).collect();
    sales.sort_by_cached_key(|sale| id(sale).to_string());
    sales
}

fn id(value: &Value) -> &str {
    value["ListingKey"].as_str().or(value["id"].as_str()).unwrap()
}

fn with(listing: &Value, changes: Value) -> Value {
    let mut listing = listing.clone();
    listing.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    listing
}

/// Puts a sold home on the market at a fraction of its closing price.
fn offer(sale: &Value, factor: f64) -> Value {
    let price = (sale["ClosePrice"].as_f64().unwrap() * factor) as u64;
    let changes = json!({"StandardStatus": "Active", "ListPrice": price, "DaysOnMarket": 12,
        "OriginalListPrice": sale["ClosePrice"], "ClosePrice": null, "CloseDate": null});
    with(sale, changes)
}

fn ndjson(listings: &[Value]) -> String {
    listings.iter().map(|listing| format!("{listing}\n")).collect()
}

/// Runs `platbook-comps` and returns its standard output, or its standard error if it fails.
pub(crate) fn run(dir: &Path, arguments: &str) -> Result<String, String> {
    run_program("platbook-comps", dir, arguments)
}

fn run_program(name: &str, dir: &Path, arguments: &str) -> Result<String, String> {
    let output = Command::new(program(name)).args(arguments.split(' ')).current_dir(dir).output();
    let output = output.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Recomputes an estimate from the prices, adjustments and weights in its grid.
fn assert_grid_reproduces(valuation: &Value) {
    let number = |value: &Value| value.as_f64().unwrap_or_else(|| panic!("{valuation}"));
    let mut sum = number(&valuation["others"]["log_contribution"]);
    for row in valuation["comparables"].as_array().unwrap() {
        let adjustments = row["adjustments"].as_object().unwrap().values();
        let price = adjustments.fold(number(&row["price"]), |price, by| price * (1.0 + number(by)));
        assert!((price - number(&row["adjusted_price"])).abs() < 0.02, "{row}");
        sum += number(&row["weight"]) * price.ln();
    }
    let estimate = sum.exp() * number(&valuation["recentring"]);
    assert!((estimate - number(&valuation["estimate"])).abs() < 1.0, "{valuation}");
}

struct Store {
    cluster: Cluster,
    dir: TempDir,
}

impl Store {
    async fn start() -> Store {
        let dir = tempfile::tempdir().unwrap();
        Store { cluster: beside::store(dir.path(), 1).await.unwrap(), dir }
    }

    async fn write(&self, messages: &[Value]) {
        for batch in messages.chunks(1_000) {
            let headers = [("x-deadline-ms", "60000")];
            let sent =
                http::post(&self.cluster.router_address, "/v1/listings", &headers, ndjson(batch));
            let response = sent.await.unwrap();
            assert_eq!(response.status, 200, "{}", response.text());
        }
    }

    /// Starts a replica. `DIR` in the flags is the test's directory, and `HOST:PORT` its address.
    fn comps(&self, name: &str, flags: &str) -> Service {
        let address = cluster::free_addresses(1).unwrap().remove(0);
        let router = &self.cluster.router_address;
        let flags =
            format!("--router=http://{router} --listen={address} --data=DIR/{name} {flags}");
        let (host, port) = address.split_once(':').unwrap();
        let flags = flags.replace("HOST", host).replace("PORT", port);
        let dir = self.dir.path().to_str().unwrap();
        let process = Process::start(Program {
            name: name.to_string(),
            binary: program("platbook-comps"),
            args: flags.split_whitespace().map(|flag| flag.replace("DIR", dir).into()).collect(),
            env: Vec::new(),
            logs: self.dir.path().join("logs"),
        });
        Service { process: process.unwrap(), address }
    }
}

struct Service {
    process: Process,
    address: String,
}

impl Service {
    async fn get(&self, path: &str) -> Value {
        let response = http::get(&self.address, path, &[]).await.unwrap();
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        response.json()
    }

    async fn estimate(&self, listing: &Value, query: &str) -> Value {
        self.get(&format!("/v1/estimates/{}?{query}", id(listing))).await
    }

    async fn opportunities(&self, query: &str) -> Vec<Value> {
        let page =
            self.get(&format!("/v1/opportunities?limit=100&min_at={}&{query}", now_ms())).await;
        page["opportunities"].as_array().unwrap().clone()
    }

    /// Waits until all earlier writes are applied and no market is pending.
    async fn settle(&self) {
        beside::ready(&self.address).await.unwrap();
        let now = now_ms();
        let settled = wait::until("the service settles", TIMEOUT, async || {
            let page = self.get(&format!("/v1/opportunities?zip=00001&min_at={now}")).await;
            let status = self.get("/v1/comps/status").await;
            let is_settled = page["at"].as_u64() >= Some(now) && status["pending_markets"] == 0;
            if is_settled { Ok(()) } else { Err(status) }
        });
        settled.await.unwrap();
    }

    /// Fits every market to all earlier writes, after which the replica equals a rebuild.
    async fn fit(&self) {
        self.settle().await;
        let is_accepted = async || {
            let response = http::post(&self.address, "/v1/comps/fit", &[], "").await.unwrap();
            (response.status == 202).then_some(()).ok_or(response.text())
        };
        wait::until("the fit is accepted", TIMEOUT, is_accepted).await.unwrap();
        self.settle().await;
    }
}
