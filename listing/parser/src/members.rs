//! Extracts top-level fields of a listing by name, in a single pass.

use super::plan::{Plan, SLOTS_MAX};
use super::scan::{Found, scan};

/// A set of field names to extract.
#[derive(Clone, Debug)]
pub struct FieldNames(Plan);

/// The values extracted from a listing.
#[derive(Debug)]
pub struct FieldValues<'a>(Option<Found<'a>>);

impl FieldNames {
    /// The maximum number of names.
    pub const MAX: usize = SLOTS_MAX;

    /// Creates a set of field names.
    ///
    /// # Panics
    ///
    /// Panics if there are more than [`FieldNames::MAX`].
    pub fn new<'n>(names: impl IntoIterator<Item = &'n str>) -> FieldNames {
        let mut plan = Plan::empty();
        for (place, name) in names.into_iter().enumerate() {
            plan.add([name], place);
        }
        FieldNames(plan)
    }

    /// Extracts the fields from a listing. Invalid JSON yields no values.
    pub fn find<'a>(&self, listing: &'a [u8]) -> FieldValues<'a> {
        FieldValues(scan(listing, &self.0).ok().map(|scanned| scanned.found))
    }
}

impl<'a> FieldValues<'a> {
    /// Returns the raw JSON for the name at index `place`. If a field is repeated, the last value
    /// wins.
    pub fn get(&self, place: usize) -> Option<&'a str> {
        Some(self.0.as_ref()?.get(place)?.raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_name_index() {
        let names = FieldNames::new(["City", "Beds", "Gone"]);
        let found =
            names.find(br#"{"Beds":1,"Rooms":{"City":"no"},"C\u0069ty":"Kent","Beds":[2]}"#);
        assert_eq!([0, 1, 2].map(|place| found.get(place)), [Some("\"Kent\""), Some("[2]"), None]);
        assert_eq!(names.find(b"[1]").get(0), None);
        assert_eq!(names.find(b"{\"City\":").get(0), None);
    }
}
