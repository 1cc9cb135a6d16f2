//! Rules for words and phrases that have no special meaning.

use platbook_criteria::Measure;

use super::lexicon::{FILLER, SUBJECTIVE};
use super::parser::{Parser, Proposal};
use super::{Interpretation, Kind, Term};
use crate::condition::Condition::{self, Any, Fuzzy, Phrase, Prefix};
use crate::condition::Tag;
use crate::condition::TermField::{Address, Description, Names, Tags};
use crate::text::names::{self, HOUSE_MARK};
use crate::text::words::{self, typos};

/// The length of the longest word that is tried as two words.
const COMPOUND_BYTES_MAX: usize = 14;

/// Matches a phrase in the description.
pub(super) fn described(text: &str) -> Condition {
    Phrase(Description, words::terms(text))
}

/// Matches a word or phrase in any text field.
pub(super) fn anywhere(text: &str) -> Condition {
    let mut terms = names::terms(text);
    let mut any =
        vec![described(text), Phrase(Names, terms.clone()), Phrase(Address, terms.clone())];
    if let Some(name) = terms.join(" ").strip_prefix("mount ") {
        any.extend(["mt", "mount"].map(|title| described(&format!("{title} {name}"))));
    }
    if text.contains(|sign: char| sign.is_ascii_digit()) && !names::starts_with_ordinal(text) {
        terms.iter_mut().take(1).for_each(|number| number.insert(0, HOUSE_MARK));
        any.extend([Phrase(Address, terms), Phrase(Address, vec![names::unit_term(text)])]);
    }
    Any(any)
}

/// Matches a word exactly or within its typo allowance.
fn similar(word: &str) -> Condition {
    let folded = words::fold(word);
    match typos(&folded) {
        0 => anywhere(word),
        typos => Any(vec![
            anywhere(word),
            Fuzzy(Description, words::singular(word), typos),
            Fuzzy(Names, folded.clone(), typos),
            Fuzzy(Address, folded, typos),
        ]),
    }
}

fn completions(word: &str) -> Condition {
    let folded = words::fold(word);
    Any(vec![
        anywhere(word),
        Prefix(Address, format!("{HOUSE_MARK}{folded}")),
        Prefix(Description, folded.clone()),
        Prefix(Names, folded.clone()),
        Prefix(Address, folded),
    ])
}

/// Requires every word and quoted phrase of a query, without interpreting any.
pub(crate) fn literal(query: &str, is_prefix: bool) -> Interpretation {
    let mut terms = Vec::new();
    // The odd-numbered parts are inside quotes.
    for (position, part) in query.split('"').enumerate() {
        let is_phrase = position % 2 == 1 && words::split(part).count() > 1;
        for text in if is_phrase { vec![part] } else { words::split(part).collect() } {
            let start = text.as_ptr().addr() - query.as_ptr().addr();
            let span = start..start + text.len();
            let condition = match text {
                _ if is_phrase => anywhere(text),
                _ if is_prefix && span.end == query.len() => similar(text).or(completions(text)),
                _ => similar(text),
            };
            terms.push(Term { span, group: terms.len(), ..Term::new(Kind::Text, text, condition) });
        }
    }
    Interpretation(terms)
}

