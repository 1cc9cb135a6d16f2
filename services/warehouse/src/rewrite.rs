//! Removes or updates rows of `listing_changes` by replacing the file that contains them.

use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use arrow_select::filter::filter_record_batch;
use futures_util::TryStreamExt;
use platbook_delta::action::{Action, Add};

use crate::changes::{CHANGED_AT, columns};
use crate::column::{Column, arrow_schema};
use crate::compact::removed;
use crate::error::WarehouseError;
use crate::file::{Effort, FileWriter};
use crate::month::Month;
use crate::stored::{self, StoredRow};
use crate::table::{Committed, Table};
use crate::{ranges, scan};

/// Rows per batch, including listing bodies.
const BATCH_ROWS: usize = 1_024;

/// Atomically replaces `file` with a copy that omits the matching rows and has new statistics.
///
/// Returns [`Committed::Outdated`] if another process has replaced the file in the meantime.
pub(crate) async fn remove_rows(
    table: &mut Table,
    month: Option<Month>,
    file: &Add,
    matches: impl Fn(&StoredRow<'_>) -> bool,
) -> Result<Committed, WarehouseError> {
    let filter = |batch: &RecordBatch| {
        let kept: BooleanArray = stored::rows(batch).map(|row| Some(!matches(&row))).collect();
        filter_record_batch(batch, &kept)
    };
    replace_file(table, month, file, "DELETE", filter).await
}

/// Atomically replaces `file` with the result of converting each of its batches.
pub(crate) async fn replace_file(
    table: &mut Table,
    month: Option<Month>,
    file: &Add,
    operation: &str,
    convert: impl Fn(&RecordBatch) -> Result<RecordBatch, ArrowError>,
) -> Result<Committed, WarehouseError> {
    table.check_rewrite(columns())?;
    let columns: Vec<Column> = columns().collect();
    let schema = arrow_schema(columns.iter().copied());
    let mut writer = FileWriter::new(schema, CHANGED_AT, CHANGED_AT, Effort::High)?;
    let mut batches = std::pin::pin!(scan::rows(table, file, &columns, None, BATCH_ROWS).await?);
    while let Some(batch) = batches.try_next().await? {
        let batch = convert(&batch)?;
        writer =
            tokio::task::spawn_blocking(move || writer.write(&batch).map(|()| writer)).await??;
    }
    let now = table.clock().wall();
    let mut actions = vec![removed(file, now.0 as i64, true)];
    if writer.rows() > 0 {
        let month = month.unwrap_or(Month::of(now));
        let is_clustered = ranges::is_clustered(&file.path);
        let copy = table.write_in(month, ranges::of(&file.path), is_clustered, writer.finish()?);
        actions.push(Action::Add(copy.await?));
    }
    table.commit(operation, &actions, |table| table.files.contains_key(&file.path)).await
}
