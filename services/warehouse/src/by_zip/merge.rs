//! Reads sources, and merges their rows with those of runs into new files.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use arrow_array::{BooleanArray, Int64Array, RecordBatch, StringArray, UInt32Array};
use arrow_schema::{ArrowError, SchemaRef};
use arrow_select::concat::concat_batches;
use arrow_select::filter::filter_record_batch;
use arrow_select::take::take_record_batch;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_delta::action::Add;
use platbook_protocol::{SlotRange, TimeMs};
use tokio::task::spawn_blocking;

use super::run::Run;
use super::{SOURCE, columns, source_id};
use crate::column::{Column, Kind, arrow_schema, with_column};
use crate::error::WarehouseError;
use crate::file::{Effort, FileWriter};
use crate::history::{self, VALID_FROM, VALID_TO};
use crate::month::Month;
use crate::scan;
use crate::table::{MONTH, Table};

/// The columns that are equal in the first row of a version.
const STARTS: [Column; 2] =
    [Column::new(VALID_FROM, Kind::Time), Column::new("version_from", Kind::Time)];

fn first_rows(rows: &RecordBatch) -> BooleanArray {
    let [row, version] =
        STARTS.map(|column| rows[column.name].as_primitive::<TimestampMicrosecondType>());
    row.iter().zip(version).map(|(row, version)| Some(row == version)).collect()
}

/// Returns the rows that a public file contributes to a run.
pub(super) async fn read_source(
    table: &Table,
    month: Month,
    file: &Add,
) -> Result<Vec<RecordBatch>, WarehouseError> {
    let is_history = table.name() == history::TABLE;
    if is_history {
        // Most of its files only continue earlier versions, which two columns reveal.
        let starts = scan::rows(table, file, &STARTS, None, scan::ROWS).await?;
        let starts: Vec<RecordBatch> = starts.try_collect().await?;
        if starts.iter().all(|rows| first_rows(rows).true_count() == 0) {
            return Ok(Vec::new());
        }
    }
    let batches = scan::rows(table, file, &columns(table.name()), None, scan::ROWS).await?;
    let mut batches = std::pin::pin!(batches);
    let month = month.to_string();
    let mut copied = Vec::new();
    while let Some(mut rows) = batches.try_next().await? {
        if is_history {
            rows = filter_record_batch(&rows, &first_rows(&rows))?;
        }
        let months = StringArray::from(vec![month.as_str(); rows.num_rows()]);
        let sources = Int64Array::from_value(source_id(file), rows.num_rows());
        rows = with_column(&rows, MONTH.name, Arc::new(months))?;
        copied.push(with_column(&rows, SOURCE, Arc::new(sources))?);
    }
    Ok(copied)
}

/// The rest of one sorted input.
struct Cursor {
    rows: RecordBatch,
    batches: BoxStream<'static, Result<RecordBatch, WarehouseError>>,
    files: VecDeque<Add>,
}

impl Cursor {
    fn new(rows: RecordBatch, files: &[Add]) -> Cursor {
        Cursor { rows, batches: stream::empty().boxed(), files: files.iter().cloned().collect() }
    }

    /// Reads on until it has rows of `live` sources, or the input ends.
    async fn fill(&mut self, copies: &Table, live: &HashSet<i64>) -> Result<(), WarehouseError> {
        while self.rows.num_rows() == 0 {
            if let Some(rows) = self.batches.try_next().await? {
                let sources = rows[SOURCE].as_primitive::<Int64Type>().values().iter();
                let mask: BooleanArray = sources.map(|id| Some(live.contains(id))).collect();
                self.rows = filter_record_batch(&rows, &mask)?;
                continue;
            }
            let Some(file) = self.files.pop_front() else { break };
            let batches = scan::rows_as(copies, &file, self.rows.schema(), None, scan::ROWS);
            self.batches = batches.await?.boxed();
        }
        Ok(())
    }

    fn last_zip(&self) -> Option<&str> {
        Some(self.rows["zip"].as_string::<i32>().value(self.rows.num_rows().checked_sub(1)?))
    }

    /// Removes the rows up to and including a ZIP.
    fn take_through(&mut self, last: &str) -> RecordBatch {
        let zips = self.rows["zip"].as_string::<i32>().iter();
        let count = zips.take_while(|zip| zip.unwrap_or_default() <= last).count();
        let taken = self.rows.slice(0, count);
        self.rows = self.rows.slice(count, self.rows.num_rows() - count);
        taken
    }
}

fn sorted(schema: &SchemaRef, batches: &[RecordBatch]) -> Result<RecordBatch, ArrowError> {
    let rows = concat_batches(schema, batches)?;
    let zips = rows["zip"].as_string::<i32>();
    let mut order: Vec<u32> = (0..rows.num_rows() as u32).collect();
    // The stable sort keeps a ZIP's months in order, and merges sorted inputs in linear time.
    order.sort_by_key(|row| zips.value(*row as usize));
    take_record_batch(&rows, &UInt32Array::from(order))
}

/// The destination of a table's runs in one range.
pub(super) struct Output<'a> {
    pub(super) copies: &'a Table,
    pub(super) table: &'static str,
    pub(super) range: SlotRange,
    /// The size at which a file is cut.
    pub(super) file_bytes: usize,
}

impl Output<'_> {
    /// Writes the `new` rows, and those of the `runs` whose source is `live`, sorted by ZIP.
    pub(super) async fn merge(
        &self,
        runs: &[Run],
        live: &HashSet<i64>,
        new: Vec<RecordBatch>,
    ) -> Result<Vec<Add>, WarehouseError> {
        let schema = arrow_schema(columns(self.table));
        let empty = RecordBatch::new_empty(schema.clone());
        let mut cursors: Vec<Cursor> =
            runs.iter().map(|run| Cursor::new(empty.clone(), &run.files)).collect();
        let new = spawn_blocking(move || sorted(empty.schema_ref(), &new)).await??;
        cursors.push(Cursor::new(new, &[]));
        let create = || FileWriter::new(schema.clone(), VALID_FROM, VALID_TO, Effort::Fast);
        let mut writer = create()?;
        let mut files = Vec::new();
        loop {
            for cursor in &mut cursors {
                cursor.fill(self.copies, live).await?;
            }
            // No unread row precedes the input whose batch ends first.
            let last = cursors.iter().filter_map(Cursor::last_zip).min().map(String::from);
            let Some(last) = last else { break };
            let rows: Vec<_> = cursors.iter_mut().map(|input| input.take_through(&last)).collect();
            let schema = schema.clone();
            let write = move || writer.write(&sorted(&schema, &rows)?).map(|()| writer);
            writer = spawn_blocking(write).await??;
            if writer.bytes() >= self.file_bytes {
                files.push(self.store(std::mem::replace(&mut writer, create()?)).await?);
            }
        }
        if writer.rows() > 0 {
            files.push(self.store(writer).await?);
        }
        Ok(files)
    }

    async fn store(&self, writer: FileWriter) -> Result<Add, WarehouseError> {
        let encoded = spawn_blocking(move || writer.finish()).await??;
        self.copies.write_in(Month::of(TimeMs(0)), self.range, true, encoded).await
    }
}
