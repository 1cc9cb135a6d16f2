//! Proposes the lines that tell a source's whole listings from its deletes and fragments.

use std::collections::{BTreeMap, BTreeSet};

use platbook_listing::Field;
use platbook_protocol::internal::{Marker, Operation};

use super::draft::{line, location, records};
use super::fields::Choices;
use super::profile::Profile;
use super::words::Words;
use crate::object::{Object, quoted};

/// The fields that every kind of listing has. Land lacks rooms, rentals and sales may have their
/// prices in other columns, and a seller may withhold the address.
const UNIVERSAL: [Field; 4] =
    [Field::PostalCode, Field::StandardStatus, Field::PropertyType, Field::StateOrProvince];
/// The number of columns that mark deletes, and of the values of each.
const MARKS_MAX: usize = 8;

/// The values that appear to mark deletes, by column.
#[derive(Debug, Default)]
pub(super) struct Deletes {
    marks: BTreeMap<String, BTreeSet<String>>,
    count: u64,
}

impl Deletes {
    /// Returns whether a record appears to be a delete, and notes how it is marked.
    pub(super) fn add(&mut self, record: &Object<'_>) -> bool {
        let mut markers = record.0.iter().filter_map(|(name, raw)| Marker::of(name, raw));
        let Some(marker) = markers.find(|one| one.operation == Operation::Delete) else {
            return false;
        };
        self.count += 1;
        if self.marks.len() < MARKS_MAX || self.marks.contains_key(&marker.pointer) {
            let values = self.marks.entry(marker.pointer).or_default();
            if values.len() < MARKS_MAX {
                values.insert(marker.value);
            }
        }
        true
    }

    fn line(&self) -> Option<String> {
        let entry = |(column, values): (&String, &BTreeSet<String>)| {
            let list = values.iter().map(|value| quoted(value)).collect::<Vec<_>>().join(", ");
            let list = if values.len() > 1 { format!("[{list}]") } else { list };
            format!("{} = {list}", quoted(column))
        };
        let entries = self.marks.iter().map(entry).collect::<Vec<_>>().join(", ");
        let comment = format!("guess: marks {}", records(self.count));
        (self.count > 0).then(|| line(&format!("deletes = {{ {entries} }}"), &comment))
    }
}

/// Returns the lines for `required` and `deletes`, where the records support them.
pub(super) fn settings(profile: &Profile, choices: &Choices<'_>) -> String {
    let chosen = UNIVERSAL.iter().filter_map(|field| Some((field, choices.get(field)?.column)));
    let columns = chosen.filter(|(field, column)| {
        // A ZIP can come from the end of an address, which may be withheld.
        let is_address = **field == Field::PostalCode && column.share(|text| text.len() > 10) > 0.5;
        // Land has a property type, but no type of building.
        let is_building = Words::of(&column.pointer.0.join(" ")).has_any("building house dwelling");
        column.filled == profile.records && !is_address && !is_building
    });
    let columns: Vec<_> = columns.map(|(_, column)| column).collect();
    let required = (!columns.is_empty()).then(|| {
        let entry = format!("required = {}", location(&columns, true));
        line(&entry, "guess: a record that lacks one is a fragment")
    });
    required.into_iter().chain(profile.deletes.as_ref().and_then(Deletes::line)).collect()
}
