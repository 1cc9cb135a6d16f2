//! `platbook bench ingest`: measures durable writes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::table::{self, Column};
use serde_json::{Value, json};

use super::bodies::{Bodies, compression};
use super::drive::{Listing, Measured, drive};
use super::store::Store;
use super::usage::{self, Servers, Usage};

/// Size of the warm-up, which is enough to train a compression dictionary.
const WARM_UP_BYTES: usize = 8 << 20;
/// Batch size of the warm-up, which is not measured.
const WARM_UP_BATCH: usize = 100;
const WARM_UP_CLIENTS: usize = 8;
const WARM_UP_TIME_MAX: Duration = Duration::from_secs(60);

/// Arguments of `platbook bench ingest`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct IngestArgs {
    /// Listings to write in each round
    #[arg(long, value_name = "N", default_value_t = 40_000)]
    listings: usize,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 3_500)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of concurrent clients, each with one request in flight
    #[arg(long, value_name = "N", default_value_t = 16)]
    clients: usize,
    /// Number of listings per request
    #[arg(long, value_name = "N", default_value_t = 500)]
    batch: usize,
    /// Number of shards; several values are measured in turn
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    #[arg(default_values_t = [crate::store::usual_shards()])]
    shards: Vec<u32>,
    /// Also measure Platbook over TLS
    #[arg(long)]
    encrypted: bool,
    /// Number of storage nodes
    #[arg(long, value_name = "N", default_value_t = 3)]
    nodes: usize,
    /// Number of rounds, each with new clusters
    #[arg(long, value_name = "N", default_value_t = 3)]
    rounds: usize,
    /// Time limit for each round, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    seconds: u64,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl IngestArgs {
    fn warm_up(&self) -> usize {
        (WARM_UP_BYTES / self.bytes as usize).max(1_200)
    }
}

/// One configuration of Platbook.
#[derive(Clone, Debug)]
struct System {
    shards: u32,
    is_encrypted: bool,
}

/// One round of one system.
struct Round {
    measured: Measured,
    cpu: Duration,
    router_cpu: Option<Duration>,
    load_cpu: Duration,
    peak_bytes: u64,
    disk_bytes: u64,
    syncs: f64,
    nodes: usize,
}

pub(crate) async fn run(args: IngestArgs) -> anyhow::Result<()> {
    ensure!(
        args.batch > 0 && args.clients > 0 && args.rounds > 0,
        "--batch, --clients and --rounds must be at least 1"
    );
    let ways: &[bool] = if args.encrypted { &[false, true] } else { &[false] };
    let platbook =
        |shards: u32| ways.iter().map(move |&is_encrypted| System { shards, is_encrypted });
    let systems: Vec<System> = args.shards.iter().copied().flat_map(platbook).collect();

    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let listings = bodies.many(0, args.warm_up() + args.listings);
    let ratio = compression(&listings[..args.warm_up()])?;
    let mut rounds: Vec<Vec<Round>> = systems.iter().map(|_| Vec::new()).collect();
    let table = args.output.format() == Format::Table;
    for round in 0..args.rounds {
        for (at, system) in systems.iter().enumerate() {
            let wanted = args.data.as_ref().map(|dir| dir.join(format!("round-{round}-{at}")));
            let scratch = Scratch::make("platbook-bench-", wanted.as_deref())?;
            let measured = measure(&args, system, scratch.path(), &listings).await?;
            if table {
                report_progress(&args, system, round, &measured);
            }
            rounds[at].push(measured);
        }
    }
    publish(&args, &systems, &rounds, ratio)
}

/// Reports a finished round on stderr.
fn report_progress(args: &IngestArgs, system: &System, round: usize, measured: &Round) {
    let rate = measured.measured.rate();
    tracing::info!(round = round + 1, of = args.rounds, system = name(system), rate, "measured");
}

async fn measure(
    args: &IngestArgs,
    system: &System,
    dir: &Path,
    listings: &[Listing],
) -> anyhow::Result<Round> {
    let store = if system.is_encrypted {
        Store::start_encrypted(dir, args.nodes, system.shards).await?
    } else {
        Store::start(dir, args.nodes, system.shards).await?
    };
    let (warm_up, listings) = listings.split_at(args.warm_up());
    drive(store.sink(), warm_up, WARM_UP_BATCH, WARM_UP_CLIENTS, WARM_UP_TIME_MAX).await?;
    store.trained().await?;
    let round = load(args, &store, &store.servers(dir), listings).await?;
    store.cluster.stop().await?;
    Ok(round)
}

