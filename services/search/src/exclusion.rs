//! Makes any tantivy query safe to negate.
//!
//! In tantivy 0.27, a `MustNot` clause calls `seek_danger` with documents that its scorer has
//! already passed, which violates an assertion of the phrase scorer. This wrapper hides the
//! scorer's own `seek_danger`; the default implementation never seeks backwards.

use tantivy::query::{EnableScoring, Explanation, Query, Scorer, Weight};
use tantivy::{DocId, DocSet, Score, SegmentReader};

/// Wraps a query, its weight or its scorer.
#[derive(Debug)]
pub(crate) struct ForwardOnly<T: ?Sized>(pub(crate) Box<T>);

impl Clone for ForwardOnly<dyn Query> {
    fn clone(&self) -> Self {
        ForwardOnly(self.0.box_clone())
    }
}

impl Query for ForwardOnly<dyn Query> {
    fn weight(&self, scoring: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        let unscored = EnableScoring::disabled_from_schema(scoring.schema());
        Ok(Box::new(ForwardOnly(self.0.weight(unscored)?)))
    }
}

impl Weight for ForwardOnly<dyn Weight> {
    fn scorer(&self, reader: &SegmentReader, boost: Score) -> tantivy::Result<Box<dyn Scorer>> {
        Ok(Box::new(ForwardOnly(self.0.scorer(reader, boost)?)))
    }

    fn explain(&self, reader: &SegmentReader, document: DocId) -> tantivy::Result<Explanation> {
        self.0.explain(reader, document)
    }
}

impl Scorer for ForwardOnly<dyn Scorer> {
    fn score(&mut self) -> Score {
        self.0.score()
    }
}

impl DocSet for ForwardOnly<dyn Scorer> {
    fn advance(&mut self) -> DocId {
        self.0.advance()
    }

    fn seek(&mut self, target: DocId) -> DocId {
        self.0.seek(target)
    }

    fn doc(&self) -> DocId {
        self.0.doc()
    }

    fn size_hint(&self) -> u32 {
        self.0.size_hint()
    }
}
