//! Reads data files with column projection and ZIP pruning.
//!
//! Another engine may have rewritten a file with different physical types, so every batch is
//! converted to the warehouse's own schema.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use arrow_select::filter::filter_record_batch;
use futures_util::{Stream, TryStreamExt};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowPredicateFn, ArrowReaderMetadata, ArrowReaderOptions, RowFilter,
};
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use parquet::basic::Type;
use parquet::bloom_filter::Sbbf;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use platbook_delta::action::Add;
use platbook_delta::reader::FileReader;

use crate::column::{Column, Kind, arrow_schema};
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::table::Table;
use crate::{changes, ranges};

/// Rows per batch for scans that omit listing bodies.
pub(crate) const ROWS: usize = 8_192;
/// The decompressed size that a batch should not exceed.
const BATCH_BYTES: i64 = 16 << 20;

const MICROS: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// An inclusive range of ZIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZipRange {
    pub(crate) first: String,
    pub(crate) last: String,
}

impl ZipRange {
    /// Returns the smallest range that contains the sorted `zips`.
    pub(crate) fn around<'a>(
        mut zips: impl DoubleEndedIterator<Item = &'a str>,
    ) -> Option<ZipRange> {
        let first = zips.next()?;
        let last = zips.next_back().unwrap_or(first);
        Some(ZipRange { first: first.to_string(), last: last.to_string() })
    }

    /// Returns the bounds in a file's statistics.
    pub(crate) fn of_file(file: &Add) -> Option<ZipRange> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Stats {
            min_values: Bound,
            max_values: Bound,
        }
        #[derive(serde::Deserialize)]
        struct Bound {
            zip: String,
        }
        let stats: Stats = serde_json::from_str(file.stats.as_deref()?).ok()?;
        Some(ZipRange { first: stats.min_values.zip, last: stats.max_values.zip })
    }

    /// Returns whether a file can have rows in this range. Only the statistics of clustered files
    /// are used: they are narrow, and no other engine or earlier release has written them.
    pub(crate) fn may_be_in(&self, file: &Add) -> bool {
        let bounds = ranges::is_clustered(&file.path).then(|| ZipRange::of_file(file)).flatten();
        bounds.is_none_or(|zips| self.overlaps(zips.first.as_bytes(), zips.last.as_bytes()))
    }

    /// Returns whether this range overlaps the given bounds.
    pub(crate) fn overlaps(&self, least: &[u8], greatest: &[u8]) -> bool {
        least <= self.last.as_bytes() && greatest >= self.first.as_bytes()
    }

    pub(crate) fn contains(&self, zip: &str) -> bool {
        *self.first <= *zip && *zip <= *self.last
    }
}

/// Keeps the rows whose ZIP satisfies `keep`.
pub(crate) fn filter_zips(
    rows: &RecordBatch,
    keep: impl Fn(&str) -> bool,
) -> Result<RecordBatch, ArrowError> {
    let zips = rows["zip"].as_string::<i32>().iter();
    let mask: BooleanArray = zips.map(|zip| Some(keep(zip.unwrap_or_default()))).collect();
    filter_record_batch(rows, &mask)
}

/// Streams the given columns of a file. Columns that the file lacks are null.
///
/// `zips` skips row groups outside the range, but does not filter individual rows. Batches of
/// large rows have fewer than `batch_size`.
pub(crate) async fn rows(
    table: &Table,
    file: &Add,
    columns: &[Column],
    zips: Option<&ZipRange>,
    batch_size: usize,
) -> Result<impl Stream<Item = Result<RecordBatch, WarehouseError>> + use<>, WarehouseError> {
    rows_as(table, file, arrow_schema(columns.iter().copied()), zips, batch_size).await
}

/// Like [`rows`], with the columns given as an Arrow schema.
pub(crate) async fn rows_as(
    table: &Table,
    file: &Add,
    schema: SchemaRef,
    zips: Option<&ZipRange>,
    batch_size: usize,
) -> Result<impl Stream<Item = Result<RecordBatch, WarehouseError>> + use<>, WarehouseError> {
    let mut builder = OpenFile::new(table, file).await?.builder();
    let names = schema.fields().iter().map(|field| field.name().as_str());
    let mask = ProjectionMask::columns(builder.parquet_schema(), names);
    if let Some(zips) = zips {
        let groups = builder.metadata().row_groups();
        let wanted = (0..groups.len()).filter(|at| may_contain(&groups[*at], zips)).collect();
        builder = builder.with_row_groups(wanted);
    }
    let groups = builder.metadata().row_groups().iter();
    let batch_size = groups.map(|group| rows_per_batch(group, &mask)).fold(batch_size, usize::min);
    let stream = builder.with_batch_size(batch_size).with_projection(mask).build()?;
    Ok(stream.err_into().and_then(move |rows| {
        std::future::ready(conform(&schema, &rows).map_err(WarehouseError::from))
    }))
}

/// A file whose footer has been read.
#[derive(Clone)]
pub(crate) struct OpenFile {
    reader: FileReader,
    metadata: ArrowReaderMetadata,
}

