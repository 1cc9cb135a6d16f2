//! `platbook bench archive`: measures the complete cost of importing an archive of dated versions.
//!
//! The import runs in parts, as a large one must, so compaction has to sort every month again.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use platbook_chaos_tests::operator::{now_ms, timestamp};
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::sibling;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::took;
use crate::bodies::Bodies;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const SPAN_MS: u64 = 1_826 * DAY_MS;
/// The time from a listing's first version to its last.
const LIFE_MS: u64 = 120 * DAY_MS;
/// The tables that `warehouse status` omits. They are counted with their replaced files.
const PRIVATE: [&str; 4] = ["_archive", "_by_zip", "_derivation", "_late"];

/// Arguments of `platbook bench archive`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ArchiveArgs {
    /// Number of versions, which span five years
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    versions: u64,
    /// Number of versions of each listing, within 120 days
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=10_000))]
    per_listing: u64,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=900_000))]
    bytes: u32,
    /// Number of ZIPs; each has statistics for every day
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=50_000))]
    zips: u64,
    /// Number of parts of each step, which run one after the other
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=4_096))]
    parts: u64,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for the files and tables [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The totals that `import-versions` prints.
#[derive(Deserialize)]
struct Imported {
    raw_bytes: u64,
    staged_bytes: u64,
    rows: u64,
}

#[derive(Deserialize)]
struct Status {
    bytes: u64,
    derived: Vec<DerivedStatus>,
    derived_is_current: bool,
}

#[derive(Deserialize)]
struct DerivedStatus {
    bytes: u64,
}

#[derive(Default, Serialize)]
struct Report {
    versions: u64,
    rows: u64,
    json_bytes: u64,
    staged_bytes: u64,
    read_cpu_seconds: f64,
    merge_cpu_seconds: f64,
    /// Compaction and the derived tables.
    compact_cpu_seconds: f64,
    total_cpu_seconds: f64,
    /// The derived tables alone, from a rebuild that is not part of the total.
    rebuild_cpu_seconds: f64,
    memory_mib: i64,
    changes_bytes: u64,
    derived_bytes: u64,
    private_bytes: u64,
    read_mb_per_cpu_second: f64,
    /// Reading and merging.
    import_mb_per_cpu_second: f64,
    core_hours_per_tb: f64,
    stored_bytes_per_json_byte: f64,
}

/// `platbook bench archive`.
pub(crate) async fn run(args: &ArchiveArgs) -> anyhow::Result<()> {
    let program = sibling::find("platbook-warehouse", "services/warehouse")?;
    let scratch = Scratch::make("platbook-bench-", args.data.as_deref())?;
    let tables = scratch.path().join("tables");
    let warehouse = |words: &[&str]| {
        took(
            Command::new(&program)
                .args(words)
                .arg("--warehouse")
                .arg(&tables)
                .current_dir(scratch.path()),
        )
    };
    let mut report = Report { versions: args.versions, ..Report::default() };
    let file = |part: u64| scratch.path().join(format!("archive/{part:04}.ndjson"));
    std::fs::create_dir(scratch.path().join("archive"))?;
    (0..args.parts).try_for_each(|part| File::create(file(part)).map(drop))?;
    let end = now_ms() - DAY_MS;
    let count = args.parts.to_string();
    for (step, part) in
        ["read", "merge"].into_iter().flat_map(|it| (0..args.parts).map(move |at| (it, at)))
    {
        // Only one part's file has content at a time, which saves most of the disk.
        if step == "read" {
            write(&file(part), args, part, end)?;
        }
        let share = format!("{}/{count}", part + 1);
        let flags = ["--step", step, "--part", &share, "--ranges", &count];
        let took = warehouse(&[&["import-versions", "archive"], &flags[..]].concat())?;
        File::create(file(part))?;
        // A signal is handled only here.
        tokio::task::yield_now().await;
        tracing::info!(step, part = share, wall = ?took.wall, "finished");
        let imported: Imported = serde_json::from_str(&took.said).context("parsing the report")?;
        report.json_bytes += imported.raw_bytes;
        report.staged_bytes += imported.staged_bytes;
        report.rows += imported.rows;
        let seconds = if step == "read" {
            &mut report.read_cpu_seconds
        } else {
            &mut report.merge_cpu_seconds
        };
        *seconds += took.cpu.as_secs_f64();
    }
    ensure!(report.rows == args.versions, "{} versions became {} rows", args.versions, report.rows);
    for part in 0..args.parts {
        let took = warehouse(&["compact", "--part", &format!("{part}/{count}")])?;
        tracing::info!(step = "compact", part, wall = ?took.wall, "finished");
        report.compact_cpu_seconds += took.cpu.as_secs_f64();
        report.memory_mib = took.peak_bytes >> 20;
    }
    let status: Status = serde_json::from_str(&warehouse(&["status", "-o", "json"])?.said)?;
    ensure!(status.derived_is_current, "the derived tables lack some rows");
    report.changes_bytes = status.bytes;
    report.derived_bytes = status.derived.iter().map(|table| table.bytes).sum();
    report.private_bytes = PRIVATE.iter().map(|name| bytes_in(&tables.join(name))).sum();
    report.rebuild_cpu_seconds = warehouse(&["rebuild"])?.cpu.as_secs_f64();
    report.add_ratios();
    match args.output.format() {
        Format::Ndjson => output::line(&serde_json::to_string(&report)?),
        _ => output::line(&serde_json::to_string_pretty(&report)?),
    }
}

impl Report {
    fn add_ratios(&mut self) {
        let json = self.json_bytes as f64;
        let import_seconds = self.read_cpu_seconds + self.merge_cpu_seconds;
        self.total_cpu_seconds = import_seconds + self.compact_cpu_seconds;
        self.read_mb_per_cpu_second = json / 1e6 / self.read_cpu_seconds;
        self.import_mb_per_cpu_second = json / 1e6 / import_seconds;
        self.core_hours_per_tb = self.total_cpu_seconds / 3_600.0 / (json / 1e12);
        let stored = self.changes_bytes + self.derived_bytes + self.private_bytes;
        self.stored_bytes_per_json_byte = stored as f64 / json;
    }
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => std::fs::metadata(path).map_or(0, |file| file.len()),
    }
}

