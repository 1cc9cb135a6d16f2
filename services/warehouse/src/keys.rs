//! A set of listings, each identified by its ZIP and ID.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use arrow_array::cast::AsArray;
use arrow_array::{BooleanArray, RecordBatch};

use crate::scan::ZipRange;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys(BTreeMap<String, BTreeSet<String>>);

impl Keys {
    /// Returns the listings of the rows.
    pub(crate) fn of<'a>(batches: impl Iterator<Item = &'a RecordBatch>) -> Keys {
        let rows = batches.flat_map(|rows| {
            let [zips, ids] = ["zip", "id"].map(|name| rows[name].as_string::<i32>());
            zips.iter().flatten().zip(ids.iter().flatten())
        });
        rows.collect()
    }

    /// Returns whether the listing is new to the set.
    pub(crate) fn insert(&mut self, zip: &str, id: &str) -> bool {
        self.0.entry(zip.to_string()).or_default().insert(id.to_string())
    }

    pub(crate) fn contains(&self, zip: &str, id: &str) -> bool {
        self.0.get(zip).is_some_and(|ids| ids.contains(id))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn zips(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the ZIPs from `first` on.
    pub(crate) fn zips_from(&self, first: &str) -> impl Iterator<Item = &str> {
        let zips = self.0.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        zips.map(|(zip, _)| zip.as_str())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(zip, ids)| ids.iter().map(|id| (zip.as_str(), id.as_str())))
    }

    pub(crate) fn hull(&self) -> Option<ZipRange> {
        ZipRange::around(self.zips())
    }

    /// Returns the IDs in a ZIP.
    pub(crate) fn ids(&self, zip: &str) -> impl Iterator<Item = &str> {
        self.0.get(zip).into_iter().flatten().map(String::as_str)
    }

    /// Returns the listings that have a row in `batches`.
    pub(crate) fn found_in(&self, batches: &[RecordBatch]) -> Keys {
        let mut found = Keys::default();
        for rows in batches {
            let [zips, ids] = ["zip", "id"].map(|name| rows[name].as_string::<i32>());
            let mask = self.mask(rows);
            found.extend(mask.values().set_indices().map(|row| (zips.value(row), ids.value(row))));
        }
        found
    }

    /// Returns the listings that have no row in `batches`.
    pub(crate) fn not_in(&self, batches: &[RecordBatch]) -> Keys {
        let found = self.found_in(batches);
        self.iter().filter(|(zip, id)| !found.contains(zip, id)).collect()
    }

    /// Returns which rows belong to these listings.
    pub(crate) fn mask(&self, rows: &RecordBatch) -> BooleanArray {
        let zips = rows["zip"].as_string::<i32>();
        let ids = rows["id"].as_string::<i32>();
        // Rows are usually sorted, so each ZIP is looked up once.
        let mut last = ("", self.0.get(""));
        let mask = (0..rows.num_rows()).map(|row| {
            let zip = zips.value(row);
            if zip != last.0 {
                last = (zip, self.0.get(zip));
            }
            last.1.is_some_and(|wanted| wanted.contains(ids.value(row)))
        });
        mask.collect::<Vec<bool>>().into()
    }
}

impl<'a> Extend<(&'a str, &'a str)> for Keys {
    fn extend<I: IntoIterator<Item = (&'a str, &'a str)>>(&mut self, keys: I) {
        for (zip, id) in keys {
            self.insert(zip, id);
        }
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Keys {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(all: I) -> Keys {
        let mut keys = Keys::default();
        keys.extend(all);
        keys
    }
}
