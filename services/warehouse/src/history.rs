//! Computes `listing_history`, the validity interval of each version of a listing.
//!
//! Intervals are cut at month boundaries, so a point-in-time query reads only one partition.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{
    Array, ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray, UInt32Array,
    new_null_array,
};
use arrow_schema::{ArrowError, Field, SchemaRef};
use arrow_select::concat::concat_batches;
use arrow_select::take::take;
use platbook_protocol::TimeMs;

use crate::changes::{CHANGED_AT, REASON, Reason};
use crate::column::{Column, Kind, arrow_schema};
use crate::listing;
use crate::month::Month;

/// The name of the table and of its directory.
pub const TABLE: &str = "listing_history";
pub(crate) const VALID_FROM: &str = "valid_from";
pub(crate) const VALID_TO: &str = "valid_to";

/// The end of an open interval, in the year 9999.
pub(crate) const OPEN_END: TimeMs = TimeMs(253_370_764_800_000);

/// Returns the end of the intervals that are open at the end of a month.
pub(crate) fn end_of(month: Month, present: Month) -> TimeMs {
    if month == present { OPEN_END } else { month.next().start() }
}

const DAY_US: i64 = 24 * 60 * 60 * 1_000_000;

/// The columns that precede the listing's fields.
pub(crate) const HEAD: [Column; 8] = [
    Column::new("zip", Kind::Text),
    Column::new("id", Kind::Text),
    Column::new("revision", Kind::Long),
    Column::new(REASON, Kind::Text),
    Column::new(VALID_FROM, Kind::Time),
    Column::new(VALID_TO, Kind::Time),
    Column::new("version_from", Kind::Time),
    Column::new("listed_at", Kind::Time),
];

/// Returns all columns except the partition column.
pub fn columns() -> impl Iterator<Item = Column> {
    HEAD.into_iter().chain(listing::columns())
}

/// The common schema of changes and of open intervals that are carried over.
const STEP: [Column; 8] = [
    Column::new("zip", Kind::Text),
    Column::new("id", Kind::Text),
    Column::new("revision", Kind::Long),
    Column::new(CHANGED_AT, Kind::Time),
    Column::new("op", Kind::Text),
    Column::new(REASON, Kind::Text),
    Column::new("version_from", Kind::Time),
    Column::new("listed_at", Kind::Time),
];

/// Returns the columns of `listing_changes` from which the history is derived.
pub fn columns_of_changes() -> impl Iterator<Item = Column> {
    STEP[..6].iter().copied().chain(listing::columns())
}

/// A change of one listing, or an open interval that is carried over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    row: u32,
    revision: i64,
    /// Microseconds since 1970, like all times in this module.
    at: i64,
    is_live: bool,
    version_from: Option<i64>,
    /// The MLS provider's listing date, or the one carried over.
    listed_at: Option<i64>,
}

/// The period in which a version was current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Interval {
    row: u32,
    revision: i64,
    from: i64,
    to: i64,
    version_from: i64,
    listed_at: i64,
}

/// Appends the intervals of one listing in one ZIP, given its steps in order. `start` and `last`
/// are the first and last instants of the month. An interval that is still open ends at `i64::MAX`.
fn intervals(steps: &[Step], start: i64, last: i64, result: &mut Vec<Interval>) {
    let mut open: Option<Interval> = None;
    let mut close = |open: Option<Interval>, to: i64| {
        result.extend(open.map(|open| Interval { to, ..open }).filter(|open| open.from < to));
    };
    for step in steps {
        // A snapshot has repeated the current version.
        if step.is_live && open.is_some_and(|open| open.revision == step.revision) {
            continue;
        }
        // Clocks can move backwards, and a snapshot row can predate the month.
        let at = step.at.clamp(open.map_or(start, |open| open.from), last);
        close(open, at);
        let listed_at = step.listed_at.or(open.map(|open| open.listed_at)).unwrap_or(at);
        open = step.is_live.then(|| Interval {
            row: step.row,
            revision: step.revision,
            from: at,
            to: i64::MAX,
            version_from: step.version_from.unwrap_or(at),
            listed_at,
        });
    }
    close(open, i64::MAX);
}

