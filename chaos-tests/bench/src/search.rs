//! `platbook bench search`: measures the delay from a write's acknowledgement until full-text
//! search finds the listing, under write load.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_chaos_tests::quantiles::Quantiles;
use platbook_chaos_tests::{Process, Program, beside, cluster, http};
use platbook_client::Client;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::sibling;
use serde_json::json;

use super::bodies::Bodies;
use super::drive::Sink;
use super::pace::pace;
use super::store::{self, Store};

/// Batch size and concurrency of the writes.
const BATCH: usize = 50;
const CLIENTS: usize = 16;
/// The rate of probe listings, and the polling interval for each.
const PROBES_PER_SECOND: f64 = 10.0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a probe to become searchable.
const WITHIN: Duration = Duration::from_secs(60);

/// Arguments of `platbook bench search`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SearchArgs {
    /// Listings to write
    #[arg(long, value_name = "N", default_value_t = 60_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(50..=10_000_000))]
    listings: u32,
    /// Spread the writes evenly over this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 3_500)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// `platbook bench search`.
pub(crate) async fn run(args: SearchArgs) -> anyhow::Result<()> {
    let binary = sibling::find("platbook-search", "services/search")?;
    let scratch = Scratch::make("platbook-bench-", args.data.as_deref())?;
    let store = Store::start(scratch.path(), 3, store::usual_shards()).await?;
    let address = cluster::free_addresses(1)?.remove(0);
    let router = format!("http://{}", store.router_address);
    let index = scratch.path().join("search");
    let index = index.to_string_lossy();
    let _search = Process::start(Program {
        name: "search".to_string(),
        binary,
        args: ["--router", &router, "--listen", &address, "--data", &index].map(Into::into).into(),
        env: Vec::new(),
        logs: scratch.path().join("logs"),
    })?;
    beside::ready(&address).await?;

    let lasts = Duration::from_secs(args.seconds);
    let count = args.listings as usize;
    let listings = Bodies::try_new(args.seed, args.bytes as usize)?.many(0, count);
    let (sink, listings) = (store.sink().clone(), Arc::new(listings));
    let write = move |client, number: usize| {
        let (sink, listings) = (sink.clone(), listings.clone());
        async move {
            let request = sink.request(&listings[number * BATCH..(number + 1) * BATCH]);
            sink.send(client, request).await
        }
    };
    let found = Arc::new(Mutex::new(Vec::new()));
    let (client, notes) = (store.client().clone(), found.clone());
    let probe = move |_, number| {
        let (client, address, notes) = (client.clone(), address.clone(), notes.clone());
        async move {
            let took = look(&client, &address, number).await?;
            notes.lock().unwrap_or_else(PoisonError::into_inner).push(took);
            Ok(())
        }
    };
    let (began, batches) = (Instant::now(), count / BATCH);
    let writes = async {
        let written = pace(batches as f64 / args.seconds as f64, CLIENTS, lasts, write).await?;
        Ok((written.len() * BATCH, began.elapsed()))
    };
    let probes = pace(PROBES_PER_SECOND, (PROBES_PER_SECOND as usize) * 10, lasts, probe);
    let ((written, took), _) = tokio::try_join!(writes, probes)?;

    let found = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
    let found = Quantiles::of(found);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let report = json!({
        "listing_bytes": args.bytes,
        "optimised": !cfg!(debug_assertions),
        "written_per_second": written as f64 / took.as_secs_f64(),
        "looked_for": found.count(),
        "found_ms_p50": ms(found.at(50)),
        "found_ms_p99": ms(found.at(99)),
        "found_ms_max": ms(found.max()),
    });
    match args.output.format() {
        Format::Ndjson => output::line(&report.to_string()),
        _ => output::line(&serde_json::to_string_pretty(&report)?),
    }
}

/// Writes a listing with a unique word and polls until search finds it. Returns the time since the
/// write was acknowledged.
async fn look(client: &Client, address: &str, number: usize) -> anyhow::Result<Duration> {
    let word = format!("lantern{number}");
    let listing = json!({"PostalCode": "98103", "PublicRemarks": format!("A {word} at the door")});
    client.put(format!("P{number}"), listing.to_string()).await?;
    let acknowledged = Instant::now();
    let query = format!("/v1/search?q={word}&body=false");
    loop {
        let response = http::get(address, &query, &[]).await?;
        ensure!(response.status == 200, "search request failed: {}", response.text());
        let took = acknowledged.elapsed();
        if response.json()["total"].as_u64().is_some_and(|total| total > 0) {
            return Ok(took);
        }
        ensure!(took < WITHIN, "search did not find {word} within {took:?}");
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}
