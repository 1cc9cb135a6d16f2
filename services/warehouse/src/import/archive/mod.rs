//! `platbook warehouse import-versions`: adds an archive of dated versions to the history.
//!
//! # Design
//!
//! A delete names no ZIP, and only a version's predecessor shows that it is a move or a repeat. The
//! versions of one listing can be in any file, so an import has two steps:
//!
//! 1. Each part [reads](read) its share of the files, and [stages](staged) their versions in the
//!    warehouse's [private area](area), grouped into buckets by the hash of the ID.
//! 2. Once every part has finished, any number of processes [merge] the buckets. A [pass] over some
//!    buckets [places](place) each listing's versions, and [writes](mod@write) its missing rows.
//!
//! The rows have the reason `import` and an `effective_at`. They do not depend on the live history,
//! except that its copies are omitted. The derived tables [join](crate::late) the two.
//!
//! # Invariants
//!
//! - No row of an archive is visible before all its parts have finished, and all rows of a listing
//!   appear in one commit. The cutover therefore never closes a listing of an unfinished part.
//! - A merge adds only the rows that the table lacks, so any step or archive can be repeated.

mod area;
pub(crate) mod erase;
mod files;
mod merge;
mod pass;
mod place;
mod read;
mod sort;
mod staged;
mod ties;
mod write;

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use object_store::ObjectStore;
use platbook_delta::scope::Scope;
use platbook_program::output;
use platbook_protocol::SlotRange;
use platbook_server::Clock;
use platbook_source::dating::keep_dates;
use platbook_source::verbatim::VerbatimArgs;
use platbook_source::{Keys, Source, SourceArgs};
use platbook_storage::Location;
use serde::Serialize;

use self::area::Area;
use self::files::{ArchiveFile, Part};
use self::merge::MergeCounts;
use self::read::{ReadCounts, Reader};
use self::staged::BUCKETS;
use crate::archive_state::MergeState;
use crate::calendar::ZoneArgs;
use crate::changes;
use crate::metrics::log_warnings;
use crate::ranges::Layout;
use crate::table::Table;

/// The time between progress messages, and between a waiting process's checks.
const PROGRESS: Duration = Duration::from_secs(10);
/// The number of records after which a signal is handled.
const YIELD_RECORDS: u32 = 1_024;

/// Arguments of `platbook warehouse import-versions`.
#[derive(Debug, clap::Args)]
pub(crate) struct VersionsArgs {
    /// Files, directories or s3://BUCKET/PREFIX, in any format that `platbook load` accepts. Name
    /// the same ones in every part
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Read only part I of N of the files, counted from 1. The last part to finish merges them all
    #[arg(long, value_name = "I/N", default_value = "1/1")]
    part: Part,
    /// Run only this step of the part, so that N processes also share the merge
    #[arg(long, value_name = "STEP")]
    step: Option<Step>,
    /// Run as pod I of an Indexed Job for N parts, counted from 0. The first N pods read, and the
    /// next N wait for them and merge
    #[arg(long, value_name = "I/N", conflicts_with_all = ["part", "step"])]
    pod: Option<Pod>,
    /// First divide the tables into this many ranges, which `compact --part` can share
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_096))]
    ranges: Option<u32>,
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    verbatim: VerbatimArgs,
    #[command(flatten)]
    zone: ZoneArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Step {
    Read,
    Merge,
}

#[derive(Clone, Copy, Debug)]
struct Pod(Part, Step);

impl FromStr for Pod {
    type Err = String;

    fn from_str(text: &str) -> Result<Pod, String> {
        let numbers = files::fraction(text).filter(|(index, count)| *index < 2 * count);
        let (index, count) =
            numbers.ok_or("expected an index below twice the count, such as 7/4")?;
        let step = if index < count { Step::Read } else { Step::Merge };
        Ok(Pod(Part { number: index % count + 1, count }, step))
    }
}

/// Lets a long loop be interrupted, and tells it when to report its progress.
struct Pace {
    records: u32,
    reported: Instant,
}

impl Pace {
    fn new() -> Pace {
        Pace { records: 0, reported: Instant::now() }
    }

    /// Counts a record, and returns whether a progress message is due.
    async fn step(&mut self) -> bool {
        self.records = (self.records + 1) % YIELD_RECORDS;
        if self.records > 0 {
            return false;
        }
        tokio::task::yield_now().await;
        let is_due = self.reported.elapsed() >= PROGRESS;
        if is_due {
            self.reported = Instant::now();
        }
        is_due
    }
}

#[derive(Default, Serialize)]
struct Report {
    #[serde(flatten)]
    read: ReadCounts,
    staged_bytes: u64,
    #[serde(flatten)]
    merged: MergeCounts,
    /// The parts that have yet to read their files.
    missing_parts: Vec<u16>,
    /// Whether the tables have the accepted records of every part.
    is_merged: bool,
}

