//! Translates a condition into a tantivy query and runs it.

use std::collections::BTreeMap;
use std::ops::Bound;

use platbook_criteria::Range;
use platbook_criteria::place::{Area, LEVELS, Place};
use tantivy::collector::Count;
use tantivy::query::doc_predicate_query::{DocPredicateQuery, FunctionPredicate};
use tantivy::query::{
    BooleanQuery, BoostQuery, ConstScoreQuery, EmptyQuery, EnableScoring, FuzzyTermQuery, Occur,
    PhraseQuery, Query, RangeQuery, TermQuery, TermSetQuery,
};
use tantivy::schema::{IndexRecordOption, Value};
use tantivy::{
    DocAddress, DocId, DocSet, Searcher, SegmentReader, TERMINATED, TantivyDocument, Term,
};

use crate::condition::{Condition, TermField};
use crate::exclusion::ForwardOnly;
use crate::hits::{Hits, PageEnd};
use crate::index::Index;
use crate::planner::Plan;
use crate::request::Sort;
use crate::schema::Fields;
use crate::union::{PARTS_MAX, any_of};

/// Maximum number of map cells used to prefilter an area.
const CELLS_MAX: u64 = 64;
/// Score boost of an exact match over a fuzzy match.
pub(crate) const EXACT_BOOST: f32 = 4.0;

/// One page of search results.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// The number of matches across all pages.
    pub(crate) total: u64,
    /// The listing IDs on this page.
    pub(crate) ids: Vec<String>,
    /// The cursor for the next page, or `None` on the last page.
    pub(crate) next: Option<PageEnd>,
    /// Match counts per facet value, keyed by the query parameter that filters on the facet.
    pub(crate) facets: BTreeMap<&'static str, Vec<(String, u64)>>,
}

/// Searches the latest commit.
pub(crate) fn find(index: &Index, plan: &Plan) -> tantivy::Result<Found> {
    let searcher = index.searcher();
    let query = query(&index.fields, &plan.condition);
    let mut hits = searcher.search(&query, &Hits::new(plan))?;
    // Scores depend on statistics that include deleted documents, so they differ between replicas
    // and between commits. The page continues after the cursor's listing, not after its old score.
    if plan.sort == Sort::Relevance
        && let Some(anchor) = hits.anchor.filter(|anchor| Some(*anchor) != plan.after)
    {
        hits = searcher.search(&query, &Hits::new(plan).after(anchor))?;
    }
    let ids = hits.best.iter().map(|(_, document)| id(&searcher, &index.fields, *document));
    let last = hits.best.last().map(|(key, _)| *key);
    Ok(Found {
        total: hits.total,
        ids: ids.collect::<tantivy::Result<_>>()?,
        next: last.filter(|_| hits.remaining > hits.best.len() as u64),
        facets: hits.facets,
    })
}

/// Returns the listing ID of a document.
pub(crate) fn id(
    searcher: &Searcher,
    fields: &Fields,
    document: DocAddress,
) -> tantivy::Result<String> {
    let stored: TantivyDocument = searcher.doc(document)?;
    let id = stored.get_first(fields.id).and_then(|value| value.as_str());
    Ok(id.unwrap_or_default().to_string())
}

pub(crate) fn count(index: &Index, condition: &Condition) -> tantivy::Result<u64> {
    Ok(index.searcher().search(&query(&index.fields, condition), &Count)? as u64)
}

/// Returns for each condition whether a listing within `scope` matches it.
pub(crate) fn exist(
    index: &Index,
    scope: &Condition,
    conditions: Vec<Condition>,
) -> tantivy::Result<Vec<bool>> {
    let searcher = index.searcher();
    let exists = |condition: &Condition| {
        let scoring = EnableScoring::disabled_from_searcher(&searcher);
        let weight = query(&index.fields, condition).weight(scoring)?;
        for segment in searcher.segment_readers() {
            let mut matches = weight.scorer(segment, 1.0)?;
            while matches.doc() != TERMINATED {
                if !segment.is_deleted(matches.doc()) {
                    return Ok(true);
                }
                matches.advance();
            }
        }
        tantivy::Result::Ok(false)
    };
    // Most lookups match nothing at all, and a scope of many ZIPs is expensive.
    let is_unscoped = scope.leaves(true).is_empty();
    let look_up = |one| Ok(exists(&one)? && (is_unscoped || exists(&one.and(scope.clone()))?));
    conditions.into_iter().map(look_up).collect()
}

/// Matches the public listings that meet a condition.
pub(crate) fn query(fields: &Fields, condition: &Condition) -> BooleanQuery {
    let mut clauses = vec![(Occur::Must, all_public(fields))];
    add_clauses(fields, condition, &mut clauses);
    BooleanQuery::new(clauses)
}