async fn load(
    args: &IngestArgs,
    store: &Store,
    servers: &Servers,
    listings: &[Listing],
) -> anyhow::Result<Round> {
    let syncs_before = store.syncs().await?;
    let own = || usage::of(std::process::id());
    let (before, own_before): (Usage, Usage) = (servers.usage()?, own()?);
    let router_before = servers.router_cpu()?;
    let longest = Duration::from_secs(args.seconds);
    let measured = drive(store.sink(), listings, args.batch, args.clients, longest).await?;
    let (after, own_after) = (servers.usage()?, own()?);
    let router_after = servers.router_cpu()?;
    Ok(Round {
        measured,
        cpu: after.cpu - before.cpu,
        router_cpu: router_after.zip(router_before).map(|(after, before)| after - before),
        load_cpu: own_after.cpu - own_before.cpu,
        peak_bytes: after.peak_bytes,
        disk_bytes: servers.disk_bytes(),
        syncs: store.syncs().await? - syncs_before,
        nodes: args.nodes,
    })
}

fn name(system: &System) -> String {
    let over = if system.is_encrypted { " over TLS" } else { "" };
    format!("platbook{over}, {} shards", system.shards)
}

/// A metric's name and the function that extracts it from a round.
type Figure = (&'static str, fn(&Round) -> Option<f64>);

const FIGURES: [Figure; 10] = [
    ("listings_per_second", |r| Some(r.measured.rate())),
    ("request_ms_p50", |r| Some(r.measured.latency(50).as_secs_f64() * 1e3)),
    ("request_ms_p99", |r| Some(r.measured.latency(99).as_secs_f64() * 1e3)),
    ("server_cpu_us_per_listing", |r| Some(per_listing(r, r.cpu.as_secs_f64() * 1e6))),
    ("router_cpu_us_per_listing", |r| Some(per_listing(r, r.router_cpu?.as_secs_f64() * 1e6))),
    ("load_cpu_us_per_listing", |r| Some(per_listing(r, r.load_cpu.as_secs_f64() * 1e6))),
    ("syncs_per_listing_and_node", |r| Some(per_listing(r, r.syncs) / r.nodes as f64)),
    ("peak_memory_mib", |r| Some(r.peak_bytes as f64 / f64::from(1 << 20))),
    ("disk_mib", |r| Some(r.disk_bytes as f64 / f64::from(1 << 20))),
    ("listings", |r| Some(r.measured.listings as f64)),
];

fn per_listing(round: &Round, value: f64) -> f64 {
    value / round.measured.listings as f64
}

/// Returns the minimum, median and maximum.
pub(super) fn spread(mut values: Vec<f64>) -> Option<[f64; 3]> {
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.get(values.len() / 2)?;
    Some([*values.first()?, *middle, *values.last()?])
}

fn publish(
    args: &IngestArgs,
    systems: &[System],
    rounds: &[Vec<Round>],
    ratio: f64,
) -> anyhow::Result<()> {
    let mut results = Vec::new();
    for (system, rounds) in systems.iter().zip(rounds) {
        let mut figures = serde_json::Map::new();
        for (figure, read) in FIGURES {
            if let Some([low, middle, high]) = spread(rounds.iter().filter_map(read).collect()) {
                let spread = json!({"min": low, "median": middle, "max": high});
                figures.insert(figure.to_string(), spread);
            }
        }
        results.push(json!({
            "system": name(system), "clients": args.clients, "batch": args.batch,
            "figures": figures,
        }));
    }
    let report = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "optimised": !cfg!(debug_assertions),
        "listing_bytes": args.bytes, "zstd_ratio": ratio, "nodes": args.nodes,
        "rounds": args.rounds, "seed": args.seed, "results": results,
    });
    match args.output.format() {
        Format::Table => print(&report),
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?),
        Format::Ndjson => output::line(&report.to_string()),
    }
}

const COLUMNS: [Column; 4] = [
    table::text("FIGURE", 28),
    table::number("MEDIAN", 12),
    table::number("LOWEST", 12),
    table::number("HIGHEST", 12),
];

fn print(report: &Value) -> anyhow::Result<()> {
    for result in report["results"].as_array().into_iter().flatten() {
        let (clients, batch) = (&result["clients"], &result["batch"]);
        let system = table::shown(&result["system"]);
        output::line(&format!("\n{system}, {clients} clients, {batch} listings per request"))?;
        output::line(&table::head(&COLUMNS))?;
        for (figure, spread) in result["figures"].as_object().into_iter().flatten() {
            let number = |name: &str| shown(spread[name].as_f64().unwrap_or_default());
            let values = [figure.clone(), number("median"), number("min"), number("max")];
            output::line(&table::row(&COLUMNS, values))?;
        }
    }
    let ratio = report["zstd_ratio"].as_f64().unwrap_or_default();
    let bytes = &report["listing_bytes"];
    output::line(&format!("\nlistings of {bytes} bytes, zstd compression ratio {ratio:.2}"))
}

/// Formats a value with about four significant digits.
pub(super) fn shown(value: f64) -> String {
    match value.abs() {
        value if value >= 100.0 => format!("{value:.0}"),
        value if value >= 1.0 => format!("{value:.2}"),
        value => format!("{value:.4}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spread_is_minimum_median_maximum() {
        assert_eq!(spread(vec![3.0, 1.0, 2.0]), Some([1.0, 2.0, 3.0]));
        assert_eq!(spread(Vec::new()), None);
    }
}
