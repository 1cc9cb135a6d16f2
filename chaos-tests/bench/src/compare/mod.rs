//! `platbook bench compare`: runs the same workloads on Platbook and PostgreSQL.
//!
//! The systems alternate within each round, so that variations in machine load affect all of them.
//! Results are collected in a JSON [`report`], which [`page`] renders as Markdown. Saved reports
//! are matched by their system, method and case names, so those names must not change.

mod live;
mod machine;
mod page;
mod report;
mod restart;
mod summary;
mod syncs;
mod systems;
mod targets;
mod ways;
mod zips;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::bare::{self, Bare};
use super::bodies::{Bodies, compression};
use super::drive::Listing;
use crate::store::RouterPlace;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use report::Report;
use ways::{Round, WriteApi, WriteMethod};

/// Size of the warm-up, which is enough to train a compression dictionary.
const WARM_UP_BYTES: usize = 8 << 20;
/// Number of listings written by the single sequential client.
const ALONE: usize = 300;
/// Number of listings written while strace counts syncs.
const PROBED: usize = 25;
/// The manual page that contains the report.
const DOCUMENT: &str = "benchmarks.md";

/// Arguments of `platbook bench compare`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CompareArgs {
    /// PostgreSQL's bin directory
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Number of rounds, each with new clusters [default: 3, quick: 1]
    #[arg(long, value_name = "N")]
    rounds: Option<usize>,
    /// Listings to write in each round [default: 40000, quick: 10000]
    #[arg(long, value_name = "N")]
    listings: Option<usize>,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 3_500)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of Platbook shards
    #[arg(long, value_name = "N", default_value_t = crate::store::usual_shards())]
    shards: u32,
    /// Use a separate router process instead of the router embedded in the leader
    #[arg(long)]
    separate_router: bool,
    /// Number of listings stored for the restart benchmark [default: 200000, quick: 20000]
    #[arg(long, value_name = "N")]
    restart_listings: Option<usize>,
    /// Run one short round
    #[arg(long)]
    quick: bool,
    /// Skip these parts of the comparison
    #[arg(long, value_name = "PART,...", value_delimiter = ',')]
    without: Vec<Part>,
    /// Write the JSON report and plots to this documentation directory, and update benchmarks.md
    #[arg(long, value_name = "DIR")]
    docs: Option<PathBuf>,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `platbook bench report`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ReportArgs {
    /// JSON reports from `bench compare`; later files override the same parts of earlier ones
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write the report to this documentation directory, as `bench compare` does
    #[arg(long, value_name = "DIR")]
    docs: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// A part of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Writes
    Ingest,
    /// Reads of whole ZIPs, and of single listings
    Reads,
    /// Change stream and mixed workload at half load
    Live,
    /// Recovery of a killed node
    Restart,
    /// Writes through the queue, which are part of `ingest`
    Queue,
    /// All of `reads` except whole, uncached ZIPs for one client
    OtherReads,
}

/// The size and duration of each phase.
#[derive(Clone, Copy, Debug)]
struct Scale {
    rounds: usize,
    /// Listing counts for the warm-up, single-client, sync-check and full-load phases.
    warm_up: usize,
    alone: usize,
    probed: usize,
    load: usize,
    /// Time limit at full load.
    seconds: u64,
    /// Duration of each read case.
    read_ms: u64,
    /// Duration of each half-load phase.
    live_ms: u64,
    /// Number of listings stored for the restart benchmark.
    restart: usize,
}

impl Scale {
    fn of(args: &CompareArgs) -> Scale {
        let quick = args.quick;
        let pick = |short, long| if quick { short } else { long };
        Scale {
            rounds: args.rounds.unwrap_or(pick(1, 3)),
            warm_up: (WARM_UP_BYTES / args.bytes as usize).max(1_200).next_multiple_of(100),
            alone: pick(ALONE / 3, ALONE),
            probed: PROBED,
            load: args.listings.unwrap_or(pick(10_000, 40_000)),
            seconds: if quick { 8 } else { 60 },
            read_ms: if quick { 500 } else { 2_000 },
            live_ms: if quick { 2_000 } else { 10_000 },
            restart: args.restart_listings.unwrap_or(pick(20_000, 200_000)),
        }
    }

    fn all(&self) -> usize {
        self.warm_up + self.alone + self.probed + self.load
    }
}

/// `platbook bench compare`.
pub(crate) async fn run(args: CompareArgs) -> anyhow::Result<()> {
    // A wrong path is reported before any time is spent on measurements.
    if let Some(bin) = &args.postgres {
        crate::postgres::Postgres::check(bin)?;
    }
    publish(&measured(&args).await?, args.docs.as_deref(), &args.output)
}