/// Flattens nested conjunctions, so that the most selective clause can drive the search.
fn add_clauses(fields: &Fields, condition: &Condition, clauses: &mut Vec<(Occur, Box<dyn Query>)>) {
    match condition {
        Condition::All(parts) => parts.iter().for_each(|part| add_clauses(fields, part, clauses)),
        Condition::Not(part) => {
            clauses.push((Occur::MustNot, Box::new(ForwardOnly(translate(fields, part)))))
        }
        Condition::Area(area) => {
            clauses
                .extend(within(fields, area).into_iter().map(|one| (Occur::Must, unscored(one))));
        }
        other => clauses.push((Occur::Must, translate(fields, other))),
    }
}

fn translate(fields: &Fields, condition: &Condition) -> Box<dyn Query> {
    let term = |field: &TermField, text: &String| Term::from_field_text(fields.get(*field), text);
    let phrase = |field, texts: &[String], slop| -> Box<dyn Query> {
        let exact: Box<dyn Query> = match texts {
            [] => Box::new(EmptyQuery),
            [text] => Box::new(TermQuery::new(term(field, text), IndexRecordOption::WithFreqs)),
            _ => {
                let terms = texts.iter().map(|text| term(field, text)).enumerate();
                Box::new(PhraseQuery::new_with_offset_and_slop(terms.collect(), slop))
            }
        };
        Box::new(BoostQuery::new(exact, EXACT_BOOST))
    };
    match condition {
        Condition::Phrase(field, texts) => phrase(field, texts, 0),
        Condition::Near(field, texts) => phrase(field, texts, 1),
        Condition::Fuzzy(field, text, typos) => {
            Box::new(FuzzyTermQuery::new(term(field, text), *typos, true))
        }
        Condition::Prefix(field, text) => {
            Box::new(FuzzyTermQuery::new_prefix(term(field, text), 0, true))
        }
        Condition::OneOf(field, texts) => {
            unscored(one_of(texts.iter().map(|text| term(field, text)).collect()))
        }
        Condition::Range(range) => unscored(between(fields, *range)),
        Condition::Any(parts) => any_of(parts.iter().map(|part| translate(fields, part)).collect()),
        Condition::All(_) | Condition::Not(_) | Condition::Area(_) => {
            Box::new(query(fields, condition))
        }
    }
}

/// Matches any of the terms. Long lists, such as ZIPs or map cells, consist of rare terms, whose
/// postings are cheap to read in full.
fn one_of(terms: Vec<Term>) -> Box<dyn Query> {
    if terms.len() > PARTS_MAX {
        return Box::new(TermSetQuery::new(terms));
    }
    let exact = |term| Box::new(TermQuery::new(term, IndexRecordOption::Basic)) as Box<dyn Query>;
    any_of(terms.into_iter().map(exact).collect())
}

fn unscored(query: Box<dyn Query>) -> Box<dyn Query> {
    Box::new(ConstScoreQuery::new(query, 0.0))
}

fn all_public(fields: &Fields) -> Box<dyn Query> {
    let term = Term::from_field_u64(fields.found, 1);
    unscored(Box::new(TermQuery::new(term, IndexRecordOption::Basic)))
}

fn between(fields: &Fields, Range { of, min, max }: Range) -> Box<dyn Query> {
    let field = fields.number(of);
    let bound = |value: Option<u64>| {
        value.map_or(Bound::Unbounded, |value| Bound::Included(Term::from_field_u64(field, value)))
    };
    Box::new(RangeQuery::new(bound(min), bound(max)))
}

/// Matches an area with a coarse filter on map cells followed by an exact test.
fn within(fields: &Fields, area: &Area) -> Vec<Box<dyn Query>> {
    let mut queries: Vec<Box<dyn Query>> = Vec::new();
    if let Some(cells) = area.cells(&LEVELS, CELLS_MAX) {
        let terms = cells.into_iter().map(|cell| Term::from_field_u64(fields.cell, cell));
        queries.push(one_of(terms.collect()));
    }
    let area = area.clone();
    let lies_within = move |segment: &SegmentReader| {
        let place = place_of(segment)?;
        let area = area.clone();
        Ok(move |document: DocId| place(document).is_some_and(|place| area.contains(place)))
    };
    queries.push(Box::new(DocPredicateQuery::from(FunctionPredicate::from(lies_within))));
    queries
}

/// Returns a function that looks up the coordinates of a document in `segment`.
pub(crate) fn place_of(
    segment: &SegmentReader,
) -> tantivy::Result<impl Fn(DocId) -> Option<Place> + Send + Sync + use<>> {
    let columns = segment.fast_fields();
    let lat = columns.column_opt::<f64>(Fields::LAT)?;
    let lon = columns.column_opt::<f64>(Fields::LON)?;
    Ok(move |document| {
        let lat = lat.as_ref()?.first(document)?;
        let lon = lon.as_ref()?.first(document)?;
        Some(Place { lat, lon })
    })
}

