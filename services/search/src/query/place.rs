//! Rules for ZIP codes, cities and states.

use platbook_listing::states;

use super::free_text::anywhere;
use super::lexicon::{FILLER, QUALIFIERS, SUBJECTIVE};
use super::parser::{Parser, Proposal};
use super::{Kind, Term};
use crate::condition::{Condition, Tag, TermField};
use crate::text::names;

const NICKNAMES: [(&str, &str); 9] = [
    ("nyc|new york city", "New York"),
    ("sf|san fran", "San Francisco"),
    ("la", "Los Angeles"),
    ("philly", "Philadelphia"),
    ("vegas", "Las Vegas"),
    ("slc", "Salt Lake City"),
    ("okc", "Oklahoma City"),
    ("nola", "New Orleans"),
    ("pdx", "Portland"),
];
/// Traditional abbreviations of states, which are recognized after a city.
const ABBREVIATIONS: &str = "ala AL|ariz AZ|ark AR|calif CA|cali CA|colo CO|conn CT|fla FL|\
    ill IL|ind IN|kan KS|mass MA|mich MI|minn MN|miss MS|mont MT|neb NE|nev NV|okla OK|ore OR|\
    penn PA|tenn TN|tex TX|wash WA|wis WI|wyo WY";
/// State codes that are also common in other senses.
const AMBIGUOUS_CODES: &str = "in|or|me|hi|ok|oh|as|id|de|la|co|mt|ne|ct|mo|mi";

fn title_case(text: &str) -> String {
    let capitalize = |word: &str| {
        let mut letters = word.chars();
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect::<String>()
    };
    text.split_inclusive([' ', '-']).map(capitalize).collect()
}

fn in_zip(zip: &str) -> Condition {
    Condition::OneOf(TermField::Zip, vec![zip.to_string()])
}

