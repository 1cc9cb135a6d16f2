//! A tantivy collector that counts, sorts and facets the matches in a single pass.

use std::collections::{BTreeMap, BinaryHeap, HashMap};

use tantivy::collector::{Collector, SegmentCollector};
use tantivy::columnar::{Column, StrColumn};
use tantivy::{DocAddress, DocId, Score, SegmentOrdinal, SegmentReader};

use crate::planner::Plan;
use crate::request::{Sort, SortKey};
use crate::schema::{FacetField, Fields};

/// Maximum number of values returned per facet.
pub(crate) const FACET_VALUES_MAX: usize = 50;

/// The key of the last listing of a page.
pub(crate) type PageEnd = SortKey;

/// Collects one page of matches.
pub(crate) struct Hits {
    sort: Sort,
    after: Option<SortKey>,
    limit: usize,
    with_facets: bool,
}

/// The matches in one segment, or in the whole index after merging.
#[derive(Debug, Default)]
pub(crate) struct Matches {
    pub(crate) total: u64,
    /// The number of matches after the cursor, including this page.
    pub(crate) remaining: u64,
    /// The current key of the listing that the cursor refers to, if it still matches.
    pub(crate) anchor: Option<SortKey>,
    pub(crate) best: Vec<(SortKey, DocAddress)>,
    pub(crate) facets: BTreeMap<&'static str, Vec<(String, u64)>>,
}

impl Hits {
    pub(crate) fn new(plan: &Plan) -> Hits {
        let Plan { sort, after, limit, with_facets, .. } = *plan;
        Hits { sort, after, limit, with_facets }
    }

    pub(crate) fn after(self, key: SortKey) -> Hits {
        Hits { after: Some(key), ..self }
    }
}

impl Collector for Hits {
    type Fruit = Matches;
    type Child = SegmentState;

    fn for_segment(
        &self,
        segment: SegmentOrdinal,
        reader: &SegmentReader,
    ) -> tantivy::Result<SegmentState> {
        let columns = reader.fast_fields();
        let rank = match self.sort {
            Sort::Relevance => None,
            Sort::By { number, .. } => columns.column_opt(number.name())?,
        };
        let mut counts = Vec::new();
        if self.with_facets {
            for name in FacetField::ALL {
                let Some(column) = columns.str(name.column())? else { continue };
                let found = vec![0; column.num_terms()];
                counts.push(Counts { name, column, found });
            }
        }
        let tie = columns.column_opt(Fields::TIE)?;
        let Hits { sort, after, limit, .. } = *self;
        let best = BinaryHeap::with_capacity(limit + 1);
        Ok(SegmentState {
            segment,
            sort,
            after,
            limit,
            rank,
            tie,
            total: 0,
            remaining: 0,
            anchor: None,
            best,
            counts,
        })
    }

    fn requires_scoring(&self) -> bool {
        self.sort == Sort::Relevance
    }

    fn merge_fruits(&self, segments: Vec<tantivy::Result<Matches>>) -> tantivy::Result<Matches> {
        let mut all = Matches::default();
        let mut facets: BTreeMap<&'static str, HashMap<String, u64>> = BTreeMap::new();
        for segment in segments {
            let segment = segment?;
            all.total += segment.total;
            all.remaining += segment.remaining;
            all.anchor = all.anchor.or(segment.anchor);
            all.best.extend(segment.best);
            for (name, counts) in segment.facets {
                let known = facets.entry(name).or_default();
                counts
                    .into_iter()
                    .for_each(|(value, count)| *known.entry(value).or_default() += count);
            }
        }
        all.best.sort_unstable();
        all.best.truncate(self.limit);
        all.facets =
            facets.into_iter().map(|(name, counts)| (name, most_frequent(counts))).collect();
        Ok(all)
    }
}

/// Returns the most frequent values in descending order of count.
fn most_frequent(counts: HashMap<String, u64>) -> Vec<(String, u64)> {
    let mut counts: Vec<(String, u64)> = counts.into_iter().collect();
    counts.sort_unstable_by(|(a, first), (b, second)| second.cmp(first).then_with(|| a.cmp(b)));
    counts.truncate(FACET_VALUES_MAX);
    counts
}

/// The collector state for one segment.
pub(crate) struct SegmentState {
    segment: SegmentOrdinal,
    sort: Sort,
    after: Option<SortKey>,
    limit: usize,
    rank: Option<Column<u64>>,
    tie: Option<Column<u64>>,
    total: u64,
    remaining: u64,
    anchor: Option<SortKey>,
    /// A max-heap, so that the worst match is evicted first.
    best: BinaryHeap<(SortKey, DocId)>,
    counts: Vec<Counts>,
}

/// Match counts for one facet, indexed by term ordinal.
struct Counts {
    name: FacetField,
    column: StrColumn,
    found: Vec<u64>,
}

impl SegmentState {
    /// Returns a key that sorts in result order. Listings without the sort field come last.
    fn key(&self, document: DocId, score: Score) -> SortKey {
        let first = |column: &Option<Column<u64>>| column.as_ref()?.first(document);
        let rank = match self.sort {
            // Non-negative floats have the same order as their bit patterns.
            Sort::Relevance => u64::from(u32::MAX - score.to_bits()),
            Sort::By { is_descending, .. } => match first(&self.rank) {
                Some(number) if is_descending => u64::MAX - 1 - number.min(u64::MAX - 1),
                Some(number) => number.min(u64::MAX - 1),
                None => u64::MAX,
            },
        };
        SortKey { rank, tie: first(&self.tie).unwrap_or_default() }
    }
}

impl SegmentCollector for SegmentState {
    type Fruit = tantivy::Result<Matches>;

    fn collect(&mut self, document: DocId, score: Score) {
        self.total += 1;
        for Counts { column, found, .. } in &mut self.counts {
            for ordinal in column.term_ords(document) {
                if let Some(count) = found.get_mut(ordinal as usize) {
                    *count += 1;
                }
            }
        }
        let key = self.key(document, score);
        if self.after.is_some_and(|after| key.tie == after.tie) {
            self.anchor = Some(key);
        }
        if self.after.is_some_and(|after| key <= after) {
            return;
        }
        self.remaining += 1;
        if self.best.len() < self.limit {
            self.best.push((key, document));
        } else if self.best.peek().is_some_and(|(last, _)| key < *last) {
            self.best.pop();
            self.best.push((key, document));
        }
    }

    fn harvest(self) -> tantivy::Result<Matches> {
        let best = self.best.into_iter();
        let best = best.map(|(key, document)| (key, DocAddress::new(self.segment, document)));
        let mut facets = BTreeMap::new();
        for Counts { name, column, found } in self.counts {
            let mut counts = Vec::new();
            for (ordinal, count) in found.into_iter().enumerate().filter(|(_, count)| *count > 0) {
                let mut value = String::new();
                column.ord_to_str(ordinal as u64, &mut value)?;
                counts.push((value, count));
            }
            facets.insert(name.parameter(), counts);
        }
        let SegmentState { total, remaining, anchor, .. } = self;
        Ok(Matches { total, remaining, anchor, best: best.collect(), facets })
    }
}
