//! Items for Platbook's own programs. They can change in any release.

use std::collections::BTreeSet;

use platbook_delta::action::Add;
use platbook_protocol::TimeMs;

use crate::column::{Column, Kind};
pub use crate::cutover::imports_assumed_until;
use crate::derive::Watermark;
use crate::error::WarehouseError;
pub use crate::gaps::{Gap, Missed, gaps};
use crate::lookup::{self, Freshness, Locator};
use crate::month::Month;
pub use crate::program::main;
use crate::table::Table;
pub use crate::whole_months::WholeMonths;

/// The private table with copies of the derived tables that are sorted by ZIP.
pub mod by_zip {
    pub use crate::by_zip::{COPIED, Copies, SOURCE, TABLE, columns, source_id};
}

/// The derived table with the listings whose history differs from their rows in `listing_changes`.
/// Up to its `revision`, only `listing_history` tells when each version was current.
pub const CORRECTIONS_TABLE: &str = "listing_corrections";

/// Returns the columns of the [`CORRECTIONS_TABLE`], except the partition column.
pub fn correction_columns() -> impl Iterator<Item = Column> {
    let kinds = [("zip", Kind::Text), ("id", Kind::Text), ("revision", Kind::Long)];
    kinds.into_iter().map(|(name, kind)| Column::new(name, kind))
}

/// Returns the time before which the derived tables reflect every message that reached the store,
/// except in gaps. The state table knows that time before the public tables have the rows, so it is
/// read from `corrections`, the [`CORRECTIONS_TABLE`], which is published last.
pub fn complete_until(corrections: &Table) -> Option<TimeMs> {
    Watermark::all(corrections)?.iter().map(|one| one.complete_until.map(TimeMs)).min()?
}

/// Returns how current the public tables are, or `None` if the [`CORRECTIONS_TABLE`] does not say,
/// as in a warehouse of an earlier release.
pub fn published(changes: &Table, corrections: Option<&Table>) -> Option<Freshness> {
    Some(Freshness::of(changes, corrections)).filter(|freshness| freshness.as_of.is_some())
}

/// Returns the ZIPs from which any of the listings has moved, or `None` if a range has no index
/// yet. `state` is the state table with at least the files of its index.
pub async fn earlier_zips(
    locator: &Locator,
    state: &Table,
    ids: &[String],
) -> Result<Option<BTreeSet<String>>, WarehouseError> {
    if !has_index(state) {
        return Ok(None);
    }
    locator.earlier_zips(state, ids).await.map(Some)
}

/// Returns every ZIP in which the derived tables can have rows of a listing, or `None` if a part of
/// the index is missing. `state` is the state table with at least the files of its index.
pub async fn zips_of_listing(
    state: &Table,
    id: &str,
) -> Result<Option<BTreeSet<String>>, WarehouseError> {
    if !has_index(state) {
        return Ok(None);
    }
    match lookup::zips_in_index(state, id).await {
        Err(error) if error.is_data_loss() => Ok(None),
        zips => zips.map(Some),
    }
}

fn has_index(state: &Table) -> bool {
    let has_index = |range| Watermark::of(state, range).is_some_and(|found| found.has_index);
    Watermark::ranges(state).into_iter().all(has_index)
}

/// Returns the files that can have rows of the ZIPs in a month that `is_wanted`, among others.
pub fn files_within<'a>(
    table: &'a Table,
    zips: &[String],
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(Option<Month>, &'a Add)> {
    lookup::files_within(table, zips, is_wanted)
}
