//! `platbook warehouse import`: converts a historical snapshot of all listings into changes.
//!
//! The snapshot is compared with the earlier imports, and only the differences are stored. The
//! input is read twice: first to compare digests on disk, and then to copy the listings that
//! differ. All data files are committed together, so an interrupted import leaves the table
//! unchanged. An [`archive`] of dated versions has a command of its own.

pub(crate) mod archive;
mod compare;
mod input;
pub(crate) mod later;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use platbook_delta::action::{Action, Add};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_input::Record;
use platbook_parser::{Listing, Parsed, Parser, read_time};
use platbook_program::max_deletes::{MaxDeletes, is_allowed};
use platbook_program::output;
use platbook_program::spill::PARTITIONS;
use platbook_protocol::{ListingId, Revision, TimeMs};
use platbook_server::Clock;
use platbook_source::completeness::Completeness;
use platbook_source::unclear_flags::check_flags_of;
use platbook_source::verbatim::{VerbatimArgs, as_listing};
use platbook_source::{Keys, SourceArgs};
use platbook_storage::{Forgotten, Location};
use serde_json::json;
use tokio::task::JoinHandle;

use self::compare::{Comparison, Ordinals};
use self::input::Input;
use self::later::Extent;
use crate::archive_state::MergeState;
use crate::calendar::{Calendar, ZoneArgs};
use crate::changes::{self, Op, Reason, Row, columns, encode};
use crate::cutover::{self, complete_since};
use crate::error::WarehouseError;
use crate::listing::Interpreter;
use crate::metrics::log_warnings;
use crate::month::Month;
use crate::pending::ROW_BYTES;
use crate::table::{Committed, Table};

/// Bytes of listings buffered per data file. Reading continues while a file is written.
const FILE_BYTES: usize = 128 << 20;
/// The number of invalid records that are logged. All of them are counted.
const REASONS_MAX: usize = 10;
const BARE_KEY: &str = "the record is a bare key, which deletes a listing only on the queue";
const POINTER: &str = "the record is a file pointer";

/// Arguments of `platbook warehouse import`.
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// Files of one snapshot, in any format that `platbook load` accepts
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Time of the snapshot, such as 2024-05-06; import older snapshots first
    #[arg(long, value_name = "TIME")]
    as_of: String,
    /// Treat the snapshot as partial: listings that it lacks are not recorded as deleted
    #[arg(long)]
    partial: bool,
    /// Maximum number or percentage of known listings that the snapshot may lack
    /// [default: 5%; in a small store, 20% but at most 100]
    #[arg(long, value_name = "N|N%")]
    max_deletes: Option<MaxDeletes>,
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

/// A buffered row.
struct Imported {
    zip: String,
    id: String,
    change: Difference,
}

/// How a listing differs from the previous snapshot.
enum Difference {
    Upsert(Vec<u8>),
    Delete,
    MovedTo(String),
}

/// The totals for the report.
#[derive(Default)]
struct Counts {
    records: usize,
    listings: usize,
    unchanged: usize,
    gone: usize,
    unreadable: usize,
    raw_bytes: usize,
}

struct Import {
    table: Table,
    at: TimeMs,
    extent: Extent,
    calendar: Calendar,
    forgotten: Forgotten,
    rows: Vec<Imported>,
    bytes: usize,
    /// The file that is being written in the background.
    writing: Option<JoinHandle<Result<Add, WarehouseError>>>,
    files: Vec<Add>,
    counts: Counts,
    /// Whether any new or changed listing has a price.
    has_price: bool,
    completeness: Completeness,
    /// The earliest modification time in the snapshot.
    oldest: Option<TimeMs>,
}

