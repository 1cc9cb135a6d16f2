//! `platbook bench growth`: measures throughput and resource usage while varying the number of
//! listings, shards or nodes, one at a time.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::table::{self, Column};
use serde_json::{Value, json};

use super::bodies::Bodies;
use super::drive::drive;
use super::plot::{self, Bar};
use super::store::{Store, usual_shards};
use super::{marks, usage};

/// The node count used while varying listings or shards.
const NODES: usize = 3;
/// Batch size and concurrency of the writes.
const BATCH: usize = 500;
const CLIENTS: usize = 16;
/// Number of listings generated at a time, to bound memory usage.
const MADE: usize = 50_000;
const LONGEST: Duration = Duration::from_secs(20 * 60);
/// CPU sampling interval while waiting for the servers to settle.
const LOOK: Duration = Duration::from_secs(1);
/// The servers have settled once CPU usage is at least this fraction of the previous sample.
const QUIET: f64 = 0.9;
/// The generated section and its manual page.
const PART: &str = "growth";
const PAGE: &str = "benchmarks.md";

/// Arguments of `platbook bench growth`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct GrowthArgs {
    /// Listing counts to measure, in ascending order
    #[arg(
        long,
        value_name = "N,...",
        value_delimiter = ',',
        default_value = "20000,100000,1000000"
    )]
    listings: Vec<usize>,
    /// Shard counts to measure
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1,4,16,64")]
    shards: Vec<u32>,
    /// Node counts to measure
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1,3,5")]
    nodes: Vec<usize>,
    /// Number of listings measured at the end of each step
    #[arg(long, value_name = "N", default_value_t = 15_000)]
    window: usize,
    /// Duration of the idle CPU measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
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
    /// Write the table and plot to this documentation directory
    #[arg(long, value_name = "DIR")]
    docs: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// `platbook bench growth`.
pub(crate) async fn run(args: GrowthArgs) -> anyhow::Result<()> {
    ensure!(
        args.listings.is_sorted() && !args.listings.is_empty(),
        "--listings must be in ascending order"
    );
    let least = args.listings[0];
    ensure!(least > args.window && args.window > 0, "--window must be below the first --listings");
    let usual = usual_shards();
    let mut rows = grow(&args, "listings", usual, NODES, &args.listings).await?;
    for shards in &args.shards {
        rows.extend(grow(&args, "shards", *shards, NODES, &[least]).await?);
    }
    for nodes in &args.nodes {
        rows.extend(grow(&args, "nodes", usual, *nodes, &[least]).await?);
    }
    if let Some(docs) = &args.docs {
        let folder = docs.join("benchmarks");
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let path = folder.join("growth.svg");
        std::fs::write(&path, plotted(&rows)).with_context(|| path.display().to_string())?;
        marks::replace(&docs.join(PAGE), PART, &markdown(&args, &rows))?;
    }
    match args.output.format() {
        Format::Table => print(&rows),
        Format::Json => output::line(&serde_json::to_string_pretty(&rows)?),
        Format::Ndjson => rows.iter().try_for_each(|row| output::line(&row.to_string())),
    }
}

/// Fills a fresh cluster up to each of `sizes`, and measures the last listings of each.
async fn grow(
    args: &GrowthArgs,
    axis: &'static str,
    shards: u32,
    nodes: usize,
    sizes: &[usize],
) -> anyhow::Result<Vec<Value>> {
    let wanted = args.data.as_ref().map(|dir| dir.join(format!("{axis}-{shards}-{nodes}")));
    let scratch = Scratch::make("platbook-bench-", wanted.as_deref())?;
    let store = Store::start(scratch.path(), nodes, shards).await?;
    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let (mut written, mut raw_bytes, mut rows) = (0, 0_u64, Vec::new());
    for listings in sizes {
        while written < listings - args.window {
            let made = bodies.many(written, MADE.min(listings - args.window - written));
            raw_bytes += made.iter().map(|listing| listing.body.len() as u64).sum::<u64>();
            written += made.len();
            drive(store.sink(), &made, BATCH, CLIENTS, LONGEST).await?;
        }
        store.trained().await?;
        let made = bodies.many(written, args.window);
        raw_bytes += made.iter().map(|listing| listing.body.len() as u64).sum::<u64>();
        written += made.len();
        let servers = store.servers(scratch.path());
        let before = servers.usage()?;
        let measured = drive(store.sink(), &made, BATCH, CLIENTS, LONGEST).await?;
        let after = servers.usage()?;
        let disk_bytes = servers.disk_bytes();
        let idle = idle(&servers, Duration::from_secs(args.idle_seconds)).await?;
        let row = json!({
            "axis": axis, "listings": listings, "shards": shards, "nodes": nodes,
            "listings_per_second": measured.rate(),
            "request_ms_p50": measured.latency(50).as_secs_f64() * 1e3,
            "request_ms_p99": measured.latency(99).as_secs_f64() * 1e3,
            "cpu_us_per_listing":
                (after.cpu - before.cpu).as_secs_f64() * 1e6 / measured.listings as f64,
            "memory_mib": after.resident_bytes as f64 / f64::from(1 << 20),
            "disk_bytes_per_raw_byte_and_node": disk_bytes as f64 / raw_bytes as f64 / nodes as f64,
            "idle_cpu_percent_per_node": idle * 100.0 / nodes as f64,
        });
        tracing::info!(axis, listings, shards, nodes, rate = measured.rate(), "measured");
        rows.push(row);
    }
    store.cluster.stop().await?;
    Ok(rows)
}

