//! Discards the phrases that their context denies or makes harmless.

use std::ops::Range;

use super::phrases::{Found, Meaning};
use super::words::Word;
use crate::Caveat;

/// The number of words over which a denial reaches.
const REACH_WORDS: usize = 7;
/// Words that answer a rhetorical question, as in "Want a fixer? Not this one."
const REFUSALS: [&str; 8] = ["not", "isnt", "aint", "nope", "sorry", "keep", "never", "elsewhere"];

/// What the phrases say about one word.
#[derive(Clone, Copy, Default)]
struct Marks {
    is_harmless: bool,
    is_claimed: bool,
    ends_denial_before: bool,
    starts_denial_after: bool,
    denies_next: bool,
    is_turn: bool,
    is_object: bool,
}

/// Returns the statements that hold.
pub(super) fn affirmed(words: &[Word<'_>], mut found: Vec<Found>) -> Vec<Found> {
    let mut marks = vec![Marks::default(); words.len()];
    found.retain(|Found { meaning, words }| {
        let own = &mut marks[words.clone()];
        match meaning {
            Meaning::Harmless => own.iter_mut().for_each(|word| word.is_harmless = true),
            Meaning::DenialBefore => own[words.len() - 1].ends_denial_before = true,
            Meaning::DenialAfter => own[0].starts_denial_after = true,
            Meaning::DenialPrefix => own[words.len() - 1].denies_next = true,
            Meaning::Object => own[words.len() - 1].is_object = true,
            Meaning::Turn => own[words.len() - 1].is_turn = true,
            _ => {
                own.iter_mut().for_each(|word| word.is_claimed = true);
                return true;
            }
        }
        false
    });
    let context = Context { words, marks };
    found.retain(|Found { meaning, words, .. }| {
        // Words such as "repaired" end a defect, but confirm an improvement.
        let can_end = !matches!(meaning, Meaning::Renovated | Meaning::Finishes);
        !(context.marks[words.clone()].iter().any(|word| word.is_harmless)
            || words.start > 0 && context.marks[words.start - 1].denies_next
            || context.is_denied_before(words, *meaning)
            || can_end && context.is_denied_after(words)
            || context.is_refused_question(words))
    });
    found
}

struct Context<'a> {
    words: &'a [Word<'a>],
    marks: Vec<Marks>,
}

impl Context<'_> {
    /// Returns the positions that are within reach after a phrase, in its sentence.
    fn following(&self, phrase: &Range<usize>) -> impl Iterator<Item = usize> {
        let sentence = self.words[phrase.start].sentence;
        let positions = (phrase.end..self.words.len()).take(REACH_WORDS);
        positions.take_while(move |at| self.words[*at].sentence == sentence)
    }

    fn is_or(&self, at: usize) -> bool {
        self.words.get(at).is_some_and(|word| ["or", "nor"].contains(&&*word.text))
    }

    /// Returns whether a phrase is in one list with an earlier word, as in "no HOA or land lease".
    fn is_listed_with(&self, earlier: usize, phrase: &Range<usize>, meaning: Meaning) -> bool {
        let is_article = |at: &usize| ["a", "an", "any"].contains(&&*self.words[*at].text);
        let before = (0..phrase.start).rev().take(2).find(|at| !is_article(at));
        let follows_or = before.is_some_and(|at| self.is_or(at));
        // "No FHA, fixer or teardown" starts a new list, but a lease is a fee like those before it.
        match meaning {
            Meaning::Caveat(Caveat::LandLease) => follows_or || self.is_or(phrase.end),
            _ => follows_or && self.words[earlier].clause == self.words[phrase.start].clause,
        }
    }

    fn is_denied_before(&self, phrase: &Range<usize>, meaning: Meaning) -> bool {
        let first = &self.words[phrase.start];
        // A denial crosses commas only in a list: "not a short sale, foreclosure or auction".
        let mut around =
            (phrase.start.saturating_sub(2)..phrase.start).chain(self.following(phrase).take(3));
        let is_listed = around.any(|at| self.is_or(at));
        let reach = if is_listed { 2 * REACH_WORDS } else { REACH_WORDS };
        let reaches = |at: &usize| {
            let word = &self.words[*at];
            !self.marks[*at].is_turn
                && (!self.marks[*at].is_object || self.is_listed_with(*at, phrase, meaning))
                && (word.clause == first.clause || is_listed && word.sentence == first.sentence)
        };
        let before = (0..=phrase.start).rev().take(reach + 1).take_while(reaches);
        // The "no" of "seller will make no repairs" belongs to that statement.
        before.map(|at| self.marks[at]).any(|word| word.ends_denial_before && !word.is_claimed)
    }

    fn is_denied_after(&self, phrase: &Range<usize>) -> bool {
        let clause = self.words[phrase.start].clause;
        let reaches = |at: &usize| {
            let Marks { is_turn, is_object, .. } = self.marks[*at];
            self.words[*at].clause == clause && !is_turn && !is_object
        };
        let mut after = self.following(phrase).take_while(reaches).map(|at| self.marks[at]);
        after.any(|word| word.starts_denial_after && !word.is_claimed)
    }

    fn is_refused_question(&self, phrase: &Range<usize>) -> bool {
        let last = self.following(phrase).last().unwrap_or(phrase.end - 1);
        let sentence = self.words[last + 1..].chunk_by(|a, b| a.clause == b.clause);
        self.words[last].ends_question
            && sentence.take(1).any(|answer| match answer {
                [only] if only.text == "no" || only.text == "none" => true,
                _ => answer.iter().take(4).any(|word| REFUSALS.contains(&&*word.text)),
            })
    }
}
