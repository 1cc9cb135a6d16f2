//! Finds the words of a listing that a query matched. Clients mark them up themselves, so that a
//! response never mixes listing text with HTML.

use std::collections::BTreeSet;

use platbook_listing::{Access, Field, Kind, Listing};

use crate::condition::{Condition, TermField};
use crate::text::names::{self, HOUSE_MARK, UNIT_MARK};
use crate::text::words;

/// The number of words examined per field.
const WORDS_MAX: usize = 2_000;
/// Words of a phrase that would be marked all over the text.
const UNMARKED: [&str; 7] = ["a", "and", "in", "no", "of", "on", "the"];

/// Returns the distinct public words that match, spelled as in the listing.
pub(crate) fn matched_words(condition: &Condition, listing: &Listing<'_>) -> BTreeSet<String> {
    let leaves = condition.leaves(false);
    let mut matched = BTreeSet::new();
    listing.for_each_public_text(|source, text| {
        let (field, analyze): (_, fn(&str) -> String) = match (source.access(), source.kind()) {
            (Access::Address, _) => (TermField::Address, names::key),
            (_, Kind::Text) if source != Field::PublicRemarks => (TermField::Names, names::key),
            _ => (TermField::Description, words::singular),
        };
        let written: Vec<&str> = words::split(text).take(WORDS_MAX).collect();
        let terms: Vec<String> = written.iter().map(|word| analyze(word)).collect();
        for at in 0..terms.len() {
            let lengths = leaves.iter().map(|leaf| match_length(leaf, field, &terms[at..]));
            let found = at..at + lengths.max().unwrap_or(0);
            let found = found.filter(|at| !UNMARKED.contains(&terms[*at].as_str()));
            matched.extend(found.map(|at| written[at].to_string()));
        }
    });
    matched
}

/// Returns how many terms at the start of the non-empty `terms` match.
fn match_length(leaf: &Condition, field: TermField, terms: &[String]) -> usize {
    let first = &terms[0];
    match leaf {
        // The components of an address are separate fields.
        Condition::Phrase(TermField::Address, wanted) if field == TermField::Address => {
            wanted.iter().any(|one| one.trim_start_matches([HOUSE_MARK, UNIT_MARK]) == first).into()
        }
        Condition::Phrase(of, wanted) if *of == field && terms.starts_with(wanted) => wanted.len(),
        Condition::Near(of, [qualifier, noun]) if *of == field && qualifier == first => {
            let distance = terms.iter().take(3).position(|term| term == noun);
            distance.map_or((terms.len() == 1).into(), |distance| distance + 1)
        }
        Condition::Fuzzy(of, wanted, typos) if *of == field => {
            words::is_similar(wanted, first, *typos).into()
        }
        Condition::Prefix(of, prefix) if *of == field => first.starts_with(prefix).into(),
        _ => 0,
    }
}