/// Imports one snapshot and prints a report.
pub async fn run(mut args: ImportArgs) -> anyhow::Result<()> {
    args.verbatim.apply_to(&mut args.source);
    let as_of = read_time(&args.as_of).with_context(|| {
        format!("invalid --as-of {:?}; use a date such as 2024-05-06", args.as_of)
    })?;
    let source = args.source.open(Keys::Required)?;
    let clock = Clock::system();
    let now = clock.wall();
    let storage = args.at.open_or_create().await?;
    let mut table =
        Table::open_or_create(storage, changes::TABLE, clock, columns(), Scope::all()).await?;
    let at = Calendar::of(&table)?.resolve(as_of.in_zone(args.zone.time_zone.as_ref()));
    ensure!(at < now, "--as-of {} is not in the past", args.as_of);
    // From that time on, the change stream is more precise than any snapshot.
    let complete = complete_since(table.snapshot());
    ensure!(
        complete.is_none_or(|complete| at < complete),
        "cannot import as of {}: the snapshot must predate the first load from the store",
        args.as_of
    );
    args.zone.save(&mut table).await?;
    let mut forgotten = Forgotten::default();
    forgotten.load(&**table.storage()).await?;
    ensure!(
        !MergeState::is_active(table.snapshot()),
        "cannot import while `import-versions` is merging an archive; finish that first"
    );
    let id_prefix = source.id_prefix().unwrap_or_default();
    let mut import = Import {
        calendar: Calendar::of(&table)?,
        table,
        at,
        extent: Extent::new(at, id_prefix, args.partial),
        forgotten,
        rows: Vec::new(),
        bytes: 0,
        writing: None,
        files: Vec::new(),
        counts: Counts::default(),
        has_price: false,
        completeness: Completeness::default(),
        oldest: None,
    };
    let parser = platbook_listing::parser();
    let inputs = args.files.iter().map(|path| Input::open(path, &source));
    let mut inputs = inputs.collect::<anyhow::Result<Vec<Input>>>()?;
    let mut comparison = Comparison::start(&import.table, &import.extent).await?;
    for input in &mut inputs {
        import.scan(input, &parser, &mut comparison, args.verbatim)?;
    }
    let changed = import.compare(comparison, &args).await?;
    if import.counts.listings > import.counts.unchanged {
        import.copy(&mut inputs, &parser, &changed).await?;
    }
    import.write().await?;
    import.commit().await
}

/// What a valid record says.
#[expect(clippy::large_enum_variant, reason = "only one exists at a time")]
enum Content<'a> {
    Listing(Listing<'a>),
    Delete(ListingId),
}

/// Returns the content of a record, or the reason why it is invalid.
fn parse<'a>(parser: &Parser, json: &'a [u8]) -> Result<Content<'a>, String> {
    if parser.key_only(json).is_some() {
        return Err(BARE_KEY.into());
    }
    match parser.message(json).map_err(|error| error.to_string())? {
        Parsed::Upsert(listing) => Ok(Content::Listing(listing)),
        Parsed::Delete { id, .. } => Ok(Content::Delete(id)),
        Parsed::Pointer { .. } => Err(POINTER.to_string()),
    }
}

impl Import {
    /// Adds the listings of a file to the comparison, and counts its invalid records.
    fn scan(
        &mut self,
        input: &mut Input,
        parser: &Parser,
        comparison: &mut Comparison,
        verbatim: VerbatimArgs,
    ) -> anyhow::Result<()> {
        let file = input.name();
        let first = self.counts.records;
        let mut records = input.records()?;
        while let Some(Record { line, content, .. }) = records.try_next()? {
            let ordinal = self.counts.records;
            self.counts.records += 1;
            self.counts.raw_bytes += content.as_ref().map_or(0, |json| json.len());
            let flagged = content.as_deref().ok().filter(|_| !verbatim.is_set());
            let checked = flagged.map_or(Ok(()), check_flags_of);
            checked.with_context(|| format!("nothing was imported: {file}:{line}"))?;
            let json = content.as_ref().map_err(|error| error.to_string());
            match json.and_then(|json| parse(parser, json)) {
                Ok(Content::Delete(id)) => comparison.delete(ordinal, id.as_str())?,
                Ok(Content::Listing(listing)) if self.is_forgotten(&listing) => {
                    tracing::warn!(%file, line, "not imported: the listing was forgotten");
                }
                Ok(Content::Listing(listing)) => {
                    self.counts.listings += 1;
                    let modified = listing.modified.map(|time| time.at);
                    self.oldest = self.oldest.into_iter().chain(modified).min();
                    comparison.add(ordinal, &listing)?;
                }
                Err(reason) => {
                    self.counts.unreadable += 1;
                    if self.counts.unreadable <= REASONS_MAX {
                        tracing::warn!(%file, line, reason, "not imported");
                    }
                    let json = content.as_deref().ok().filter(|it| parser.key_only(it).is_none());
                    if let Some(listing) = json.and_then(|json| as_listing(parser, json)) {
                        comparison.add_ambiguous(&listing)?;
                    }
                }
            }
        }
        records.finish(self.counts.records - first, &mut self.completeness);
        Ok(())
    }

