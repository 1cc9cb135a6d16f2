//! Lists the display flags of a source in a suggested mapping.
//!
//! An unclear flag is left for a person to decide. Either guess would be silent: one publishes a
//! home against the seller's will, and the other hides every home without an amenity.

use std::collections::BTreeMap;
use std::fmt;

use platbook_listing::{Record, json};

use crate::display::entry;
use crate::object::{Pointer, quoted};

const COLUMNS_MAX: usize = 200;
const VALUES_MAX: usize = 6;

#[derive(Debug, Default)]
struct Column {
    entry: String,
    is_unclear: bool,
    values: BTreeMap<String, u64>,
}

/// The columns that the model recognizes as display flags by their meaning.
#[derive(Debug, Default)]
pub(super) struct FlagColumns(BTreeMap<String, Column>);

impl FlagColumns {
    pub(super) fn add(&mut self, listing: &str) {
        let record = Record::read(platbook_listing::mapping(), listing.as_bytes());
        for flag in record.iter().flat_map(|record| record.display_flags()) {
            if self.0.len() == COLUMNS_MAX && !self.0.contains_key(&flag.pointer) {
                continue;
            }
            let new = || Column { entry: entry(flag), ..Column::default() };
            let column = self.0.entry(flag.pointer.clone()).or_insert_with(new);
            column.is_unclear |= !flag.is_clear;
            let value = format!("{:.20}", json::string(flag.raw).unwrap_or(flag.raw.into()));
            if column.values.len() < VALUES_MAX || column.values.contains_key(&value) {
                *column.values.entry(value).or_default() += 1;
            }
        }
    }

    pub(super) fn contains(&self, column: &Pointer) -> bool {
        self.0.contains_key(&column.to_string())
    }
}

impl fmt::Display for FlagColumns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.is_empty() {
            writeln!(f, "\n[display]")?;
        }
        if self.0.values().any(|column| column.is_unclear) {
            writeln!(f, "# A load stops until each column marked \"decide\" has an entry. Say")?;
            writeln!(f, "# what a true value does: it shows or hides the listing, address,")?;
            writeln!(f, "# valuation or photos. Ignore a column that is not a display flag.")?;
        }
        for (pointer, column) in &self.0 {
            let values = column.values.iter().map(|(value, count)| format!("{value} ({count})"));
            let values = values.collect::<Vec<_>>().join(", ").replace(char::is_control, " ");
            if column.is_unclear {
                writeln!(f, "# {:<37} # decide: {values}", column.entry)?;
                writeln!(f, "# {} = \"ignore\"", quoted(pointer))?;
            } else {
                writeln!(f, "# {:<37} # needs no entry: {values}", column.entry)?;
            }
        }
        Ok(())
    }
}
