//! Rules for street addresses and units.

use super::lexicon::FILLER;
use super::parser::{Parser, Proposal};
use super::{Kind, Term};
use crate::condition::Condition::{self, All, Fuzzy, Phrase};
use crate::condition::TermField::Address;
use crate::text::names::{self, HOUSE_MARK};
use crate::text::words::typos;

/// The suffixes that identify a street. Others, such as `Park` and `View`, are ordinary words too.
const SUFFIXES: &str = "street|avenue|road|drive|lane|boulevard|court|place|way|circle|terrace|\
    parkway|highway|trail|loop|alley|plaza|square|turnpike|pike|crescent|expressway|crossing";
const WORDS_MAX: usize = 10;

fn is_suffix(term: &str) -> bool {
    SUFFIXES.split('|').any(|suffix| suffix == term)
}

fn has_term(term: String) -> Condition {
    Phrase(Address, vec![term])
}

/// Matches terms in any order, since people put a directional on either side of the name.
fn has_terms(terms: Vec<String>) -> Condition {
    All(terms.into_iter().map(has_term).collect())
}

impl Parser<'_> {
    /// Reads a house number and street. If the tokens could also be a quantity or a ZIP, as in
    /// `12 Acre Ln`, a listing must have that address.
    pub(super) fn numbered_address(&self, at: usize, is_quantity: bool) -> Option<Proposal> {
        let tokens = &self.tokens;
        tokens.number(at)?;
        let name = tokens.word_end(at).filter(|end| *end < tokens.len())?;
        if names::starts_with_ordinal(tokens.source(at, name)) {
            return None;
        }
        let terms = |end| {
            let mut terms = names::terms(tokens.source(at, end));
            terms.iter_mut().take(1).for_each(|number| number.insert(0, HOUSE_MARK));
            terms
        };
        let exists = |end: &usize| self.vocabulary.has(&has_terms(terms(*end)));
        let mut known = None;
        if exists(&name) {
            let ends = tokens.word_ends(at, "-|/|,|&").skip(1).take(WORDS_MAX);
            let ends = ends.take_while(|end| !self.starts_unit(end - 1) || *end < at + 4);
            known =
                ends.filter(|end| self.is_complete(at, *end, &terms(*end))).filter(exists).max();
        }
        let is_ambiguous = is_quantity || self.is_known_zip(at);
        let end = known.max(if is_ambiguous { None } else { self.street_end(name) })?;
        let exact = Phrase(Address, terms(end));
        let condition = if self.vocabulary.has(&exact) {
            exact
        } else {
            All(terms(end).into_iter().map(|term| self.street_word(term)).collect())
        };
        Some((end, Term::new(Kind::Address, tokens.source(at, end), condition)))
    }

    /// Returns whether an address can end at `end`. In `5 Kent St, Kent` and `5 N Elm St North
    /// Bend`, the street contains the next word, which nevertheless belongs to the city.
    fn is_complete(&self, at: usize, end: usize, terms: &[String]) -> bool {
        let repeats = (1..terms.len()).any(|index| terms[..index].contains(&terms[index]));
        let splits_city = end > at + 3 && self.city(end - 1).is_some_and(|city| city.0 > end);
        !(repeats || splits_city) || self.vocabulary.has(&Phrase(Address, terms.to_vec()))
    }

    /// Distinguishes `Pier 5` from the `Pier` of `Old Pier Rd`.
    fn starts_unit(&self, at: usize) -> bool {
        let has_number =
            self.tokens.number(at + 1).is_some() || self.tokens.text(at + 1).len() == 1;
        names::is_designator(self.tokens.text(at)) && has_number && !self.tokens.is(at + 1, ",")
    }

    fn street_word(&self, term: String) -> Condition {
        let exact = has_term(term.clone());
        let is_standard = is_suffix(&term) || names::is_directional(&term);
        match typos(&term) {
            typos @ 1.. if !is_standard && self.vocabulary.lacks(&exact) => {
                Fuzzy(Address, term, typos)
            }
            _ => exact,
        }
    }

    /// Finds the end of a street by its form: a name, a suffix and an optional directional.
    fn street_end(&self, start: usize) -> Option<usize> {
        let tokens = &self.tokens;
        let mut at = start;
        for end in tokens.word_ends(start, "-").take(5) {
            let is_city = |at| self.city(at).is_some_and(|(end, _)| end > at + 1);
            if tokens.is(at, "in|on|near|with") || at > start && is_city(at) {
                return None;
            }
            if at > start && is_suffix(&names::key(tokens.source(at, end))) {
                let is_directional = |after: &usize| {
                    names::is_directional(&names::key(tokens.source(end, *after))) && !is_city(end)
                };
                let after = tokens.word_ends(end, "-").take(2).filter(is_directional).max();
                return Some(after.filter(|after| !tokens.is(*after, "/")).unwrap_or(end));
            }
            at = end;
        }
        None
    }

    /// Reads the name of a street on which there is a listing.
    pub(super) fn street(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let propose = |end: usize| {
            let text = tokens.source(at, end);
            let terms = names::terms(text);
            let (first, rest) = terms.split_first()?;
            let is_numbered = rest.first().is_some_and(|name| name.starts_with(char::is_numeric));
            let has_suffix = rest.iter().rev().take(2).any(|term| is_suffix(term));
            let is_route = matches!(first.as_str(), "highway" | "route");
            let is_street = has_suffix
                || is_numbered && (is_route || names::is_directional(first))
                || tokens.follows(at, "on") && !tokens.is(at, FILLER) && !self.is_criterion(at);
            let splits_city = || self.city(end - 1).is_some_and(|city| city.0 > end);
            if !is_street || end > at + 2 && splits_city() || tokens.is(end - 1, "w /") {
                return None;
            }
            let (directions, name): (Vec<_>, Vec<_>) =
                terms.iter().cloned().partition(|term| names::is_directional(term));
            let reordered = (has_suffix && !directions.is_empty())
                .then(|| Phrase(Address, name).and(has_terms(directions)));
            let mut candidates = std::iter::once(Phrase(Address, terms)).chain(reordered);
            let condition = candidates.find(|condition| self.vocabulary.has(condition))?;
            Some((end, Term::new(Kind::Address, text, condition)))
        };
        tokens.word_ends(at, "-").take(7).filter_map(propose).max_by_key(|(end, _)| *end)
    }

    /// Reads `Apt 4B` or `#4B`, or just `4B` after an address.
    pub(super) fn unit(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let is_in_address = matches!(self.previous_kind(at), Some(Kind::Address | Kind::Unit));
        let has_designator = names::is_designator(tokens.text(at))
            && (is_in_address || tokens.is(at, "apt|apartment|unit|suite|ste"));
        let mut start = tokens.skip(at + usize::from(has_designator), "#");
        if is_in_address || has_designator {
            start = tokens.skip(start, "no|number");
        }
        if start == at && !is_in_address {
            return None;
        }
        let is_last = |end: &usize| !(tokens.is(*end, "-") && tokens.is_attached(*end));
        let mut end = tokens.word_ends(start, "-").find(is_last)?;
        let unit = |end| has_term(names::unit_term(tokens.source(start, end)));
        if tokens.text(end).len() == 1 && tokens.is_word(end) && self.vocabulary.has(&unit(end + 1))
        {
            end += 1;
        }
        let text = tokens.source(start, end);
        let is_plausible = text.len() == 1 || text.contains(char::is_numeric) && text.len() < 5;
        let is_certain = start > at && is_plausible && (is_in_address || !tokens.is(at, "#"));
        let is_quantity =
            self.quantity(start).is_some_and(|(after, _)| after > end || !is_in_address);
        let address = self.previous(at).filter(|_| is_in_address).and_then(|x| x.condition.clone());
        let exists = || self.vocabulary.has(&All(address.into_iter().chain([unit(end)]).collect()));
        if (is_quantity && !tokens.follows(start, "#")) || tokens.is(start, "w /") {
            return None;
        }
        (is_certain || exists())
            .then(|| (end, Term::new(Kind::Unit, format!("Unit {text}"), unit(end))))
    }
}
