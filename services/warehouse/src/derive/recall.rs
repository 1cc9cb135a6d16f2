//! The format of the private files of settled listings, and reads of their latest days.
//!
//! These files have small row groups, so that a reader can skip most of a ZIP: by the Bloom filter
//! of the IDs, or in the listings' state by the last day, by which each ZIP is sorted.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::types::Int32Type;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use futures_util::future::try_join_all;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::{BloomFilterPosition, EnabledStatistics, WriterProperties};
use parquet::file::statistics::Statistics;
use platbook_delta::action::Add;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use crate::error::WarehouseError;
use crate::file::Encoded;
use crate::market::settled::{self, LAST_DAY, Recall, Recalled};
use crate::scan::{self, OpenFile, ZipRange};
use crate::table::Table;

/// The share of the absent IDs that a row group's Bloom filter lets pass.
const FALSE_POSITIVES: f64 = 0.001;
/// The number of row groups that are read concurrently.
const READS_MAX: usize = 16;

/// Encodes records, which are sorted by ZIP and not empty, in row groups of `group_rows`.
pub(super) fn encode(rows: &RecordBatch, group_rows: usize) -> Result<Encoded, WarehouseError> {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_max_row_group_row_count(Some(group_rows))
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true)
        .set_bloom_filter_position(BloomFilterPosition::End)
        .set_column_bloom_filter_fpp("id".into(), FALSE_POSITIVES)
        .set_column_bloom_filter_max_ndv("id".into(), group_rows as u64);
    for name in ["zip", "id", LAST_DAY] {
        properties =
            properties.set_column_statistics_enabled(name.into(), EnabledStatistics::Chunk);
    }
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties.build()))?;
    writer.write(rows)?;
    let zips = rows["zip"].as_string::<i32>();
    let stats = json!({
        "numRecords": rows.num_rows(),
        "minValues": {"zip": zips.iter().flatten().min()},
        "maxValues": {"zip": zips.iter().flatten().max()},
    });
    Ok(Encoded { bytes: writer.into_inner()?.into(), stats: stats.to_string() })
}

/// Reads the settled state of one ZIP after the other, in ascending order.
pub(super) struct Reader<'a> {
    state: &'a Table,
    files: Vec<Source>,
}

struct Source {
    zips: ZipRange,
    add: Add,
    open: Option<OpenFile>,
    /// The row groups of the current ZIP that have been read. The next ZIP can share one.
    groups: BTreeMap<usize, Vec<RecordBatch>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(state: &'a Table, files: impl Iterator<Item = (ZipRange, Add)>) -> Self {
        let source = |(zips, add)| Source { zips, add, open: None, groups: BTreeMap::new() };
        Reader { state, files: files.map(source).collect() }
    }

    /// Runs `job` on a blocking thread, and performs the reads that it asks for.
    pub(super) async fn serve<T: Send + 'static>(
        mut self,
        job: impl FnOnce(&Recall<'_>) -> Result<T, WarehouseError> + Send + 'static,
    ) -> Result<T, WarehouseError> {
        let (requests, mut received) = mpsc::channel(1);
        let running = spawn_blocking(move || {
            job(&|zip, from| {
                let (reply, response) = oneshot::channel();
                let sent = requests.blocking_send((zip.to_string(), from, reply)).ok();
                // Nobody sees this error: the round has failed or been dropped.
                let abandoned =
                    || WarehouseError::Temporary(anyhow::anyhow!("the round has ended"));
                sent.and_then(|()| response.blocking_recv().ok()).ok_or_else(abandoned)
            })
        });
        while let Some((zip, from, reply)) = received.recv().await {
            // The job waits for the response unless it has panicked, which is reported below.
            let _ = reply.send(self.read(&zip, from).await?);
        }
        running.await?
    }

    async fn read(&mut self, zip: &str, from: i32) -> Result<Recalled, WarehouseError> {
        self.files.retain(|file| *file.zips.last >= *zip);
        let mut recalled = Recalled { records: Vec::new(), is_complete: true };
        for file in &mut self.files {
            if file.zips.contains(zip) {
                file.read(self.state, zip, from, &mut recalled).await?;
            }
        }
        Ok(recalled)
    }
}

impl Source {
    async fn read(
        &mut self,
        state: &Table,
        zip: &str,
        from: i32,
        recalled: &mut Recalled,
    ) -> Result<(), WarehouseError> {
        let open = match &mut self.open {
            Some(open) => open,
            empty => empty.insert(OpenFile::new(state, &self.add).await?),
        };
        let mut wanted = Vec::new();
        for (at, group) in open.groups().iter().enumerate() {
            if scan::bounds(group).is_some_and(|zips| !zips.contains(zip)) {
                self.groups.remove(&at);
            } else if last_day(group).is_some_and(|day| day < from) {
                recalled.is_complete = false;
            } else {
                wanted.push(at);
            }
        }
        let mut missing = wanted.clone();
        missing.retain(|at| !self.groups.contains_key(at));
        for groups in missing.chunks(READS_MAX) {
            let reads: Vec<_> = groups.iter().map(|at| open.read(*at, settled::schema())).collect();
            let batches = try_join_all(reads).await?;
            self.groups.extend(groups.iter().copied().zip(batches));
        }
        for rows in wanted.iter().flat_map(|at| &self.groups[at]) {
            let own = scan::filter_zips(rows, |other| other == zip)?;
            let days = own[LAST_DAY].as_primitive::<Int32Type>();
            let recent =
                filter_record_batch(&own, &BooleanArray::from_unary(days, |at| at >= from))?;
            recalled.is_complete &= recent.num_rows() == own.num_rows();
            recalled.records.push(recent);
        }
        Ok(())
    }
}

/// Returns the latest last day in a row group.
fn last_day(group: &RowGroupMetaData) -> Option<i32> {
    let Statistics::Int32(days) = scan::column(group, LAST_DAY)?.statistics()? else { return None };
    days.max_opt().copied()
}