impl OpenFile {
    pub(crate) async fn new(table: &Table, file: &Add) -> Result<OpenFile, WarehouseError> {
        let mut reader = FileReader {
            storage: table.storage().clone(),
            path: table.path_of(file),
            size: u64::try_from(file.size).unwrap_or(0),
        };
        let metadata = load_metadata(&mut reader).await?;
        Ok(OpenFile { reader, metadata })
    }

    pub(crate) fn groups(&self) -> &[RowGroupMetaData] {
        self.metadata.metadata().row_groups()
    }

    pub(crate) fn builder(&self) -> ParquetRecordBatchStreamBuilder<FileReader> {
        let OpenFile { reader, metadata } = self.clone();
        ParquetRecordBatchStreamBuilder::new_with_metadata(reader, metadata)
    }

    /// Reads one row group.
    pub(crate) async fn read(
        &self,
        group: usize,
        schema: SchemaRef,
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        let stream = self.builder().with_row_groups(vec![group]).with_batch_size(ROWS).build()?;
        let batches: Vec<RecordBatch> = stream.try_collect().await?;
        Ok(batches.iter().map(|rows| conform(&schema, rows)).collect::<Result<_, _>>()?)
    }

    /// Returns the row groups that can have one of the IDs given for them, judging by their Bloom
    /// filters. It fetches these together.
    pub(crate) async fn groups_with(
        &self,
        candidates: Vec<(usize, Vec<&str>)>,
    ) -> Result<Vec<usize>, WarehouseError> {
        let mut wanted = Vec::new();
        let mut filtered = Vec::new();
        let mut ranges = Vec::new();
        for (at, ids) in candidates {
            let group = &self.groups()[at];
            match column(group, "id").and_then(bloom_filter_range) {
                _ if ids.is_empty() => {}
                Some(range) => {
                    filtered.push((at, ids));
                    ranges.push(range);
                }
                None => wanted.push(at),
            }
        }
        if !ranges.is_empty() {
            let filters = self.reader.storage.get_ranges(&self.reader.path, &ranges).await?;
            for ((at, ids), bytes) in filtered.into_iter().zip(filters) {
                let filter = Sbbf::from_bytes(&bytes)?;
                wanted.extend(ids.iter().any(|id| filter.check(*id)).then_some(at));
            }
        }
        wanted.sort_unstable();
        Ok(wanted)
    }
}

/// Returns the IDs of the listings that are within a row group's bounds.
fn candidates<'a>(group: &RowGroupMetaData, keys: &'a Keys) -> Vec<&'a str> {
    let own = bounds(group);
    let zips = keys.zips_from(own.as_ref().map_or("", |own| &own.first));
    let zips = zips.take_while(|zip| own.as_ref().is_none_or(|own| own.contains(zip)));
    let limits = text_bounds(group, "id");
    let ids = zips.flat_map(|zip| keys.ids(zip));
    ids.filter(|id| limits.is_none_or(|[least, greatest]| (least..=greatest).contains(id)))
        .collect()
}

fn bloom_filter_range(column: &ColumnChunkMetaData) -> Option<Range<u64>> {
    let start = u64::try_from(column.bloom_filter_offset()?).ok()?;
    Some(start..start + u64::try_from(column.bloom_filter_length()?).ok()?)
}

/// Reads the rows of some listings. Of other rows in their row groups, only the keys are decoded.
pub(crate) async fn listings(
    table: &Table,
    file: &Add,
    schema: SchemaRef,
    keys: &Arc<Keys>,
) -> Result<Vec<RecordBatch>, WarehouseError> {
    let slots = ranges::of(&file.path);
    let is_wanted = |bounds: Option<ZipRange>| {
        let zips = keys.zips_from(bounds.as_ref().map_or("", |bounds| &bounds.first));
        zips.take_while(|zip| bounds.as_ref().is_none_or(|bounds| bounds.contains(zip)))
            .any(|zip| ranges::has_zip(slots, zip))
    };
    if !is_wanted(ranges::is_clustered(&file.path).then(|| ZipRange::of_file(file)).flatten()) {
        return Ok(Vec::new());
    }
    let open = OpenFile::new(table, file).await?;
    let mut groups: Vec<usize> = (0..open.groups().len()).collect();
    groups.retain(|at| is_wanted(bounds(&open.groups()[*at])));
    // The files of settled listings are searched mostly for listings that they do not have.
    if table.name() != changes::TABLE && ranges::is_clustered(&file.path) {
        let ids = groups.iter().map(|at| (*at, candidates(&open.groups()[*at], keys))).collect();
        groups = open.groups_with(ids).await?;
    }
    let builder = open.builder();
    let key_schema = arrow_schema(["zip", "id"].map(|name| Column::new(name, Kind::Text)));
    let key_columns = ProjectionMask::columns(builder.parquet_schema(), ["zip", "id"]);
    let keys = keys.clone();
    let filter =
        ArrowPredicateFn::new(
            key_columns,
            move |rows| Ok(keys.mask(&conform(&key_schema, &rows)?)),
        );
    let names = schema.fields().iter().map(|field| field.name().as_str());
    let columns = ProjectionMask::columns(builder.parquet_schema(), names);
    let builder = builder.with_row_groups(groups).with_projection(columns).with_batch_size(ROWS);
    let stream = builder.with_row_filter(RowFilter::new(vec![Box::new(filter)])).build()?;
    let batches: Vec<RecordBatch> = stream.try_collect().await?;
    Ok(batches.iter().map(|rows| conform(&schema, rows)).collect::<Result<_, _>>()?)
}