/// Runs the selected parts once and returns the report.
async fn measured(args: &CompareArgs) -> anyhow::Result<Value> {
    let scale = Scale::of(args);
    ensure!(scale.rounds > 0 && scale.load > 0, "--rounds and --listings must be at least 1");
    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let listings = bodies.many(0, scale.all());
    let ratio = compression(&listings[..scale.warm_up])?;
    let disk = {
        let scratch = Scratch::make("platbook-bench-", None)?;
        machine::sync_latencies(args.data.as_deref().unwrap_or(scratch.path()))?
    };
    let mut report = Report::new(args, &scale, ratio, &disk);
    if !args.without.contains(&Part::Ingest) {
        let mut ways = ways::all(args.postgres.as_deref(), args.platbook());
        if args.without.contains(&Part::Queue) {
            ways.retain(|way| !matches!(way.how, WriteApi::Queue));
        }
        let (rounds, ceilings) = ingest(args, &scale, &ways, &listings).await?;
        report.add_ingest(&ways, &rounds);
        report.add_bare(&ceilings);
    }
    if !args.without.contains(&Part::Reads) {
        let reads = zips::measure(args, &scale).await?;
        report.add_reads(&reads);
    }
    if !args.without.contains(&Part::Live) {
        report.add_live(&live::measure(args, &scale, report.part("ingest")).await?);
    }
    if !args.without.contains(&Part::Restart) {
        report.add_restarts(scale.restart, &restart::measure(args, &scale).await?);
    }
    for system in systems_of(args) {
        report.add_version(system.name(), system.version().await?);
    }
    Ok(report.finish())
}

/// `platbook bench report`.
pub(crate) fn show(args: &ReportArgs) -> anyhow::Result<()> {
    let reports = args.files.iter().map(|path| read(path)).collect::<anyhow::Result<Vec<_>>>()?;
    publish(&report::merged(reports)?, args.docs.as_deref(), &args.output)
}

fn read(path: &Path) -> anyhow::Result<Value> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    serde_json::from_slice(&bytes).with_context(|| path.display().to_string())
}

fn publish(report: &Value, docs: Option<&Path>, output: &OutputArgs) -> anyhow::Result<()> {
    if let Some(docs) = docs {
        page::write(report, docs, DOCUMENT)?;
    }
    match output.format() {
        Format::Table => output::text(&page::markdown(report)),
        Format::Json => output::line(&serde_json::to_string_pretty(report)?),
        Format::Ndjson => output::line(&report.to_string()),
    }
}

impl CompareArgs {
    fn router(&self) -> RouterPlace {
        if self.separate_router { RouterPlace::Separate } else { RouterPlace::InLeader }
    }

    fn platbook(&self) -> systems::System {
        systems::System::Platbook { shards: self.shards, router: self.router() }
    }
}

/// Every system that takes part, Platbook first.
fn systems_of(args: &CompareArgs) -> Vec<systems::System> {
    let mut found: Vec<systems::System> = Vec::new();
    for way in ways::all(args.postgres.as_deref(), args.platbook()) {
        if !found.contains(&way.system) {
            found.push(way.system);
        }
    }
    found
}

/// Runs all write rounds. Each measures the storage-only baseline and then every method.
async fn ingest(
    args: &CompareArgs,
    scale: &Scale,
    ways: &[WriteMethod],
    listings: &[Listing],
) -> anyhow::Result<(Vec<Vec<Round>>, Vec<Bare>)> {
    let mut rounds: Vec<Vec<Round>> = ways.iter().map(|_| Vec::new()).collect();
    let mut ceilings = Vec::new();
    let scratch = |round: usize, what: String| {
        let wanted = args.data.as_ref().map(|dir| dir.join(format!("round-{round}-{what}")));
        Scratch::make("platbook-bench-", wanted.as_deref())
    };
    for round in 0..scale.rounds {
        let dir = scratch(round, "bare".to_string())?;
        let load = &listings[listings.len() - scale.load..];
        ceilings.push(bare::measure(dir.path(), load, args.shards).await?);
        for (at, way) in ways.iter().enumerate() {
            let dir = scratch(round, at.to_string())?;
            let measured = way.round(dir.path(), scale, listings, round == 0).await;
            let measured = measured.with_context(|| format!("round {}", round + 1))?;
            let (system, rate) = (way.system.name(), measured.measured.rate());
            tracing::info!(round = round + 1, system, way = way.name, rate, "measured");
            rounds[at].push(measured);
        }
    }
    Ok((rounds, ceilings))
}
