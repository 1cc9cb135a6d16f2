//! `platbook bench warehouse`: imports a series of mostly unchanged snapshots, then runs
//! point-in-time queries by ZIP. The first snapshot is also loaded into [other databases](peers).

pub(crate) mod archive;
mod peers;

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use platbook_chaos_tests::operator::timestamp;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::sibling;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::bodies::Bodies;
use super::drive::Listing;

/// The time of the first snapshot, and the interval between snapshots.
const FIRST_MS: u64 = 1_577_836_800_000;
const APART_MS: u64 = 8 * 24 * 60 * 60 * 1_000;

/// Arguments of `platbook bench warehouse`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WarehouseArgs {
    /// Number of listings per snapshot
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    listings: u32,
    /// Number of snapshots, dated eight days apart
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    copies: u32,
    /// Percentage of listings whose price changes between snapshots
    #[arg(long, value_name = "PERCENT", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=100))]
    changed: u32,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 3_500)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of point-in-time queries
    #[arg(long, value_name = "N", default_value_t = 20)]
    questions: u32,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for snapshots and tables [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Also load the first snapshot into PostgreSQL, using this bin directory
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The resource usage and output of a child process.
struct ChildUsage {
    wall: Duration,
    cpu: Duration,
    /// The highest peak memory of any child process so far.
    peak_bytes: i64,
    said: String,
}

/// An imported snapshot and its import report.
struct Imported {
    took: ChildUsage,
    report: Value,
}

impl Imported {
    fn number(&self, name: &str) -> f64 {
        number(&self.report, name)
    }

    /// Returns the raw size of the changed listings, since only those are stored.
    fn raw_bytes_stored(&self) -> f64 {
        let share = 1.0 - self.number("unchanged") / self.number("listings");
        share * self.number("raw_bytes")
    }
}

/// `platbook bench warehouse`.
pub(crate) async fn run(args: WarehouseArgs) -> anyhow::Result<()> {
    args.postgres.as_deref().map_or(Ok(()), crate::postgres::Postgres::check)?;
    let warehouse = sibling::find("platbook-warehouse", "services/warehouse")?;
    let sql = sibling::find("platbook-sql", "services/sql")?;
    let scratch = Scratch::make("platbook-bench-", args.data.as_deref())?;
    let (copy, tables) = (scratch.path().join("copy.ndjson"), scratch.path().join("tables"));
    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let mut random = StdRng::seed_from_u64(args.seed);
    let mut listings = bodies.many(0, args.listings as usize);
    let (mut copies, mut peers): (Vec<Imported>, Value) = (Vec::new(), Value::Null);
    for number in 0..args.copies {
        if number > 0 {
            change(&mut listings, args.changed, &mut random)?;
        }
        write(&copy, &listings)?;
        let at = timestamp(FIRST_MS + u64::from(number) * APART_MS);
        let import = ["import".as_ref(), copy.as_os_str(), "--as-of".as_ref(), at.as_ref()];
        let took = took(Command::new(&warehouse).args(import).arg("--warehouse").arg(&tables))?;
        let report: Value =
            serde_json::from_str(&took.said).context("parsing the import report")?;
        tracing::info!(number, wall = ?took.wall, %report, "imported");
        let imported = Imported { took, report };
        if number == 0 {
            let raw_bytes = imported.number("raw_bytes");
            let copy = peers::Copy { file: &copy, listings: args.listings.into(), raw_bytes };
            peers = copy.load_databases(scratch.path(), args.postgres.as_deref()).await?;
        }
        copies.push(imported);
    }
    let compacted = took(Command::new(&warehouse).arg("compact").arg("--warehouse").arg(&tables))?;
    let mut asks = Command::new(&warehouse);
    let status = took(asks.args(["status", "-o", "json", "--warehouse"]).arg(&tables))?.said;
    let status: Value = serde_json::from_str(&status).context("parsing the warehouse status")?;
    let mut responses = Vec::new();
    for _ in 0..args.questions {
        let zip = &listings[random.random_range(0..listings.len())].zip;
        let at = FIRST_MS + random.random_range(0..=u64::from(args.copies)) * APART_MS;
        let mut asks = Command::new(&sql);
        asks.args(["@market", zip, &timestamp(at), "-o", "csv", "--warehouse"]).arg(&tables);
        responses.push(took(&mut asks)?.wall);
    }
    responses.sort_unstable();
    let report = report(&args, &copies, &status, &compacted, &responses, peers);
    match args.output.format() {
        Format::Ndjson => output::line(&report.to_string()),
        _ => output::line(&serde_json::to_string_pretty(&report)?),
    }
}

fn report(
    args: &WarehouseArgs,
    copies: &[Imported],
    status: &Value,
    compacted: &ChildUsage,
    responses: &[Duration],
    peers: Value,
) -> Value {
    let first = &copies[0];
    let written: f64 = copies.iter().map(|copy| copy.number("written_bytes")).sum();
    let stored: f64 = copies.iter().map(Imported::raw_bytes_stored).sum();
    let ms = |took: Option<&Duration>| took.map(|took| took.as_secs_f64() * 1e3);
    json!({
        "listings": args.listings,
        "copies": args.copies,
        "changed_percent": args.changed,
        "listing_bytes": args.bytes,
        "listings_per_second": f64::from(args.listings) / first.took.wall.as_secs_f64(),
        "listings_per_cpu_second": f64::from(args.listings) / first.took.cpu.as_secs_f64(),
        "memory_mib": first.took.peak_bytes as f64 / f64::from(1 << 20),
        "bytes_per_raw_byte": first.number("written_bytes") / first.number("raw_bytes"),
        "compacted_bytes_per_raw_byte": number(status, "bytes") / stored,
        "all_copies_per_first": written / first.number("written_bytes"),
        "last_copy_seconds": copies.last().map(|copy| copy.took.wall.as_secs_f64()),
        "compact_seconds": compacted.wall.as_secs_f64(),
        "compact_cpu_seconds": compacted.cpu.as_secs_f64(),
        "versions": number(status, "rows"),
        "market_at_ms_p50": ms(responses.get(responses.len() / 2)),
        "market_at_ms_max": ms(responses.last()),
        "peers": peers,
    })
}

fn number(report: &Value, name: &str) -> f64 {
    report[name].as_f64().unwrap_or_default()
}

/// Changes the price of `percent` percent of the listings.
fn change(listings: &mut [Listing], percent: u32, random: &mut StdRng) -> anyhow::Result<()> {
    for listing in listings {
        if random.random_range(0..100) < percent {
            let price = |price: u64| format!("\"ListPrice\":{price},");
            let (before, now) = (listing.price, listing.price + random.random_range(1..9_999));
            let body = std::str::from_utf8(&listing.body)?.replacen(&price(before), &price(now), 1);
            (listing.price, listing.body) = (now, body.into());
        }
    }
    Ok(())
}

fn write(copy: &Path, listings: &[Listing]) -> anyhow::Result<()> {
    let mut file = BufWriter::new(File::create(copy).context("creating the snapshot file")?);
    for listing in listings {
        file.write_all(&listing.body)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}

/// Returns the total CPU time of all exited child processes.
fn cpu_of_programs() -> anyhow::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let times = [usage.user_time(), usage.system_time()];
    let seconds = times.map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6);
    Ok(Duration::from_secs_f64(seconds.iter().sum()))
}

/// Runs a command to completion and measures it.
fn took(command: &mut Command) -> anyhow::Result<ChildUsage> {
    let (before, began) = (cpu_of_programs()?, Instant::now());
    let output = command.stdin(Stdio::null()).output().context("starting a program")?;
    let wall = began.elapsed();
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {error}");
    Ok(ChildUsage {
        wall,
        cpu: cpu_of_programs()? - before,
        peak_bytes: getrusage(UsageWho::RUSAGE_CHILDREN)?.max_rss() << 10,
        said: String::from_utf8_lossy(&output.stdout).into_owned(),
    })
}