/// Returns the nodes' idle CPU usage in cores.
async fn idle(servers: &usage::Servers, lasts: Duration) -> anyhow::Result<f64> {
    let nodes = || {
        let router = servers.router_cpu()?.unwrap_or_default();
        Ok::<_, anyhow::Error>(servers.usage()?.cpu - router)
    };
    let busy = async |lasts: Duration| {
        let before = nodes()?;
        tokio::time::sleep(lasts).await;
        Ok::<_, anyhow::Error>((nodes()? - before).as_secs_f64() / lasts.as_secs_f64())
    };
    let mut last = f64::INFINITY;
    // Wait for background flushes and compactions to finish.
    loop {
        let now = busy(LOOK).await?;
        if now >= last * QUIET {
            return busy(lasts).await;
        }
        last = now;
    }
}

/// The JSON field and terminal layout of each column.
const COLUMNS: [(&str, Column); 10] = [
    ("listings", table::number("LISTINGS", 9)),
    ("shards", table::number("SHARDS", 6)),
    ("nodes", table::number("NODES", 5)),
    ("listings_per_second", table::number("WRITES/S", 9)),
    ("request_ms_p50", table::number("MS P50", 8)),
    ("request_ms_p99", table::number("MS P99", 8)),
    ("cpu_us_per_listing", table::number("CPU US", 8)),
    ("memory_mib", table::number("MIB", 7)),
    ("disk_bytes_per_raw_byte_and_node", table::number("DISK/RAW", 9)),
    ("idle_cpu_percent_per_node", table::number("IDLE %", 7)),
];

fn cells(row: &Value) -> Vec<String> {
    let cell = |(figure, _): &(&str, Column)| match &row[*figure] {
        count if count.is_u64() => plot::grouped(count.as_f64().unwrap_or_default()),
        measured => plot::shown(measured.as_f64().unwrap_or_default()),
    };
    COLUMNS.iter().map(cell).collect()
}

fn print(rows: &[Value]) -> anyhow::Result<()> {
    let shapes = COLUMNS.map(|(_, column)| column);
    output::line(&table::head(&shapes))?;
    rows.iter().try_for_each(|row| output::line(&table::row(&shapes, cells(row))))
}

/// Returns a label such as "4 shards".
fn step(row: &Value) -> String {
    let axis = row["axis"].as_str().unwrap_or_default();
    let unit = if row[axis] == 1 { axis.trim_end_matches('s') } else { axis };
    format!("{} {unit}", plot::grouped(row[axis].as_f64().unwrap_or_default()))
}

/// Returns a step's throughput as a percentage of the first step in its series. The manual takes
/// absolute throughput only from `bench compare`, which runs several rounds.
fn relative_throughput(row: &Value, rows: &[Value]) -> f64 {
    let first = rows.iter().find(|other| other["axis"] == row["axis"]).unwrap_or(row);
    let rate = |row: &Value| row["listings_per_second"].as_f64().unwrap_or_default();
    100.0 * rate(row) / rate(first)
}

fn markdown(args: &GrowthArgs, rows: &[Value]) -> String {
    let mut out = format!(
        "Generated by `platbook bench growth` on {} cores, {}: listings of {} bytes, {CLIENTS} \
         clients, batches of {BATCH}. The last {} listings of each step are measured.\n\n\
         ![Relative write throughput](benchmarks/growth.svg)\n\n\
         | step | throughput % | memory MiB | disk ratio | idle CPU % per node |\n\
         |---|--:|--:|--:|--:|\n",
        std::thread::available_parallelism().map_or(0, usize::from),
        if cfg!(debug_assertions) { "not optimised" } else { "optimised" },
        plot::grouped(f64::from(args.bytes)),
        plot::grouped(args.window as f64),
    );
    for row in rows {
        let throughput = plot::grouped(relative_throughput(row, rows));
        let usage = ["memory_mib", "disk_bytes_per_raw_byte_and_node", "idle_cpu_percent_per_node"]
            .map(|field| plot::shown(row[field].as_f64().unwrap_or_default()));
        out += &format!("| {} | {throughput} | {} |\n", step(row), usage.join(" | "));
    }
    out
}

fn plotted(rows: &[Value]) -> String {
    let bar = |row: &Value| Bar {
        label: step(row),
        spread: [relative_throughput(row, rows); 3],
        is_ours: row["axis"] != "shards",
    };
    let bars: Vec<Bar> = rows.iter().map(bar).collect();
    plot::bars("Write throughput, % of the first step in each series", &bars)
}
