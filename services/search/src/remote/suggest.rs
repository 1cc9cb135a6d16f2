//! Autocompletes place names without aggregating a large part of the index.
//!
//! A short prefix matches a large share of all listings, so the largest places are found in a
//! sample. Every listing has its autocomplete terms in the field `suggestion`, one in 32 repeats
//! them in a second field, and so on, as in a skip list. A request aggregates the matches in the
//! smallest sample that has enough of them, which is a few thousand documents at any index size.
//! The best candidates are then counted exactly.
//!
//! The samples are fields of the listing's own document. Unlike a separate index of places, they
//! cannot retain a street after its last listing was deleted or its address was withheld.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::http::RemoteError;
use super::patterns;
use super::reader::Index;
use super::response::{Search, Term};
use crate::suggestion::{Suggestion, read};
use crate::text::words::{self, typos};

/// The field that has the terms of every listing.
const FIELD: &str = "suggestion";
/// The fields that have the terms of one in this many listings, smallest sample first.
pub(super) const SAMPLES: [(&str, u64); 3] =
    [("suggestion_32768", 32_768), ("suggestion_1024", 1_024), ("suggestion_32", 32)];
/// A sample with fewer matches is too small to rank places.
const MATCHES_MIN: u64 = 200;
/// A limit per shard on the aggregated documents, which applies only to an index without samples.
const MATCHES_MAX: u64 = 20_000;
/// The number of candidates counted exactly for each suggestion returned.
const COUNTED: usize = 2;
/// The number of buckets requested per candidate. Several terms may belong to the same street.
const TERMS_PER_PLACE: usize = 2;

/// Maps the kind and name of a place to its estimated count and one of its terms.
type Places = BTreeMap<(&'static str, String), (u64, String)>;

/// Copies the terms of a document to the samples that its listing belongs to.
pub(super) fn add_samples(id: &str, document: &mut Value) {
    let hash = xxh3_64(id.as_bytes());
    for (field, rate) in SAMPLES {
        if hash.is_multiple_of(rate) && !document[FIELD].is_null() {
            document[field] = document[FIELD].clone();
        }
    }
}

impl Index {
    pub(crate) async fn suggest(
        &self,
        prefix: &str,
        limit: usize,
    ) -> Result<Vec<Suggestion>, RemoteError> {
        let prefix = words::joined(prefix);
        if prefix.is_empty() {
            return Ok(Vec::new());
        }
        let mut places = self.places(&[patterns::exact(&prefix)], limit).await?;
        if places.is_empty() && typos(&prefix) > 0 {
            places = self.places(&patterns::with_one_typo(&prefix), limit).await?;
        }
        let mut places: Vec<_> = places.into_iter().collect();
        places.sort_by_key(|(_, (estimate, _))| std::cmp::Reverse(*estimate));
        places.truncate(limit * COUNTED);
        let count = |term: &String| {
            let query = json!({"term": {FIELD: term}});
            json!({"size": 0, "track_total_hits": true, "query": query})
        };
        let counts = self.totals(places.iter().map(|(_, (_, term))| count(term)).collect()).await?;
        let mut found: Vec<_> = std::iter::zip(places, counts)
            .map(|(((kind, text), _), listings)| Suggestion { kind, text, listings })
            .filter(|suggestion| suggestion.listings > 0)
            .collect();
        found.sort_by_key(|suggestion| std::cmp::Reverse(suggestion.listings));
        found.truncate(limit);
        Ok(found)
    }

    /// Returns the largest places that have a term matching one of `patterns`.
    async fn places(&self, patterns: &[String], limit: usize) -> Result<Places, RemoteError> {
        let listings = self.progress.listings();
        let samples = SAMPLES.into_iter().filter(|(_, rate)| listings / rate >= MATCHES_MIN);
        let fields: Vec<_> = samples.chain([(FIELD, 1)]).collect();
        let mut places = Places::new();
        for (field, rate) in fields {
            let response: Search<Term> =
                self.search(&aggregation(field, patterns, &places, limit)).await?;
            if rate > 1 && response.hits.total.value < MATCHES_MIN {
                continue;
            }
            let terms = response.aggregations.into_values().flat_map(|found| found.buckets);
            for Term { key, doc_count } in terms {
                let Some((_, kind, text)) = read(&key) else { continue };
                places.entry((kind, text.to_string())).or_insert((doc_count * rate, key));
            }
            if places.len() >= limit {
                break;
            }
        }
        Ok(places)
    }
}

/// Builds the request for one sample. It skips the listings of the `known` places, so that a large
/// city is not aggregated again while smaller places with the same prefix are sought.
fn aggregation(field: &str, patterns: &[String], known: &Places, limit: usize) -> Value {
    let matching: Vec<_> = patterns.iter().map(|one| json!({"regexp": {field: one}})).collect();
    let known: Vec<_> = known.values().map(|(_, term)| term).collect();
    let query = json!({"bool": {
        "should": matching, "minimum_should_match": 1, "must_not": {"terms": {field: known}},
    }});
    let mut body = json!({"size": 0, "terminate_after": MATCHES_MAX, "query": query});
    for (number, pattern) in patterns.iter().enumerate() {
        // The default would number all terms of the field again after every refresh.
        body["aggs"][format!("places{number}")] = json!({"terms": {
            "field": field, "include": pattern, "execution_hint": "map",
            "size": limit * COUNTED * TERMS_PER_PLACE,
        }});
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Existing indexes contain the samples, so their membership must not change.
    #[test]
    fn samples_are_nested_and_their_membership_is_stable() {
        let mut sizes = [0; 3];
        for id in 0..100_000 {
            let mut document = json!({FIELD: ["a"]});
            add_samples(&id.to_string(), &mut document);
            let is_member = SAMPLES.map(|(field, _)| document[field] == json!(["a"]));
            assert!(is_member.is_sorted());
            std::iter::zip(&mut sizes, is_member).for_each(|(size, is)| *size += u32::from(is));
        }
        assert_eq!(sizes, [4, 77, 3_148]);
    }
}
