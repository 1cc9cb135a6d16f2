//! Builds the response to a search.
//!
//! Visibility is checked again on every listing that is read from the store, because the index may
//! lag behind an opt-out or may have been built under other rules.

use std::collections::{BTreeMap, BTreeSet};

use platbook_listing::Visibility;
use platbook_server::View;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::condition::Condition;
use crate::find::Found;
use crate::highlight::matched_words;
use crate::planner::Relaxation;
use crate::query::{Interpretation, Kind};
use crate::request::SearchRequest;

#[derive(Serialize)]
pub(crate) struct Page {
    /// The number of matches across all pages.
    total: u64,
    hits: Vec<Hit>,
    /// The results include every write acknowledged before this time.
    at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    facets: BTreeMap<&'static str, Vec<Facet>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    interpretation: Vec<ReportedTerm>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) relaxations: Vec<Relaxation>,
    /// The parameters whose values no listing has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unmatched: Vec<&'static str>,
}

#[derive(Serialize)]
struct Hit {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    listing: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    highlights: Option<BTreeSet<String>>,
}

#[derive(Serialize)]
struct Facet {
    name: String,
    listings: u64,
}

#[derive(Serialize)]
struct ReportedTerm {
    kind: Kind,
    text: String,
    label: String,
    negated: bool,
    group: usize,
    params: BTreeMap<String, Vec<String>>,
    q_without: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    synonyms: Option<&'static str>,
}

impl Page {
    /// Creates a page whose hits have only IDs.
    pub(crate) fn new(found: Found, at: u64, query: &str, interpretation: &Interpretation) -> Page {
        let Found { total, ids, next, facets } = found;
        let facet = |(name, listings)| Facet { name, listings };
        let facets = facets.into_iter().map(|(by, all)| (by, all.into_iter().map(facet).collect()));
        let terms = interpretation.0.iter().map(|term| {
            let mut params: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (name, value) in term.params.clone() {
                params.entry(name).or_default().push(value);
            }
            ReportedTerm {
                kind: term.kind,
                text: query[term.span.clone()].to_string(),
                label: term.label.clone(),
                negated: term.is_negated,
                group: term.group,
                params,
                q_without: term.remove_from(query),
                synonyms: term.synonyms,
            }
        });
        Page {
            total,
            hits: ids.into_iter().map(|id| Hit { id, listing: None, highlights: None }).collect(),
            at,
            cursor: next.map(|key| key.encode()),
            facets: facets.collect(),
            interpretation: terms.collect(),
            relaxations: Vec::new(),
            unmatched: Vec::new(),
        }
    }

    /// Completes the hits from their current listings, and removes deleted and hidden ones.
    pub(crate) fn fill(
        &mut self,
        listings: &[Option<platbook_client::Listing>],
        (request, view): (&SearchRequest, View),
        condition: &Condition,
        is_outdated: bool,
    ) {
        // An outdated index may contain an address that is withheld under the current rules.
        let may_locate =
            !request.filter.criteria.areas.is_empty() || is_outdated && condition.is_scored();
        for (mut hit, stored) in std::mem::take(&mut self.hits).into_iter().zip(listings) {
            let Some(stored) = stored else { continue };
            let listing = platbook_listing::read(stored.body());
            if !listing.is_public() || may_locate && listing.visibility() != Visibility::Public {
                self.total = self.total.saturating_sub(1);
                self.facets.clear();
                continue;
            }
            hit.listing = match view {
                _ if !request.with_listings => None,
                View::Full(_) => serde_json::from_slice(stored.body()).ok(),
                View::Public => {
                    listing.public_body(&hit.id).and_then(|body| RawValue::from_string(body).ok())
                }
            };
            hit.highlights = request.with_highlights.then(|| matched_words(condition, &listing));
            self.hits.push(hit);
        }
    }
}