    /// Returns whether `forget` covers a version, whenever it was exported.
    fn is_forgotten(&self, listing: &Listing<'_>) -> bool {
        let modified =
            listing.order.modified.or(listing.modified.map(|at| self.calendar.resolve(at)));
        self.forgotten.covers(listing.id.as_str(), self.at.min(modified.unwrap_or(self.at)).0)
    }

    /// Records moves and deletions, and returns the records with new or changed listings.
    async fn compare(
        &mut self,
        comparison: Comparison,
        args: &ImportArgs,
    ) -> anyhow::Result<Ordinals> {
        let sides = comparison.finish()?;
        let mut changed = Ordinals::new(self.counts.records);
        let mut known = 0;
        // Only the deletions that are inferred from absence need a complete snapshot.
        let mut count: u64 = 0;
        self.counts.unchanged = self.counts.listings;
        for partition in 0..PARTITIONS {
            let differences = sides.differences(partition)?;
            if let Some((id, at)) = differences.contradiction {
                let at = jiff::Timestamp::from_millisecond(at.0.cast_signed())?;
                anyhow::bail!(
                    "nothing was imported: this snapshot changes {id}, and the import as of {at} \
                     has stored only its differences from the earlier state; import the snapshots \
                     oldest first into new tables, or use `platbook warehouse import-versions`"
                );
            }
            self.extent.add_unchanged(differences.unchanged_zips);
            known += differences.known;
            self.counts.unreadable -= differences.recognized;
            self.counts.listings += differences.recognized;
            self.counts.unchanged += differences.recognized;
            self.counts.unchanged -= differences.changed.len();
            differences.changed.into_iter().for_each(|ordinal| changed.insert(ordinal));
            for row in differences.departures {
                self.counts.gone += usize::from(matches!(row.change, Difference::Delete));
                self.push(row).await?;
            }
            if !args.partial {
                count += differences.missing.len() as u64;
                self.counts.gone += differences.missing.len();
                for row in differences.missing {
                    self.push(row).await?;
                }
            }
        }
        let unreadable = self.counts.unreadable;
        ensure!(
            count == 0 || unreadable == 0,
            "nothing was imported: {unreadable} records are invalid and may be among the \
             {count} listings that the snapshot lacks; fix them or pass --partial"
        );
        let gap = self.completeness.findings(self.counts.listings as u64, self.oldest).gap;
        // Some signs can mislead, so a limit of exactly this number confirms the deletions.
        let is_confirmed = args.max_deletes == Some(MaxDeletes::Count(count));
        if let Some(gap) = gap.filter(|_| count > 0 && !is_confirmed) {
            anyhow::bail!(
                "nothing was imported: {gap}; pass --partial, or --max-deletes {count} if the \
                 snapshot is complete"
            );
        }
        ensure!(
            args.partial || is_allowed(count, known, args.max_deletes),
            "nothing was imported: the snapshot lacks {count} of {known} listings; pass \
             --max-deletes {count} if it is complete, or --partial if it is not"
        );
        Ok(changed)
    }

