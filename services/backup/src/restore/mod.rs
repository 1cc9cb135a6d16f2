//! `platbook restore`: loads the listings of a backup, as of a point in time, into a cluster.
//!
//! The cluster is marked as being restored, and refuses other requests until the end. The files are
//! read once and sorted by ID (`sort`), which brings the rows and the register of each listing
//! together (`merge`). No listing is written (`load`) before every file has been validated.
//!
//! The cluster records which files and time are being restored (`source`) before the first write. A
//! later run continues only that restore (`plan`). Several processes can share the work (`parts`).
//! A restore to an earlier time keeps later opt-outs (`choices`) and erasures (`omissions`).

mod choices;
mod exchange;
mod load;
mod merge;
mod misdated;
mod omissions;
mod parts;
mod plan;
mod sort;
mod source;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use platbook_client::{Client, ClientFlags};
use platbook_parser::parse_time;
use platbook_program::output;
use platbook_protocol::TimeMs;
use platbook_protocol::backup::{RestoreState, RestoreStatus};
use platbook_server::Clock;
use platbook_storage::Location;
use serde_json::json;
use tokio::time::Instant;

use self::load::Totals;
use self::merge::{Merger, OrderingSource};
use self::omissions::Omissions;
use self::plan::{Plan, Request};
use self::sort::Sorter;
use self::source::Source;
use crate::archive::{Archive, shown};
use crate::lines;
use crate::partition::{self, Selection};
use crate::timeline::is_future;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const DOWNLOADS_IN_FLIGHT: usize = 4;

/// The flags of `platbook restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Location of the backup
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    from: Location,
    /// Time to restore to, such as 2026-12-17T09:00:00Z; defaults to all backed-up changes
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<TimeMs>,
    /// Continue an interrupted restore, which must have the same backup and --at
    #[arg(long)]
    resume: bool,
    /// Memory for sorting the backup; the remainder is written to --scratch-dir
    #[arg(long, value_name = "MIB", default_value_t = 2_048)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
    memory_mib: u64,
    /// Directory for a temporary file about as large as the restored series; defaults to TMPDIR
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// Make the cluster ready even if it rejects some records
    #[arg(long)]
    allow_refused: bool,
    /// A warehouse or another backup whose forgotten listings to omit, besides this backup's own;
    /// repeatable
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
    forgotten: Vec<Location>,
    #[command(flatten)]
    parts: parts::PartArgs,
    #[command(flatten)]
    client: ClientFlags,
}

impl RestoreArgs {
    fn merger(&self) -> anyhow::Result<Merger> {
        let dir = self.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
        let sorter = Sorter::new(&dir, (self.memory_mib << 20) as usize).with_context(|| {
            format!("cannot create a file in {}; choose another --scratch-dir", dir.display())
        })?;
        Ok(Merger::new(sorter, self.at.unwrap_or(TimeMs(u64::MAX))))
    }

    fn check(&self, Totals { refused, .. }: &Totals) -> anyhow::Result<()> {
        ensure!(
            *refused == 0 || self.allow_refused,
            "{refused} records were refused, so the restore is unfinished; fix the logged cause \
             and retry with --resume, or add --allow-refused"
        );
        Ok(())
    }
}

fn time(text: &str) -> Result<TimeMs, String> {
    parse_time(text).ok_or_else(|| "expected a time such as 2026-12-17T09:00:00Z".to_string())
}

/// Restores the backup and prints a summary.
pub async fn run(args: RestoreArgs) -> anyhow::Result<()> {
    let root = Archive::new(args.from.open()?);
    if let Some(part) = args.parts.part()? {
        return parts::run(&args, &root, part).await;
    }
    let catalog = partition::catalog(&root).await?;
    if !args.resume {
        // An unusable backup is reported even if the cluster is unreachable.
        partition::choose(&catalog, args.at)?;
    }
    let merger = args.merger()?;
    let client = args.client.connect()?;
    let (status, recorded) = read_status(&client).await?;
    let request = Request { at: args.at, resume: args.resume };
    let Plan::Load(selection) = plan::decide(&catalog, request, &status, recorded.as_deref())?
    else {
        return report_complete();
    };
    let omissions = Omissions::read(&args, status.sequenced).await?;
    begin(&client, &status, &selection, args.at).await?;
    let contents = read(&root, &selection, merger, status.sequenced).await?;
    let ordering = ordering(contents.has_ordering, selection.until, status.sequenced);
    let source = Source::of(&selection, args.at).to_string();
    let totals = load::load(&client, &source, contents.merger, ordering, omissions).await?;
    if args.check(&totals).is_ok() {
        finish(&client, &source).await?;
    }
    output::line(&serde_json::to_value(&totals)?.to_string())?;
    args.check(&totals)
}

async fn read_status(client: &Client) -> anyhow::Result<(RestoreStatus, Option<String>)> {
    client.admin().restore_status_and_source().await.context(
        "cannot read the state of the cluster; check --router, and that its upgrade is finished",
    )
}

fn report_complete() -> anyhow::Result<()> {
    tracing::info!("the restore is already complete; nothing was changed");
    let report = json!({"listings": 0, "deletes": 0, "refused": 0, "already_complete": true});
    output::line(&report.to_string())
}

