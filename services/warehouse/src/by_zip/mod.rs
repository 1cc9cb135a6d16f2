//! Copies of the derived tables' past months that are sorted by ZIP, in a private table.
//!
//! The public tables are partitioned by month, so one ZIP's rows are in a file of every month. A
//! *run* holds the rows of many such files, its *sources*, in a few files. Each row names its
//! source. A reader selects the public files as usual, takes the rows of those that a run lists
//! from that run, and opens the others.
//!
//! A data file never changes, so its copy is never wrong. A correction, a rebuild or a crash can
//! only leave a public file without a copy, or a copy that no reader asks for. Two invariants
//! remain to be kept, both by one conditional commit per update:
//!
//! - A run has all rows of each source that it lists, and no others.
//! - No source is listed by two runs.
//!
//! An update follows each round. It copies the new files into a new run, and merges that with runs
//! of a similar size, so its cost follows what the round has written. A month's first update merges
//! all runs.

mod merge;
mod run;
#[cfg(test)]
pub(crate) mod tests;
mod update;

use std::collections::{BTreeMap, HashSet};

use platbook_delta::action::Add;
use xxhash_rust::xxh3::xxh3_64;

use self::run::Run;
pub(crate) use self::update::{erase, update};
use crate::column::{Column, Kind};
use crate::scan::ZipRange;
use crate::table::{MONTH, Table};
use crate::{history, market, ranges};

/// The directory of the table. The last component is its format level.
pub const TABLE: &str = "_by_zip/1";
/// The column that has the [`source_id`] of a row.
pub const SOURCE: &str = "source";
/// The tables that are copied. Of `listing_history`, only the first row of each version is.
pub const COPIED: [&str; 4] =
    [history::TABLE, market::EVENTS_TABLE, market::ALL_MARKETS_TABLE, market::TABLE];
/// The columns of `listing_history` that `listing_sales` and the predefined queries read.
const VERSION_COLUMNS: [&str; 14] = [
    "zip",
    "id",
    "revision",
    "valid_from",
    "valid_to",
    "version_from",
    "standard_status",
    "visibility",
    "list_price",
    "original_list_price",
    "close_price",
    "city",
    "home_address",
    "parcel_number",
];

/// Returns the columns of a table's copy, which end with `month` and [`SOURCE`].
pub fn columns(table: &str) -> Vec<Column> {
    let mut columns: Vec<Column> = match table {
        history::TABLE => {
            history::columns().filter(|column| VERSION_COLUMNS.contains(&column.name)).collect()
        }
        market::EVENTS_TABLE => market::event_columns().collect(),
        market::ALL_MARKETS_TABLE => market::all_markets_columns().collect(),
        _ => market::columns().collect(),
    };
    columns.extend([MONTH, Column::new(SOURCE, Kind::Long)]);
    columns
}

/// Returns the number by which runs refer to a public file.
pub fn source_id(file: &Add) -> i64 {
    xxh3_64(file.path.as_bytes()).cast_signed()
}

/// The copies of some public files.
#[derive(Debug, Default)]
pub struct Copies<'a> {
    /// The files of the [`TABLE`] to read. They also have rows of other sources.
    pub files: Vec<&'a Add>,
    /// The [`source_id`] of each public file that they replace.
    pub sources: HashSet<i64>,
}

impl<'a> Copies<'a> {
    /// Finds the copies of the `wanted` files of `table`. If `zips` are given, only the rows of
    /// those are complete.
    pub fn find<'b>(
        copies: &'a Table,
        table: &str,
        wanted: impl Iterator<Item = &'b Add>,
        zips: Option<&[String]>,
    ) -> Copies<'a> {
        let mut by_range: BTreeMap<_, Vec<i64>> = BTreeMap::new();
        for file in wanted {
            let range = ranges::of(&file.path);
            by_range.entry((range.first, range.last)).or_default().push(source_id(file));
        }
        let has_zips = |file: &&Add| {
            let both = zips.zip(ZipRange::of_file(file));
            both.is_none_or(|(zips, bounds)| zips.iter().any(|zip| bounds.contains(zip)))
        };
        let mut found = Copies::default();
        for key in Run::keys(copies.snapshot(), table) {
            let range = ranges::of(key);
            let Some(wanted) = by_range.get(&(range.first, range.last)) else { continue };
            let Some(run) = Run::read(copies.snapshot(), key) else { continue };
            let before = found.sources.len();
            found.sources.extend(wanted.iter().filter(|id| run.sources.contains(id)));
            if found.sources.len() > before {
                let files = run.files.iter().map(|file| &copies.snapshot().files[&file.path]);
                found.files.extend(files.filter(has_zips));
            }
        }
        found
    }
}
