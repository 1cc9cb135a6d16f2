//! Keeps the derived tables up to date with `listing_changes`.
//!
//! A *round* reads the files that were added since the watermark, partitions their rows by
//! ZIP range, and applies one slice of ZIPs at a time to the stored state of its listings.
//! Closed intervals and most events are appended. Open intervals, statistics and state are
//! rewritten only for the ranges that have changes, so the cost of a round does not depend on the
//! number of earlier versions. Nor does it depend on the listings that have ended, because those
//! are [kept apart](settling). A rebuild runs the same code on all files and an empty state.
//!
//! A listing that has moved or has [late messages](crate::late) is instead replayed from all its
//! rows, and its derived rows are replaced where they differ.
//!
//! Delta Lake has no transactions across tables. A private state table therefore lists the files of
//! all derived tables (the catalog). A round takes effect by committing that list with the new
//! watermark, and the list is then copied to the public tables.
//!
//! | If the process dies after | Then |
//! |---|---|
//! | writing files | no commit lists them, and vacuum deletes them later |
//! | committing the state table | the next round first completes the public tables |
//!
//! The commit is conditional on the state that the round started from, so concurrent rounds waste
//! work but never apply a change twice. Each slot range has its own files, watermark and rounds,
//! and the commits of different ranges do not conflict.

mod amend;
mod catalog;
mod correct;
mod divide;
mod fetch;
mod imported;
pub(crate) mod inbox;
pub(crate) mod index;
pub(crate) mod latest;
mod moves;
mod orphans;
mod partition;
mod plan;
mod recall;
mod returns;
mod round;
mod settling;
mod slice;
mod tables;
#[cfg(test)]
mod tests;
mod triage;
mod watermark;

use std::sync::Arc;

use object_store::ObjectStore;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope as Files;
use platbook_protocol::{SlotRange, TimeMs};
use platbook_server::Clock;

use self::catalog::Catalog;
use self::correct::Corrector;
use self::round::Round;
pub(crate) use self::tables::Role;
pub use self::tables::STATE_TABLE;
use self::tables::Tables;
pub(crate) use self::watermark::Watermark;
use self::watermark::{Increment, LedgerPosition};
use crate::calendar::Calendar;
use crate::changes;
use crate::compact::rows_of;
use crate::error::WarehouseError;
use crate::fold;
use crate::keys::Keys;
use crate::late::Ledger;
use crate::market::Period;
use crate::month::Month;
use crate::ranges::{self, Layout};
use crate::rebuild::{Scope, reinterpret};
use crate::table::{Committed, Table};

/// Sizes in rows, which bound memory use and write amplification.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// The target number of listings in a part, the unit of rewriting, in a small warehouse.
    part_rows: usize,
    /// The listings and new rows that are processed together, unless one part or ZIP has more.
    slice_rows: usize,
    /// New rows beyond this number are spilled to a temporary file.
    buffer_rows: usize,
    /// The rows in the temporary file. A larger input is read in several passes.
    spill_rows: usize,
    /// A replaced file that is smaller than this also takes the rows of the next part.
    file_rows_min: usize,
    /// Appended files are merged until they have this size.
    merged_rows: usize,
    /// Fewer ended listings of a slice stay among the others.
    settled_rows_min: usize,
    /// The size of a row group in the private files of settled listings.
    settled_group_rows: usize,
}

const LIMITS: Limits = Limits {
    part_rows: 8_192,
    slice_rows: 100_000,
    buffer_rows: 250_000,
    spill_rows: 100_000_000,
    file_rows_min: 2_048,
    merged_rows: 32_768,
    settled_rows_min: 128,
    settled_group_rows: 512,
};

/// Where a round starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// From the stored state, if it is usable.
    Incremental,
    /// From the first change.
    Rebuild,
}

/// The result of an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Derived {
    /// The number of months in which a public table has changed, in the range with the most.
    pub(crate) months: usize,
    /// The number of rows of `listing_changes` that were applied.
    pub(crate) rows: usize,
}

/// Brings the derived tables up to date.
pub(crate) async fn derive(
    storage: Arc<dyn ObjectStore>,
    clock: &Clock,
    mode: Mode,
) -> Result<Derived, WarehouseError> {
    let changes =
        Table::open_scope(storage, changes::TABLE, clock.clone(), Files::header()).await?;
    derive_slots(&changes, ranges::ALL, mode).await
}

/// Brings the ranges that start in `slots` up to date.
pub(crate) async fn derive_slots(
    changes: &Table,
    slots: SlotRange,
    mode: Mode,
) -> Result<Derived, WarehouseError> {
    derive_within(changes, slots, mode, LIMITS).await
}