/// Writes one part's versions. Those of each listing go to the parts in turn.
///
/// Every version changes the modification time and the days on the market, and some change the
/// price, the photo count or the status. Half of the listings end with a delete.
fn write(path: &Path, args: &ArchiveArgs, part: u64, end: u64) -> anyhow::Result<()> {
    const CHANGING: [&str; 5] =
        ["ModificationTimestamp", "DaysOnMarket", "ListPrice", "PhotosCount", "StandardStatus"];
    let mut file = BufWriter::new(File::create(path).context("creating a file of the archive")?);
    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let mut random = StdRng::seed_from_u64(args.seed);
    for number in 0..args.versions.div_ceil(args.per_listing) {
        let listing = bodies.one(number as usize, &(10_001 + number % args.zips).to_string());
        let mut fields: Map<String, Value> = serde_json::from_slice(&listing.body)?;
        // The generator's dates would put the events of all listings into one month.
        let is_date = |name: &str| name.ends_with("Date") || name.ends_with("ChangeTimestamp");
        fields.retain(|name, _| !CHANGING.contains(&name.as_str()) && !is_date(name));
        let fixed = Value::Object(fields).to_string();
        let listed = end - LIFE_MS - random.random_range(0..SPAN_MS - LIFE_MS);
        let mut price = listing.price;
        let count = args.per_listing.min(args.versions - number * args.per_listing);
        for index in 0..count {
            let sent = listed + index * LIFE_MS / args.per_listing;
            price -= if random.random_range(0..4) == 0 { price / 100 } else { 0 };
            let status = match count - index {
                _ if index == 0 => "Active",
                1 | 2 => "Closed",
                3..=5 => "Pending",
                _ => "Active",
            };
            if (number + index) % args.parts != part {
                continue;
            }
            if index > 0 && index + 1 == count && number % 2 == 0 {
                writeln!(file, r#"{{"op":"delete","id":"{}","sent":{sent}}}"#, listing.id)?;
                continue;
            }
            let values: [Value; CHANGING.len()] = [
                timestamp(sent).into(),
                ((sent - listed) / DAY_MS).into(),
                price.into(),
                (20 + index / 4).into(),
                status.into(),
            ];
            write!(file, r#"{{"OnMarketDate":"{:.10}","#, timestamp(listed))?;
            for (name, value) in CHANGING.iter().zip(values) {
                write!(file, r#""{name}":{value},"#)?;
            }
            writeln!(file, "{}", &fixed[1..])?;
        }
    }
    Ok(file.flush()?)
}
