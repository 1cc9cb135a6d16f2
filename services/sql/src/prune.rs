//! Selects the files that a filter can match, from the statistics in the Delta log.
//!
//! A file is skipped only if its bounds prove that no row matches. Missing, malformed or
//! contradictory statistics are unknown and keep the file.

use std::collections::HashSet;

use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::{Column, ScalarValue};
use datafusion::error::Result;
use datafusion::physical_optimizer::pruning::PruningPredicate;
use platbook_delta::action::Add;
use platbook_parser::model::Date;
use platbook_warehouse::month::Month;
use serde_json::Value;

/// The partition column of all tables.
pub(crate) const MONTH: &str = "month";
/// The date by which the market tables are partitioned.
const DAY: &str = "day";
/// The number of files whose parsed statistics are in memory at a time.
const CHUNK_FILES: usize = 1_024;
/// Other Delta writers truncate strings to this length, so such a maximum can be too low.
const TRUNCATED_BYTES: usize = 32;

/// A data file and its partition.
pub(crate) type DataFile<'a> = (Option<Month>, &'a Add);

/// Returns the files that may contain rows for which the predicate holds.
pub(crate) fn matching<'a>(
    files: &[DataFile<'a>],
    predicate: &PruningPredicate,
) -> Result<Vec<DataFile<'a>>> {
    let mut kept = Vec::new();
    for files in files.chunks(CHUNK_FILES) {
        let parse = |(month, file): &DataFile<'_>| {
            let stats = serde_json::from_str(file.stats.as_deref().unwrap_or_default());
            (*month, stats.unwrap_or_default())
        };
        let chunk = Chunk { schema: predicate.schema(), files: files.iter().map(parse).collect() };
        let may_match = predicate.prune(&chunk)?;
        kept.extend(files.iter().zip(may_match).filter_map(|(file, keep)| keep.then_some(file)));
    }
    Ok(kept)
}

/// The inclusive bounds of a column in one file. `None` is unknown.
#[derive(Debug, Default, PartialEq)]
struct Bounds {
    min: Option<ScalarValue>,
    max: Option<ScalarValue>,
}

impl Bounds {
    fn of(column: &str, kind: &DataType, month: Option<Month>, stats: &Value) -> Bounds {
        match (column, month) {
            (MONTH, Some(month)) => {
                let value = Some(ScalarValue::from(month.to_string()));
                Bounds { min: value.clone(), max: value }
            }
            (DAY, Some(month)) => {
                let first = Date::of(month.start()).0;
                let last = Date::of(month.next().start()).0 - 1;
                // January 1970 also holds all earlier dates.
                let min = (first > 0).then_some(ScalarValue::Date32(Some(first)));
                Bounds { min, max: (last > first).then_some(ScalarValue::Date32(Some(last))) }
            }
            _ => {
                let min = parse(&stats["minValues"][column], kind);
                let max = parse(&stats["maxValues"][column], kind).and_then(undo_truncation);
                if max.is_some() && min > max { Bounds::default() } else { Bounds { min, max } }
            }
        }
    }
}

/// Converts a bound to the column's type. Floating-point bounds are unusable: they can omit NaN.
fn parse(value: &Value, kind: &DataType) -> Option<ScalarValue> {
    match kind {
        DataType::Int64 => value.as_i64().map(ScalarValue::from),
        DataType::Utf8 | DataType::Date32 | DataType::Timestamp(..) => {
            ScalarValue::from(value.as_str()?).cast_to(kind).ok()
        }
        _ => None,
    }
}

/// Widens a maximum that its writer may have truncated. Timestamps lose their microseconds.
fn undo_truncation(max: ScalarValue) -> Option<ScalarValue> {
    match max {
        ScalarValue::TimestampMicrosecond(time, zone) => {
            Some(ScalarValue::TimestampMicrosecond(Some(time?.checked_add(999)?), zone))
        }
        ScalarValue::Utf8(Some(text)) if text.len() >= TRUNCATED_BYTES => None,
        other => Some(other),
    }
}

/// The month and the parsed statistics of some files.
struct Chunk<'a> {
    schema: &'a Schema,
    files: Vec<(Option<Month>, Value)>,
}

impl Chunk<'_> {
    fn values(&self, column: &Column, side: fn(Bounds) -> Option<ScalarValue>) -> Option<ArrayRef> {
        let kind = self.schema.field_with_name(&column.name).ok()?.data_type();
        let unknown = ScalarValue::try_from(kind).ok()?;
        let values = self.files.iter().map(|(month, stats)| {
            side(Bounds::of(&column.name, kind, *month, stats)).unwrap_or_else(|| unknown.clone())
        });
        ScalarValue::iter_to_array(values).ok()
    }
}

impl PruningStatistics for Chunk<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        self.values(column, |bounds| bounds.min)
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.values(column, |bounds| bounds.max)
    }

    fn num_containers(&self) -> usize {
        self.files.len()
    }

    fn null_counts(&self, _: &Column) -> Option<ArrayRef> {
        None
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        None
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}
