//! Decides which columns the public view shows. A column is private unless it is listed here, or is
//! named after a field that the catalog marks as public.

use platbook_listing::{Access, Field};
use platbook_warehouse::corrections::CORRECTIONS_TABLE;
use platbook_warehouse::{changes, history, market};

/// The columns that say which version a row is, and when it applied.
const KEYS: &str = "zip id month revision reason changed_at effective_at valid_from valid_to \
    version_from";
const OF_CHANGES: &str = "op moved_to shard seq model listed_at";
/// The values that are derived from a listing's fields, as its page derives them.
const DERIVED: &str = "bathrooms_total market lease_frequency listed_on status_on sale_defect";
const OF_EVENTS: &str = "day ordinal event market standard_status price price_before \
    lease_frequency comparable_price area days_listed";
const STATISTICS: &str = "zip month day market active pending new closed price_cuts price_rises \
    list_price_p25 median_list_price list_price_p75 median_price_per_area median_days_listed \
    median_close_price";

/// The query for which a table is masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client's own.
    Table,
    /// One that selects the latest row of each listing. A hidden version keeps its keys, because it
    /// ends the version before it.
    Latest,
    /// That of `listing_sales`, which compares parcel numbers without showing them.
    Sales,
}

/// When the public sees the stored value of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// In every row that it sees.
    Always,
    /// Unless the row is that of a hidden version.
    IfVisible,
    WithAddress,
    /// Once the sale has closed. Until then, the agreed terms are confidential.
    IfClosed,
    /// The column has the stricter of the row's own and its listing's present visibility.
    AsVisibility,
    /// The column has the public projection of the listing.
    AsBody,
    Never,
}

/// What the rows of a table describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rows {
    /// Versions, deletions and moves.
    Changes,
    Versions,
    /// Facts that are derived from the visible versions of one listing.
    Facts,
    /// Figures about a ZIP, which name no listing.
    Statistics,
}

impl Rows {
    /// Returns `None` for a table that is not in the public view.
    pub(super) fn of(table: &str) -> Option<Rows> {
        match table {
            changes::TABLE => Some(Rows::Changes),
            history::TABLE => Some(Rows::Versions),
            market::EVENTS_TABLE | CORRECTIONS_TABLE => Some(Rows::Facts),
            market::TABLE | market::ALL_MARKETS_TABLE => Some(Rows::Statistics),
            _ => None,
        }
    }

    /// Returns the columns that decide whether a row is visible.
    pub(super) fn deciding_columns(self) -> &'static [&'static str] {
        match self {
            Rows::Changes => &["id", "visibility", "op"],
            Rows::Versions => &["id", "visibility"],
            Rows::Facts => &["id"],
            Rows::Statistics => &[],
        }
    }

    pub(super) fn shown(self, column: &str, purpose: Purpose) -> Shown {
        let is_in = |list: &str| list.split(' ').any(|name| name == column);
        let public = if purpose == Purpose::Latest { Shown::IfVisible } else { Shown::Always };
        match (self, column) {
            (Rows::Statistics, _) if is_in(STATISTICS) => Shown::Always,
            (Rows::Facts, _) if is_in(KEYS) || is_in(OF_EVENTS) => Shown::Always,
            (Rows::Statistics | Rows::Facts, _) => Shown::Never,
            (_, "visibility") => Shown::AsVisibility,
            (_, "body") => Shown::AsBody,
            (_, "close_price" | "close_date") => Shown::IfClosed,
            // The name of a subdivision can quote the address.
            (_, "home_address" | "subdivision_name") => Shown::WithAddress,
            (_, "parcel_number") if purpose == Purpose::Sales => Shown::WithAddress,
            _ if is_in(KEYS) => Shown::Always,
            _ if is_in(OF_CHANGES) || is_in(DERIVED) => public,
            _ => match Field::parse(column).map(Field::access) {
                Some(Access::Public) => public,
                Some(Access::Address) => Shown::WithAddress,
                Some(Access::Private) | None => Shown::Never,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{TABLES, columns};

    #[test]
    fn every_table_is_classified_and_only_the_documented_columns_are_private() {
        let of_listings = "mls_status previous_list_price purchase_contract_date lot_size_acres \
            list_agent_key list_office_key photos_count status_change_timestamp \
            modification_timestamp price_change_timestamp parcel_number";
        for table in TABLES {
            let rows = Rows::of(table).expect(table);
            let mut names: Vec<&str> = columns(table).iter().map(|column| column.name).collect();
            names.retain(|name| rows.shown(name, Purpose::Table) == Shown::Never);
            let expected = match rows {
                Rows::Changes => format!("price_before status_before digest {of_listings} origin"),
                Rows::Versions => of_listings.to_string(),
                Rows::Facts | Rows::Statistics => String::new(),
            };
            assert_eq!(names.join(" "), expected, "{table}");
            assert_eq!(rows.shown("owner_name", Purpose::Table), Shown::Never);
        }
    }
}