async fn finish(client: &Client, source: &str) -> anyhow::Result<()> {
    let finished = client.admin().finish_restore_from(source).await;
    finished.map(drop).context("cannot finish the restore; retry with --resume")
}

async fn begin(
    client: &Client,
    status: &RestoreStatus,
    selection: &Selection<'_>,
    at: Option<TimeMs>,
) -> anyhow::Result<()> {
    if status.state != RestoreState::Restoring {
        client.admin().begin_restore().await.context("cannot begin the restore")?;
    }
    match at {
        Some(at) => tracing::info!(until = %shown(at), "restoring"),
        None => tracing::info!(
            complete_until = %shown(selection.until),
            "restoring every change up to this time, and any later ones that the backup contains"
        ),
    }
    Ok(())
}

/// The records of some partitions.
struct Contents {
    merger: Merger,
    /// Whether their ordering state is complete.
    has_ordering: bool,
    /// The size of their files.
    bytes: u64,
}

/// Passes every record to `merger`.
async fn read(
    root: &Archive,
    selection: &Selection<'_>,
    mut merger: Merger,
    is_sequenced: bool,
) -> anyhow::Result<Contents> {
    let mut bytes = 0;
    let total: usize = selection.partitions.iter().map(|(_, files)| files.len()).sum();
    let mut done = 0;
    let mut has_ordering = true;
    let mut progress = ProgressLog::start("reading the backup");
    for &(partition, files) in &selection.partitions {
        // The first file that reaches the final time. Later files may end within a scan.
        let until = files.last().map(|file| file.at);
        let anchor = files.iter().find(|file| Some(file.at) == until).map_or(0, |f| f.number);
        if let Some(until) = until.filter(|until| is_future(*until, Clock::system().wall())) {
            tracing::warn!(
                until = %shown(until),
                "the backup ends in the future, so it may lack any change since a clock went wrong"
            );
        }
        merger.misdated.begin_partition(files);
        let archive = root.partition(partition);
        let download = move |file| {
            let archive = archive.clone();
            tokio::spawn(async move { (file, archive.read(&file).await) })
        };
        let mut downloads =
            stream::iter(files.to_vec()).map(download).buffered(DOWNLOADS_IN_FLIGHT);
        while let Some(downloaded) = downloads.next().await {
            let (file, compressed) = downloaded.context("the download task failed")?;
            bytes += compressed.as_ref().map_or(0, |file| file.len() as u64);
            let decoding = tokio::task::spawn_blocking(move || {
                let is_complete = file.number <= anchor;
                let trailer =
                    lines::read(&compressed?, file.lines, |one| merger.push(one, is_complete))?;
                anyhow::Ok((merger, trailer.ordering))
            });
            let decoded = decoding.await.context("the decoding task failed")?;
            let ordering;
            (merger, ordering) = decoded.with_context(|| format!("cannot restore {file}"))?;
            merger.misdated.end_file(ordering.as_ref().map_or(&[], |ordering| &ordering.cursors));
            has_ordering &= ordering.is_some() || file.number != anchor;
            // The ordering of an empty cluster can still change, so empty files prove nothing.
            let is_binding = file.lines > 0 || file.number == anchor;
            ensure!(
                !is_binding || ordering.is_none_or(|ordering| ordering.sequenced == is_sequenced),
                "the backup uses another ordering; restart the routers with `--ordering {}`",
                if is_sequenced { "clocked" } else { "sequenced" }
            );
            done += 1;
            progress.report(100 * done / total as u64);
        }
    }
    if let Some(at) = merger.at() {
        merger = choices::read(root, selection, at, merger).await?;
    }
    Ok(Contents { merger, has_ordering, bytes })
}

fn ordering(has_ordering: bool, until: TimeMs, is_sequenced: bool) -> OrderingSource {
    if has_ordering {
        return OrderingSource::Registers { until: until.min(Clock::system().wall()) };
    }
    tracing::warn!(
        "this backup has no ordering state: redelivered messages may revive deleted listings, \
         queued changes may be ignored, and the quarantine is lost; run \
         `platbook reconcile FILE --apply` with a current copy once the queue has drained"
    );
    let now = Clock::system().wall();
    if is_sequenced { OrderingSource::NoSequence } else { OrderingSource::RowTimes { now } }
}

/// Logs the progress of one phase at intervals.
struct ProgressLog {
    phase: &'static str,
    started: Instant,
    logged: Instant,
}

impl ProgressLog {
    fn start(phase: &'static str) -> ProgressLog {
        tracing::info!(percent = 0, "{phase}");
        ProgressLog { phase, started: Instant::now(), logged: Instant::now() }
    }

    fn report(&mut self, percent: u64) {
        if percent == 100 || self.logged.elapsed() >= PROGRESS_INTERVAL {
            self.logged = Instant::now();
            let seconds_left =
                (self.started.elapsed().as_secs() * (100 - percent)).checked_div(percent);
            tracing::info!(percent, seconds_left, "{}", self.phase);
        }
    }
}
