//! The arguments of a load, and how they make it read and check its records.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use platbook_client::{Client, ClientFlags};
use platbook_parser::parse_time;
use platbook_program::output::OutputArgs;
use platbook_protocol::TimeMs;
use platbook_source::verbatim::VerbatimArgs;
use tokio_util::sync::CancellationToken;

use super::guard::{Guard, Rules};
use super::off_market::AbsentArgs;
use super::read::{self, Plan, ReadResult};
use super::repeats::Superseded;
use super::stored::Stored;
use crate::input::{InputArgs, Records};

/// Load listings from NDJSON, JSON arrays, RESO Web API or RETS responses, GeoJSON, or CSV or TSV
/// with a header, optionally compressed with gzip or zstd. A record is a listing or a queue
/// message. All listings are stamped with the load's start time, so later feed changes take
/// precedence. Rerun the command with the same files to resume an interrupted load; loading is
/// idempotent
#[derive(Clone, Debug, clap::Args)]
pub struct LoadArgs {
    /// Input files; `-` is standard input, which cannot be resumed
    #[arg(required = true, value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// Show how each column would be interpreted and which records would be rejected, without
    /// writing anything; compares with the stored listings if the cluster is reachable
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Print a commented mapping for the files, to review and pass to --mapping; needs no cluster
    #[arg(long, conflicts_with_all = ["dry_run", "mapping", "verbatim"])]
    pub(super) suggest_mapping: bool,
    /// Time at which the export was taken, for instance `2026-12-01T02:00:00Z`; messages sent
    /// after it take precedence, even if they are still in the queue [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(super) as_of: Option<TimeMs>,
    /// Progress file; defaults to the first file's path with `.load` appended
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Discard the progress of an interrupted load and start from the first line
    #[arg(long)]
    pub(super) restart: bool,
    /// Append rejected lines to this NDJSON file, with their locations and reasons
    #[arg(long, value_name = "FILE")]
    pub(super) rejects: Option<PathBuf>,
    /// Overwrite even newer and deleted listings, to repair the store from a trusted copy
    #[arg(long)]
    pub(super) copy_wins: bool,
    /// Load without confirmation even if the input looks older than the stored listings, as when it
    /// reopens many sales
    #[arg(long)]
    pub(super) allow_older: bool,
    /// Keep the price cuts and returns to the market that this load reveals, in the field
    /// `@platbook.history` of each listing that does not state them; no effect with --overwrite
    #[arg(long)]
    track_history: bool,
    #[command(flatten)]
    pub(super) absent: AbsentArgs,
    /// Do not read the stored listings first: replace them even with partial records, or with
    /// other homes that have the same keys
    #[arg(long)]
    pub(super) overwrite: bool,
    #[command(flatten)]
    pub(super) verbatim: VerbatimArgs,
    /// Maximum number of lines per request
    #[arg(long, value_name = "N", default_value_t = 500)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: u32,
    /// Number of concurrent requests
    #[arg(long, value_name = "N", default_value_t = 8)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=256))]
    pub(super) in_flight: u32,
    /// Fail after this many seconds without progress
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(super) patience: u64,
    /// Print progress and suggestions as JSON, in a form that only the console may rely on
    #[arg(long, hide = true)]
    pub(super) for_console: bool,
    #[command(flatten)]
    pub(super) input: InputArgs,
    #[command(flatten)]
    pub(super) client: ClientFlags,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

/// Parses the value of `--as-of`.
pub(crate) fn time(text: &str) -> Result<TimeMs, String> {
    parse_time(text).ok_or_else(|| "expected a time such as 2026-12-01T02:00:00Z".to_string())
}

impl LoadArgs {
    /// Decides how the files are read. Call it before collecting findings, because it reads ahead.
    pub(super) fn plan(&self, stop: &CancellationToken) -> anyhow::Result<Plan> {
        let find = || Superseded::find(&self.input.source, &self.files, stop);
        Ok(Plan {
            parser: platbook_listing::parser(),
            skip: 0,
            batch: self.batch as usize,
            surveys_all: self.dry_run,
            superseded: tokio::task::block_in_place(find)?,
        })
    }

    /// Returns whether the load needs a confirmation if its input is older than the store. Each of
    /// these flags settles which version wins.
    pub(super) fn stops_if_older(&self) -> bool {
        !(self.allow_older || self.overwrite || self.copy_wins || self.as_of.is_some())
    }

    pub(super) fn stored(&self, client: Client) -> Arc<Stored> {
        Arc::new(Stored::new(client, Duration::from_secs(self.patience)))
    }

    /// Returns the path of the checkpoint, unless the load cannot be resumed.
    pub(super) fn checkpoint(&self) -> anyhow::Result<Option<PathBuf>> {
        let is_stdin = |file: &PathBuf| file == Path::new("-");
        Ok(match (&self.state, self.files.iter().any(is_stdin)) {
            (Some(_), true) => bail!("standard input cannot be resumed: --state needs files"),
            (None, true) => None,
            (Some(path), false) => Some(path.clone()),
            (None, false) => {
                let mut name = self.files[0].as_os_str().to_owned();
                name.push(".load");
                Some(PathBuf::from(name))
            }
        })
    }

    /// Starts reading and checking the records, for a real load or a dry run.
    pub(super) fn start(
        &self,
        records: Records,
        plan: Plan,
        stored: Option<Arc<Stored>>,
        sent: TimeMs,
    ) -> anyhow::Result<(Guard, ReadResult)> {
        let rules = Rules {
            parser: plan.parser.clone().without_summaries(),
            stored,
            sent,
            is_backdated: self.as_of.is_some(),
            id_prefix: records.id_prefix().map(String::from),
            copy_wins: self.copy_wins,
            overwrites: self.overwrite,
            tracks_history: self.track_history,
            other_keys: (!records.accepts_other_keys()).then(Default::default),
        };
        let (chunks, ended) = read::start(records.rejecting_blank(), plan)?;
        Ok((Guard::new(rules, chunks, self.in_flight as usize), ended))
    }
}
