//! The table of corrected histories. It is published last, so it also tells how current the other
//! derived tables are.

use platbook_protocol::TimeMs;

use crate::column::{Column, Kind};
use crate::derive::Watermark;
use crate::lookup::Freshness;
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
