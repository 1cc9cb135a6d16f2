//! The table `warehouse_gaps`: ranges of changes that the warehouse never received, and periods
//! that lack a version without a known place. The other tables contain only their net effect.
//! `warehouse_progress` tells up to when they are complete.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use datafusion::datasource::MemTable;
use datafusion::error::Result;
use platbook_protocol::TimeMs;
use platbook_warehouse::column::Kind;
use platbook_warehouse::corrections::complete_until;
use platbook_warehouse::cutover::imports_assumed_until;
use platbook_warehouse::gaps::{Gap, Missed};
use platbook_warehouse::table::Table;

pub(crate) const TABLE: &str = "warehouse_gaps";
pub(crate) const PROGRESS_TABLE: &str = "warehouse_progress";

fn times(times: impl Iterator<Item = Option<TimeMs>>) -> ArrayRef {
    let micros = times.map(|time| time.map(|time| time.0 as i64 * 1_000));
    Arc::new(TimestampMicrosecondArray::from_iter(micros).with_data_type(Kind::Time.arrow()))
}

/// Builds the one row of [`PROGRESS_TABLE`].
pub(crate) fn progress_table(changes: &Table, corrections: Option<&Table>) -> Result<MemTable> {
    let column = |time| times(std::iter::once(time));
    let rows = RecordBatch::try_from_iter_with_nullable([
        ("complete_until", column(corrections.and_then(complete_until)), true),
        ("imports_assumed_until", column(imports_assumed_until(changes.snapshot())), true),
    ])?;
    MemTable::try_new(rows.schema(), vec![vec![rows]])
}

pub(crate) fn table(gaps: &[Gap]) -> Result<MemTable> {
    let numbers = |of: fn(Missed) -> u64| -> ArrayRef {
        Arc::new(Int64Array::from_iter(gaps.iter().map(|gap| Some(of(gap.missed?) as i64))))
    };
    let rows = RecordBatch::try_from_iter_with_nullable([
        ("shard", numbers(|gap| gap.shard.into()), true),
        ("first", numbers(|gap| gap.first), true),
        ("last", numbers(|gap| gap.last), true),
        ("cluster", numbers(|gap| gap.cluster as u64), true),
        ("missing_from", times(gaps.iter().map(|gap| gap.from)), true),
        ("missing_until", times(gaps.iter().map(|gap| gap.until)), true),
    ])?;
    MemTable::try_new(rows.schema(), vec![vec![rows]])
}
