//! The state of the listings that have ended, which a round reads only as far as it needs to. This
//! module performs no I/O.
//!
//! A settled listing that does not change affects only the days up to its *last day*: that of its
//! latest closing, or the one on which it left the inventory. The listings whose last day is at
//! least `D` therefore complete the unsettled ones for all days from `D` on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::{Int32Array, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef};

use super::state::{self, ListingState};
use crate::error::WarehouseError;

/// The column with a settled listing's last day, in days since 1970.
pub(crate) const LAST_DAY: &str = "last_day";
/// A listing settles only this long after it has left the inventory. Its record is often corrected
/// in that time, and the inventory of these days needs no settled listing.
pub(super) const SETTLING_DAYS: i32 = 7;

/// Returns the schema of the files: that of the other state, and the [`LAST_DAY`].
pub(crate) fn schema() -> SchemaRef {
    let mut fields = state::schema().fields().to_vec();
    fields.push(Arc::new(Field::new(LAST_DAY, DataType::Int32, true)));
    Arc::new(Schema::new(fields))
}

/// Returns the last day of an encoded state, or `None` if it is too early for it to settle.
pub(crate) fn last_day(value: &[u8], today: i32) -> Result<Option<i32>, WarehouseError> {
    let listing = ListingState::decode(value)?;
    let left = listing.offers.end().unwrap_or(i32::MIN);
    let last = listing.timeline.closings().map(|event| event.day.0).fold(left, i32::max);
    Ok((left < today - SETTLING_DAYS).then_some(last))
}

/// Converts records to the [`schema`], given the last day of each.
pub(crate) fn with_last_days(
    records: &RecordBatch,
    days: Vec<i32>,
) -> Result<RecordBatch, ArrowError> {
    let mut columns = records.columns().to_vec();
    columns.push(Arc::new(Int32Array::from(days)));
    RecordBatch::try_new(schema(), columns)
}

/// The settled records of one ZIP whose last day is not before a requested day.
#[derive(Debug)]
pub(crate) struct Recalled {
    pub(crate) records: Vec<RecordBatch>,
    /// Whether the ZIP has no others.
    pub(crate) is_complete: bool,
}

/// Returns the [`Recalled`] records of a ZIP and a day. It is called in the order of the ZIPs.
pub(crate) type Recall<'a> = dyn Fn(&str, i32) -> Result<Recalled, WarehouseError> + 'a;

/// The settled listings of one ZIP, as far as they have been read.
pub(super) struct Settled<'a> {
    zip: &'a str,
    recall: &'a Recall<'a>,
    /// No listing whose last day is this or a later one is missing.
    from: i32,
    pub(super) listings: BTreeMap<String, ListingState>,
    /// The listings whose state has changed, and which are therefore no longer settled.
    pub(super) revived: BTreeSet<String>,
}

impl<'a> Settled<'a> {
    pub(super) fn new(zip: &'a str, recall: &'a Recall<'a>) -> Settled<'a> {
        let listings = BTreeMap::new();
        Settled { zip, recall, from: i32::MAX, listings, revived: BTreeSet::new() }
    }

    /// Adds the listings that affect `day` or a later one.
    pub(super) fn reach(&mut self, day: i32) -> Result<(), WarehouseError> {
        if day >= self.from {
            return Ok(());
        }
        let Recalled { records, is_complete } = (self.recall)(self.zip, day)?;
        for (_, id, value) in state::records(&records) {
            if !self.listings.contains_key(id) {
                self.listings.insert(id.to_string(), ListingState::decode(value)?);
            }
        }
        self.from = if is_complete { i32::MIN } else { day };
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.from == i32::MIN
    }
}
