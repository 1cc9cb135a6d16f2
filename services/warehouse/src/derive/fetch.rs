//! Reads all rows of a few listings from `listing_changes`, without their bodies.
//!
//! The index tells in which month a listing begins, so earlier partitions are not opened. In the
//! others, only the row groups of its ZIPs are searched.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use platbook_protocol::{Slot, SlotRange, TimeMs};

use super::latest;
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::late::Records;
use crate::month::Month;
use crate::ranges::Layout;
use crate::scan;
use crate::table::Table;

/// Returns the listings that can have rows in the partition that starts at `start`.
fn keys_at(records: &Records, start: TimeMs) -> impl Iterator<Item = (&str, &str)> {
    let begun = records.iter().filter(move |(_, one)| one.since.is_some_and(|at| at <= start));
    begun.flat_map(|(id, one)| one.zips.iter().map(|zip| (zip.as_str(), id.as_str())))
}

/// Returns the ranges of the listings' ZIPs.
pub(super) fn slots(changes: &Table, records: &Records) -> Vec<SlotRange> {
    let layout = Layout::of(changes);
    let zips = records.values().flat_map(|record| &record.zips);
    let slots: HashSet<_> = zips.map(|zip| layout.range_of(Slot::of(zip.as_bytes()))).collect();
    slots.into_iter().collect()
}

/// Lowers the `since` of each record to the first partition with a row of the listing.
pub(super) async fn locate(changes: &Table, records: &mut Records) -> Result<(), WarehouseError> {
    let mut keys = Keys::default();
    for (id, record) in &*records {
        keys.extend(record.zips.iter().map(|zip| (zip.as_str(), id.as_str())));
    }
    let keys = Arc::new(keys);
    for source in latest::sources(changes, &slots(changes, records)).await?.values() {
        for (id, since) in source.first_partitions(&keys).await? {
            records.entry(id).or_default().begin_by(Some(since));
        }
    }
    Ok(())
}

/// Reads the listings' rows in the ZIPs that `is_wanted` accepts.
pub(super) async fn rows(
    changes: &Table,
    records: &Records,
    schema: &SchemaRef,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<(Month, RecordBatch)>, WarehouseError> {
    let mut months: BTreeMap<Month, Vec<_>> = BTreeMap::new();
    for (month, file) in changes.files() {
        months.entry(month.unwrap_or(Month::of(TimeMs(0)))).or_default().push(file);
    }
    let mut found = Vec::new();
    for (month, files) in months {
        let keys = keys_at(records, month.start()).filter(|(zip, _)| is_wanted(zip));
        let keys = Arc::new(keys.collect::<Keys>());
        for file in files {
            let batches = scan::listings(changes, file, schema.clone(), &keys).await?;
            found.extend(batches.into_iter().map(|batch| (month, batch)));
        }
    }
    Ok(found)
}
