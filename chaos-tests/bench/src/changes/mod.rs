//! `platbook bench changes`: benchmarks of the change stream.
//!
//! After measuring peak write throughput, it runs four phases on the same cluster: [`catch_up`]
//! reads the backlog, [`lag`] measures delivery at half of peak throughput, [`idle`] opens many
//! idle consumers, and [`stall`] suspends one consumer during writes.

mod catch_up;
mod idle;
mod lag;
mod raw;
mod stall;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use serde_json::json;

use super::bodies::Bodies;
use super::drive::{self, Listing};
use super::store::Store;

/// Batch size and concurrency at full load.
const BATCH: usize = 500;
const CLIENTS: usize = 16;
/// Number of warm-up listings. Dictionary training needs a few megabytes of them.
const WARM_UP: usize = 4_000;
/// Timeout for each phase.
const LONGEST: Duration = Duration::from_secs(900);

/// Arguments of `platbook bench changes`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ChangesArgs {
    /// Number of listings to write at full load and read back in the catch-up phase
    #[arg(long, value_name = "N", default_value_t = 150_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    listings: u32,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 3_500)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of shards
    #[arg(long, value_name = "N", default_value_t = crate::store::usual_shards())]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=256))]
    shards: u32,
    /// Duration of the lag measurement at half load, in seconds
    #[arg(long, value_name = "S", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=600))]
    lag_seconds: u32,
    /// Number of idle consumers
    #[arg(long, value_name = "N", default_value_t = 200)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000))]
    followers: u32,
    /// Duration of the idle phase, in seconds
    #[arg(long, value_name = "S", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=600))]
    idle_seconds: u32,
    /// Number of changes to write while a consumer is stalled; 0 skips this phase
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    stall_changes: u32,
    /// Duration of the stall, in seconds
    #[arg(long, value_name = "S", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3_600))]
    stall_seconds: u32,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The cluster under test and its listing generator.
struct Bench {
    store: Store,
    dir: PathBuf,
    bodies: Bodies,
    /// Number of distinct listings generated so far.
    made: usize,
}

impl Bench {
    fn listings(&mut self, count: usize) -> Vec<Listing> {
        let listings = self.bodies.many(self.made, count);
        self.made += count;
        listings
    }

    fn router(&self) -> String {
        self.store.cluster.router_address.clone()
    }

    /// Writes new listings at full load and returns the throughput in listings per second.
    async fn write(&mut self, count: usize) -> anyhow::Result<f64> {
        let (mut left, mut took, mut written) = (count, 0.0, 0);
        while left > 0 {
            // Generate listings in chunks to bound memory usage.
            let part = self.listings(left.min(50_000));
            left -= part.len();
            let done = drive::drive(self.store.sink(), &part, BATCH, CLIENTS, LONGEST).await?;
            ensure!(done.listings == part.len(), "{} of {} written", done.listings, part.len());
            written += done.listings;
            took += done.took.as_secs_f64();
        }
        Ok(written as f64 / took)
    }
}

pub(crate) async fn run(args: ChangesArgs) -> anyhow::Result<()> {
    let scratch = Scratch::make("platbook-bench-", args.data.as_deref())?;
    let dir = scratch.path().to_owned();
    let store = Store::start(&dir, 3, args.shards).await?;
    let bodies = Bodies::try_new(1, args.bytes as usize)?;
    let mut bench = Bench { store, dir, bodies, made: 0 };
    bench.write(WARM_UP).await?;
    // A small data set may not trigger dictionary training, which is not an error.
    let is_trained = bench.store.trained().await.is_ok();
    let rate = bench.write(args.listings as usize).await?;
    tracing::info!(listings = bench.made, rate, "written");
    let mut report = serde_json::Map::new();
    let about = json!({
        "listings": args.listings, "listing_bytes": args.bytes, "shards": args.shards,
        "optimised": !cfg!(debug_assertions), "has_dictionary": is_trained,
        "write_per_s": rate,
    });
    report.extend(about.as_object().cloned().unwrap_or_default());
    report.extend(catch_up::measure(&bench).await?);
    tracing::info!("catch-up phase finished");
    report.extend(lag::measure(&mut bench, rate / 2.0, seconds(args.lag_seconds)).await?);
    tracing::info!("lag phase finished");
    if args.followers > 0 {
        let idle = idle::measure(&bench, args.followers as usize, seconds(args.idle_seconds));
        report.extend(idle.await?);
        tracing::info!("idle phase finished");
    }
    if args.stall_changes > 0 {
        let changes = args.stall_changes as usize;
        report.extend(stall::measure(&mut bench, changes, seconds(args.stall_seconds)).await?);
    }
    bench.store.cluster.stop().await?;
    print(&args.output, &report)
}

fn seconds(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}

fn print(
    output: &OutputArgs,
    report: &serde_json::Map<String, serde_json::Value>,
) -> anyhow::Result<()> {
    match output.format() {
        Format::Table => {
            for (name, value) in report {
                output::line(&format!("{name:32} {value}"))?;
            }
            Ok(())
        }
        Format::Json => output::line(&serde_json::to_string_pretty(report)?),
        Format::Ndjson => output::line(&serde_json::to_string(report)?),
    }
}

/// The named results of one phase.
type Figures = serde_json::Map<String, serde_json::Value>;

fn figures(value: serde_json::Value) -> Figures {
    match value {
        serde_json::Value::Object(figures) => figures,
        _ => Figures::new(),
    }
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
