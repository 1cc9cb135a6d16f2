//! Brings the runs of a range up to date with its public files.

use std::collections::{HashMap, HashSet};

use arrow_array::RecordBatch;
use object_store::ObjectStoreExt;
use parquet::errors::ParquetError;
use platbook_delta::action::{Action, Add, Domain};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{SlotRange, TimeMs};

use super::merge::{Output, read_source};
use super::run::{self, Run};
use super::{COPIED, TABLE, source_id};
use crate::error::WarehouseError;
use crate::month::Month;
use crate::table::{Committed, Table};
use crate::{lookup, ranges};

/// Domain key whose value changes with every erasure, which fails the updates in progress.
const ERASED: &str = "platbook.erased";

/// Sizes that bound memory use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The new rows that are sorted together.
    pub(super) buffer_rows: usize,
    pub(super) file_bytes: usize,
}

pub(super) const LIMITS: Limits = Limits { buffer_rows: 250_000, file_bytes: 32 << 20 };

/// The parameters of an update.
#[derive(Clone, Copy, Debug)]
pub(super) struct Update {
    pub(super) range: SlotRange,
    /// The month of the last round. Its files change in every round, and are not copied.
    pub(super) present: Month,
    /// Whether no row of a replaced file may remain.
    pub(super) is_purge: bool,
    pub(super) limits: Limits,
}

/// Copies the new files of past months, after the round of `time` has published them. A failure is
/// only logged, because readers do not need the copies.
pub(crate) async fn update(public: &[Table], range: SlotRange, time: TimeMs) {
    let update = Update { range, present: Month::of(time), is_purge: false, limits: LIMITS };
    if let Err(error) = update.run(public).await {
        tracing::warn!(%error, slots = %range, "cannot update {TABLE}; queries open more files");
    }
}

/// Removes a forgotten listing from the copies. The public tables must no longer have it. `slots`
/// are those in which it is known to have had rows.
pub(crate) async fn erase(
    changes: &Table,
    id: &str,
    slots: &[SlotRange],
) -> Result<(), WarehouseError> {
    let mut copies = open(changes, Scope::files(|_| true)).await?;
    // An update that has read the earlier public files must not commit after the search below.
    let configuration = rand::random::<u64>().to_string();
    let fence = Domain { domain: ERASED.to_string(), configuration, removed: false };
    copies.commit("SET FORGOTTEN", &[Action::DomainMetadata(fence)], |_| true).await?;
    let mut affected = slots.to_vec();
    for file in copies.snapshot().files.values() {
        // An interrupted run of the command may have erased the other evidence.
        match lookup::zips_in_file(&copies, file, id).await {
            Ok(zips) if zips.is_empty() => {}
            Err(error) if !is_damage(&error) => return Err(error),
            Ok(_) | Err(_) => affected.push(ranges::of(&file.path)),
        }
    }
    let keys = COPIED.iter().flat_map(|name| Run::keys(copies.snapshot(), name));
    let mut due: HashMap<SlotRange, Month> = HashMap::new();
    for key in keys.filter(|key| ranges::touches(key, &affected)) {
        let month = Run::read(copies.snapshot(), key).map(|run| run.written_in);
        let month = month.unwrap_or(Month::of(TimeMs(0)));
        let latest = due.entry(ranges::of(key)).or_insert(month);
        *latest = month.max(*latest);
    }
    for (range, present) in due {
        let mut public = Vec::new();
        for name in COPIED {
            public.push(changes.sibling(name, ranges::scope(&[range])).await?);
        }
        Update { range, present, is_purge: true, limits: LIMITS }.run(&public).await?;
    }
    Ok(())
}

async fn open(sibling: &Table, scope: Scope) -> Result<Table, WarehouseError> {
    let storage = sibling.storage().clone();
    Table::open_or_create(storage, TABLE, sibling.clock().clone(), [].into_iter(), scope).await
}

/// Returns whether a file is missing or corrupt, as opposed to unavailable.
fn is_damage(error: &WarehouseError) -> bool {
    let WarehouseError::Parquet(cause) = error else { return error.is_data_loss() };
    error.is_data_loss() || !matches!(cause, ParquetError::External(_))
}

/// A public table, and its runs in one range.
struct Copied {
    table: Table,
    /// The ids of the table's files.
    live: HashSet<i64>,
    runs: Vec<Run>,
}

impl Copied {
    fn new(table: Table, copies: &Table, range: SlotRange) -> Copied {
        let live: HashSet<i64> = table.files().map(|(_, file)| source_id(file)).collect();
        let keys = Run::keys(copies.snapshot(), table.name()).into_iter();
        let own = keys.filter(|key| ranges::of(key) == range);
        let mut runs: Vec<Run> = own.filter_map(|key| Run::read(copies.snapshot(), key)).collect();
        runs.retain(|run| run.sources.iter().any(|id| live.contains(id)));
        Copied { table, live, runs }
    }
}