/// Returns how many of a group's rows fit into [`BATCH_BYTES`], judging by their mean size.
fn rows_per_batch(group: &RowGroupMetaData, mask: &ProjectionMask) -> usize {
    let columns = group.columns().iter().enumerate().filter(|(at, _)| mask.leaf_included(*at));
    let sizes = columns.map(|(_, column)| {
        // A dictionary stores a repeated value once, but a batch stores it in every row.
        column.unencoded_byte_array_data_bytes().unwrap_or(column.uncompressed_size())
    });
    let row_bytes = sizes.fold(0, i64::saturating_add) / group.num_rows().max(1);
    (BATCH_BYTES / row_bytes.max(1)).max(1) as usize
}

fn may_contain(group: &RowGroupMetaData, zips: &ZipRange) -> bool {
    bounds(group).is_none_or(|own| zips.overlaps(own.first.as_bytes(), own.last.as_bytes()))
}

pub(crate) fn column<'a>(
    group: &'a RowGroupMetaData,
    name: &str,
) -> Option<&'a ColumnChunkMetaData> {
    group.columns().iter().find(|column| column.column_path().parts() == [name])
}

fn text_bounds<'a>(group: &'a RowGroupMetaData, name: &str) -> Option<[&'a str; 2]> {
    let Statistics::ByteArray(values) = column(group, name)?.statistics()? else { return None };
    Some([values.min_opt()?.as_utf8().ok()?, values.max_opt()?.as_utf8().ok()?])
}

/// Returns the ZIPs that a row group can have.
pub(crate) fn bounds(group: &RowGroupMetaData) -> Option<ZipRange> {
    let [first, last] = text_bounds(group, "zip")?.map(str::to_string);
    Some(ZipRange { first, last })
}

/// Reads the footer, ignoring the Arrow schema that the file's writer may have embedded.
async fn load_metadata(reader: &mut FileReader) -> Result<ArrowReaderMetadata, WarehouseError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let metadata = ArrowReaderMetadata::load_async(reader, options).await?;
    // Spark writes INT96 timestamps. By default they are read as nanoseconds, which cannot
    // represent the year 9999 of an open interval.
    let columns = metadata.parquet_schema().columns().iter();
    let int96 = columns.filter(|column| column.physical_type() == Type::INT96);
    let int96: Vec<&str> = int96.map(|column| column.name()).collect();
    if int96.is_empty() {
        return Ok(metadata);
    }
    let fields = metadata.schema().fields().iter().map(|field| {
        let field = field.as_ref().clone();
        if int96.contains(&field.name().as_str()) { field.with_data_type(MICROS) } else { field }
    });
    let schema = Arc::new(Schema::new(fields.collect::<Vec<Field>>()));
    let options = ArrowReaderOptions::new().with_schema(schema);
    Ok(ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?)
}

/// Converts a batch to `schema`, adding missing columns as nulls and casting the others.
fn conform(schema: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    // A value that cannot be converted is an error rather than a null.
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let column = |field: &Arc<Field>| -> Result<ArrayRef, ArrowError> {
        let expected = field.data_type();
        match rows.column_by_name(field.name()) {
            None => Ok(new_null_array(expected, rows.num_rows())),
            Some(column) if column.data_type() == expected => Ok(column.clone()),
            // Delta timestamps are always UTC, whichever time zone the file declares.
            Some(column) if matches!(expected, DataType::Timestamp(..)) => {
                let times = cast_with_options(column, &MICROS, &strict)?;
                let times = times.as_primitive::<TimestampMicrosecondType>().clone();
                Ok(Arc::new(times.with_data_type(expected.clone())))
            }
            Some(column) => cast_with_options(column, expected, &strict),
        }
    };
    let columns = schema.fields().iter().map(column).collect::<Result<_, _>>()?;
    RecordBatch::try_new(schema.clone(), columns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::{Op, Reason, Row};
    use crate::fixtures;

    #[tokio::test]
    async fn batches_are_limited_by_their_decompressed_size() {
        let body = format!(r#"{{"Unknown":"{}"}}"#, "x".repeat(1_000_000));
        let large = |ms| Row {
            op: Op::Upsert(body.as_bytes()),
            ..fixtures::row("a", ms, Reason::Feed, None)
        };
        let mut table = fixtures::table().await;
        fixtures::append(&mut table, (1..=20).map(large).collect()).await;
        let (_, file) = table.files().next().unwrap();
        let columns: Vec<Column> = changes::columns().collect();
        let batches = rows(&table, file, &columns, None, ROWS).await.unwrap();
        let sizes: Vec<usize> = batches.map_ok(|rows| rows.num_rows()).try_collect().await.unwrap();
        assert_eq!(sizes, [16, 4]);
    }
}