/// Runs one part of an import and prints a report.
pub(crate) async fn run(mut args: VersionsArgs) -> anyhow::Result<()> {
    let (part, step) = args.pod.map_or((args.part, args.step), |pod| (pod.0, Some(pod.1)));
    args.verbatim.apply_to(&mut args.source);
    let mut source = args.source.open(Keys::Required)?;
    keep_dates(&mut source);
    let files = files::list(&args.files).await?;
    let name = files::archive_name(&files, source.id_prefix().unwrap_or_default(), part);
    let directory =
        if let Location::Directory(path) = &args.at { Some(path.clone()) } else { None };
    let area = Area { storage: args.at.open_or_create().await?, directory };
    let (storage, columns) = (area.storage.clone(), changes::columns());
    let mut table =
        Table::open_or_create(storage, changes::TABLE, Clock::system(), columns, Scope::header())
            .await?;
    args.zone.save(&mut table).await?;
    Layout::refine(&mut table, &SlotRange::partition(args.ranges.unwrap_or(1))).await?;

    let mut report = Report::default();
    if step != Some(Step::Merge) {
        (report.read, report.staged_bytes) =
            read(&table, &area, &source, &files, &name, part).await?;
    }
    report.missing_parts = missing_parts(&area, &name, part).await?;
    while step == Some(Step::Merge) && !report.missing_parts.is_empty() {
        let missing = describe(&report.missing_parts);
        ensure!(args.pod.is_some(), "cannot merge yet: {missing}, with these files");
        tracing::info!("waiting: {missing}");
        tokio::time::sleep(PROGRESS).await;
        report.missing_parts = missing_parts(&area, &name, part).await?;
    }
    if !report.missing_parts.is_empty() {
        tracing::info!("the archive is not visible yet: {}", describe(&report.missing_parts));
    } else if step != Some(Step::Read) {
        let share = if step.is_some() { part.buckets() } else { 0..BUCKETS };
        report.merged = merge::merge(&mut table, &area, &share).await?;
        report.merged.doubts.warn();
    }
    let archives = area.archives().await?;
    report.is_merged = report.missing_parts.is_empty()
        && archives.get(&name).is_some_and(|archive| archive.waiting.is_empty());
    log_warnings();
    output::line(&serde_json::to_string(&report)?)?;
    // A Job would only repeat the part, and then abandon the others.
    let rejected = report.read.rejected;
    ensure!(
        rejected == 0 || args.pod.is_some(),
        "rejected {rejected} records, and read the others"
    );
    Ok(())
}

/// Stages the files of a part, and returns its totals and the staged bytes.
async fn read(
    changes: &Table,
    area: &Area,
    source: &Source,
    files: &[ArchiveFile],
    archive: &str,
    part: Part,
) -> anyhow::Result<(ReadCounts, u64)> {
    let mut reader = Reader::new(changes, source, area.part_writer(archive, part.number)).await?;
    for (index, file) in files::share(files, part) {
        reader.read(index, file).await?;
    }
    let (objects, hash, counts) = reader.finish().await?;
    if !area.add_part(archive, part.number, hash, &objects).await? {
        tracing::info!("this part had already read the same versions");
    }
    Ok((counts, objects.bytes))
}

async fn missing_parts(area: &Area, archive: &str, part: Part) -> anyhow::Result<Vec<u16>> {
    let archives = area.archives().await?;
    Ok(archives.get(archive).map_or_else(|| (1..=part.count).collect(), area::Archive::missing))
}

fn describe(missing: &[u16]) -> String {
    const SHOWN_MAX: usize = 10;
    let shown: Vec<String> = missing.iter().take(SHOWN_MAX).map(u16::to_string).collect();
    match missing.len() {
        1 => format!("part {} has not finished", shown[0]),
        2..=SHOWN_MAX => format!("parts {} have not finished", shown.join(", ")),
        count => format!("{count} parts have not finished, starting with {}", shown.join(", ")),
    }
}

/// Describes each import that has begun and is not complete. `changes` needs no files.
pub(crate) async fn unfinished(changes: &Table) -> anyhow::Result<Vec<String>> {
    let storage: Arc<dyn ObjectStore> = changes.storage().clone();
    let state = MergeState::of(changes.snapshot())?;
    let remaining: usize = state.remaining.iter().map(ExactSizeIterator::len).sum();
    let mut lines = Vec::new();
    for (name, archive) in (Area { storage, directory: None }).archives().await? {
        let missing = archive.missing();
        if !missing.is_empty() {
            lines.push(format!("archive {name}: {}", describe(&missing)));
        } else if !archive.waiting.is_empty() {
            let remaining = if state.plan.is_some() { remaining } else { BUCKETS.into() };
            lines.push(format!("archive {name}: {remaining} of {BUCKETS} buckets are not merged"));
        }
    }
    Ok(lines)
}