/// Runs a round of one of the [`ranges_in`] the state.
pub(crate) async fn derive_range(
    changes: &Table,
    range: SlotRange,
    mode: Mode,
) -> Result<Derived, WarehouseError> {
    inbox::resolve(changes, range).await?;
    run_round(changes, range, mode, LIMITS).await
}

/// Returns about how many listings the derived tables have in a range.
pub(crate) async fn listings_in(
    changes: &Table,
    range: SlotRange,
) -> Result<usize, WarehouseError> {
    let state = changes.sibling(STATE_TABLE, ranges::scope(&[range])).await?;
    let index = state.files().filter(|(_, file)| Role::is_index(file));
    Ok(index.filter_map(|(_, file)| rows_of(file)).sum())
}

/// Selects the files of the [`STATE_TABLE`] among which the index is.
pub fn index_scope() -> Files {
    let folder = format!("month={}/", catalog::listings_month());
    Files::files(move |path| path.starts_with(&folder))
}

/// Opens or creates the state table, without its files.
pub(crate) async fn open_state(changes: &Table) -> Result<Table, WarehouseError> {
    let storage = changes.storage().clone();
    Table::open_or_create(
        storage,
        STATE_TABLE,
        changes.clock().clone(),
        [].into_iter(),
        Files::header(),
    )
    .await
}

/// Returns the ranges that start in `slots`, after dividing them as the layout requires.
pub(crate) async fn ranges_in(
    changes: &Table,
    state: &mut Table,
    slots: &[SlotRange],
) -> Result<Vec<SlotRange>, WarehouseError> {
    let layout = Layout::of(changes);
    loop {
        state.refresh().await?;
        let mut own = Watermark::ranges(state);
        own.retain(|range| ranges::any_contains(slots, range.first));
        let Some(&range) = own.iter().find(|range| layout.divide(**range).len() > 1) else {
            return Ok(own);
        };
        divide::divide(changes, range, &layout.divide(range), LIMITS).await?;
    }
}

async fn derive_within(
    changes: &Table,
    slots: SlotRange,
    mode: Mode,
    limits: Limits,
) -> Result<Derived, WarehouseError> {
    inbox::resolve(changes, slots).await?;
    let mut ledger = Ledger::open(changes).await?;
    let mut state = open_state(changes).await?;
    let mut total = Derived::default();
    let mut done = Vec::new();
    let mut unpublished = Vec::new();
    // A member can divide a range meanwhile, so the ranges are read again each time.
    while let Some(range) = ranges_in(changes, &mut state, &[slots])
        .await?
        .into_iter()
        .find(|range| !done.contains(range))
    {
        match run_round(changes, range, mode, limits).await {
            // Replacing another engine's file needs the files of all ranges, which may be lost too.
            Err(error) if error.is_data_loss() => unpublished.push(range),
            derived => {
                let Derived { months, rows } = derived?;
                total = Derived { months: total.months.max(months), rows: total.rows + rows };
            }
        }
        done.push(range);
    }
    for range in unpublished {
        run_round(changes, range, mode, limits).await?;
    }
    // A later range may have found listings that have moved to an earlier one.
    let version = ledger.version();
    ledger.table.refresh().await?;
    done.pop();
    for range in done {
        if ledger.changed_since(version, &[], range).await?.is_none_or(|keys| !keys.is_empty()) {
            total.rows += run_round(changes, range, Mode::Incremental, limits).await?.rows;
        }
    }
    Ok(total)
}

async fn run_round(
    header: &Table,
    range: SlotRange,
    mut mode: Mode,
    limits: Limits,
) -> Result<Derived, WarehouseError> {
    let mut is_reinterpreted = false;
    loop {
        let mut changes = header.sibling(changes::TABLE, ranges::scope(&[range])).await?;
        changes.add_columns(changes::columns()).await?;
        match attempt(&mut changes, range, mode, limits, is_reinterpreted).await {
            Ok(Outcome::Done(derived)) => return Ok(derived),
            Ok(Outcome::Overtaken) => mode = Mode::Incremental,
            Ok(Outcome::NeedsReinterpretation) => {
                reinterpret(&mut changes, Scope::SameMapping).await?;
                is_reinterpreted = true;
            }
            Err(error) if mode == Mode::Incremental && error.is_data_loss() => {
                tracing::warn!(%error, "cannot continue the derived tables; rebuilding them");
                mode = Mode::Rebuild;
            }
            Err(error) => return Err(error),
        }
    }
}

enum Outcome {
    Done(Derived),
    /// Another process has committed a round in the meantime.
    Overtaken,
    /// Rows from an earlier release or time zone need their columns recomputed first.
    NeedsReinterpretation,
}

