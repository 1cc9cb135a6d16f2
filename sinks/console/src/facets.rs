//! The places in a response of the search service.

use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct Faceted {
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
}
