//! Distributes the rows of many files over slices, reading each file once.
//!
//! Rows that do not fit in memory go to an unnamed temporary file as compressed Arrow streams.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::Context;
use arrow_array::cast::AsArray;
use arrow_array::{RecordBatch, UInt32Array};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_select::concat::concat_batches;
use arrow_select::take::take_record_batch;
use futures_util::TryStreamExt;
use platbook_protocol::SlotRange;
use tokio::task::spawn_blocking;

use super::plan::{Slice, hull, range_of};
use super::{Input, Limits};
use crate::column::Column;
use crate::error::WarehouseError;
use crate::month::Month;
use crate::ranges::has_zip;
use crate::scan::{self, ZipRange};
use crate::table::Table;
use crate::{changes, history};

/// The fixed memory use of a batch, in rows.
const BATCH_OVERHEAD_ROWS: usize = 32;
const ZSTD_LEVEL: i32 = 1;

/// Rows of `listing_changes` without their bodies, by partition.
pub(super) type Rows = BTreeMap<Month, Vec<RecordBatch>>;

/// A batch in the temporary file.
struct Chunk {
    month: Month,
    offset: u64,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Partitions {
    /// The rows of each slice that are in memory.
    buffers: BTreeMap<usize, Rows>,
    buffered_rows: usize,
    file: Option<Arc<File>>,
    file_bytes: u64,
    chunks: BTreeMap<usize, Vec<Chunk>>,
}

impl Partitions {
    /// Reads the rows of `files` that belong to `slots` and to the sorted `slices`.
    pub(super) async fn read(
        changes: &Table,
        slots: SlotRange,
        files: &[Input],
        slices: &[Slice],
        limits: Limits,
    ) -> Result<Partitions, WarehouseError> {
        let ranges: Vec<ZipRange> = slices.iter().map(|slice| slice.zips.clone()).collect();
        let hull = hull(&ranges);
        let indexed = changes::columns().filter(|column| {
            ["shard", "seq", "digest", changes::EFFECTIVE_AT, changes::ORIGIN]
                .contains(&column.name)
        });
        let columns: Vec<Column> = history::columns_of_changes().chain(indexed).collect();
        let mut partitions = Partitions::default();
        for (month, file) in files {
            if hull.as_ref().is_some_and(|zips| !zips.may_be_in(file)) {
                continue;
            }
            let batches = scan::rows(changes, file, &columns, hull.as_ref(), scan::ROWS).await?;
            let mut batches = std::pin::pin!(batches);
            while let Some(batch) = batches.try_next().await? {
                partitions.add(*month, &batch, slots, &ranges)?;
                if partitions.buffered_rows > limits.buffer_rows {
                    let spill = move || partitions.spill().map(|()| partitions);
                    partitions = spawn_blocking(spill).await?.map_err(failed)?;
                }
            }
        }
        Ok(partitions)
    }

    fn add(
        &mut self,
        month: Month,
        batch: &RecordBatch,
        slots: SlotRange,
        ranges: &[ZipRange],
    ) -> Result<(), WarehouseError> {
        let mut indices: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        for (row, zip) in batch["zip"].as_string::<i32>().iter().enumerate() {
            if let Some(slice) =
                zip.filter(|zip| has_zip(slots, zip)).and_then(|zip| range_of(ranges, zip))
            {
                indices.entry(slice).or_default().push(row as u32);
            }
        }
        for (slice, indices) in indices {
            self.buffered_rows += indices.len() + BATCH_OVERHEAD_ROWS;
            let rows = if indices.len() == batch.num_rows() {
                batch.clone()
            } else {
                take_record_batch(batch, &UInt32Array::from(indices))?
            };
            self.buffers.entry(slice).or_default().entry(month).or_default().push(rows);
        }
        Ok(())
    }

    fn spill(&mut self) -> anyhow::Result<()> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(Arc::new(tempfile::tempfile()?)).clone(),
        };
        self.buffered_rows = 0;
        for (slice, months) in std::mem::take(&mut self.buffers) {
            for (month, batches) in months {
                let batch = concat_batches(batches[0].schema_ref(), &batches)?;
                let mut stream = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
                stream.write(&batch)?;
                let bytes = zstd::bulk::compress(&stream.into_inner()?, ZSTD_LEVEL)?;
                file.as_ref().write_all(&bytes)?;
                let chunk = Chunk { month, offset: self.file_bytes, bytes: bytes.len() };
                self.chunks.entry(slice).or_default().push(chunk);
                self.file_bytes += bytes.len() as u64;
            }
        }
        Ok(())
    }

    /// Removes and returns the rows of a slice.
    pub(super) async fn take(&mut self, slice: usize) -> Result<Rows, WarehouseError> {
        let buffered = self.buffers.remove(&slice).unwrap_or_default();
        let Some((file, chunks)) = self.file.clone().zip(self.chunks.remove(&slice)) else {
            return Ok(buffered);
        };
        let mut rows = spawn_blocking(move || load(&file, &chunks)).await?.map_err(failed)?;
        for (month, batches) in buffered {
            rows.entry(month).or_default().extend(batches);
        }
        Ok(rows)
    }
}

fn load(file: &File, chunks: &[Chunk]) -> anyhow::Result<Rows> {
    let mut rows = Rows::new();
    for chunk in chunks {
        let mut bytes = vec![0; chunk.bytes];
        file.read_exact_at(&mut bytes, chunk.offset)?;
        let mut stream = StreamReader::try_new(zstd::Decoder::new(&bytes[..])?, None)?;
        let batch = stream.next().context("a chunk is empty")??;
        rows.entry(chunk.month).or_default().push(batch);
    }
    Ok(rows)
}

fn failed(error: anyhow::Error) -> WarehouseError {
    let dir = std::env::temp_dir();
    WarehouseError::Temporary(
        error.context(format!("cannot use a temporary file in {}", dir.display())),
    )
}
