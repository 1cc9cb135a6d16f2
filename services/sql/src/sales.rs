//! The view `listing_sales`, which has one row per qualified sale.
//!
//! It follows the present visibility of each listing for every reader. `home` is the smallest ID
//! among the sales of a home, because an address could be found by trying the hashes of all. It is
//! null if the address is withheld, which another sale of the same home would reveal.

use platbook_warehouse::{history, market};

pub(crate) const NAME: &str = "listing_sales";
/// The definition, in SQL that DuckDB and Trino accept too. It reads the present visibility from
/// the rows of `listing_changes` in the sale's ZIP. A listing that has moved from there has none.
pub(crate) const SQL: &str = include_str!("queries/listing_sales.sql");
/// The derived tables that the view reads.
pub(crate) const TABLES: [&str; 2] = [history::TABLE, market::EVENTS_TABLE];

/// Returns the definition for tables that are masked, and so have the present visibility already.
pub(crate) fn of_masked_tables() -> String {
    let join = SQL.find("INNER JOIN").zip(SQL.rfind("WHERE"));
    let (start, end) = join.expect("the last join precedes the last condition");
    [&SQL[..start], &SQL[end..]].concat().replace("AND present.visibility = 'public'", "")
}
