//! `platbook bench readers`: reads one large ZIP with a single reader, then with many slow ones.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_chaos_tests::{Process, Scrape};
use platbook_client::Client;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_protocol::Zip;
use serde_json::json;
use tokio::task::JoinSet;

use super::bodies::Bodies;
use super::drive::drive;
use super::store::Store;
use super::usage;

/// The ZIP that is read.
const ZIP: &str = "98103";
/// Number of single-reader reads. The median is reported.
const SINGLE_READS: usize = 9;
/// Exceeds every listing's price.
const NO_PRICE: u64 = 1_000_000_000;
/// Interval between memory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// Delay per MiB received, which makes the concurrent reads overlap.
const PAUSE_PER_MIB: Duration = Duration::from_millis(200);
/// The memory limit per reader that [`ReadersArgs::check`] applies to nodes and the router.
const READER_BYTES_MAX: f64 = 2.0 * 1024.0 * 1024.0;
/// The limit on time to first byte.
const FIRST_BYTE_MAX: Duration = Duration::from_millis(10);

/// Arguments of `platbook bench readers`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ReadersArgs {
    /// Number of listings in the ZIP code
    #[arg(long, value_name = "N", default_value_t = 5_000)]
    listings: usize,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 4_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of concurrent readers
    #[arg(long, value_name = "N", default_value_t = 64)]
    readers: usize,
    /// Fail if a reader uses over 2 MiB of node or router memory, or the first byte takes over 10
    /// ms
    #[arg(long)]
    check: bool,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: ReadersArgs) -> anyhow::Result<()> {
    ensure!(args.readers > 0 && args.listings > 0, "--readers and --listings must be at least 1");
    let scratch = Scratch::make("platbook-bench-", args.data.as_deref())?;
    let store = Store::start(scratch.path(), 3, 16).await?;
    let mut bodies = Bodies::try_new(1, args.bytes as usize)?;
    let listings: Vec<_> = (0..args.listings).map(|at| bodies.one(at, ZIP)).collect();
    drive(store.sink(), &listings, 200, 4, Duration::from_secs(120)).await?;

    let router = format!("http://{}", store.cluster.router_address);
    let mut first_bytes = Vec::new();
    let mut whole = Vec::new();
    for number in 0..SINGLE_READS {
        let read = read(&router, number, Duration::ZERO).await?;
        ensure!(read.listings == args.listings, "wrong listing count: {}", read.listings);
        first_bytes.push(read.first_byte);
        whole.push(read.took);
    }
    first_bytes.sort_unstable();
    whole.sort_unstable();
    let (first_byte, whole) = (first_bytes[SINGLE_READS / 2], whole[SINGLE_READS / 2]);
    let many = many(&args, &store, &router).await?;
    store.cluster.stop().await?;

    let mib = |bytes: f64| bytes / f64::from(1 << 20);
    let report = json!({
        "listings": args.listings, "listing_bytes": args.bytes, "readers": args.readers,
        "optimised": !cfg!(debug_assertions),
        "first_byte_ms": first_byte.as_secs_f64() * 1e3,
        "whole_zip_ms": whole.as_secs_f64() * 1e3,
        "node_mib_per_reader": mib(many.node_bytes),
        "router_mib_per_reader": mib(many.router_bytes),
        "together_s": many.took.as_secs_f64(),
    });
    match args.output.format() {
        Format::Table => {
            for (name, value) in report.as_object().into_iter().flatten() {
                output::line(&format!("{name:22} {value}"))?;
            }
        }
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?)?,
        Format::Ndjson => output::line(&report.to_string())?,
    }
    if args.check {
        ensure!(
            first_byte <= FIRST_BYTE_MAX,
            "time to first byte exceeds the limit: {first_byte:?}"
        );
        let most = many.node_bytes.max(many.router_bytes);
        ensure!(
            most <= READER_BYTES_MAX,
            "memory per reader exceeds the limit: {:.1} MiB",
            mib(most)
        );
    }
    Ok(())
}

/// One read of the whole ZIP.
struct Read {
    listings: usize,
    first_byte: Duration,
    took: Duration,
}

async fn read(router: &str, number: usize, pause_per_mib: Duration) -> anyhow::Result<Read> {
    let client = Client::new(router)?.with_deadline(Duration::from_secs(60));
    // Establish the connection before the measurement starts.
    client.admin().cluster_status().await?;
    let zip = Zip::try_parse(ZIP).context("invalid ZIP code")?;
    let began = Instant::now();
    // A unique filter that matches every listing misses the response cache.
    let most = NO_PRICE + number as u64;
    let mut stream = client.zip(zip).max_price(most).stream().await?;
    let (mut listings, mut bytes, mut paused) = (0, 0, 0);
    let mut first_byte = None;
    while let Some(listing) = stream.try_next().await? {
        first_byte.get_or_insert_with(|| began.elapsed());
        listings += 1;
        bytes += listing.body().len();
        if bytes >> 20 > paused {
            paused = bytes >> 20;
            tokio::time::sleep(pause_per_mib).await;
        }
    }
    Ok(Read { listings, first_byte: first_byte.unwrap_or_default(), took: began.elapsed() })
}

/// Resource usage per concurrent reader.
struct Many {
    node_bytes: f64,
    router_bytes: f64,
    took: Duration,
}

async fn many(args: &ReadersArgs, store: &Store, router: &str) -> anyhow::Result<Many> {
    let nodes: Vec<u32> = store.cluster.nodes.iter().map(Process::pid).collect();
    let router_pid = store.cluster.router.pid();
    let resident = async || -> anyhow::Result<(u64, u64)> {
        let mut of_nodes = 0;
        for pid in &nodes {
            of_nodes += usage::of(*pid)?.resident_bytes;
        }
        // The reads also fill the response cache, whose limit does not depend on their number.
        let metrics = Scrape::of(&store.router_address).await?;
        let cached = metrics.sum("platbook_router_cache_bytes", "") as u64;
        Ok((of_nodes, usage::of(router_pid)?.resident_bytes.saturating_sub(cached)))
    };
    let before = resident().await?;
    let began = Instant::now();
    let mut readers = JoinSet::new();
    for number in 0..args.readers {
        let router = router.to_string();
        let number = SINGLE_READS + number;
        readers.spawn(async move { read(&router, number, PAUSE_PER_MIB).await });
    }
    let mut looks = tokio::time::interval(SAMPLE_INTERVAL);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut peak = before;
    while !readers.is_empty() {
        tokio::select! {
            ended = readers.join_next() => if let Some(ended) = ended {
                let read = ended??;
                ensure!(read.listings == args.listings, "wrong listing count: {}", read.listings);
            },
            _ = looks.tick() => {
                let now = resident().await?;
                peak = (peak.0.max(now.0), peak.1.max(now.1));
            }
        }
    }
    let each = |peak: u64, before: u64| (peak - before) as f64 / args.readers as f64;
    Ok(Many {
        node_bytes: each(peak.0, before.0),
        router_bytes: each(peak.1, before.1),
        took: began.elapsed(),
    })
}