/// The intervals of one month, each sorted by ZIP and id.
pub(crate) struct Folded {
    /// The intervals that a change has ended.
    pub(crate) closed: RecordBatch,
    /// The intervals that last until the end of the month.
    pub(crate) open: RecordBatch,
}

/// The order in which the changes of a listing are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sequence {
    ByRevision,
    AsGiven,
}

/// Applies `changes` of one month to the `open` intervals, which come from this month or the
/// previous one. The intervals that remain open are given the end `until`.
pub(crate) fn fold(
    changes: &[RecordBatch],
    sequence: Sequence,
    open: &[RecordBatch],
    month: Month,
    until: TimeMs,
) -> Result<Folded, ArrowError> {
    let micros = |time: TimeMs| time.0 as i64 * 1_000;
    let schema = arrow_schema(STEP.into_iter().chain(listing::columns()));
    let changes = changes.iter().map(|rows| of_changes(&schema, rows));
    let carried = open.iter().map(|rows| of_history(&schema, rows));
    let rows = changes.chain(carried).collect::<Result<Vec<RecordBatch>, ArrowError>>()?;
    let rows = concat_batches(&schema, &rows)?;
    let all =
        all_intervals(&rows, sequence, micros(month.start()), micros(month.next().start()) - 1_000);
    let (mut open, closed): (Vec<Interval>, Vec<Interval>) =
        all.into_iter().partition(|interval| interval.to == i64::MAX);
    open.iter_mut().for_each(|interval| interval.to = micros(until));
    Ok(Folded { closed: to_batch(&rows, &closed)?, open: to_batch(&rows, &open)? })
}

fn to_batch(rows: &RecordBatch, result: &[Interval]) -> Result<RecordBatch, ArrowError> {
    let indices = UInt32Array::from_iter_values(result.iter().map(|interval| interval.row));
    let times = |of: fn(&Interval) -> i64| -> Result<ArrayRef, ArrowError> {
        let times = TimestampMicrosecondArray::from_iter_values(result.iter().map(of));
        Ok(Arc::new(times.with_data_type(Kind::Time.arrow())))
    };
    let columns = columns().map(|column| match column.name {
        VALID_FROM => times(|interval| interval.from),
        VALID_TO => times(|interval| interval.to),
        "version_from" => times(|interval| interval.version_from),
        "listed_at" => times(|interval| interval.listed_at),
        name => {
            take(rows.column_by_name(name).expect("the step schema has the column"), &indices, None)
        }
    });
    let columns = columns.collect::<Result<Vec<ArrayRef>, ArrowError>>()?;
    RecordBatch::try_new(arrow_schema(self::columns()), columns)
}

