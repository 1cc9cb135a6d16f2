//! Finds listings that were deleted in one ZIP and have returned in another.
//!
//! No row mentions such a move, and the two rows can be committed and derived in either order. A
//! round therefore looks up the IDs of its new listings among the deleted ones of all ranges, and
//! those of its deletions among the rows that have arrived since. That reads no listing that still
//! exists. A large round uses the [join with the whole index](super::imported) instead.

use std::collections::HashSet;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{Array, RecordBatch};
use futures_util::TryStreamExt;
use parquet::arrow::ProjectionMask;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_protocol::{SlotRange, TimeMs};

use super::{Input, Role, STATE_TABLE, Watermark};
use crate::changes::{self, CHANGED_AT, REASON, Reason};
use crate::column::Column;
use crate::error::WarehouseError;
use crate::late::Records;
use crate::linked::Linked;
use crate::month::Month;
use crate::ranges::{self, has_zip};
use crate::scan::{self, OpenFile};
use crate::table::Table;

/// The columns that [`is_candidate`] needs.
pub(super) const COLUMNS: [&str; 3] = ["op", "price_before", "status_before"];
/// The number of IDs that are looked up in memory.
const CANDIDATES_MAX: usize = 250_000;
/// How far the clocks of two shards, which date the two rows, may differ.
pub(super) const SKEW_MS: u64 = 60_000;

/// Returns whether a row is a deletion, or a version that has no known predecessor in its ZIP.
pub(super) fn is_candidate(rows: &RecordBatch) -> impl Fn(usize) -> bool {
    let [ops, prices, statuses] = COLUMNS.map(|name| &rows[name]);
    let ops = ops.as_string::<i32>();
    move |row| match ops.value(row) {
        "upsert" => prices.is_null(row) && statuses.is_null(row),
        op => op == "delete",
    }
}

#[derive(Default)]
struct Candidates {
    /// The ZIPs of each ID.
    records: Records,
    /// The IDs that have been deleted in one of those ZIPs.
    deleted: HashSet<String>,
    first_deletion: Option<TimeMs>,
}

/// Returns the listings with a row of `files` in `range` that may have changed their ZIP in this
/// way, or `None` if the whole index must be searched for them.
pub(super) async fn find(
    changes: &Table,
    range: SlotRange,
    files: &[Input],
) -> Result<Option<Records>, WarehouseError> {
    let Some(mut found) = candidates(changes, range, files).await? else { return Ok(None) };
    if found.records.is_empty() {
        return Ok(Some(found.records));
    }
    let own: HashSet<&str> = files.iter().map(|(_, file)| file.path.as_str()).collect();
    let is_read = |file: &Add| own.contains(file.path.as_str()) && ranges::of(&file.path) == range;
    if !complete(changes, &mut found, is_read).await? {
        return Ok(None);
    }
    found.records.retain(|id, record| record.zips.len() > 1 && found.deleted.contains(id));
    Ok(Some(found.records))
}

/// Returns those of the listings that have been deleted, with their ZIPs. A damaged state hides
/// some.
pub(super) async fn deleted(changes: &Table, records: Records) -> Result<Records, WarehouseError> {
    let mut found = Candidates { records, ..Candidates::default() };
    complete(changes, &mut found, |_| false).await?;
    found.records.retain(|id, _| found.deleted.contains(id));
    Ok(found.records)
}

/// Searches the deleted listings and the recent rows. Returns whether the state could be read.
async fn complete(
    changes: &Table,
    found: &mut Candidates,
    is_read: impl Fn(&Add) -> bool,
) -> Result<bool, WarehouseError> {
    let state = changes.sibling(STATE_TABLE, super::index_scope()).await?;
    for (_, file) in state.files().filter(|(_, file)| Role::of(file) == Some(Role::Deletions)) {
        // A rebuild must not depend on the state that it replaces.
        if let Err(error) = found.search(&state, file).await {
            tracing::warn!(%error, "cannot read the deleted listings; searching the index instead");
            return Ok(false);
        }
    }
    // The state lacks the deletions that their ranges have yet to derive.
    let derived = Watermark::ranges(&state).into_iter().map(|range| {
        let watermark = Watermark::of(&state, range);
        watermark.map_or(0, |it| it.complete_until.unwrap_or(it.time().0))
    });
    let since = derived.chain(found.first_deletion.map(|at| at.0)).min().unwrap_or(0);
    let since = TimeMs(since.saturating_sub(SKEW_MS));
    let first = format!("month={}", Month::of(since));
    let recent = changes.sibling(changes::TABLE, Scope::files(move |path| *path >= *first)).await?;
    for (_, file) in recent.files() {
        if !is_read(file) && changes::may_span(file, since, TimeMs(u64::MAX)) {
            found.search(&recent, file).await?;
        }
    }
    Ok(true)
}

