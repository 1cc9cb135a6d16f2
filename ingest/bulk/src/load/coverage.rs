//! Counts the listings that have each core field, and keeps examples of the gaps.

use std::collections::HashMap;

use platbook_listing::media::COPIED_PHOTOS;
use platbook_listing::{Field, Listing};
use platbook_parser::Listing as Upsert;
use platbook_protocol::Zip;
use serde::{Serialize, Serializer};

/// The number of examples of each combination of fields. A rare gap thus has its own.
const EXAMPLES_MAX: u8 = 40;
const SAMPLE_RECORDS: usize = 1_000;
const SAMPLE_BYTES: usize = 4 << 20;

type Test = fn(&Upsert<'_>, &Listing<'_>) -> bool;

const CORE: [(&str, Test); 12] = [
    ("zip", |upsert, _| upsert.zip != Zip::Unknown),
    ("price", |_, listing| listing.price().is_some()),
    ("status", |_, listing| listing.status().is_some() && listing.stated_status().is_some()),
    ("type", |_, listing| listing.property_type().is_some()),
    ("beds", |_, listing| listing.beds().is_some()),
    ("baths", |_, listing| listing.baths().is_some()),
    ("area", |_, listing| listing.living_area().is_some()),
    ("year", |_, listing| listing.year_built().is_some()),
    ("address", |_, listing| {
        listing.text(Field::UnparsedAddress).or_else(|| listing.text(Field::StreetName)).is_some()
    }),
    ("coordinates", |_, listing| listing.coordinates().is_some()),
    ("photos", |_, listing| {
        let lists = [Field::PrimaryPhoto, Field::Media].map(|field| listing.raw(field));
        // Any URL counts, because parsing every media record would slow the load.
        lists.into_iter().flatten().any(|raw| raw.contains("http") || raw.contains(COPIED_PHOTOS))
    }),
    ("modified", |upsert, _| upsert.modified.is_some()),
];

/// The number of listings with a usable value in each core field.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    counts: [u64; CORE.len()],
    /// The bodies in which to look for unused columns.
    pub(super) sample: Vec<String>,
    sample_bytes: usize,
    examples: HashMap<[bool; CORE.len()], u8>,
}

impl Coverage {
    pub(super) fn add(&mut self, upsert: &Upsert<'_>, listing: &Listing<'_>) {
        let present = CORE.map(|(_, has)| has(upsert, listing));
        for (count, is_present) in self.counts.iter_mut().zip(present) {
            *count += u64::from(is_present);
        }
        let examples = self.examples.entry(present).or_default();
        if *examples < EXAMPLES_MAX
            && self.sample.len() < SAMPLE_RECORDS
            && self.sample_bytes < SAMPLE_BYTES
        {
            *examples += 1;
            self.sample_bytes += upsert.body.len();
            self.sample.push(String::from_utf8_lossy(&upsert.body).into_owned());
        }
    }

    fn entries(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CORE.into_iter().map(|(name, _)| name).zip(self.counts)
    }

    /// Returns the counts as one line.
    pub(super) fn line(&self) -> String {
        let counts: Vec<_> =
            self.entries().map(|(name, count)| format!("{name} {count}")).collect();
        format!("listings with {}", counts.join(", "))
    }
}

impl Serialize for Coverage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.entries())
    }
}
