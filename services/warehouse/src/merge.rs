//! A streaming k-way merge that holds one batch per input in memory.
//!
//! Every input row is emitted exactly once. The output is sorted only if all inputs are, which is
//! not the case for files that another engine has rewritten.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::pin::Pin;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_select::interleave::interleave_record_batch;
use futures_util::{Stream, TryStreamExt};

use crate::error::WarehouseError;

/// The maximum number of rows per output batch.
const ROWS: usize = 1_024;

pub(crate) type Rows = Pin<Box<dyn Stream<Item = Result<RecordBatch, WarehouseError>> + Send>>;

/// The sort key: ZIP, id and revision.
type Key = (String, String, i64);

/// The state of a merge.
pub(crate) struct Merge {
    inputs: Vec<Rows>,
    /// The current batch of each input.
    batches: Vec<RecordBatch>,
    /// The next row of each input.
    next: BinaryHeap<Reverse<(Key, usize, usize)>>,
}

impl Merge {
    pub(crate) async fn new(mut inputs: Vec<Rows>) -> Result<Merge, WarehouseError> {
        let mut batches = Vec::new();
        let mut next = BinaryHeap::new();
        for (input, rows) in inputs.iter_mut().enumerate() {
            // An empty input has no schema, so it borrows one from another input below.
            if let Some(batch) = next_batch(rows).await? {
                next.push(Reverse((key(&batch, 0), input, 0)));
                batches.push(Some(batch));
            } else {
                batches.push(None);
            }
        }
        let schema = batches.iter().flatten().next().map(RecordBatch::schema);
        let empty = || schema.clone().map(RecordBatch::new_empty);
        let batches = batches.into_iter().filter_map(|batch| batch.or_else(empty)).collect();
        Ok(Merge { inputs, batches, next })
    }

    /// Returns the next batch, or `None` at the end.
    pub(crate) async fn try_next(&mut self) -> Result<Option<RecordBatch>, WarehouseError> {
        let mut indices = Vec::with_capacity(ROWS);
        while let Some(Reverse((_, input, row))) = self.next.pop() {
            indices.push((input, row));
            if row + 1 < self.batches[input].num_rows() {
                let key = key(&self.batches[input], row + 1);
                self.next.push(Reverse((key, input, row + 1)));
                if indices.len() < ROWS {
                    continue;
                }
                return Ok(Some(self.rows(&indices)?));
            }
            // Emit the selected rows now, because loading the next batch invalidates their indices.
            let rows = self.rows(&indices)?;
            if let Some(batch) = next_batch(&mut self.inputs[input]).await? {
                self.next.push(Reverse((key(&batch, 0), input, 0)));
                self.batches[input] = batch;
            }
            return Ok(Some(rows));
        }
        Ok(None)
    }

    fn rows(&self, indices: &[(usize, usize)]) -> Result<RecordBatch, WarehouseError> {
        let batches: Vec<&RecordBatch> = self.batches.iter().collect();
        Ok(interleave_record_batch(&batches, indices)?)
    }
}

/// Returns the next non-empty batch.
async fn next_batch(rows: &mut Rows) -> Result<Option<RecordBatch>, WarehouseError> {
    while let Some(batch) = rows.try_next().await? {
        if batch.num_rows() > 0 {
            return Ok(Some(batch));
        }
    }
    Ok(None)
}

fn key(batch: &RecordBatch, row: usize) -> Key {
    let text = |name| batch.column_by_name(name).map(|c| c.as_string::<i32>().value(row));
    let revision = batch.column_by_name("revision").map(|c| c.as_primitive::<Int64Type>());
    let text = |name| text(name).unwrap_or_default().to_string();
    (text("zip"), text("id"), revision.map_or(0, |revisions| revisions.value(row)))
}
