//! Chooses between the rules, and applies negation and alternatives.

use super::lexer::Tokens;
use super::lexicon::{FILLER, NEGATION, RENTAL, SPELL_CHECKED};
use super::{Interpretation, Kind, Term, Vocabulary, free_text};
use crate::text::words::is_similar;

/// The parts of a request that affect the meaning of its text.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    /// The last word may be incomplete.
    pub(crate) is_prefix: bool,
    /// Prices are rents.
    pub(crate) is_rental: bool,
    /// The current Unix time.
    pub(crate) now_ms: u64,
    /// The index is being replaced, and may lack the days of closings.
    pub(crate) has_only_closing_years: bool,
}

/// A term and the position of the token after it.
pub(super) type Proposal = (usize, Term);

/// The state of one pass. The sibling modules add the rules.
pub(super) struct Parser<'a> {
    pub(super) tokens: Tokens<'a>,
    pub(super) vocabulary: &'a Vocabulary,
    pub(super) options: Options,
    pub(super) terms: Vec<Term>,
    /// The position after the last term.
    previous_end: usize,
}

/// Interprets a query. The result is provisional while `vocabulary` has pending lookups.
pub(crate) fn parse(query: &str, mut options: Options, vocabulary: &Vocabulary) -> Interpretation {
    let mut tokens = Tokens::new(query);
    for token in tokens.all.iter_mut().filter(|token| token.text.len() >= 5) {
        if let Some(keyword) = SPELL_CHECKED.split('|').find(|one| is_similar(one, &token.stem, 1))
            && keyword != token.stem
            && vocabulary.lacks(&free_text::anywhere(&token.text))
        {
            token.stem = keyword.to_string();
        }
    }
    options.is_prefix &= query.ends_with(char::is_alphanumeric);
    options.is_rental |=
        (0..tokens.len()).any(|at| tokens.is(at, RENTAL) && !tokens.follows(at, NEGATION));
    let mut parser = Parser { tokens, vocabulary, options, terms: Vec::new(), previous_end: 0 };
    parser.run();
    parser.reconsider_cities(query);
    if !parser.terms.iter().any(|term| term.kind != Kind::Ignored) {
        for term in &mut parser.terms {
            term.kind = Kind::Text;
            term.condition = Some(free_text::anywhere(&query[term.span.clone()]));
        }
    }
    Interpretation(parser.terms)
}

impl Parser<'_> {
    fn run(&mut self) {
        let mut at = 0;
        let mut negation = None;
        while at < self.tokens.len() {
            let negation_end = self.negation_end(at);
            let skipped = self.tokens.find(at, FILLER).max(negation_end);
            let skipped = skipped.filter(|end| !self.tokens.is_inside_word(*end));
            // A place such as `OR` or `Home, WA` may be spelled like a filler word.
            let wins = |(end, term): &Proposal| {
                Some(*end) > skipped || Some(*end) == skipped && term.kind.is_location()
            };
            let is_unfinished = self.options.is_prefix && self.tokens.len() == 1;
            let fallback = || if skipped.is_none() || is_unfinished { self.word(at) } else { None };
            if let Some((end, term)) = self.longest(at).filter(wins).or_else(fallback) {
                self.push(negation.take(), at, end, term);
                at = end;
            } else {
                if negation_end.is_some() && negation_end == skipped {
                    negation = Some(at);
                } else if self.tokens.is(at, ",") {
                    negation = None;
                }
                at = skipped.unwrap_or(at + 1);
            }
        }
    }

    /// Returns the longest proposal. The earlier rule wins a tie.
    fn longest(&self, at: usize) -> Option<Proposal> {
        let whole_words = |proposal: Option<Proposal>| {
            proposal.filter(|(end, _)| *end > at && !self.tokens.is_inside_word(*end))
        };
        let quantity = self.quantity(at);
        let keyword = whole_words(self.keyword(at));
        let address = self.numbered_address(at, quantity.is_some());
        let place = whole_words(self.place(at, keyword.as_ref()));
        let proposals = [
            self.quoted(at),
            self.unit(at),
            quantity,
            whole_words(self.zip(at)),
            address,
            place,
            keyword,
            self.listed_within(at),
            self.closed_in(at),
            self.street(at),
            self.listing_id(at),
            self.proper_name(at),
        ];
        proposals.into_iter().flatten().rev().max_by_key(|(end, _)| *end)
    }

    fn negation_end(&self, at: usize) -> Option<usize> {
        let tokens = &self.tokens;
        let is_minus = tokens.source(at, at + 1) == "-"
            && !tokens.is_attached(at)
            && tokens.is_attached(at + 1)
            && (tokens.text(at + 1).starts_with(char::is_alphabetic) || tokens.is(at + 1, "\""));
        // In `no pool or spa`, the negation covers both.
        let continues = tokens.is(at, "or") && self.previous(at).is_some_and(|one| one.is_negated);
        if is_minus || continues { Some(at + 1) } else { tokens.find(at, NEGATION) }
    }

    /// Returns the term that ends at `at`, or at a comma before it.
    pub(super) fn previous(&self, at: usize) -> Option<&Term> {
        let end = self.previous_end;
        self.terms.last().filter(|_| at == end || at == self.tokens.skip(end, ","))
    }

    pub(super) fn previous_kind(&self, at: usize) -> Option<Kind> {
        self.previous(at).map(|term| term.kind)
    }

    fn push(&mut self, negation: Option<usize>, start: usize, end: usize, mut term: Term) {
        term.span = self.tokens.span(negation.unwrap_or(start), end);
        term.group = self.terms.len();
        if negation.is_some() {
            term = negate(term, self.tokens.source(start, end));
        } else if let Some(alternative) = self.alternative(start, &term) {
            term.group = alternative.group;
        }
        self.terms.push(term);
        self.previous_end = end;
    }

    /// Returns the earlier term to which `term` is an alternative.
    fn alternative(&self, start: usize, term: &Term) -> Option<&Term> {
        let family = |kind| match kind {
            Kind::Feature | Kind::Type | Kind::City | Kind::Zip | Kind::Address => Kind::Text,
            other => other,
        };
        let has_or = (self.previous_end..start).any(|at| self.tokens.is(at, "or"));
        let last =
            self.terms.last().filter(|last| has_or && family(last.kind) == family(term.kind));
        let rivals =
            self.terms.iter().filter(|one| one.kind == term.kind && one.kind.is_exclusive());
        rivals.chain(last).find(|other| !other.is_negated)
    }
}

fn negate(mut term: Term, typed: &str) -> Term {
    let is_thing = matches!(term.kind, Kind::Text | Kind::Feature);
    term.is_negated = true;
    term.sort = None;
    term.label = if is_thing {
        format!("No {}", term.label.to_lowercase())
    } else if term.label.starts_with("HOA") {
        format!("No {}", term.label)
    } else {
        format!("Not: {}", term.label)
    };
    let opposite = |(name, value): (String, String)| match (name.as_str(), value.as_str()) {
        ("feature", _) => Some(("without_feature".to_string(), value)),
        ("min_hoa", "1") => Some(("max_hoa".to_string(), "0".to_string())),
        _ => None,
    };
    term.params = term.params.into_iter().filter_map(opposite).collect();
    if term.kind == Kind::Text {
        // Remarks that promise "no carpet" contain the excluded word.
        term.map(|found| found.negated().or(free_text::described(&format!("no {typed}"))))
    } else {
        term.map(|found| found.negated())
    }
}