impl Update {
    pub(super) async fn run(self, public: &[Table]) -> Result<(), WarehouseError> {
        let Some(first) = public.first() else { return Ok(()) };
        let mut copies = open(first, ranges::scope(&[self.range])).await?;
        let mut has_runs = true;
        loop {
            match self.attempt(public, &mut copies, has_runs).await {
                Ok(Committed::Done) => return Ok(()),
                Ok(Committed::Outdated) => {}
                Err(error) if has_runs && is_damage(&error) => {
                    tracing::warn!(%error, "cannot continue {TABLE}; rebuilding it");
                    has_runs = false;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn attempt(
        self,
        public: &[Table],
        copies: &mut Table,
        has_runs: bool,
    ) -> Result<Committed, WarehouseError> {
        let mut all = Vec::new();
        for table in public.iter().filter(|table| COPIED.contains(&table.name())) {
            // Read after the copies, so that an erasure either precedes this or fails the commit.
            let mut table = table.clone();
            table.refresh().await?;
            let mut copied = Copied::new(table, copies, self.range);
            copied.runs.retain(|_| has_runs);
            all.push(copied);
        }
        let is_first =
            all.iter().flat_map(|copied| &copied.runs).all(|run| run.written_in < self.present);
        let mut runs = Vec::new();
        for mut copied in all {
            self.extend(&mut copied, copies, is_first).await?;
            runs.extend(copied.runs);
        }
        let now = copies.clock().wall().0 as i64;
        let actions = run::replace(copies.snapshot(), self.range, &runs, now);
        if actions.is_empty() {
            return Ok(Committed::Done);
        }
        let relevant = |table: &Snapshot| {
            let keys = table.domains.keys().filter(|key| ranges::touches(key, &[self.range]));
            // A run never changes, so its key identifies it.
            (keys.cloned().collect::<Vec<String>>(), table.domains.get(ERASED).cloned())
        };
        let before = relevant(copies.snapshot());
        copies.commit("WRITE", &actions, |table| relevant(table) == before).await
    }

    /// Returns the files to copy.
    fn new_sources(self, copied: &Copied, is_first: bool) -> Vec<(Month, Add)> {
        let mut sources = Vec::new();
        for (month, file) in copied.table.files() {
            // Late closings rewrite the previous month in most rounds, so it is copied only once.
            let is_due =
                |month: &Month| (if is_first { *month } else { month.next() }) < self.present;
            let Some(month) = month.filter(is_due) else { continue };
            let id = source_id(file);
            if ranges::of(&file.path) == self.range
                && copied.runs.iter().all(|run| !run.sources.contains(&id))
            {
                sources.push((month, file.clone()));
            }
        }
        sources
    }

    /// Copies a table's new files, and rewrites the runs that have too many replaced ones.
    async fn extend(
        self,
        copied: &mut Copied,
        copies: &Table,
        is_first: bool,
    ) -> Result<(), WarehouseError> {
        let mut batch = Batch::default();
        for (month, file) in self.new_sources(copied, is_first) {
            if batch.rows >= self.limits.buffer_rows {
                self.merge(copied, copies, std::mem::take(&mut batch), Vec::new()).await?;
            }
            match read_source(&copied.table, month, &file).await {
                // The other files must still be copied, or every round would start again.
                Err(error) if is_damage(&error) => {
                    tracing::warn!(%error, file.path, "cannot copy a file to {TABLE}");
                }
                rows => batch.add(&file, rows?),
            }
        }
        let has_news = !batch.sources.is_empty();
        let is_due = |run: &mut Run| {
            let replaced = run.sources.iter().filter(|id| !copied.live.contains(id)).count();
            let replaced_max = if self.is_purge { 0 } else { run.sources.len() / 2 };
            replaced > replaced_max || (is_first && has_news)
        };
        let due: Vec<Run> = copied.runs.extract_if(.., is_due).collect();
        if has_news || !due.is_empty() {
            self.merge(copied, copies, batch, due).await?;
            // Readers pass over a run that has lost a file, so nothing else would notice.
            for run in &copied.runs {
                for file in &run.files {
                    copies.storage().head(&copies.path_of(file)).await?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the `inputs`, and the runs that are not much larger, with one that has `batch` too.
    async fn merge(
        self,
        copied: &mut Copied,
        copies: &Table,
        batch: Batch,
        mut inputs: Vec<Run>,
    ) -> Result<(), WarehouseError> {
        copied.runs.sort_by_key(Run::bytes);
        let sizes: Vec<u64> = copied.runs.iter().map(Run::bytes).collect();
        let bytes = batch.bytes + inputs.iter().map(Run::bytes).sum::<u64>();
        inputs.extend(copied.runs.drain(..run::joining(&sizes, bytes)));
        let table = copied.table.name();
        let mut run = Run::new(table, self.range, self.present);
        run.sources.extend(inputs.iter().flat_map(|input| &input.sources));
        run.sources.retain(|id| copied.live.contains(id));
        run.sources.extend(batch.sources);
        let output =
            Output { copies, table, range: self.range, file_bytes: self.limits.file_bytes };
        run.files = output.merge(&inputs, &copied.live, batch.batches).await?;
        copied.runs.push(run);
        // No reader knows the runs of this update yet.
        inputs.retain(|input| !copies.snapshot().domains.contains_key(&input.key));
        for input in inputs {
            for file in input.files {
                copies.storage().delete(&copies.path_of(&file)).await?;
            }
        }
        Ok(())
    }
}

/// Sources that have been read, but are not in a run yet.
#[derive(Default)]
struct Batch {
    sources: Vec<i64>,
    /// The size of the sources.
    bytes: u64,
    batches: Vec<RecordBatch>,
    rows: usize,
}

impl Batch {
    fn add(&mut self, file: &Add, batches: Vec<RecordBatch>) {
        self.sources.push(source_id(file));
        self.bytes += file.size.unsigned_abs();
        self.rows += batches.iter().map(RecordBatch::num_rows).sum::<usize>();
        self.batches.extend(batches);
    }
}
