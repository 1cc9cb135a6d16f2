//! The sources and the office of an offer, as the filters `source` and `office` compare them.

use bincode::{Decode, Encode};
use platbook_criteria::background::{Background, origin};
use platbook_listing::Listing;
use platbook_valuation::Identity;

/// The hashes of the normalized names. The encoding is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) struct Origin {
    sources: Box<[u64]>,
    office: Option<u64>,
}

fn hashes(keys: &[String]) -> Box<[u64]> {
    keys.iter().map(|key| Identity::hash(key)).collect()
}

impl Origin {
    pub(crate) fn of(id: &str, listing: &Listing<'_>) -> Origin {
        let (sources, office) = origin(id, listing);
        Origin { sources: hashes(&sources), office: office.map(|key| Identity::hash(&key)) }
    }
}

/// Returns the test of an offer against all conditions except those on its activity.
pub(crate) fn matcher(filter: &Background) -> impl Fn(&Origin) -> bool {
    let [sources, offices] = [&filter.sources, &filter.offices].map(|keys| hashes(keys));
    // No offer has been sold.
    let has_offers = filter.sold_within_days.is_none();
    move |origin| {
        has_offers
            && (sources.is_empty() || origin.sources.iter().any(|one| sources.contains(one)))
            && (offices.is_empty() || origin.office.is_some_and(|one| offices.contains(&one)))
    }
}
