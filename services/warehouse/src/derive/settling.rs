//! Decides which listings are *settled*. This module performs no I/O.
//!
//! Most listings are old sales that never change again. Their state, index records and open
//! intervals are kept in separate files, which a round does not rewrite and seldom reads. Each such
//! row is either in a settled file or in an unsettled one, never in both. A listing that changes
//! after all is first taken out of its settled files, so the decisions here affect only the cost.

use std::collections::{HashMap, HashSet};

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use arrow_select::filter::filter_record_batch;
use platbook_listing::Status;

use super::catalog::sorted;
use super::partition::Rows;
use crate::column::{Column, Kind};
use crate::error::WarehouseError;
use crate::market::settled::{last_day, with_last_days};
use crate::market::state::records;
use crate::stored::key;

const STATUS: &str = "standard_status";
/// The columns of the open intervals that the decision needs.
pub(super) const COLUMNS: [Column; 4] = [
    Column::new("zip", Kind::Text),
    Column::new("id", Kind::Text),
    Column::new("revision", Kind::Long),
    Column::new(STATUS, Kind::Text),
];

/// The decision for one slice.
#[derive(Debug)]
pub(super) struct Settling {
    /// The listings that are likely to change again.
    live: HashSet<u128>,
    /// Whether the slice is rewritten in any case, so that even a small share settles.
    pub(super) is_sweep: bool,
    rows_min: usize,
}

/// Sorted rows, divided between the two kinds of file.
pub(super) struct Divided {
    pub(super) unsettled: RecordBatch,
    pub(super) settled: RecordBatch,
}

fn has_ended(status: Option<&str>) -> bool {
    use Status::{Canceled, Closed, Delete, Expired, Withdrawn};
    matches!(status.and_then(Status::parse), Some(Closed | Canceled | Delete | Expired | Withdrawn))
        || status == Some(platbook_listing::OFF_THE_MARKET)
}

/// Returns the key of each row's listing.
pub(super) fn keys(rows: &RecordBatch) -> impl Iterator<Item = u128> {
    let zips = rows["zip"].as_string::<i32>();
    let ids = rows["id"].as_string::<i32>();
    (0..rows.num_rows()).map(move |row| key(zips.value(row), ids.value(row)))
}

impl Settling {
    /// Judges each listing by its latest version among the `open` intervals and the new `rows`.
    /// Fewer than `rows_min` listings never settle, because each file has a fixed cost.
    pub(super) fn new(
        open: &[RecordBatch],
        rows: &Rows,
        is_sweep: bool,
        rows_min: usize,
    ) -> Settling {
        let mut latest: HashMap<u128, (i64, bool)> = HashMap::new();
        for batch in open.iter().chain(rows.values().flatten()) {
            let revisions = batch["revision"].as_primitive::<Int64Type>();
            let statuses = batch[STATUS].as_string::<i32>().iter();
            let ops = batch.column_by_name("op").map(|ops| ops.as_string::<i32>());
            for (row, (key, status)) in keys(batch).zip(statuses).enumerate() {
                let exists = ops.is_none_or(|ops| ops.value(row) == "upsert");
                let version = (revisions.value(row), exists && !has_ended(status));
                latest
                    .entry(key)
                    .and_modify(|known| *known = version.max(*known))
                    .or_insert(version);
            }
        }
        let live = latest.into_iter().filter(|(_, (_, is_live))| *is_live).map(|(key, _)| key);
        Settling { live: live.collect(), is_sweep, rows_min }
    }

    /// Returns whether the `ended` listings among `all` are worth new files. Between sweeps, they
    /// can add half to the cost of the others.
    fn is_due(&self, ended: usize, all: usize) -> bool {
        ended >= self.rows_min && (self.is_sweep || 2 * ended > all - ended)
    }

    fn divide(&self, rows: RecordBatch, ended: Vec<bool>) -> Result<Divided, ArrowError> {
        let ended = BooleanArray::from(ended);
        if !self.is_due(ended.true_count(), ended.len()) {
            return Ok(Divided { settled: rows.slice(0, 0), unsettled: rows });
        }
        Ok(Divided {
            unsettled: filter_record_batch(&rows, &BooleanArray::new(!ended.values(), None))?,
            settled: filter_record_batch(&rows, &ended)?,
        })
    }

    /// Divides the state of the listings. It comes first, because only the state shows which have
    /// ended too recently.
    pub(super) fn state(
        &mut self,
        state: RecordBatch,
        today: i32,
    ) -> Result<Divided, WarehouseError> {
        let batches = [state];
        // The record without an ID describes the ZIP.
        let is_ended =
            |(zip, id, _): (&str, &str, _)| !id.is_empty() && !self.live.contains(&key(zip, id));
        let mut ended: Vec<bool> = records(&batches).map(is_ended).collect();
        let mut days = Vec::new();
        if self.is_due(ended.iter().filter(|is_ended| **is_ended).count(), ended.len()) {
            for ((zip, id, value), is_ended) in records(&batches).zip(&mut ended) {
                if !*is_ended {
                    continue;
                }
                if let Some(day) = last_day(value, today)? {
                    days.push(day);
                } else {
                    *is_ended = false;
                    self.live.insert(key(zip, id));
                }
            }
        }
        let [state] = batches;
        let Divided { unsettled, settled } = self.divide(state, ended)?;
        days.truncate(settled.num_rows());
        Ok(Divided { unsettled, settled: sorted(&with_last_days(&settled, days)?)? })
    }

    pub(super) fn index(&self, index: RecordBatch) -> Result<Divided, ArrowError> {
        let ended = keys(&index).map(|key| !self.live.contains(&key)).collect();
        self.divide(index, ended)
    }

    /// Divides the open intervals of a month.
    pub(super) fn intervals(&self, open: RecordBatch) -> Result<Divided, ArrowError> {
        let listings = keys(&open).zip(open[STATUS].as_string::<i32>());
        let ended = listings.map(|(key, status)| has_ended(status) && !self.live.contains(&key));
        let ended = ended.collect();
        self.divide(open, ended)
    }
}
