//! Market events and daily statistics: the tables `listing_events`, `market_days` and `zip_days`.
//!
//! Events are dated by when they happened, which can be years before they arrived. Inventory is
//! counted from the messages that were sent, because a feed omits the listings that ended earlier
//! and cannot reconstruct the past. `docs/reference/tables.md` defines each figure.

mod closings;
mod days;
mod events;
mod inventory;
mod life;
pub(crate) mod settled;
mod slips;
pub(crate) mod state;
#[cfg(test)]
mod tests;
mod update;
mod version;

pub(crate) use days::{DayChanges, MonthOfDays, apply_days, discount};
pub(crate) use life::{Life, Lives, stated_months};
pub(crate) use state::schema as state_schema;
pub(crate) use update::{EventChanges, Period, Update, update};

use crate::column::{Column, Kind};

/// The table with the daily statistics of the sale market.
pub const TABLE: &str = "zip_days";
/// The table with the daily statistics of every market.
pub const ALL_MARKETS_TABLE: &str = "market_days";
/// The table with one row per market event.
pub const EVENTS_TABLE: &str = "listing_events";

const COLUMNS: [Column; 14] = [
    Column::new("zip", Kind::Text),
    Column::new("day", Kind::Date),
    Column::new("active", Kind::Long),
    Column::new("pending", Kind::Long),
    Column::new("new", Kind::Long),
    Column::new("closed", Kind::Long),
    Column::new("price_cuts", Kind::Long),
    Column::new("price_rises", Kind::Long),
    Column::new("list_price_p25", Kind::Double),
    Column::new("median_list_price", Kind::Double),
    Column::new("list_price_p75", Kind::Double),
    Column::new("median_price_per_area", Kind::Double),
    Column::new("median_days_listed", Kind::Double),
    Column::new("median_close_price", Kind::Double),
];

/// Returns the columns of `zip_days`, except the partition column.
pub fn columns() -> impl Iterator<Item = Column> {
    COLUMNS.into_iter()
}

/// Returns the columns of `market_days`, except the partition column.
pub fn all_markets_columns() -> impl Iterator<Item = Column> {
    columns().chain([Column::new("market", Kind::Text)])
}

/// Returns the columns of `listing_events`, except the partition column.
pub fn event_columns() -> impl Iterator<Item = Column> {
    events::COLUMNS.into_iter()
}
