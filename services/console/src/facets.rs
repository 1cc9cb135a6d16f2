//! The places in a response of the search service.

use serde::Deserialize;

/// The number of values at which search cuts a facet short.
pub(crate) const FACET_VALUES_MAX: usize = 50;

#[derive(Deserialize)]
pub(crate) struct Faceted {
    pub(crate) total: u64,
    #[serde(default)]
    pub(crate) facets: Facets,
}

/// The values of each field, most frequent first.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Facets {
    pub(crate) city: Vec<Facet>,
    pub(crate) zip: Vec<Facet>,
}

#[derive(Deserialize)]
pub(crate) struct Facet {
    pub(crate) name: String,
    pub(crate) listings: u64,
}
