//! Finds the [gaps](crate::gaps) that a query covers.
//!
//! Each scan of a table tests its filters against the bounds that a gap's missing rows would have,
//! as it does with those of a file. A filter that cannot be tested in this way rules out no gap.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex};

use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::{Column, ScalarValue};
use datafusion::physical_optimizer::pruning::PruningPredicate;
use platbook_protocol::TimeMs;
use platbook_warehouse::gaps::Gap;
use platbook_warehouse::month::Month;

use crate::prune::MONTH;

/// The gaps of the tables, and those of them that the scans of one query have covered.
#[derive(Debug)]
pub(crate) struct Coverage {
    gaps: Vec<Gap>,
    covered: Mutex<BTreeSet<usize>>,
}

/// The times about which a scan answers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reach {
    /// Those that its filters accept.
    Filtered,
    /// One time, although the scan reads the rows that led to it.
    At(TimeMs),
    /// None, because it only adds columns to the rows of another scan.
    Nothing,
}

impl Coverage {
    pub(crate) fn new(gaps: Vec<Gap>) -> Arc<Coverage> {
        Arc::new(Coverage { gaps, covered: Mutex::default() })
    }

    /// Notes a scan whose filters accept only `zips` and the rows for which `predicate` holds.
    pub(crate) fn note(
        &self,
        reach: Reach,
        zips: Option<&[String]>,
        predicate: Option<&PruningPredicate>,
    ) {
        let is_covered = |gap: &Gap| match reach {
            Reach::Filtered => predicate.is_none_or(|predicate| {
                let rows = MissingRows { gap, schema: predicate.schema() };
                predicate.prune(&rows).ok().is_none_or(|may_match| may_match[0])
            }),
            Reach::At(time) => gap.from < Some(time) && gap.until.is_none_or(|until| time < until),
            Reach::Nothing => false,
        };
        let has_zip = |gap: &Gap| zips.is_none_or(|zips| zips.iter().any(|zip| gap.has_zip(zip)));
        let found = self.gaps.iter().enumerate().filter(|(_, gap)| has_zip(gap) && is_covered(gap));
        self.covered.lock().expect("no holder panics").extend(found.map(|(index, _)| index));
    }

    /// Returns the warning about the covered gaps. Scans are noted when the query starts.
    pub(crate) fn warning(&self) -> Option<String> {
        let covered = self.covered.lock().expect("no holder panics");
        let mut gaps = covered.iter().map(|index| &self.gaps[*index]);
        let mut hull = gaps.next()?.clone();
        for gap in gaps {
            hull.from = hull.from.min(gap.from);
            hull.until = hull.until.zip(gap.until).map(|(one, other)| one.max(other));
        }
        let gaps =
            if covered.len() == 1 { "a gap".into() } else { format!("{} gaps", covered.len()) };
        Some(format!(
            "this query covers {gaps} in the history {}, so versions and events may be missing, \
             and the inventory may be wrong; see the table warehouse_gaps",
            hull.period()
        ))
    }
}

/// The bounds of the rows that a gap can have made wrong or left out.
struct MissingRows<'a> {
    gap: &'a Gap,
    schema: &'a Schema,
}

impl MissingRows<'_> {
    /// Returns the lower bound of a column for the `side` 0, and the upper one for 1.
    fn bound(&self, column: &Column, side: usize) -> Option<ArrayRef> {
        let time = [self.gap.from, self.gap.until][side]?;
        let day = self.gap.days[side]?;
        let value = match (column.name.as_str(), side) {
            // The market tables are partitioned by local days.
            (MONTH, _) if self.schema.index_of("day").is_ok() => {
                Month::of(day.start()).to_string().into()
            }
            (MONTH, _) => Month::of(time).to_string().into(),
            ("day", _) => ScalarValue::Date32(Some(day.0)),
            // An interval that overlaps the gap can begin before it and end after it.
            ("changed_at" | "effective_at", _)
            | ("valid_to", 0)
            | ("valid_from" | "version_from", 1) => {
                ScalarValue::TimestampMillisecond(Some(time.0.cast_signed()), Some("UTC".into()))
            }
            _ => return None,
        };
        let kind = self.schema.field_with_name(&column.name).ok()?.data_type();
        value.cast_to(kind).ok()?.to_array().ok()
    }
}

impl PruningStatistics for MissingRows<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        self.bound(column, 0)
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.bound(column, 1)
    }

    fn num_containers(&self) -> usize {
        1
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
