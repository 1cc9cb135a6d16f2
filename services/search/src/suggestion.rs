//! Encodes ZIP codes, cities and streets as autocomplete terms.
//!
//! A term consists of the normalized text, a zero byte, a letter for the kind and the display text.
//! A prefix scan of the term dictionary therefore finds all completions.

use serde::Serialize;

use crate::content::Content;
use crate::text::words;

const KINDS: [(char, &str); 3] = [('c', "city"), ('s', "street"), ('z', "zip")];
const CITY_PREFIXES: [(&str, &str); 3] = [("st ", "saint "), ("mt ", "mount "), ("ft ", "fort ")];
/// Each word of a street starts a term, so their number must be bounded.
const STREET_WORDS_MAX: usize = 12;

/// A completion of the user's input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Suggestion {
    /// `city`, `street` or `zip`.
    pub(crate) kind: &'static str,
    pub(crate) text: String,
    /// The number of listings in this place.
    pub(crate) listings: u64,
}

/// Returns the autocomplete terms of a listing.
pub(crate) fn suggestions(zip: &str, content: &Content) -> Vec<String> {
    let Content { city, state, street, .. } = content;
    let mut terms = vec![format!("{zip}\0z{zip}")];
    let place = city.as_ref().map(|city| match state {
        Some(state) => format!("{city}, {state}"),
        None => city.clone(),
    });
    if let (Some(city), Some(place)) = (city, &place) {
        let city = words::joined(city);
        terms.push(format!("{city}\0c{place}"));
        for (written, other) in CITY_PREFIXES.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]) {
            terms.extend(city.strip_prefix(written).map(|rest| format!("{other}{rest}\0c{place}")));
        }
    }
    if let Some(street) = street {
        let shown = match &place {
            Some(place) => format!("{street}, {place}"),
            None => street.clone(),
        };
        // Index each suffix, so that `45th` also finds `NE 45th St`.
        let joined = words::joined(street);
        let parts: Vec<&str> = joined.split(' ').take(STREET_WORDS_MAX).collect();
        let starts = (0..parts.len()).filter(|at| parts[*at].len() > 2 || *at == 0);
        terms.extend(starts.map(|at| format!("{}\0s{shown}", parts[at..].join(" "))));
    }
    terms
}

/// Decodes a term into its normalized text, kind and display text.
pub(crate) fn read(term: &str) -> Option<(&str, &'static str, &str)> {
    let (prefix, rest) = term.split_once('\0')?;
    let kind = rest.chars().next()?;
    let (_, name) = KINDS.into_iter().find(|(letter, _)| *letter == kind)?;
    Some((prefix, name, &rest[kind.len_utf8()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_street_is_found_by_each_of_its_words() {
        let text = |text: &str| Some(text.to_string());
        let city = text("Seattle");
        let state = text("WA");
        let street = text("NE 45th St");
        let content = Content { city, state, street, ..Content::default() };
        let terms = suggestions("98105", &content);
        let read: Vec<_> = terms.iter().map(|term| read(term).expect("a term")).collect();
        let shown = "NE 45th St, Seattle, WA";
        assert_eq!(
            read,
            [
                ("98105", "zip", "98105"),
                ("seattle", "city", "Seattle, WA"),
                ("ne 45th st", "street", shown),
                ("45th st", "street", shown),
            ]
        );
    }
}