    /// Reads the files again and records the `changed` listings.
    async fn copy(
        &mut self,
        inputs: &mut [Input],
        parser: &Parser,
        changed: &Ordinals,
    ) -> anyhow::Result<()> {
        let mut ordinal = 0;
        for input in inputs {
            let mut records = input.records()?;
            while let Some(record) = records.try_next()? {
                // A record is invalid here only if the file has changed, which fails at its end.
                if changed.contains(ordinal)
                    && let Ok(json) = &record.content
                    && let Ok(Content::Listing(listing)) = parse(parser, json)
                {
                    self.has_price =
                        self.has_price || platbook_listing::read(&listing.body).price().is_some();
                    let id = listing.id.as_str().to_string();
                    let zip = listing.zip.as_str().to_string();
                    let change = Difference::Upsert(listing.body.into_owned());
                    self.push(Imported { zip, id, change }).await?;
                }
                ordinal += 1;
            }
        }
        Ok(())
    }

    async fn push(&mut self, row: Imported) -> Result<(), WarehouseError> {
        self.bytes += ROW_BYTES + row.row(self.at).body().len();
        self.rows.push(row);
        if self.bytes >= FILE_BYTES {
            self.write().await?;
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), WarehouseError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.rows);
        let at = self.at;
        self.bytes = 0;
        self.written().await?;
        let table = self.table.clone();
        let interpreter = Interpreter::of(&table)?;
        let encode = move || encode(rows.iter().map(|row| row.row(at)).collect(), &interpreter);
        self.writing = Some(tokio::spawn(async move {
            let file = tokio::task::spawn_blocking(encode).await??;
            table.write(Month::of(at), file).await
        }));
        Ok(())
    }

    /// Waits for the file that is being written, if there is one.
    async fn written(&mut self) -> Result<(), WarehouseError> {
        if let Some(writing) = self.writing.take() {
            self.files.push(writing.await??);
        }
        Ok(())
    }

    async fn commit(mut self) -> anyhow::Result<()> {
        self.written().await?;
        let written: i64 = self.files.iter().map(|file| file.size).sum();
        let marker = (!self.files.is_empty()).then(cutover::import_marker);
        let actions = self.files.drain(..).map(Action::Add).chain(marker);
        let actions: Vec<Action> = actions.chain([self.extent.action()]).collect();
        let known = later::recorded(self.table.snapshot());
        let merges = MergeState::of(self.table.snapshot())?;
        let is_alone = |table: &Snapshot| {
            let mut others = later::recorded(table).into_iter();
            merges.is_that_of(table)
                && others.all(|other| !self.extent.conflicts_with(&other) || known.contains(&other))
        };
        ensure!(
            self.table.commit("WRITE", &actions, is_alone).await? == Committed::Done,
            "nothing was imported: another import has run meanwhile; run this one again"
        );
        let Counts { listings, unchanged, gone, unreadable, raw_bytes, .. } = self.counts;
        log_warnings();
        if listings == 0 {
            tracing::warn!("the snapshot contains no listings that can be imported");
        }
        if listings > unchanged && !self.has_price {
            tracing::warn!(
                "no imported listing has a price; map its column under [fields] in the \
                 configuration file, then run `platbook warehouse rebuild --warehouse LOCATION`"
            );
        }
        let report = json!({
            "listings": listings,
            "unchanged": unchanged,
            "gone": gone,
            "unreadable": unreadable,
            "raw_bytes": raw_bytes,
            "written_bytes": written,
        });
        output::line(&report.to_string())
    }
}

impl Imported {
    fn row(&self, at: TimeMs) -> Row<'_> {
        Row {
            zip: &self.zip,
            id: &self.id,
            revision: Revision::at(at).0,
            changed_at: at,
            op: match &self.change {
                Difference::Upsert(body) => Op::Upsert(body),
                Difference::Delete => Op::Delete,
                Difference::MovedTo(zip) => Op::MovedTo(zip),
            },
            reason: Reason::Import,
            shard: None,
            seq: None,
            before: None,
            effective_at: None,
            origin: None,
        }
    }
}
