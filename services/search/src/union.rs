//! A union of a few queries that reads only the postings that a search asks about.
//!
//! Tantivy's unions suit a clause that drives the search. `TermSetQuery` copies all postings of its
//! terms into a bitset, and a boolean union scores a window of 4,096 documents at each seek. Beside
//! a city, "for sale" or a common word would thus cost as much as a search of the whole country.

use tantivy::query::{BooleanQuery, EnableScoring, Explanation, Query, Scorer, Weight};
use tantivy::{DocId, DocSet, Score, SegmentReader, TERMINATED, TantivyError};

/// Every step visits all parts, so larger unions are left to tantivy.
pub(crate) const PARTS_MAX: usize = 8;

/// Matches the documents of any part, with the sum of their scores.
pub(crate) fn any_of(parts: Vec<Box<dyn Query>>) -> Box<dyn Query> {
    if parts.len() > PARTS_MAX {
        return Box::new(BooleanQuery::union(parts));
    }
    Box::new(Union(parts))
}

/// The parts of a query or of its weight.
#[derive(Debug)]
struct Union<T: ?Sized>(Vec<Box<T>>);

impl Clone for Union<dyn Query> {
    fn clone(&self) -> Self {
        Union(self.0.iter().map(|part| part.as_ref().box_clone()).collect())
    }
}

impl Query for Union<dyn Query> {
    fn weight(&self, scoring: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        let weights = self.0.iter().map(|part| part.weight(scoring));
        Ok(Box::new(Union::<dyn Weight>(weights.collect::<tantivy::Result<_>>()?)))
    }
}

impl Weight for Union<dyn Weight> {
    fn scorer(&self, reader: &SegmentReader, boost: Score) -> tantivy::Result<Box<dyn Scorer>> {
        let mut parts = Vec::new();
        for weight in &self.0 {
            let scorer = weight.scorer(reader, boost)?;
            if scorer.doc() != TERMINATED {
                parts.push((scorer.doc(), scorer));
            }
        }
        if parts.len() == 1 {
            return Ok(parts.remove(0).1);
        }
        let document = parts.iter().map(|(at, _)| *at).min().unwrap_or(TERMINATED);
        Ok(Box::new(UnionScorer { parts, document, size_max: reader.max_doc() }))
    }

    fn explain(&self, reader: &SegmentReader, document: DocId) -> tantivy::Result<Explanation> {
        let mut scorer = self.scorer(reader, 1.0)?;
        if scorer.doc() > document || scorer.seek(document) != document {
            return Err(TantivyError::InvalidArgument(format!("{document} does not match")));
        }
        Ok(Explanation::new("sum of the matching parts", scorer.score()))
    }
}

struct UnionScorer {
    /// Each part and its current document, which is not before `document`.
    parts: Vec<(DocId, Box<dyn Scorer>)>,
    document: DocId,
    size_max: u32,
}

impl Scorer for UnionScorer {
    fn score(&mut self) -> Score {
        let matching = self.parts.iter_mut().filter(|(at, _)| *at == self.document);
        matching.fold(0.0, |sum, (_, part)| sum + part.score())
    }
}

impl DocSet for UnionScorer {
    fn advance(&mut self) -> DocId {
        self.seek(TERMINATED.min(self.document + 1))
    }

    fn seek(&mut self, target: DocId) -> DocId {
        self.document = TERMINATED;
        for (at, part) in &mut self.parts {
            if *at < target {
                *at = if *at + 1 == target { part.advance() } else { part.seek(target) };
            }
            self.document = self.document.min(*at);
        }
        self.document
    }

    fn doc(&self) -> DocId {
        self.document
    }

    fn size_hint(&self) -> u32 {
        let sizes = self.parts.iter().map(|(_, part)| part.size_hint());
        sizes.fold(0, u32::saturating_add).min(self.size_max)
    }

    fn cost(&self) -> u64 {
        self.parts.iter().map(|(_, part)| part.cost()).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use tantivy::query::ConstScoreQuery;
    use tantivy::query::doc_predicate_query::{DocPredicateQuery, FunctionPredicate};

    use super::*;
    use crate::index::Writer;
    use crate::index::tests::put;

    #[test]
    fn a_seek_skips_the_documents_before_its_target_and_scores_add_up() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(dir.path()).unwrap();
        let entries: Vec<_> = (0..100).map(|id| put(&id.to_string(), 1, "")).collect();
        writer.apply(&entries).unwrap();
        writer.commit(Default::default()).unwrap();
        let visits = Arc::new(AtomicU32::new(0));
        let multiples = |of: u32| -> Box<dyn Query> {
            let visits = visits.clone();
            let is_multiple = move |document: DocId| {
                visits.fetch_add(1, Ordering::Relaxed);
                document.is_multiple_of(of)
            };
            let of_segment = move |_: &SegmentReader| Ok(is_multiple.clone());
            let query = DocPredicateQuery::from(FunctionPredicate::from(of_segment));
            Box::new(ConstScoreQuery::new(Box::new(query), of as Score))
        };
        let searcher = writer.index().searcher();
        let union = any_of(vec![multiples(2), multiples(3)]);
        let weight = union.weight(EnableScoring::enabled_from_searcher(&searcher)).unwrap();
        let mut scorer = weight.scorer(searcher.segment_reader(0), 1.0).unwrap();
        assert_eq!((scorer.seek(96), scorer.score()), (96, 5.0));
        assert_eq!(visits.load(Ordering::Relaxed), 4);
        assert_eq!((scorer.advance(), scorer.score()), (98, 2.0));
        assert_eq!((scorer.advance(), scorer.score()), (99, 3.0));
        assert_eq!([scorer.advance(), scorer.advance()], [TERMINATED; 2]);
    }
}