async fn attempt(
    changes: &mut Table,
    range: SlotRange,
    mode: Mode,
    limits: Limits,
    is_reinterpreted: bool,
) -> Result<Outcome, WarehouseError> {
    let mut tables = Tables::open(changes, range).await?;
    let mut previous = None;
    if mode == Mode::Incremental {
        tables.publish().await?;
        previous = Watermark::of(&tables.state, range);
    }
    if !tables.has_range() {
        return Ok(Outcome::Done(Derived::default()));
    }
    let mut ledger = Ledger::open(changes).await?;
    // Read after the state, so that the watermark is ahead only if the table was rolled back, and
    // after the ledger, whose records refer to rows.
    changes.refresh().await?;
    let changes = &*changes;
    let calendar = Calendar::of(changes)?;
    let mut watermark = Watermark::next(changes, &calendar, previous.as_ref());
    watermark.complete_until = ledger.complete_until().map(|time| time.0);
    let (increment, changed) = match &previous {
        Some(previous) => news(changes, &ledger, previous, &watermark, range).await?.unzip(),
        None => (None, None),
    };
    let mut changed = changed.unwrap_or_default();
    let since = previous.as_ref().filter(|_| increment.is_some()).map(Watermark::time);
    let period = Period { calendar, since, now: watermark.time() };
    let progress = |at: &Watermark| (at.version, at.complete_until);
    let is_current =
        changed.is_empty() && previous.as_ref().map(progress) == Some(progress(&watermark));
    if since.is_some() && is_current && !period.has_new_day() {
        return Ok(Outcome::Done(Derived::default()));
    }
    let files = increment.as_ref().map_or_else(|| all_inputs(changes), |new| new.files.clone());
    let links = moves::link(changes, &mut ledger, range, &files).await?;
    changed.extend(links.listings.iter());
    watermark.ledger = Some(LedgerPosition { version: ledger.version(), own: links.versions });
    let catalog = Catalog::load(&tables, limits, since.is_some())?;
    let mut round = Round {
        changes,
        range,
        catalog,
        corrector: Corrector::new(changes, range, ledger, changed),
        limits,
        is_reinterpreted,
        has_outdated_rows: false,
        rows: 0,
    };
    if let Err(error) = round.run(increment, period).await {
        return failure(error, tables, mode).await;
    }
    if round.is_abandoned() {
        round.catalog.clear_all().await?;
        return Ok(Outcome::NeedsReinterpretation);
    }
    watermark.has_outdated_rows = round.has_outdated_rows;
    commit(tables, round, &watermark, mode).await
}

/// Tells a loss of files from a round that was so slow that another one has replaced them, and that
/// they have expired. The latter needs no rebuild.
async fn failure(
    error: WarehouseError,
    mut tables: Tables,
    mode: Mode,
) -> Result<Outcome, WarehouseError> {
    if mode == Mode::Incremental && error.is_data_loss() && tables.has_later_round().await? {
        return Ok(Outcome::Overtaken);
    }
    Err(error)
}

/// Returns the new rows and the listings with new records, or `None` if the range must be rebuilt.
async fn news(
    changes: &Table,
    ledger: &Ledger,
    previous: &Watermark,
    next: &Watermark,
    range: SlotRange,
) -> Result<Option<(Increment, Keys)>, WarehouseError> {
    let Some(LedgerPosition { version, own }) = &previous.ledger else { return Ok(None) };
    let increment = previous.increment(changes, next, range).await?;
    Ok(increment.zip(ledger.changed_since(*version, own, range).await?))
}

async fn commit(
    mut tables: Tables,
    mut round: Round<'_>,
    watermark: &Watermark,
    mode: Mode,
) -> Result<Outcome, WarehouseError> {
    let range = round.range;
    let sources = fold::fingerprints(&fold::paths(round.changes), range, watermark.time());
    let sources = sources.into_iter().map(|(month, text)| (fold::key(month, range), text));
    let domains = sources.chain([Watermark::domain(Some(watermark), range)]).collect();
    let derived = Derived { months: round.catalog.changed_months(), rows: round.rows };
    let files = round.catalog.files();
    let mut is_overtaken = false;
    while tables::commit_contents(&mut tables.state, range, &files, &domains).await?
        == Committed::Outdated
    {
        is_overtaken = true;
        // A requested rebuild replaces any state. Otherwise the writers' rounds could starve it.
        if mode == Mode::Incremental || !tables.has_range() {
            round.catalog.clear_all().await?;
            break;
        }
    }
    if is_overtaken {
        return Ok(Outcome::Overtaken);
    }
    tables.publish().await?;
    Ok(Outcome::Done(derived))
}

/// A file of `listing_changes` and its partition.
type Input = (Month, Add);

fn all_inputs(changes: &Table) -> Vec<Input> {
    changes.files().map(|(month, file)| input(month, file.clone())).collect()
}

fn input(month: Option<Month>, file: Add) -> Input {
    (month.unwrap_or(Month::of(TimeMs(0))), file)
}
