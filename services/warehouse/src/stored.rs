//! Scans the identifying columns of `listing_changes` without reading listing bodies.

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, RecordBatch};
use futures_util::TryStreamExt;
use platbook_delta::action::Add;
use platbook_protocol::TimeMs;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::changes::{CHANGED_AT, REASON, Reason, columns};
use crate::column::Column;
use crate::error::WarehouseError;
use crate::scan;
use crate::table::Table;

const COLUMNS: [&str; 9] =
    ["zip", "id", "revision", CHANGED_AT, "op", REASON, "shard", "seq", "digest"];

/// The identifying columns of a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredRow<'a> {
    pub(crate) zip: &'a str,
    pub(crate) id: &'a str,
    pub(crate) revision: u64,
    pub(crate) changed_at: TimeMs,
    /// Whether the row is an upsert.
    pub(crate) is_live: bool,
    pub(crate) reason: &'a str,
    /// The shard that owned the ZIP when the row was written. Splits and restores change the owner.
    pub(crate) shard: Option<u32>,
    pub(crate) seq: Option<u64>,
    pub(crate) digest: i64,
}

impl StoredRow<'_> {
    /// Returns whether the row comes from an imported snapshot rather than from the store.
    pub(crate) fn is_imported(&self) -> bool {
        self.reason == Reason::Import.name()
    }

    pub(crate) fn is_late(&self) -> bool {
        self.reason == Reason::Late.name()
    }

    /// Returns whether the row describes a state that the store has had.
    pub(crate) fn is_from_store(&self) -> bool {
        !self.is_imported() && !self.is_late()
    }
}

/// Returns a fixed-size in-memory key for a listing in a ZIP.
pub(crate) fn key(zip: &str, id: &str) -> u128 {
    xxh3_128_with_seed(id.as_bytes(), xxh3_64(zip.as_bytes()))
}

/// Calls `visitor` for every row of the table, in no particular order.
pub(crate) async fn visit(
    table: &Table,
    mut visitor: impl FnMut(StoredRow<'_>),
) -> Result<(), WarehouseError> {
    for file in table.snapshot().files.values() {
        visit_file(table, file, &mut visitor).await?;
    }
    Ok(())
}

/// Calls `visitor` for every row of one file.
pub(crate) async fn visit_file(
    table: &Table,
    file: &Add,
    mut visitor: impl FnMut(StoredRow<'_>),
) -> Result<(), WarehouseError> {
    let columns: Vec<Column> = columns().filter(|column| COLUMNS.contains(&column.name)).collect();
    let mut batches = std::pin::pin!(scan::rows(table, file, &columns, None, scan::ROWS).await?);
    while let Some(batch) = batches.try_next().await? {
        rows(&batch).for_each(&mut visitor);
    }
    Ok(())
}

/// Iterates over a batch that contains at least the identifying columns.
pub(crate) fn rows(batch: &RecordBatch) -> impl Iterator<Item = StoredRow<'_>> {
    let text = |name: &str| batch[name].as_string::<i32>();
    let number = |name: &str| batch[name].as_primitive::<Int64Type>();
    let zips = text("zip");
    let ids = text("id");
    let ops = text("op");
    let reasons = text(REASON);
    let revisions = number("revision");
    let shards = number("shard");
    let seqs = number("seq");
    let digests = number("digest");
    let times = batch[CHANGED_AT].as_primitive::<TimestampMicrosecondType>();
    (0..batch.num_rows()).map(move |row| StoredRow {
        zip: zips.value(row),
        id: ids.value(row),
        revision: u64::try_from(revisions.value(row)).unwrap_or(0),
        changed_at: TimeMs(u64::try_from(times.value(row) / 1_000).unwrap_or(0)),
        is_live: ops.value(row) == "upsert",
        reason: reasons.value(row),
        shard: shards.is_valid(row).then(|| shards.value(row) as u32),
        seq: seqs.is_valid(row).then(|| seqs.value(row) as u64),
        digest: digests.value(row),
    })
}
