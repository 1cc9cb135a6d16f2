//! Reads the copy and the store, compares them, and optionally repairs the store.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use platbook_client::answer::Rejection;
use platbook_client::internal::replacing;
use platbook_client::{Client, ClientFlags};
use platbook_ingest::ComparedCopy;
use platbook_parser::{Listing, Parser};
use platbook_program::max_deletes::MaxDeletes;
use platbook_program::output::OutputArgs;
use platbook_program::screen::Screen;
use platbook_protocol::TimeMs;
use platbook_source::replacement::Objection;
use platbook_source::verbatim::VerbatimArgs;
use serde::Serialize;
use tokio::runtime::Handle;

use super::changes::Changes;
use super::compare::{self, Comparison};
use super::differ::{Difference, Differing};
use super::gaps;
use super::repair::Repair;
use super::report::{self, Repaired};
use super::sides::{self, ProviderCopy, StoreReader};
use super::spill::Spill;
use super::{limit, undo};
use crate::export::Listings;
use crate::input::InputArgs;
use crate::load::{Loaded, Sending, Stored, now, time};
use crate::scope::Facet;

/// How long to retry one request of the repair.
const RETRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);
/// The maximum number of failed repairs to print.
const REJECTED_SHOWN: usize = 10;

/// Compare a full copy of one source's listings with the store, and report missing, extra and
/// different listings. A list of keys is enough to find missing and extra ones. Nothing changes
/// without --apply. Each side needs about 100 bytes of temporary disk space per listing, and little
/// memory
#[derive(Clone, Debug, clap::Args)]
pub struct ReconcileArgs {
    /// The copy, in any format that `platbook load` reads
    #[arg(required = true, value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// Write missing and different listings and delete extra ones; repairs are stamped with
    /// --as-of, so later feed changes take precedence
    #[arg(long)]
    pub(super) apply: bool,
    /// Start time of the copy, for instance `2026-12-01T02:00:00Z`. Without it, --apply deletes
    /// the listings that were created since the copy began, and restores those that were deleted
    /// since then [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    as_of: Option<TimeMs>,
    /// With --apply: replace different listings even if the store has newer versions
    #[arg(long, requires = "apply")]
    pub(super) copy_wins: bool,
    /// Treat the copy as partial: do not delete the listings that it lacks
    #[arg(long, conflicts_with = "complete")]
    pub(super) keep_extra: bool,
    /// Treat the copy as all that its source has, even if pages, statuses, property types or ZIPs
    /// seem to be missing from it
    #[arg(long)]
    pub(super) complete: bool,
    /// Compare the copy with the whole store, so that the listings of other sources are extra
    #[arg(long)]
    pub(super) all_sources: bool,
    /// Replace listings even with partial records, or with other homes that have the same keys
    #[arg(long)]
    pub(super) overwrite: bool,
    #[command(flatten)]
    pub(super) verbatim: VerbatimArgs,
    /// Maximum number of listings that --apply deletes without confirmation, or a percentage such
    /// as `20%` [default: 5%; in a small store, 20% but at most 100]
    #[arg(long, value_name = "N")]
    pub(super) max_deletes: Option<MaxDeletes>,
    /// File in which --apply saves undo records for `platbook load` [default: next to the copy]
    #[arg(long, value_name = "FILE")]
    undo: Option<PathBuf>,
    /// Write each difference into this file, as NDJSON
    #[arg(long, value_name = "FILE")]
    list: Option<PathBuf>,
    #[command(flatten)]
    pub(super) input: InputArgs,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

impl ReconcileArgs {
    /// Returns whether this run writes or deletes the listing.
    pub(super) fn repairs(&self, differing: &Differing) -> bool {
        let is_deleted = differing.difference == Difference::Extra && !self.keep_extra;
        self.apply && (is_deleted || differing.digest.is_some())
    }

    /// An unused file name.
    fn undo_file(&self, sent: TimeMs) -> PathBuf {
        self.undo.clone().unwrap_or_else(|| {
            let mut name = self.files[0].as_os_str().to_owned();
            name.push(format!(".undo-{}.ndjson", sent.0.max(now().0)));
            PathBuf::from(name)
        })
    }
}

/// A line of the `--list` file.
#[derive(Serialize)]
struct Listed<'a> {
    difference: Difference,
    id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    withheld: Option<Objection>,
}