#[cfg(test)]
mod tests {
    use platbook_criteria::Measure;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::condition::TermField::Description;
    use crate::document::Entry;
    use crate::index::Writer;
    use crate::index::tests::put;

    fn word(random: &mut StdRng) -> String {
        let rarity = random.random_range(1..12);
        random.random_range(0..rarity).to_string()
    }

    fn condition(random: &mut StdRng, depth: u8) -> Condition {
        let count = random.random_range(1..4);
        match random.random_range(if depth == 0 { 0..4 } else { 0..10 }) {
            0 => Condition::Phrase(Description, (0..count).map(|_| word(random)).collect()),
            1 => Condition::OneOf(Description, (0..count).map(|_| word(random)).collect()),
            2 => Condition::range(Measure::Price, Some(random.random_range(0..8)), None),
            3 => Condition::Near(Description, ["1", "4"].map(String::from)),
            4 | 5 => condition(random, depth - 1).negated(),
            6 | 7 => Condition::All((0..count).map(|_| condition(random, depth - 1)).collect()),
            _ => Condition::Any((0..count).map(|_| condition(random, depth - 1)).collect()),
        }
    }

    fn holds(condition: &Condition, text: &[String]) -> bool {
        match condition {
            Condition::Phrase(_, terms) => text.windows(terms.len()).any(|window| window == terms),
            Condition::OneOf(_, terms) => terms.iter().any(|term| text.contains(term)),
            Condition::Range(range) => range.contains(Some(text.len() as u64)),
            Condition::Near(_, [first, second]) => {
                let mut windows = text.windows(2).chain(text.windows(3));
                windows.any(|window| window[0] == *first && window.last() == Some(second))
            }
            Condition::Not(part) => !holds(part, text),
            Condition::All(parts) => parts.iter().all(|part| holds(part, text)),
            Condition::Any(parts) => parts.iter().any(|part| holds(part, text)),
            other => panic!("{other:?} is not generated"),
        }
    }

    #[test]
    fn a_relevance_cursor_continues_on_a_replica_with_other_statistics() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut replicas = dirs.each_ref().map(|dir| Writer::open(dir.path()).unwrap());
        for (version, writer) in replicas.iter_mut().enumerate() {
            // The second replica also holds deleted versions of some listings.
            for id in 0..version * 10 {
                writer.apply(&[put(&id.to_string(), 1, "shed")]).unwrap();
            }
            for id in 0..30 {
                writer.apply(&[put(&id.to_string(), 3, "lake")]).unwrap();
            }
            writer.commit(Default::default()).unwrap();
        }
        let condition = Condition::Phrase(Description, vec!["lake".to_string()]);
        let mut plan =
            Plan { condition, sort: Sort::Relevance, after: None, limit: 7, with_facets: false };
        let cursors = replicas.each_ref().map(|one| find(one.index(), &plan).unwrap().next);
        assert_ne!(cursors[0], cursors[1], "the replicas must score differently");
        let mut ids = Vec::new();
        for page in 0..5 {
            let found = find(replicas[page % 2].index(), &plan).unwrap();
            ids.extend(found.ids);
            plan.after = found.next;
        }
        plan.limit = 30;
        assert_eq!(plan.after, None);
        assert_eq!(ids, find(replicas[0].index(), &plan).unwrap().ids);
    }

    #[test]
    fn nested_conditions_match_a_brute_force_scan() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(dir.path()).unwrap();
        let mut random = StdRng::seed_from_u64(0);
        let mut texts = Vec::new();
        // The second segment exceeds the 4,096 documents that a union buffers.
        for size in [10, 4_500] {
            for _ in 0..size {
                let text: Vec<_> =
                    (0..random.random_range(0..7)).map(|_| word(&mut random)).collect();
                let mut entry = put(&texts.len().to_string(), 1, &text.join(" "));
                if let Entry::Put(document) = &mut entry {
                    document.content.as_mut().unwrap().numbers[0] = Some(text.len() as u64);
                }
                writer.apply(&[entry]).unwrap();
                texts.push(text);
            }
            writer.commit(Default::default()).unwrap();
        }
        for seed in 0..std::env::var("QUERIES").map_or(150, |count| count.parse().unwrap()) {
            let condition = condition(&mut StdRng::seed_from_u64(seed), 4);
            let expected = texts.iter().filter(|text| holds(&condition, text)).count() as u64;
            assert_eq!(count(writer.index(), &condition).unwrap(), expected, "seed {seed}");
            let plan = Plan {
                condition,
                sort: Sort::Relevance,
                after: None,
                limit: 1,
                with_facets: false,
            };
            assert_eq!(find(writer.index(), &plan).unwrap().total, expected, "seed {seed}");
        }
    }
}
