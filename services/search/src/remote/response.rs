//! The engine's responses to reads. A missing part is an error, so it cannot pass for no matches.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Number;

/// The result of a search whose aggregations have buckets `B`, and whose documents are `S`.
#[derive(Deserialize)]
pub(super) struct Search<B = IgnoredAny, S = IgnoredAny> {
    pub(super) hits: Hits<S>,
    #[serde(default = "BTreeMap::new")]
    pub(super) aggregations: BTreeMap<String, Aggregation<B>>,
    #[serde(rename = "_scroll_id")]
    pub(super) scroll_id: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Hits<S> {
    pub(super) total: Total,
    pub(super) hits: Vec<Hit<S>>,
}

#[derive(Deserialize)]
pub(super) struct Total {
    pub(super) value: u64,
}

#[derive(Deserialize)]
pub(super) struct Hit<S> {
    #[serde(rename = "_id")]
    pub(super) id: String,
    #[serde(rename = "_source")]
    pub(super) source: Option<S>,
    /// The values of the requested sort keys.
    #[serde(default)]
    pub(super) sort: Vec<Number>,
    /// Set by `_mget`, except for a document on a failed shard.
    pub(super) found: Option<bool>,
}

/// One failed search of an `_msearch`.
#[derive(Deserialize)]
pub(super) struct Failure {
    pub(super) status: u16,
}

/// The part of an index's metadata that says how it is replicated.
#[derive(Deserialize)]
pub(super) struct Metadata {
    settings: Settings,
}

#[derive(Deserialize)]
struct Settings {
    index: IndexSettings,
}

#[derive(Deserialize)]
struct IndexSettings {
    replication: Replication,
}

#[derive(Deserialize)]
struct Replication {
    r#type: String,
}

impl Metadata {
    pub(super) fn copies_segments(&self) -> bool {
        self.settings.index.replication.r#type.eq_ignore_ascii_case("segment")
    }
}

/// The response to `_mget`.
#[derive(Deserialize)]
pub(super) struct Documents {
    pub(super) docs: Vec<Hit<Versioned>>,
}

#[derive(Deserialize)]
pub(super) struct Versioned {
    pub(super) version: Option<u64>,
}

#[derive(Deserialize)]
pub(super) struct Count {
    pub(super) count: u64,
}

#[derive(Deserialize)]
pub(super) struct Aggregation<B> {
    pub(super) buckets: Vec<B>,
}

/// A bucket of a terms aggregation.
#[derive(Deserialize)]
pub(super) struct Term {
    pub(super) key: String,
    pub(super) doc_count: u64,
}

/// A bucket of the map's grid.
#[derive(Deserialize)]
pub(super) struct Cell {
    pub(super) doc_count: u64,
    pub(super) centroid: Centroid,
    #[serde(rename = "box")]
    pub(super) extent: Extent,
    pub(super) min_price: Metric,
    pub(super) max_price: Metric,
}

#[derive(Deserialize)]
pub(super) struct Centroid {
    pub(super) location: Point,
}

#[derive(Deserialize)]
pub(super) struct Extent {
    pub(super) bounds: Corners,
}

#[derive(Deserialize)]
pub(super) struct Corners {
    pub(super) top_left: Point,
    pub(super) bottom_right: Point,
}

#[derive(Deserialize)]
pub(super) struct Point {
    pub(super) lat: f64,
    pub(super) lon: f64,
}

#[derive(Deserialize)]
pub(super) struct Metric {
    /// `None` if no document has the field.
    pub(super) value: Option<f64>,
}
