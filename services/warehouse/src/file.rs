//! Writes Parquet data files and collects the statistics that let readers skip them.

use std::collections::BTreeMap;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use jiff::Timestamp;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::changes::{BODY, EFFECTIVE_AT, ORIGIN};
use crate::error::WarehouseError;
use crate::history::{VALID_FROM, VALID_TO};

/// Rows per row group, the unit that readers can skip.
pub(crate) const GROUP_ROWS: usize = 16_384;
/// The compressed size of a row group. A merge holds one of each input in memory.
const GROUP_BYTES: usize = 8 << 20;

/// The trade-off between CPU time and file size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// For files that will soon be merged or rebuilt.
    Fast,
    /// For files that will be kept.
    High,
}

impl Effort {
    /// Returns the zstd level.
    fn level(self) -> i32 {
        match self {
            Effort::Fast => 1,
            Effort::High => 9,
        }
    }
}

/// An encoded file in memory.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// The row count and column bounds for the Delta log, as JSON.
    pub(crate) stats: String,
}

/// A file's statistics in the Delta log. The maps are by column.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Statistics {
    #[serde(skip_serializing_if = "Option::is_none")]
    num_records: Option<usize>,
    min_values: BTreeMap<String, Value>,
    max_values: BTreeMap<String, Value>,
    /// Trino and Spark ignore the bounds of a column that has no count.
    pub(crate) null_count: BTreeMap<String, Value>,
    /// The fields of other writers.
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl Statistics {
    pub(crate) fn has_bound(&self, column: &str) -> bool {
        self.min_values.contains_key(column) || self.max_values.contains_key(column)
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("maps with string keys serialize")
    }
}

/// Encodes one file. Rows should be sorted by `zip` so that queries can skip row groups.
pub(crate) struct FileWriter {
    writer: ArrowWriter<Vec<u8>>,
    /// The timestamp columns whose minimum and maximum are recorded, in that order.
    times: (&'static str, &'static str),
    rows: usize,
    zips: Option<(String, String)>,
    bounds: (i64, i64),
    /// The number of nulls in each column that can have a bound.
    nulls: BTreeMap<&'static str, usize>,
}

