//! Translates search requests into the OpenSearch query DSL.

use std::collections::BTreeMap;

use platbook_criteria::Range;
use platbook_criteria::place::Bounds;
use serde_json::{Number, Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::area::within;
use super::http::RemoteError;
use super::reader::Index;
use super::response::{Cell, Corners, Search, Term};
use crate::clusters::{Cluster, level};
use crate::condition::{Condition, TermField};
use crate::find::{EXACT_BOOST, Found};
use crate::hits::FACET_VALUES_MAX;
use crate::planner::Plan;
use crate::request::{Sort, SortKey};
use crate::schema::FacetField;

/// Maximum number of buckets in a map aggregation.
const CELLS_MAX: u64 = 10_000;

impl Index {
    pub(crate) async fn find(&self, plan: &Plan) -> Result<Found, RemoteError> {
        let sort = plan.sort;
        let rank = match sort {
            Sort::Relevance => json!({"_score": "desc"}),
            Sort::By { number, is_descending } => {
                let order = if is_descending { "desc" } else { "asc" };
                json!({number.name(): {"order": order, "missing": "_last"}})
            }
        };
        let mut body = json!({
            // The extra hit reveals whether there is another page.
            "size": plan.limit + 1,
            "query": query(&plan.condition),
            "sort": [rank, {"tie": "asc"}],
            "track_total_hits": true,
            "_source": false,
        });
        if let Some(SortKey { rank, tie }) = plan.after {
            let rank = match sort {
                Sort::Relevance => json!(f32::from_bits(rank as u32)),
                Sort::By { .. } => json!(rank as i64),
            };
            body["search_after"] = json!([rank, tie as i64]);
        }
        if plan.with_facets {
            for name in FacetField::ALL {
                let terms = json!({"field": name.column(), "size": FACET_VALUES_MAX});
                body["aggs"][name.parameter()] = json!({"terms": terms});
            }
        }
        // The copies of a shard score slightly differently, so all pages must use the same ones.
        let copies = format!("{:x}", xxh3_64(body["query"].to_string().as_bytes()));
        let preference = self.preference().unwrap_or(&copies);
        let path = self.path(&format!("/_search?preference={preference}"));
        let Search::<Term> { hits, mut aggregations, .. } = self.read(&path, &body).await?;
        let shown = &hits.hits[..hits.hits.len().min(plan.limit)];
        let last = shown.last().filter(|_| hits.hits.len() > shown.len());
        let next = last.map(|hit| sort_key(sort, &hit.sort).ok_or(RemoteError::Incomplete(path)));
        let mut facets = BTreeMap::new();
        if plan.with_facets {
            for name in FacetField::ALL.map(FacetField::parameter) {
                let terms = aggregations.remove(name).into_iter().flat_map(|found| found.buckets);
                facets.insert(name, terms.map(|term| (term.key, term.doc_count)).collect());
            }
        }
        let ids = shown.iter().map(|hit| hit.id.clone()).collect();
        Ok(Found { total: hits.total.value, ids, next: next.transpose()?, facets })
    }

    pub(crate) async fn count_matches(&self, condition: &Condition) -> Result<u64, RemoteError> {
        let body = json!({"size": 0, "track_total_hits": true, "query": query(condition)});
        Ok(self.search::<Search>(&body).await?.hits.total.value)
    }

    /// Returns for each condition whether a listing within `scope` matches it, in one request.
    pub(crate) async fn exist(
        &self,
        scope: &Condition,
        conditions: Vec<Condition>,
    ) -> Result<Vec<bool>, RemoteError> {
        let search = |condition: Condition| {
            let query = query(&condition.and(scope.clone()));
            json!({"size": 0, "terminate_after": 1, "query": query})
        };
        let totals = self.totals(conditions.into_iter().map(search).collect()).await?;
        Ok(totals.into_iter().map(|total| total > 0).collect())
    }

    pub(crate) async fn clusters(
        &self,
        condition: &Condition,
        bounds: &Bounds,
        zoom: u8,
    ) -> Result<Vec<Cluster>, RemoteError> {
        let grid = json!({"field": "place", "precision": level(bounds, zoom), "size": CELLS_MAX});
        let of_cell = json!({
            "centroid": {"geo_centroid": {"field": "place"}},
            "box": {"geo_bounds": {"field": "place", "wrap_longitude": false}},
            "min_price": {"min": {"field": "price"}},
            "max_price": {"max": {"field": "price"}},
        });
        let cells = json!({"cells": {"geotile_grid": grid, "aggs": of_cell}});
        let body = json!({"size": 0, "query": query(condition), "aggs": cells});
        let response: Search<Cell> = self.search(&body).await?;
        Ok(response.aggregations.into_values().flat_map(|grid| grid.buckets).map(cluster).collect())
    }
}

/// Converts the sort values of a hit into the cursor that continues after it.
fn sort_key(sort: Sort, values: &[Number]) -> Option<SortKey> {
    let [rank, tie] = values else { return None };
    let rank = match sort {
        Sort::Relevance => u64::from((rank.as_f64()? as f32).to_bits()),
        Sort::By { .. } => rank.as_i64()? as u64,
    };
    Some(SortKey { rank, tie: tie.as_i64()? as u64 })
}

fn cluster(cell: Cell) -> Cluster {
    let Corners { top_left, bottom_right } = cell.extent.bounds;
    Cluster {
        lat: cell.centroid.location.lat,
        lon: cell.centroid.location.lon,
        bounds: [bottom_right.lat, top_left.lon, top_left.lat, bottom_right.lon],
        listings: cell.doc_count,
        min_price: cell.min_price.value.map(|price| price as u64),
        max_price: cell.max_price.value.map(|price| price as u64),
    }
}

/// Matches the public listings that meet a condition.
fn query(condition: &Condition) -> Value {
    json!({"bool": {"must": translate(condition), "filter": {"term": {"found": true}}}})
}

fn translate(condition: &Condition) -> Value {
    let unscored = |query: Value| json!({"bool": {"filter": query}});
    let each = |parts: &[Condition]| parts.iter().map(translate).collect::<Value>();
    let phrase = |field: &TermField, terms: &[String], slop: u8| {
        let phrase = json!({"query": terms.join(" "), "slop": slop, "boost": EXACT_BOOST});
        json!({"match_phrase": {field.name(): phrase}})
    };
    match condition {
        Condition::Phrase(field, terms) => phrase(field, terms, 0),
        Condition::Near(field, terms) => phrase(field, terms, 1),
        Condition::Fuzzy(field, term, typos) => {
            // Without `rewrite`, the engine expands a fuzzy term to at most 50 words.
            let fuzzy = json!({"value": term, "fuzziness": typos, "rewrite": "constant_score"});
            json!({"fuzzy": {field.name(): fuzzy}})
        }
        Condition::Prefix(field, prefix) => json!({"prefix": {field.name(): prefix}}),
        Condition::OneOf(field, terms) => unscored(json!({"terms": {field.name(): terms}})),
        Condition::Range(bounds) => unscored(range(bounds)),
        Condition::Area(area) => unscored(within(area)),
        Condition::All(parts) => json!({"bool": {"must": each(parts)}}),
        // A `bool` query without clauses would match everything.
        Condition::Any(parts) if parts.is_empty() => json!({"match_none": {}}),
        Condition::Any(parts) => json!({"bool": {"should": each(parts)}}),
        Condition::Not(part) => json!({"bool": {"must_not": translate(part)}}),
    }
}

fn range(Range { of, min, max }: &Range) -> Value {
    // The store's numbers are unsigned and may exceed the range of `long`.
    let bound = |value: &Option<u64>| value.map(|value| value.min(i64::MAX as u64));
    let mut range = json!({});
    bound(min).into_iter().for_each(|min| range["gte"] = min.into());
    bound(max).into_iter().for_each(|max| range["lte"] = max.into());
    json!({"range": {of.name(): range}})
}
