//! Items for Platbook's own programs. They can change in any release.

use std::collections::BTreeSet;

use platbook_protocol::TimeMs;

use crate::column::{Column, Kind};
pub use crate::cutover::imports_assumed_until;
use crate::derive::Watermark;
use crate::error::WarehouseError;
use crate::lookup::Locator;
pub use crate::program::main;
use crate::table::Table;

/// The derived table with the listings whose history differs from their rows in `listing_changes`.
/// Up to its `revision`, only `listing_history` tells when each version was current.
pub const CORRECTIONS_TABLE: &str = "listing_corrections";

/// Returns the columns of the [`CORRECTIONS_TABLE`], except the partition column.
pub fn correction_columns() -> impl Iterator<Item = Column> {
    let kinds = [("zip", Kind::Text), ("id", Kind::Text), ("revision", Kind::Long)];
    kinds.into_iter().map(|(name, kind)| Column::new(name, kind))
}

/// Returns the time before which the derived tables reflect every message that reached the store,
/// except in gaps. `state` is their state table.
pub fn complete_until(state: &Table) -> Option<TimeMs> {
    let ranges = Watermark::ranges(state).into_iter();
    ranges.map(|range| Watermark::of(state, range)?.complete_until.map(TimeMs)).min()?
}

/// Returns the ZIPs from which any of the listings has moved, or `None` if a range has no index
/// yet. `state` is the state table with at least the files of its index.
pub async fn earlier_zips(
    locator: &Locator,
    state: &Table,
    ids: &[String],
) -> Result<Option<BTreeSet<String>>, WarehouseError> {
    let has_index = |range| Watermark::of(state, range).is_some_and(|found| found.has_index);
    if !Watermark::ranges(state).into_iter().all(has_index) {
        return Ok(None);
    }
    locator.earlier_zips(state, ids).await.map(Some)
}