/// Runs `platbook reconcile`.
pub async fn run(mut args: ReconcileArgs) -> anyhow::Result<()> {
    args.input.set_verbatim(args.verbatim, &args.files);
    // Take the timestamp before reading, so that later feed changes take precedence.
    let sent = args.as_of.unwrap_or_else(now);
    ensure!(
        !args.files.iter().any(|file| file == Path::new("-")),
        "cannot reconcile standard input because the copy is read twice; pass a file"
    );
    let parser = platbook_listing::parser();
    let client = args.client.connect()?;
    let scratch = tempfile::Builder::new().prefix("platbook-reconcile-").tempdir();
    let scratch = scratch.context("creating a temporary directory")?;
    let mut screen = Screen::new();

    screen.say("reading the copy");
    let stored = Stored::new(client.clone(), RETRY_TIMEOUT);
    let holds = |listings: &[&Listing<'_>]| Handle::current().block_on(stored.holds(listings));
    let copy = tokio::task::block_in_place(|| {
        sides::read_copy(&args, &parser, &holds, Spill::try_new(scratch.path())?, &mut screen)
    })?;
    screen.say("reading the store");
    let mut store = StoreReader::new(Spill::try_new(scratch.path())?);
    let mut listings = Listings::open(&client).await?;
    let mut count = 0_u64;
    while let Some(lines) = listings.try_next().await? {
        count += lines.len() as u64;
        tokio::task::block_in_place(|| {
            lines.iter().try_for_each(|line| store.add(&args, &parser, &copy, line))
        })?;
        // An empty shard sends an empty batch, which is no progress.
        if count > 0 {
            screen.progress(count, 0, &format!("{count} listings of the store read so far"));
        }
    }
    store.notes(&args, &copy).iter().for_each(|note| screen.say(note));
    let (comparison, changes) =
        tokio::task::block_in_place(|| compare(&args, &copy, store, scratch.path()))?;

    // An unreadable record would make its listing count as extra.
    let is_repairing = args.apply && copy.counts.unreadable == 0;
    if is_repairing {
        comparison.check_complete(&args, &copy)?;
    }
    report::notes(&comparison).iter().for_each(|note| screen.say(note));
    let repaired = if is_repairing {
        Some(repair(&args, &client, &parser, &comparison, &changes, sent, &mut screen).await?)
    } else {
        None
    };
    for (_, Rejection { code, detail, .. }) in
        repaired.iter().flat_map(|repaired| &repaired.loaded.rejected).take(REJECTED_SHOWN)
    {
        screen.say(&format!("not repaired: {code}: {detail}"));
    }
    screen.end();
    report::print(args.output.format(), &copy.counts, &comparison, repaired.as_ref())?;
    report::verdict(&args, &comparison, repaired.as_ref())?;
    if is_whole_source(&args, &copy, &comparison) {
        let id_prefix = copy.id_prefix.as_deref().unwrap_or_default();
        let id_prefix = (!args.all_sources).then_some(id_prefix);
        let as_of = args.as_of.unwrap_or_else(|| gaps::written_at(&args.files));
        gaps::close(&client, ComparedCopy { id_prefix, as_of }).await;
    }
    Ok(())
}

/// Returns whether every listing with the copy's `id_prefix` was compared with a whole record. Only
/// then can no lost change or delete remain unseen.
fn is_whole_source(args: &ReconcileArgs, copy: &ProviderCopy, comparison: &Comparison) -> bool {
    !args.keep_extra
        && copy.counts.readable > 0
        && copy.counts.keys == 0
        && (args.complete || comparison.findings.gap.is_none())
        && comparison.outside.keys().all(|facet| *facet == Facet::Prefix)
}

/// Compares the sides, and returns the result with the file that lists the repairs.
fn compare(
    args: &ReconcileArgs,
    copy: &ProviderCopy,
    store: StoreReader,
    scratch: &Path,
) -> anyhow::Result<(Comparison, PathBuf)> {
    let list = args.list.as_ref().map(|path| {
        let made = std::fs::File::create(path);
        made.with_context(|| format!("cannot write {}", path.display()))
    });
    let mut list = list.transpose()?.map(std::io::BufWriter::new);
    let mut changes = Changes::try_new(scratch)?;
    let emit = |differing: &Differing| {
        if let Some(list) = &mut list {
            let Differing { id, difference, withheld, .. } = differing;
            let line = Listed { difference: *difference, id, withheld: *withheld };
            writeln!(list, "{}", serde_json::to_string(&line)?)
                .context("cannot write the --list file")?;
        }
        if args.repairs(differing) { changes.put(differing) } else { Ok(()) }
    };
    let comparison = compare::compare(args, copy, store, Spill::try_new(scratch)?, emit)?;
    if let Some(mut list) = list {
        list.flush().context("cannot write the --list file")?;
    }
    Ok((comparison, changes.finish()?))
}

async fn repair(
    args: &ReconcileArgs,
    client: &Client,
    parser: &Parser,
    comparison: &Comparison,
    changes: &Path,
    sent: TimeMs,
    screen: &mut Screen,
) -> anyhow::Result<Repaired> {
    tokio::task::block_in_place(|| limit::check(args, comparison))?;
    let count = comparison.write.len() as u64 + comparison.deletes(args);
    if count == 0 {
        return Ok(Repaired { loaded: Loaded::default(), undo: None });
    }
    let undo = args.undo_file(sent);
    undo::write(client, changes, &undo, sent, screen).await?;
    screen.say(&format!("to undo the repair: platbook load {} --verbatim", undo.display()));
    let sending = Sending { sent, zone: args.input.time_zone.clone(), timeout: RETRY_TIMEOUT };
    let client = &if args.overwrite { replacing(client) } else { client.clone() };
    let write = &comparison.write;
    let repair = Repair { args, client, parser, sending, write, changes, count };
    let loaded = repair.run(screen).await?;
    Ok(Repaired { loaded, undo: Some(undo) })
}