impl Parser<'_> {
    pub(super) fn quoted(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let start = tokens.find(at, "\"")?;
        let close = (start..tokens.len()).find(|end| tokens.is(*end, "\"")).unwrap_or(tokens.len());
        let text = tokens.source(start, close);
        words::split(text).next()?;
        let mut condition = anywhere(text);
        // A quoted address with its city spans several fields.
        if tokens.number(start).is_some() && self.vocabulary.lacks(&condition) {
            let inner = super::parse(text, Default::default(), self.vocabulary);
            if inner.0.first().is_some_and(|term| term.kind == Kind::Address) {
                condition = inner.condition();
            }
        }
        Some((tokens.skip(close, "\""), Term::new(Kind::Text, format!("\"{text}\""), condition)))
    }

    /// Reads `MLS# 2231456`.
    pub(super) fn listing_id(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let start = tokens.find(at, "mls|mls id|mls number|mls no|listing id|listing number")?;
        let start = Some(tokens.skip(start, "#")).filter(|at| !tokens.is_inside_word(*at))?;
        let end = tokens.word_ends(start, "-").find(|end| !tokens.is(*end, "-"))?;
        let id = Some(tokens.source(start, end)).filter(|id| id.contains(char::is_numeric))?;
        Some((end, Term::new(Kind::Text, format!("MLS# {id}"), Phrase(Names, names::terms(id)))))
    }

    /// Reads a name of several words, such as a subdivision, county, school or lake.
    pub(super) fn proper_name(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let first_end = tokens.word_end(at).filter(|end| *end < tokens.len())?;
        let named = |end| Phrase(Names, names::terms(tokens.source(at, end)));
        let is_landmark = tokens.is(at, "lake|lk|mount|mt|university of");
        if !is_landmark && (tokens.is(at, FILLER) || !self.vocabulary.has(&named(first_end))) {
            return None;
        }
        let is_name = |end: &usize| {
            // A subdivision called `Seattle Condos` must not capture that search.
            let is_generic = tokens.is(end - 1, FILLER) || self.is_criterion(end - 1);
            let is_mentioned = || {
                (tokens.is(at, "mt|mount")
                    || self.city(end - 1).is_some()
                    || self.state_name(end - 1).is_some())
                    && (*end == at + 2 || tokens.is(at + 1, "of"))
                    && self.vocabulary.has(&anywhere(tokens.source(at, *end)))
            };
            !is_generic && (self.vocabulary.has(&named(*end)) || is_landmark && is_mentioned())
        };
        let end = tokens.word_ends(at, "-").skip(1).take(4).filter(is_name).max()?;
        let text = tokens.source(at, end);
        let condition = anywhere(text).or(anywhere(&words::fold(text)));
        Some((end, Term::new(Kind::Text, text, condition)))
    }

    /// Reads a word that no other rule accepts. Typos are corrected only in unknown words.
    pub(super) fn word(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let end = tokens.word_end(at)?;
        let word = tokens.source(at, end);
        let text = |condition| Some((end, Term::new(Kind::Text, word, condition)));
        if self.options.is_prefix && end == tokens.len() && self.vocabulary.has(&completions(word))
        {
            return text(completions(word));
        }
        if let Some(compound) = self.compound(at) {
            return Some(compound);
        }
        if tokens.find(at, SUBJECTIVE) == Some(end) {
            let is_attribute = tokens.is_word(end)
                && !tokens.is(end, FILLER)
                && (!self.is_criterion(end) || tokens.is(end, "lot"))
                && self.city(end).is_none()
                && self.vocabulary.has(&described(tokens.source(at, end + 1)));
            if !is_attribute {
                return Some((end, Term::new(Kind::Ignored, word, None)));
            }
        }
        if let Ok(year @ 1800..=2100) = word.parse() {
            return text(anywhere(word).or(Condition::range(
                Measure::Year,
                Some(year),
                Some(year),
            )));
        }
        if !self.vocabulary.lacks(&anywhere(word)) {
            return text(anywhere(word).and(described(&format!("no {word}")).negated()));
        }
        Some((end, self.unknown_word(word, self.options.is_prefix && end == tokens.len())))
    }

    /// Reads two words that listings also write as one, such as `green belt`.
    fn compound(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let second = tokens.skip(at + 1, "-");
        let end = tokens.word_end(second).filter(|_| !tokens.is_inside_word(second))?;
        let parts = [tokens.text(at), tokens.source(second, end)];
        let joined = anywhere(&parts.concat());
        if !parts.concat().chars().all(char::is_alphabetic) || tokens.is(second, FILLER) {
            return None;
        }
        let text = tokens.source(at, end);
        // A street called Lakehouse is no reason to ignore the property type in `lake house`.
        let evidence =
            if self.is_criterion(second) { described(&parts.concat()) } else { joined.clone() };
        self.vocabulary.has(&evidence).then(|| {
            let separate = Condition::All(parts.map(anywhere).into());
            (end, Term::new(Kind::Text, text, joined.or(separate)))
        })
    }

    fn unknown_word(&self, word: &str, is_unfinished: bool) -> Term {
        let folded = words::fold(word);
        if is_unfinished && !self.terms.is_empty() && super::lexicon::completes(&folded) {
            return Term::new(Kind::Ignored, word, None);
        }
        // `Unfurnished` is not a misspelling of `furnished`.
        if folded.strip_prefix("un").is_some_and(|rest| self.vocabulary.has(&described(rest))) {
            return Term::new(Kind::Text, word, anywhere(word));
        }
        let enumeration = described(&platbook_listing::words(word));
        if self.vocabulary.has(&enumeration) {
            return Term::new(Kind::Text, word, enumeration);
        }
        if typos(&folded) > 0 {
            let city = Fuzzy(Tags, Tag::City.term(&folded), typos(&folded));
            if self.vocabulary.has(&city) {
                return Term::new(Kind::City, word, city);
            }
            let cuts = (3..folded.len() - 2).filter(|_| folded.len() <= COMPOUND_BYTES_MAX);
            let halves = cuts.filter_map(|cut| folded.split_at_checked(cut));
            let split =
                Any(halves.map(|(head, tail)| anywhere(&format!("{head} {tail}"))).collect());
            if self.vocabulary.has(&split) {
                return Term::new(Kind::Text, word, split);
            }
        }
        Term::new(Kind::Text, word, similar(word))
    }
}