fn all_intervals(rows: &RecordBatch, sequence: Sequence, start: i64, last: i64) -> Vec<Interval> {
    let column = |name| rows.column_by_name(name).expect("the step schema has the column");
    let zips = column("zip").as_string::<i32>();
    let ids = column("id").as_string::<i32>();
    let ops = column("op").as_string::<i32>();
    let revisions = column("revision").as_primitive::<Int64Type>();
    let time = |name| {
        let times = column(name).as_primitive::<TimestampMicrosecondType>();
        move |row: usize| times.is_valid(row).then(|| times.value(row))
    };
    let day = |name| {
        let days = column(name).as_primitive::<Date32Type>();
        move |row: usize| days.is_valid(row).then(|| i64::from(days.value(row)) * DAY_US)
    };
    let changed_at = time(CHANGED_AT);
    let version_from = time("version_from");
    let listed_at = time("listed_at");
    let listed_on = day("listed_on");
    let step = |row: &u32| {
        let at = *row as usize;
        Step {
            row: *row,
            revision: revisions.value(at),
            at: changed_at(at).unwrap_or(start),
            is_live: ops.value(at) == "upsert",
            version_from: version_from(at),
            listed_at: listed_on(at).or_else(|| listed_at(at)),
        }
    };
    let listing = |row: &u32| (zips.value(*row as usize), ids.value(*row as usize));
    // Order carried-over versions first, then imports, then rows from the store. Revisions alone
    // are not enough, because an import can be newer than a listing's last change.
    let reasons = column(REASON).as_string::<i32>();
    let source = |row: u32| match version_from(row as usize) {
        Some(_) => 0,
        None if reasons.value(row as usize) == Reason::Import.name() => 1,
        None => 2,
    };
    let mut order: Vec<u32> = (0..rows.num_rows() as u32).collect();
    // Each file is already sorted, and the stable sort merges such runs in linear time.
    order.sort_by_key(|row| {
        if sequence == Sequence::AsGiven {
            return (listing(row), version_from(*row as usize).map_or(1, |_| 0), 0, false);
        }
        let is_repeated = reasons.value(*row as usize) != Reason::Feed.name();
        (listing(row), source(*row), revisions.value(*row as usize), is_repeated)
    });
    let mut result = Vec::with_capacity(order.len());
    let mut steps = Vec::new();
    for rows in order.chunk_by(|one, next| listing(one) == listing(next)) {
        steps.clear();
        steps.extend(rows.iter().map(step));
        intervals(&steps, start, last, &mut result);
    }
    result
}

fn of_changes(schema: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let column = |field: &Arc<Field>| match rows.column_by_name(field.name()) {
        Some(column) => column.clone(),
        None => new_null_array(field.data_type(), rows.num_rows()),
    };
    RecordBatch::try_new(schema.clone(), schema.fields().iter().map(column).collect())
}

/// Converts open intervals to the steps that began them.
fn of_history(schema: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let column = |field: &Arc<Field>| -> ArrayRef {
        match field.name().as_str() {
            CHANGED_AT => rows[VALID_FROM].clone(),
            "op" => Arc::new(StringArray::from(vec!["upsert"; rows.num_rows()])),
            name => rows[name].clone(),
        }
    };
    RecordBatch::try_new(schema.clone(), schema.fields().iter().map(column).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Folds steps given as revision, time and whether the listing exists.
    fn folded(steps: &[(i64, i64, bool)]) -> Vec<(i64, i64, i64)> {
        let step = |(row, (revision, at, is_live)): (usize, &(i64, i64, bool))| Step {
            row: row as u32,
            revision: *revision,
            at: *at,
            is_live: *is_live,
            version_from: None,
            listed_at: None,
        };
        let steps: Vec<Step> = steps.iter().enumerate().map(step).collect();
        let mut result = Vec::new();
        intervals(&steps, 100, 200, &mut result);
        assert!(result.iter().all(|interval| interval.listed_at <= interval.from));
        result
            .iter()
            .map(|interval| (interval.revision, interval.from, interval.to.min(200)))
            .collect()
    }

    #[test]
    fn a_version_is_current_until_the_next_one() {
        let steps = [(1, 110, true), (2, 120, true), (3, 130, false), (4, 150, true)];
        assert_eq!(folded(&steps), [(1, 110, 120), (2, 120, 130), (4, 150, 200)]);
    }

    #[test]
    fn earlier_versions_are_clamped_to_the_start_of_the_month() {
        assert_eq!(folded(&[(1, 7, true), (2, 8, false)]), []);
        assert_eq!(folded(&[(1, 7, true), (2, 180, true)]), [(1, 100, 180), (2, 180, 200)]);
    }

    #[test]
    fn intervals_never_overlap_when_the_clock_moves_backwards() {
        let steps = [(1, 150, true), (2, 120, true), (2, 120, true), (3, 160, false)];
        assert_eq!(folded(&steps), [(2, 150, 160)]);
    }
}
