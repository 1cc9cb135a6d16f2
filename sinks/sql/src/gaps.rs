//! The table `warehouse_gaps`: ranges of changes that the warehouse never received. The other
//! tables contain only their net effect. `warehouse_progress` tells up to when they are complete.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use datafusion::datasource::MemTable;
use datafusion::error::Result;
use platbook_protocol::TimeMs;
use platbook_warehouse::column::Kind;
use platbook_warehouse::internal::{complete_until, imports_assumed_until};
use platbook_warehouse::progress;
use platbook_warehouse::table::Table;

pub(crate) const TABLE: &str = "warehouse_gaps";
pub(crate) const PROGRESS_TABLE: &str = "warehouse_progress";

/// Builds the one row of [`PROGRESS_TABLE`]. `state` is the state of the derived tables.
pub(crate) fn progress_table(changes: &Table, state: Option<&Table>) -> Result<MemTable> {
    let column = |time: Option<TimeMs>| -> ArrayRef {
        let micros = time.map(|time| time.0 as i64 * 1_000);
        Arc::new(TimestampMicrosecondArray::from(vec![micros]).with_data_type(Kind::Time.arrow()))
    };
    let rows = RecordBatch::try_from_iter_with_nullable([
        ("complete_until", column(state.and_then(complete_until)), true),
        ("imports_assumed_until", column(imports_assumed_until(changes.snapshot())), true),
    ])?;
    MemTable::try_new(rows.schema(), vec![vec![rows]])
}

/// Builds the table from the log of `listing_changes`.
pub(crate) fn table(changes: &Table) -> Result<MemTable> {
    let mut gaps = Vec::new();
    for cluster in 1..=progress::cluster_number(changes.snapshot()) {
        for (shard, progress) in progress::of_cluster(changes.snapshot(), cluster) {
            let row = |(first, last)| [u64::from(shard), first, last, cluster as u64];
            gaps.extend(progress.gaps.into_iter().map(row));
        }
    }
    let column = |at: usize| -> ArrayRef {
        Arc::new(Int64Array::from_iter_values(gaps.iter().map(|gap| gap[at] as i64)))
    };
    let columns =
        [("shard", column(0)), ("first", column(1)), ("last", column(2)), ("cluster", column(3))];
    let rows = RecordBatch::try_from_iter(columns)?;
    MemTable::try_new(rows.schema(), vec![vec![rows]])
}
