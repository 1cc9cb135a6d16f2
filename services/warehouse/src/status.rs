//! `platbook warehouse status`: reports size, age, progress and gaps.

use std::collections::BTreeSet;

use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::table::{self as screen, number, text};
use platbook_protocol::TimeMs;
use platbook_server::Clock;
use serde::Serialize;
use serde_json::json;

use crate::compact::rows_of;
use crate::derive::STATE_TABLE;
use crate::gaps::{Gap, Missed, gaps};
use crate::lookup::Freshness;
use crate::progress::{self, Replacement};
use crate::ranges::{self, Layout};
use crate::table::{Table, optional};
use crate::{audit, changes, corrections, cutover, history, market, retention};
use platbook_delta::scope::Scope;
use platbook_storage::Location;

/// Arguments of `platbook warehouse status`.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    changes: TableStatus,
    shards: Vec<ShardStatus>,
    /// The gaps of all clusters.
    gaps: Vec<GapStatus>,
    cluster_replacements: Vec<Replacement>,
    ranges: usize,
    overwritten_before: Option<u64>,
    derived: Vec<TableStatus>,
    derived_is_current: bool,
    derived_retention_hours: u64,
    /// In milliseconds since 1970.
    complete_until: Option<u64>,
    /// In milliseconds since 1970.
    imports_assumed_until: Option<u64>,
    unfinished_imports: Vec<String>,
}

#[derive(Serialize)]
struct TableStatus {
    table: &'static str,
    /// `None` until the table is created.
    #[serde(flatten)]
    size: Option<Size>,
    committed_seconds_ago: Option<u64>,
}

#[derive(Serialize)]
struct Size {
    version: u64,
    files: usize,
    bytes: i64,
    rows: usize,
}

#[derive(Serialize)]
struct ShardStatus {
    shard: u32,
    /// A string, because JSON numbers lose the precision of 64 bits.
    seq: Option<String>,
    gaps: Vec<(u64, u64)>,
}

#[derive(Serialize)]
struct GapStatus {
    #[serde(flatten)]
    missed: Option<Missed>,
    /// Both in milliseconds since 1970.
    missing_from: Option<u64>,
    missing_until: Option<u64>,
    #[serde(skip)]
    period: String,
}

impl GapStatus {
    fn of(gap: &Gap) -> GapStatus {
        let [missing_from, missing_until] = [gap.from, gap.until].map(|time| Some(time?.0));
        GapStatus { missed: gap.missed, missing_from, missing_until, period: gap.period() }
    }
}

/// Prints the status.
pub async fn run(args: StatusArgs) -> anyhow::Result<()> {
    let status = read(&args.at).await?;
    match args.output.format() {
        Format::Ndjson => output::line(&json!(status).to_string()),
        Format::Json => output::line(&format!("{:#}", json!(status))),
        Format::Table => print(&status),
    }
}

async fn read(location: &Location) -> anyhow::Result<Status> {
    let clock = Clock::system();
    let age = |at_ms: u64| clock.wall().0.saturating_sub(at_ms) / 1_000;
    let files = || Scope::files(|_| true);
    let table = Table::open_scope(location.open()?, changes::TABLE, clock.clone(), files()).await?;
    let state = optional(table.sibling(STATE_TABLE, Scope::header()).await)?;
    let corrections =
        optional(table.sibling(corrections::CORRECTIONS_TABLE, Scope::header()).await)?;
    let Freshness { as_of, is_current } = corrections::published(&table, corrections.as_ref())
        .unwrap_or_else(|| Freshness::of(&table, state.as_ref()));
    let mut derived = Vec::new();
    for name in [history::TABLE, market::EVENTS_TABLE, market::ALL_MARKETS_TABLE, market::TABLE] {
        let size = optional(table.sibling(name, files()).await)?.as_ref().map(size);
        let committed_seconds_ago = as_of.map(|at| age(at.0));
        derived.push(TableStatus { table: name, size, committed_seconds_ago });
    }
    let snapshot = table.snapshot();
    let newest = snapshot.transactions.values().filter_map(|txn| txn.last_updated).max();
    let shards = progress::of_shards(snapshot).into_iter().map(|(shard, progress)| ShardStatus {
        shard,
        seq: progress.seq.map(|seq| seq.to_string()),
        gaps: progress.gaps,
    });
    Ok(Status {
        changes: TableStatus {
            table: changes::TABLE,
            size: Some(size(&table)),
            committed_seconds_ago: newest.map(|newest| age(newest as u64)),
        },
        shards: shards.collect(),
        gaps: gaps(&table).iter().map(GapStatus::of).collect(),
        cluster_replacements: progress::replacements(snapshot),
        ranges: Layout::of(&table).divide(ranges::ALL).len(),
        overwritten_before: audit::last_loss(snapshot),
        derived,
        derived_is_current: is_current,
        derived_retention_hours: retention::of(&table, history::TABLE).as_secs() / 3_600,
        complete_until: corrections
            .as_ref()
            .and_then(corrections::complete_until)
            .map(|time| time.0),
        imports_assumed_until: cutover::imports_assumed_until(snapshot).map(|time| time.0),
        unfinished_imports: crate::import::archive::unfinished(&table).await?,
    })
}

fn size(table: &Table) -> Size {
    let files = || table.snapshot().files.values();
    Size {
        version: table.snapshot().version,
        files: files().len(),
        bytes: files().map(|file| file.size).sum(),
        rows: files().filter_map(rows_of).sum(),
    }
}

fn print(status: &Status) -> anyhow::Result<()> {
    let columns = [
        text("TABLE", 16),
        number("ROWS", 14),
        number("FILES", 7),
        number("BYTES", 16),
        number("VERSION", 9),
        number("SECONDS OLD", 11),
    ];
    output::line(&screen::head(&columns))?;
    for table in [&status.changes].into_iter().chain(&status.derived) {
        let size = table.size.as_ref();
        let cells = [
            table.table.to_string(),
            screen::optional(size.map(|size| size.rows)),
            screen::optional(size.map(|size| size.files)),
            screen::optional(size.map(|size| size.bytes)),
            screen::optional(size.map(|size| size.version)),
            screen::optional(table.committed_seconds_ago),
        ];
        output::line(&screen::row(&columns, cells))?;
    }
    if !status.derived_is_current {
        output::line("the derived tables lack the latest changes")?;
    }
    if let Some(at) = status.complete_until {
        let at = jiff::Timestamp::from_millisecond(at.cast_signed())?;
        output::line(&format!("the history has the messages that arrived before {at}"))?;
    }
    if let Some(at) = status.imports_assumed_until {
        output::line(&cutover::describe(TimeMs(at))?)?;
    }
    status.unfinished_imports.iter().try_for_each(|line| output::line(line))?;
    if let Some(version) = status.overwritten_before {
        output::line(&audit::describe(version))?;
    }
    for Replacement { cluster, at, .. } in &status.cluster_replacements {
        let at = jiff::Timestamp::from_millisecond(at.cast_signed())?;
        output::line(&format!("{at}: switched to cluster {cluster}"))?;
    }
    for ShardStatus { shard, gaps, .. } in status.shards.iter().filter(|it| !it.gaps.is_empty()) {
        output::line(&format!("shard {shard}: missed changes {}", json!(gaps)))?;
    }
    let periods: BTreeSet<&str> = status.gaps.iter().map(|gap| gap.period.as_str()).collect();
    for period in periods {
        output::line(&format!("the history is incomplete {period}"))?;
    }
    Ok(())
}
