//! Reads the copy and the store, compares them, and optionally repairs the store.

use std::collections::{BTreeMap, HashMap};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use platbook_client::answer::Rejection;
use platbook_client::{Client, ClientFlags};
use platbook_program::max_deletes::MaxDeletes;
use platbook_protocol::listing::{Parsed, Parser, Warning, WarningKind, parse_time};
use platbook_protocol::{ListingId, TimeMs};
use serde_json::json;

use super::changes::Changes;
use super::differ::{Difference, Part};
use super::limit;
use super::repair::{Repair, hash};
use super::spill::{PARTS, Side, Spill, Spilled};
use super::undo;
use crate::export::Listings;
use crate::input::InputArgs;
use crate::load::{Loaded, Sending, now};
use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;

/// How long to retry one request of the repair.
const RETRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);
/// The maximum number of unreadable records to print.
const UNREADABLE_SHOWN: u64 = 10;
/// The maximum number of failed repairs to print.
const REJECTED_SHOWN: usize = 10;
/// The number of example IDs to print when the delete limit is exceeded.
const EXAMPLES: usize = 3;

/// Compare a full copy of the provider's listings with the store, and report missing, extra and
/// different listings. A list of keys is enough to find missing and extra ones. Nothing changes
/// without --apply. Each side needs about 60 bytes of temporary disk space per listing, and little
/// memory
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ReconcileArgs {
    /// The copy, in any format that `platbook load` reads
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write missing and different listings and delete extra ones; repairs are stamped with
    /// --as-of, so later feed changes take precedence
    #[arg(long)]
    apply: bool,
    /// Start time of the copy, for instance `2026-12-01T02:00:00Z`; default: now. Listings that
    /// were created after it are extra, and --apply deletes them; those that were deleted after it
    /// are missing, and --apply restores them
    #[arg(long, value_name = "TIME", value_parser = time)]
    as_of: Option<TimeMs>,
    /// With --apply: replace different listings even if the store has newer versions
    #[arg(long, requires = "apply")]
    copy_wins: bool,
    /// Maximum number of listings that --apply deletes without confirmation, or a percentage such
    /// as `20%` [default: 5%, or 100 if most listings remain]
    #[arg(long, value_name = "N")]
    max_deletes: Option<MaxDeletes>,
    /// File in which --apply saves undo records for `platbook load` [default: next to the copy]
    #[arg(long, value_name = "FILE")]
    undo: Option<PathBuf>,
    /// Write each difference into this file, as NDJSON
    #[arg(long, value_name = "FILE")]
    list: Option<PathBuf>,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

impl ReconcileArgs {
    pub(super) fn files(&self) -> &[PathBuf] {
        &self.files
    }

    pub(super) fn input(&self) -> &InputArgs {
        &self.input
    }

    pub(super) fn copy_wins(&self) -> bool {
        self.copy_wins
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

/// The result of the comparison.
#[derive(Default)]
struct Comparison {
    equal: u64,
    missing: u64,
    extra: u64,
    different: u64,
    unreadable: u64,
    /// The number of unreadable records that came from the copy.
    unreadable_in_copy: u64,
    /// Warnings about the copy's listings, by kind.
    warnings: BTreeMap<&'static str, u64>,
    /// The number of key-only records in the copy.
    keys: u64,
    /// Hashes of the versions to write, and whether the store lacks them.
    write: HashMap<u64, bool>,
    /// Sample IDs of extra listings.
    examples: Vec<String>,
}

/// The result of `--apply`.
struct Repaired {
    loaded: Loaded,
    /// The undo file, if there was anything to change.
    undo: Option<PathBuf>,
}

fn time(text: &str) -> Result<TimeMs, String> {
    parse_time(text).ok_or_else(|| "expected a time such as 2026-12-01T02:00:00Z".to_string())
}

/// Runs `platbook reconcile`.
pub(crate) async fn run(args: ReconcileArgs) -> anyhow::Result<()> {
    // Take the timestamp before reading, so that later feed changes take precedence.
    let sent = args.as_of.unwrap_or_else(now);
    ensure!(
        !args.files.iter().any(|file| file == Path::new("-")),
        "cannot reconcile standard input because the copy is read twice; pass a file"
    );
    let parser = Arc::new(platbook_listing::parser());
    let client = args.client.connect()?;
    let scratch = tempfile::Builder::new().prefix("platbook-reconcile-").tempdir();
    let scratch = scratch.context("creating a temporary directory")?;
    let mut screen = Screen::new();

    screen.say("reading the copy");
    let (mut comparison, copy) = tokio::task::block_in_place(|| {
        read_copy(&args, &parser, Spill::try_new(&scratch.path().join("copy"))?, &mut screen)
    })?;
    screen.say("reading the store");
    let store = Spill::try_new(&scratch.path().join("store"))?;
    let store = read_store(&client, &parser, store, &mut comparison, &mut screen).await?;
    let changes = tokio::task::block_in_place(|| {
        compare(&args, &copy, &store, Changes::try_new(scratch.path())?, &mut comparison)
    })?;

    // An unreadable record would make its listing count as extra.
    let repaired = match args.apply && comparison.unreadable_in_copy == 0 {
        true => {
            Some(repair(&args, &client, &parser, &comparison, &changes, sent, &mut screen).await?)
        }
        false => None,
    };
    for (_, Rejection { code, detail, .. }) in
        repaired.iter().flat_map(|repaired| &repaired.loaded.rejected).take(REJECTED_SHOWN)
    {
        screen.say(&format!("not repaired: {code}: {detail}"));
    }
    screen.end();
    print(&args, &comparison, repaired.as_ref())
}

fn read_copy(
    args: &ReconcileArgs,
    parser: &Parser,
    mut spill: Spill,
    screen: &mut Screen,
) -> anyhow::Result<(Comparison, Spilled)> {
    let mut comparison = Comparison::default();
    let mut records =
        args.input.records(&args.files, platbook_source::Keys::Required, Arc::default())?;
    while let Some(record) = records.try_next()? {
        let read = record.content.map_err(|bad| bad.detail).and_then(|line| {
            if let Some(id) = parser.key_only(&line) {
                comparison.keys += 1;
                return Ok((id, Side::Key));
            }
            let (id, side, warnings) = listing(parser, &line)?;
            let is_open = |warning: &Warning| {
                warning.kind != WarningKind::TimeWithoutZone || args.input.time_zone.is_none()
            };
            for warning in warnings.iter().filter(|warning| is_open(warning)) {
                *comparison.warnings.entry(warning.kind.as_str()).or_default() += 1;
            }
            Ok((id, side))
        });
        match read {
            Ok((id, side)) => spill.put(&id, side)?,
            Err(reason) => {
                comparison.unreadable += 1;
                comparison.unreadable_in_copy += 1;
                if comparison.unreadable <= UNREADABLE_SHOWN {
                    let (file, number) = record.place;
                    let file = args.files[file].display();
                    screen.say(&format!("{file}:{number}: {reason}"));
                }
            }
        }
    }
    let (count, spilled) = spill.finish()?;
    ensure!(
        !args.apply || count > 0 || comparison.unreadable > 0,
        "nothing was changed: the copy has no listings, so --apply would empty the store"
    );
    ensure!(
        !args.apply || !records.lacks_pages(),
        "nothing was changed: the copy links to further pages that are missing; pass every page"
    );
    Ok((comparison, spilled))
}

async fn read_store(
    client: &Client,
    parser: &Parser,
    mut spill: Spill,
    comparison: &mut Comparison,
    screen: &mut Screen,
) -> anyhow::Result<Spilled> {
    let mut listings = Listings::open(client).await?;
    let mut count = 0_u64;
    while let Some(lines) = listings.try_next().await? {
        count += lines.len() as u64;
        tokio::task::block_in_place(|| {
            for line in &lines {
                match listing(parser, line) {
                    Ok((id, side, _)) => spill.put(&id, side)?,
                    Err(_) => comparison.unreadable += 1,
                }
            }
            Ok::<_, anyhow::Error>(())
        })?;
        screen.progress(count, 0, &format!("{count} listings of the store have been read"));
    }
    Ok(spill.finish()?.1)
}

/// Parses a listing and computes its digest. A stored listing may consist of only a key.
pub(super) fn listing(
    parser: &Parser,
    line: &[u8],
) -> Result<(ListingId, Side, Vec<Warning>), String> {
    let wrapped = parser
        .key_only(line)
        .map(|_| [&b"{\"op\":\"upsert\",\"listing\":"[..], line, b"}"].concat());
    match parser.message(wrapped.as_deref().unwrap_or(line)) {
        Ok(Parsed::Upsert(listing)) => {
            let modified = listing.modified.map_or(TimeMs(0), |time| time.at);
            let side = Side::Listing { digest: listing.digest(), modified };
            Ok((listing.id, side, listing.warnings))
        }
        Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) => Err("not a listing".to_string()),
        Err(error) => Err(error.to_string()),
    }
}

fn compare(
    args: &ReconcileArgs,
    copy: &Spilled,
    store: &Spilled,
    mut changes: Changes,
    comparison: &mut Comparison,
) -> anyhow::Result<PathBuf> {
    let list = args.list.as_ref().map(|path| {
        let made = std::fs::File::create(path);
        made.with_context(|| format!("cannot write {}", path.display()))
    });
    let mut list = list.transpose()?.map(std::io::BufWriter::new);
    for number in 0..PARTS {
        let mut part = Part::default();
        copy.read(number, |id, side| part.on_copy(id, side))?;
        store.read(number, |id, side| {
            if let Side::Listing { digest, .. } = side {
                part.on_store(id, digest);
            }
        })?;
        let (equal, differences) = part.finish();
        comparison.equal += equal;
        for differing in differences {
            if let Some(list) = &mut list {
                let line = json!({
                    "id": differing.id, "difference": differing.difference.as_str(),
                });
                writeln!(list, "{line}").context("cannot write the --list file")?;
            }
            let is_missing = differing.difference == Difference::Missing;
            match differing.difference {
                Difference::Missing => comparison.missing += 1,
                Difference::Different => comparison.different += 1,
                Difference::Extra => {
                    comparison.extra += 1;
                    if comparison.examples.len() < EXAMPLES {
                        comparison.examples.push(differing.id.clone());
                    }
                }
            }
            // A key alone cannot restore a listing.
            let is_extra = differing.difference == Difference::Extra;
            if args.apply && (is_extra || differing.modified.is_some()) {
                changes.put(&differing)?;
                if let Some(digest) = differing.digest {
                    comparison.write.insert(hash(digest), is_missing);
                }
            }
        }
    }
    if let Some(mut list) = list {
        list.flush().context("cannot write the --list file")?;
    }
    changes.finish()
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
    let stored = comparison.equal + comparison.different + comparison.extra;
    tokio::task::block_in_place(|| {
        limit::check(comparison.extra, stored, args.max_deletes, &comparison.examples)
    })?;
    let count = comparison.write.len() as u64 + comparison.extra;
    if count == 0 {
        return Ok(Repaired { loaded: Loaded::default(), undo: None });
    }
    let undo = args.undo_file(sent);
    undo::write(client, changes, &undo, sent, screen).await?;
    screen.say(&format!("to undo the repair: platbook load {}", undo.display()));
    let sending = Sending { sent, zone: args.input.time_zone.clone(), timeout: RETRY_TIMEOUT };
    let write = &comparison.write;
    let repair = Repair { args, client, parser, sending, write, changes, count };
    let loaded = repair.run(screen).await?;
    Ok(Repaired { loaded, undo: Some(undo) })
}

fn print(
    args: &ReconcileArgs,
    comparison: &Comparison,
    repaired: Option<&Repaired>,
) -> anyhow::Result<()> {
    let mut report = json!({
        "equal": comparison.equal, "missing": comparison.missing, "extra": comparison.extra,
        "different": comparison.different, "unreadable": comparison.unreadable,
    });
    for (kind, count) in &comparison.warnings {
        report[*kind] = (*count).into();
    }
    if comparison.keys > 0 {
        report["keys_only"] = comparison.keys.into();
    }
    if let Some(Repaired { loaded: Loaded { counts, rejected, .. }, undo }) = repaired {
        report["repaired"] = json!({
            "applied": counts.applied, "unchanged": counts.unchanged, "stale": counts.stale,
            "duplicate": counts.duplicate, "suspect": counts.suspect, "rejected": rejected.len(),
        });
        if let Some(undo) = undo {
            report["undo"] = undo.display().to_string().into();
        }
    }
    match args.output.format() {
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?)?,
        Format::Ndjson => output::line(&report.to_string())?,
        Format::Table => {
            for (name, value) in report.as_object().into_iter().flatten() {
                output::line(&format!("{name:12} {value}"))?;
            }
        }
    }
    let differences = comparison.missing + comparison.extra + comparison.different;
    let untouched = if args.apply && repaired.is_none() { ", so nothing was repaired" } else { "" };
    ensure!(
        comparison.unreadable == 0,
        "{} lines could not be read{untouched}",
        comparison.unreadable
    );
    ensure!(args.apply || differences == 0, "{differences} listings differ");
    let lost = comparison.missing
        - comparison.write.values().filter(|is_missing| **is_missing).count() as u64;
    ensure!(
        !args.apply || lost == 0,
        "cannot restore {lost} missing listings: the copy contains only their keys"
    );
    let failed =
        repaired.map_or(0, |all| all.loaded.counts.suspect + all.loaded.rejected.len() as u64);
    ensure!(failed == 0, "{failed} repairs failed: see `platbook suspects`");
    Ok(())
}
