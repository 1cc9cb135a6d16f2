//! Keeps the derived tables up to date with `listing_changes`.
//!
//! A *round* reads the files that were added since the watermark, partitions their rows by
//! ZIP range, and applies one slice of ZIPs at a time to the stored state of its listings.
//! Closed intervals and most events are appended. Open intervals, statistics and state are
//! rewritten only for the ranges that have changes, so the cost of a round does not depend on the
//! number of earlier versions. A rebuild runs the same code on all files and an empty state.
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

mod catalog;
mod divide;
pub(crate) mod index;
pub(crate) mod latest;
mod partition;
mod plan;
mod slice;
mod tables;
#[cfg(test)]
mod tests;
mod watermark;

use std::collections::BTreeSet;
use std::sync::Arc;

use object_store::ObjectStore;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope as Files;
use platbook_protocol::{SlotRange, TimeMs};
use platbook_server::Clock;

use self::catalog::Catalog;
use self::partition::Partitions;
use self::plan::Census;
pub(crate) use self::tables::Role;
pub use self::tables::STATE_TABLE;
use self::tables::Tables;
use self::watermark::Increment;
pub(crate) use self::watermark::Watermark;
use crate::calendar::Calendar;
use crate::changes;
use crate::error::WarehouseError;
use crate::fold;
use crate::market::Period;
use crate::month::Month;
use crate::ranges::{self, Layout};
use crate::rebuild::{Scope, reinterpret};
use crate::scan::ZipRange;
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
}

const LIMITS: Limits = Limits {
    part_rows: 8_192,
    slice_rows: 100_000,
    buffer_rows: 250_000,
    spill_rows: 100_000_000,
    file_rows_min: 2_048,
    merged_rows: 32_768,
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
    run_round(changes, range, mode, LIMITS).await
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
    // Read after the state, so that the watermark is ahead only if the table was rolled back.
    changes.refresh().await?;
    let changes = &*changes;
    let calendar = Calendar::of(changes)?;
    let mut watermark = Watermark::next(changes, &calendar, previous.as_ref());
    let increment = match &previous {
        Some(previous) => previous.increment(changes, &watermark, range).await?,
        None => None,
    };
    let since = previous.as_ref().filter(|_| increment.is_some()).map(Watermark::time);
    let period = Period { calendar, since, now: watermark.time() };
    let has_index = since.is_none() || previous.as_ref().is_some_and(|previous| previous.has_index);
    let is_current = previous.is_some_and(|previous| previous.version == watermark.version);
    if since.is_some() && is_current && has_index && !period.has_new_day() {
        return Ok(Outcome::Done(Derived::default()));
    }
    let catalog = Catalog::load(&tables, limits, since.is_some())?;
    let target = if has_index { Target::All } else { Target::Tables };
    let mut round = Round {
        changes,
        range,
        target,
        catalog,
        limits,
        is_reinterpreted,
        has_outdated_rows: false,
        rows: 0,
    };
    round.run(increment, period.clone()).await?;
    if !has_index {
        tracing::info!("building the index from all changes");
        round.target = Target::Index;
        round.apply_all(None, period).await?;
    }
    if round.is_abandoned() {
        round.catalog.clear_all().await?;
        return Ok(Outcome::NeedsReinterpretation);
    }
    watermark.has_outdated_rows = round.has_outdated_rows;
    commit(tables, round, &watermark, mode).await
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

fn input(month: Option<Month>, file: Add) -> Input {
    (month.unwrap_or(Month::of(TimeMs(0))), file)
}

/// What a round updates. A state without an index gets one in a separate pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    All,
    Tables,
    Index,
}

struct Round<'a> {
    changes: &'a Table,
    range: SlotRange,
    target: Target,
    catalog: Catalog,
    limits: Limits,
    /// Whether outdated rows are accepted. A writer of an earlier release may keep adding them.
    is_reinterpreted: bool,
    has_outdated_rows: bool,
    rows: usize,
}

impl Round<'_> {
    fn is_abandoned(&self) -> bool {
        self.has_outdated_rows && !self.is_reinterpreted
    }

    async fn run(
        &mut self,
        increment: Option<Increment>,
        period: Period,
    ) -> Result<(), WarehouseError> {
        let mut ranges = None;
        if let Some(Increment { files, mut stale }) = increment {
            stale.extend(self.apply(&files, None, &period).await?);
            if stale.is_empty() || self.is_abandoned() {
                return Ok(());
            }
            ranges = plan::stale_ranges(&stale, &self.catalog.parts());
        }
        match &ranges {
            Some(ranges) => {
                tracing::info!(
                    ranges = ranges.len(),
                    "rebuilding ZIP ranges of the derived tables"
                );
                for zips in ranges {
                    self.catalog.clear(zips).await?;
                }
            }
            None => {
                tracing::info!("building the derived tables from all changes");
                self.catalog.clear_all().await?;
            }
        }
        self.apply_all(ranges.as_deref(), period).await
    }

    async fn apply_all(
        &mut self,
        ranges: Option<&[ZipRange]>,
        period: Period,
    ) -> Result<(), WarehouseError> {
        let files = self.changes.files().map(|(month, file)| input(month, file.clone()));
        let files: Vec<Input> = files.collect();
        self.apply(&files, ranges, &Period { since: None, ..period }).await?;
        Ok(())
    }

    /// Applies the rows of `files`, or those in the sorted `ranges`. Returns the stale ZIPs.
    async fn apply(
        &mut self,
        files: &[Input],
        ranges: Option<&[ZipRange]>,
        period: &Period,
    ) -> Result<BTreeSet<String>, WarehouseError> {
        let mut stale = BTreeSet::new();
        let mut census = Census::take(self.changes, self.range, files, ranges).await?;
        self.has_outdated_rows |= census.has_outdated_rows;
        if self.is_abandoned() {
            return Ok(stale);
        }
        if period.has_new_day() {
            for zip in self.catalog.zips().await? {
                census.rows.entry(zip).or_default();
            }
        }
        // Even a ZIP with one listing has statistics for every day.
        let first = files.iter().map(|(month, _)| month.start()).chain(period.since).min();
        let day = |time: TimeMs| period.calendar.day(time).0;
        let days = usize::try_from(day(period.now) - day(first.unwrap_or(period.now))).unwrap_or(0);
        let parts = self.catalog.parts();
        let slices = census.slices(ranges, &parts, days + 1, self.limits);
        for pass in plan::passes(&slices, self.limits) {
            let mut partitions =
                Partitions::read(self.changes, self.range, files, pass, self.limits).await?;
            for (index, slice) in pass.iter().enumerate() {
                let rows = partitions.take(index).await?;
                if self.target != Target::Index {
                    stale.extend(
                        slice::apply(&mut self.catalog, &slice.zips, rows.clone(), period).await?,
                    );
                    self.rows += slice.rows;
                }
                if self.target != Target::Tables {
                    slice::apply_index(&mut self.catalog, &slice.zips, rows).await?;
                }
            }
        }
        Ok(stale)
    }
}
