//! Autocompletes place names from the embedded index.

use std::collections::HashMap;

use tantivy::query::FuzzyTermQuery;
use tantivy::schema::IndexRecordOption;
use tantivy::{DocSet, Searcher, SegmentReader, TERMINATED, Term};

use crate::index::Index;
use crate::suggestion::{Suggestion, read};
use crate::text::words::{self, typos};

/// Maximum number of terms scanned per segment, which bounds the cost of a short prefix.
const TERMS_MAX: usize = 50_000;
/// The number of candidates counted exactly for each suggestion returned.
const COUNTED: usize = 2;

/// Maps the kind and name of a place to its estimated count and one of its terms.
type Places = HashMap<(&'static str, String), (u64, String)>;

/// Returns up to `limit` completions, ordered by their number of listings.
pub(crate) fn suggest(
    index: &Index,
    prefix: &str,
    limit: usize,
) -> tantivy::Result<Vec<Suggestion>> {
    let prefix = words::joined(prefix);
    if prefix.is_empty() {
        return Ok(Vec::new());
    }
    let searcher = index.searcher();
    let mut found = best(&searcher, index, places(&searcher, index, &prefix, 0)?, limit)?;
    if found.is_empty() && typos(&prefix) > 0 {
        found = best(&searcher, index, places(&searcher, index, &prefix, typos(&prefix))?, limit)?;
    }
    Ok(found)
}

/// Returns the places that match a prefix. The counts include deleted documents.
fn places(searcher: &Searcher, index: &Index, prefix: &str, typos: u8) -> tantivy::Result<Places> {
    let mut all = Places::new();
    let field = index.fields.suggestion;
    for segment in searcher.segment_readers() {
        let terms = segment.inverted_index(field)?;
        let mut here = Places::new();
        let mut add = |term: &[u8], listings: u32| {
            let Some((text, (_, kind, shown))) =
                std::str::from_utf8(term).ok().and_then(|text| Some((text, read(text)?)))
            else {
                return;
            };
            // A street has several terms, but each listing must count only once.
            let place = here.entry((kind, shown.to_string()));
            let (count, _) = place.or_insert_with(|| (0, text.to_string()));
            *count = (*count).max(listings.into());
        };
        if typos == 0 {
            let mut stream = terms.terms().range().ge(prefix).into_stream()?;
            for _ in 0..TERMS_MAX {
                if !stream.advance() || !stream.key().starts_with(prefix.as_bytes()) {
                    break;
                }
                add(stream.key(), stream.value().doc_freq);
            }
        } else {
            let term = Term::from_field_text(field, prefix);
            let automaton = FuzzyTermQuery::new_prefix(term, typos, true).automaton()?;
            let mut stream = terms.terms().search(automaton).into_stream()?;
            for _ in 0..TERMS_MAX {
                if !stream.advance() {
                    break;
                }
                add(stream.key(), stream.value().doc_freq);
            }
        }
        for (place, (count, term)) in here {
            all.entry(place).or_insert((0, term)).0 += count;
        }
    }
    Ok(all)
}

/// Recounts the best candidates exactly and drops those without live listings.
fn best(
    searcher: &Searcher,
    index: &Index,
    places: Places,
    limit: usize,
) -> tantivy::Result<Vec<Suggestion>> {
    let mut places: Vec<_> = places.into_iter().collect();
    places.sort_unstable_by(|(a, (first, _)), (b, (second, _))| {
        second.cmp(first).then_with(|| a.cmp(b))
    });
    let mut found = Vec::new();
    for ((kind, text), (_, term)) in places.into_iter().take(limit * COUNTED) {
        let term = Term::from_field_text(index.fields.suggestion, &term);
        let counts = searcher.segment_readers().iter().map(|segment| count(segment, &term));
        let listings = counts.sum::<tantivy::Result<u64>>()?;
        if listings > 0 {
            found.push(Suggestion { kind, text, listings });
        }
    }
    found.sort_by_key(|suggestion| std::cmp::Reverse(suggestion.listings));
    found.truncate(limit);
    Ok(found)
}

/// Counts the live documents in `segment` that contain `term`.
fn count(segment: &SegmentReader, term: &Term) -> tantivy::Result<u64> {
    let terms = segment.inverted_index(term.field())?;
    let Some(mut documents) = terms.read_postings(term, IndexRecordOption::Basic)? else {
        return Ok(0);
    };
    let mut count = 0;
    while documents.doc() != TERMINATED {
        count += u64::from(!segment.is_deleted(documents.doc()));
        documents.advance();
    }
    Ok(count)
}