async fn candidates(
    changes: &Table,
    range: SlotRange,
    files: &[Input],
) -> Result<Option<Candidates>, WarehouseError> {
    let is_needed =
        |name| ["zip", "id", REASON, CHANGED_AT].contains(&name) || COLUMNS.contains(&name);
    let is_linked = Linked::of(changes.snapshot()).is_some();
    let is_needed = |name| is_needed(name) || Linked::COLUMNS.contains(&name);
    let columns: Vec<Column> = changes::columns().filter(|it| is_needed(it.name)).collect();
    let mut found = Candidates::default();
    for (_, file) in files {
        let batches = scan::rows(changes, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            let [zips, ids, ops, reasons] =
                ["zip", "id", "op", REASON].map(|name| batch[name].as_string::<i32>());
            let times = batch[CHANGED_AT].as_primitive::<TimestampMicrosecondType>();
            let is_candidate = is_candidate(&batch);
            // The join finds the partners of an archive's rows.
            let is_archived = Linked::covers(&batch);
            let rows = (0..batch.num_rows()).filter(|row| is_candidate(*row));
            let rows = rows.filter(|row| !(is_linked && is_archived(*row)));
            for row in rows.filter(|row| has_zip(range, zips.value(*row))) {
                if ops.value(row) == "delete" {
                    // An inferred or imported deletion is not dated before the listing's return.
                    if !matches!(Reason::parse(reasons.value(row)), Reason::Feed | Reason::Late) {
                        return Ok(None);
                    }
                    let at = TimeMs((times.value(row) / 1_000).max(0) as u64);
                    found.first_deletion = found.first_deletion.into_iter().chain([at]).min();
                    found.deleted.insert(ids.value(row).to_string());
                }
                let record = found.records.entry(ids.value(row).to_string()).or_default();
                record.zips.insert(zips.value(row).to_string());
            }
            if found.records.len() > CANDIDATES_MAX {
                return Ok(None);
            }
        }
    }
    Ok(Some(found))
}

impl Candidates {
    /// Adds the ZIPs in which a file has rows of the listings. It reads only the row groups whose
    /// Bloom filter has one of the IDs.
    async fn search(&mut self, table: &Table, file: &Add) -> Result<(), WarehouseError> {
        let open = OpenFile::new(table, file).await?;
        let ids: Vec<&str> = self.records.keys().map(String::as_str).collect();
        let groups = (0..open.groups().len()).map(|at| (at, ids.clone())).collect();
        let groups = open.groups_with(groups).await?;
        let builder = open.builder();
        let keys = ProjectionMask::columns(builder.parquet_schema(), ["zip", "id", "op"]);
        let builder = builder.with_row_groups(groups).with_projection(keys);
        let mut batches = builder.with_batch_size(scan::ROWS).build()?;
        while let Some(rows) = batches.try_next().await? {
            let [zips, ids] = ["zip", "id"].map(|name| rows[name].as_string::<i32>());
            // The state's files have only deletions, and no such column.
            let ops = rows.column_by_name("op").map(|ops| ops.as_string::<i32>());
            for row in 0..rows.num_rows() {
                let Some(record) = self.records.get_mut(ids.value(row)) else { continue };
                record.zips.insert(zips.value(row).to_string());
                if ops.is_none_or(|ops| ops.value(row) == "delete") {
                    self.deleted.insert(ids.value(row).to_string());
                }
            }
        }
        Ok(())
    }
}