impl Parser<'_> {
    pub(super) fn is_known_zip(&self, at: usize) -> bool {
        self.tokens.is_digits(at, 5) && self.vocabulary.has(&in_zip(self.tokens.text(at)))
    }

    /// Reads a ZIP or ZIP+4, unless the digits are known only as a house number or MLS number.
    pub(super) fn zip(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let digits = tokens.text(at);
        let is_other = || self.vocabulary.has(&anywhere(digits));
        let is_zip = if tokens.is_digits(at, 5) {
            self.is_known_zip(at) || self.previous_kind(at) == Some(Kind::State) || !is_other()
        } else {
            tokens.is_digits(at, 9) && !is_other() && self.vocabulary.has(&in_zip(&digits[..5]))
        };
        let zip = digits.get(..5).filter(|_| is_zip)?;
        let extension = tokens.skip(at + 1, "-|+");
        let is_extended = tokens.is_digits(extension, 4)
            && (tokens.is_attached(extension) || extension + 1 == tokens.len());
        let end = if is_extended { extension + 1 } else { at + 1 };
        Some((end, Term::new(Kind::Zip, zip, in_zip(zip)).with("zip", zip)))
    }

    /// Reads the longest name of a city that has a listing.
    pub(super) fn city(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        if !tokens.text(at).starts_with(char::is_alphabetic) || tokens.is(at, "in|with|for|and|or")
        {
            return None;
        }
        let ends = tokens.word_ends(at, "-").take(4);
        let ends = ends.take_while(|end| {
            tokens.number(end - 1).is_none() && !tokens.is(end - 1, "with|for|under|or")
        });
        let spelled = ends.map(|end| (end, tokens.source(at, end)));
        let candidates = tokens.find_in(at, &NICKNAMES).into_iter().chain(spelled);
        let in_city = |name| Tag::City.is(&names::key(name));
        let known = candidates.filter(|(_, name)| self.vocabulary.has(&in_city(name)));
        let (end, name) = known.max_by_key(|(end, _)| *end)?;
        let label = title_case(name);
        Some((end, Term::new(Kind::City, &label, in_city(name)).with("city", label)))
    }

    /// Reads the name or code of a state, regardless of context.
    pub(super) fn state_name(&self, at: usize) -> Option<(usize, (&'static str, &'static str))> {
        let tokens = &self.tokens;
        let ends = tokens.word_ends(at, "-").take(3);
        let found = ends.filter_map(|end| Some((end, states::find(tokens.source(at, end))?)));
        found.max_by_key(|(end, _)| *end)
    }

    fn state(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let previous = self.previous(at).filter(|term| term.kind.is_location());
        let city = previous.filter(|term| term.kind == Kind::City);
        let abbreviated = || {
            let mut entries = ABBREVIATIONS.split('|').filter_map(|entry| entry.split_once(' '));
            let (_, code) = entries.find(|entry| city.is_some() && entry.0 == tokens.text(at))?;
            Some((at + 1, states::find(code)?))
        };
        let (end, (code, name)) = self.state_name(at).or_else(abbreviated)?;
        let mut condition = Tag::State.is(code);
        let is_last = end == tokens.len() || tokens.is(end, ",");
        let ends_address = is_last || tokens.is_digits(end, 5);
        let is_state = if tokens.is(at, AMBIGUOUS_CODES) {
            let is_capitalized = tokens.source(at, end) == code;
            let is_conjunction = tokens.is(at, "or|in") && self.city(end).is_some();
            let in_city = city.and_then(|city| city.condition.clone());
            let follows_place = previous.is_some_and(|term| term.kind != Kind::Zip);
            let follows_name = follows_place || self.previous_kind(at) == Some(Kind::Text);
            !is_conjunction
                && (follows_name && ends_address && tokens.follows(at, ",")
                    || follows_place && ends_address && is_capitalized
                    || in_city
                        .is_some_and(|city| self.vocabulary.has(&city.and(condition.clone())))
                    || (is_capitalized && is_last || tokens.follows(at, "in"))
                        && self.vocabulary.has(&condition))
        } else {
            city.is_some() || previous.is_some() && ends_address || self.vocabulary.has(&condition)
        };
        if previous.is_some() {
            // A feed that covers one state may omit it.
            condition = Tag::State.any_of([code, ""]);
        }
        is_state.then(|| (tokens.skip(end, "state"), Term::new(Kind::State, name, condition)))
    }

    /// Reads a city or state. A name with two readings matches both unless the context decides.
    pub(super) fn place(&self, at: usize, keyword: Option<&Proposal>) -> Option<Proposal> {
        let tokens = &self.tokens;
        let state = self.state(at);
        let Some((end, mut city)) = self.city(at) else { return state };
        let next = tokens.skip(end, ",");
        let has_state = self.state_name(next).is_some()
            && (!tokens.is(next, "in|or") || next > end || next + 1 == tokens.len());
        let is_common = [FILLER, QUALIFIERS, SUBJECTIVE].map(|words| tokens.find(at, words));
        let is_in_address = matches!(self.previous_kind(at), Some(Kind::Address | Kind::Unit));
        let other = match state {
            Some(state) if state.0 > end => return Some(state),
            _ if has_state => None,
            Some(state) if state.0 == end && self.previous_kind(at) == Some(Kind::City) => {
                return Some(state);
            }
            Some(state) if state.0 == end => Some(state.1),
            _ if tokens.follows(at, "in|near") || is_in_address => None,
            _ if is_common.contains(&Some(end)) => return None,
            _ => keyword.filter(|keyword| keyword.0 == end).map(|keyword| keyword.1.clone()),
        };
        if let Some(Term { kind, condition: Some(condition), .. }) = other {
            let is_located = || {
                self.terms.iter().any(|term| term.kind.is_location())
                    || (end..tokens.len()).any(|later| self.city(later).is_some())
            };
            if kind != Kind::State && (tokens.follows(at, "with|a|and|no") || is_located()) {
                return None;
            }
            city = city.map(|in_city| in_city.or(condition));
            city.params.clear();
        }
        Some((end, city))
    }

    /// Reads the first of two cities as text if it names a part of the second: `Fremont, Seattle`.
    pub(super) fn reconsider_cities(&mut self, query: &str) {
        let is_city =
            |at: &usize| self.terms[*at].kind == Kind::City && !self.terms[*at].is_negated;
        let cities: Vec<usize> = (0..self.terms.len()).filter(is_city).collect();
        let [first, second] = cities[..] else { return };
        let span = self.terms[first].span.clone();
        let between = query[span.end..self.terms[second].span.start].to_lowercase();
        let is_list = between.contains(['/', '&'])
            || between.split(' ').any(|word| matches!(word, "or" | "and" | "vs"));
        let Some(in_second) = self.terms[second].condition.clone() else { return };
        let name = &query[span.clone()];
        let evidence = if between.contains(char::is_alphabetic) {
            anywhere(name)
        } else {
            Condition::Phrase(TermField::Names, names::terms(name))
        };
        if !is_list && self.vocabulary.has(&in_second.and(evidence)) {
            let text = Term::new(Kind::Text, name, anywhere(name));
            self.terms[first] = Term { span, group: self.terms[first].group, ..text };
            self.terms[second].group = second;
        }
    }
}