impl FileWriter {
    pub(crate) fn new(
        schema: SchemaRef,
        least: &'static str,
        greatest: &'static str,
        effort: Effort,
    ) -> Result<FileWriter, WarehouseError> {
        let [id, body] = ["id", BODY].map(ColumnPath::from);
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(effort.level())?))
            .set_max_row_group_row_count(Some(GROUP_ROWS))
            .set_max_row_group_bytes(Some(GROUP_BYTES))
            .set_column_bloom_filter_enabled(id.clone(), true)
            .set_column_bloom_filter_max_ndv(id.clone(), GROUP_ROWS as u64)
            .set_column_dictionary_enabled(id, false)
            // These values are nearly unique, so a dictionary would only cost time.
            .set_column_dictionary_enabled("revision".into(), false)
            .set_column_dictionary_enabled("digest".into(), false)
            .set_column_dictionary_enabled("latitude".into(), false)
            .set_column_dictionary_enabled("longitude".into(), false)
            .set_column_dictionary_enabled("unparsed_address".into(), false)
            .set_column_dictionary_enabled("state".into(), false)
            .set_column_dictionary_enabled(ORIGIN.into(), false)
            .set_column_statistics_enabled(ORIGIN.into(), EnabledStatistics::None)
            .set_column_dictionary_enabled(body.clone(), false)
            .set_column_statistics_enabled(body, EnabledStatistics::None);
        if effort == Effort::Fast {
            // The other columns do not correlate with the row order, so their bounds prune little.
            properties = properties.set_statistics_enabled(EnabledStatistics::None);
            for name in ["zip", "id", "day", "latitude", "longitude", EFFECTIVE_AT, least, greatest]
            {
                properties =
                    properties.set_column_statistics_enabled(name.into(), EnabledStatistics::Page);
            }
        }
        let writer = ArrowWriter::try_new(Vec::new(), schema, Some(properties.build()))?;
        let bounds = (i64::MAX, i64::MIN);
        let nulls = ["zip", least, greatest].map(|name| (name, 0)).into();
        Ok(FileWriter { writer, times: (least, greatest), rows: 0, zips: None, bounds, nulls })
    }

    pub(crate) fn write(&mut self, rows: &RecordBatch) -> Result<(), WarehouseError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        // Other writers can reorder rows, so the first and last rows are not always the bounds.
        if let Some(zips) = rows.column_by_name("zip").map(|zips| zips.as_string::<i32>())
            && let Some(min) = zips.iter().flatten().min()
            && let Some(max) = zips.iter().flatten().max()
        {
            self.zips = Some(match self.zips.take() {
                Some((first, last)) => (first.min(min.to_string()), last.max(max.to_string())),
                None => (min.to_string(), max.to_string()),
            });
        }
        let times = |name| {
            let column = rows.column_by_name(name)?;
            Some(column.as_primitive::<TimestampMicrosecondType>().iter().flatten())
        };
        let least = times(self.times.0).and_then(Iterator::min).unwrap_or(i64::MAX);
        let greatest = times(self.times.1).and_then(Iterator::max).unwrap_or(i64::MIN);
        self.bounds = (self.bounds.0.min(least), self.bounds.1.max(greatest));
        for (name, nulls) in &mut self.nulls {
            *nulls += rows.column_by_name(name).map_or(0, |column| column.null_count());
        }
        self.rows += rows.num_rows();
        Ok(self.writer.write(rows)?)
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the estimated size of the file so far.
    pub(crate) fn bytes(&self) -> usize {
        self.writer.bytes_written() + self.writer.in_progress_size()
    }

    pub(crate) fn finish(self) -> Result<Encoded, WarehouseError> {
        let FileWriter { writer, times, rows, zips, bounds, nulls } = self;
        let mut stats = Statistics { num_records: Some(rows), ..Statistics::default() };
        let instants = format_time(bounds.0).zip(format_time(bounds.1));
        for (names, values) in [(("zip", "zip"), zips), (times, instants)] {
            let Some((least, greatest)) = values else { continue };
            stats.min_values.insert(names.0.to_string(), least.into());
            stats.max_values.insert(names.1.to_string(), greatest.into());
            for name in [names.0, names.1] {
                stats.null_count.insert(name.to_string(), nulls[name].into());
            }
        }
        Ok(Encoded { bytes: writer.into_inner()?.into(), stats: stats.to_json() })
    }
}

/// Encodes the rows of a derived table.
pub(crate) fn encode_batch(rows: &RecordBatch) -> Result<Encoded, WarehouseError> {
    let mut writer = FileWriter::new(rows.schema(), VALID_FROM, VALID_TO, Effort::Fast)?;
    writer.write(rows)?;
    writer.finish()
}

/// Formats a timestamp in microseconds for the Delta log.
fn format_time(time: i64) -> Option<String> {
    let time = Timestamp::from_microsecond(time).ok()?;
    Some(time.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::{BatchBuilder, Column, Kind, Value};

    #[test]
    fn every_column_with_a_bound_has_its_number_of_nulls() {
        let columns = [("zip", Kind::Text), (VALID_FROM, Kind::Time), (VALID_TO, Kind::Time)];
        let columns = columns.into_iter().map(|(name, kind)| Column::new(name, kind));
        let mut rows = BatchBuilder::new(columns, 2);
        rows.extend([Value::Text("98103"), Value::Time(1), Value::Time(2)]);
        rows.extend([Value::Text("98104"), Value::Time(3), Value::Null]);
        let expected = concat!(
            r#"{"numRecords":2,"#,
            r#""minValues":{"valid_from":"1970-01-01T00:00:00.001Z","zip":"98103"},"#,
            r#""maxValues":{"valid_to":"1970-01-01T00:00:00.002Z","zip":"98104"},"#,
            r#""nullCount":{"valid_from":0,"valid_to":1,"zip":0}}"#,
        );
        assert_eq!(encode_batch(&rows.finish().unwrap()).unwrap().stats, expected);
    }
}
