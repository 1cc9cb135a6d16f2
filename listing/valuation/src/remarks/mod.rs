//! Reads what English listing remarks state about the property and the sale.
//!
//! The text is split into `words`, searched for fixed `phrases`, and each occurrence is checked
//! against its `context`. Every finding can therefore be quoted, and nothing else in the remarks
//! can influence an estimate. The `suspicion` of a problem only changes the order of a list.

mod context;
mod phrases;
pub mod suspicion;
#[cfg(test)]
mod tests;
pub mod vocabulary;
mod words;

use std::ops::Range;

use self::phrases::{Found, Meaning};
use crate::{Caveat, Caveats, Condition};

/// A longer match spans filler, such as a row of symbols, and is not a phrase.
const QUOTE_BYTES_MAX: usize = 120;

/// The statements in a listing's remarks.
#[derive(Debug)]
pub struct Remarks<'a> {
    text: &'a str,
    /// The first statement of each meaning, and its bytes.
    statements: Vec<(Meaning, Range<usize>)>,
}

impl<'a> Remarks<'a> {
    /// Reads remarks, in time proportional to their length.
    pub fn read(text: &'a str) -> Remarks<'a> {
        let words = words::split(text);
        let mut statements: Vec<(Meaning, Range<usize>)> = Vec::new();
        for Found { meaning, words: at } in context::affirmed(&words, phrases::find(&words)) {
            let span = words[at.start].span.start..words[at.end - 1].span.end;
            match statements.iter_mut().find(|(known, _)| *known == meaning) {
                _ if span.len() > QUOTE_BYTES_MAX => {}
                Some((_, first)) if first.start == span.start => {
                    first.end = first.end.max(span.end)
                }
                Some(_) => {}
                None => statements.push((meaning, span)),
            }
        }
        Remarks { text, statements }
    }

    fn phrase(&self, meaning: Meaning) -> Option<&'a str> {
        let found = self.statements.iter().find(|(known, _)| *known == meaning);
        found.map(|(_, span)| &self.text[span.clone()])
    }

    /// Returns the phrase that states a caveat, exactly as it was written.
    pub fn quote(&self, caveat: Caveat) -> Option<&'a str> {
        let major = self.phrase(Meaning::MajorWork).filter(|_| caveat == Caveat::NeedsWork);
        major.or_else(|| self.phrase(Meaning::Caveat(caveat)))
    }

    pub(crate) fn caveats(&self) -> Caveats {
        Caveat::ALL.into_iter().filter(|caveat| self.quote(*caveat).is_some()).collect()
    }

    /// Returns the condition that the statements imply.
    pub(crate) fn condition(&self) -> Condition {
        let points = |meaning: &Meaning| match meaning {
            // In a renovated home, "as is" is only a term of the sale.
            Meaning::Caveat(Caveat::AsIs) if self.phrase(Meaning::Renovated).is_some() => -1,
            Meaning::MajorWork | Meaning::Caveat(Caveat::Teardown) => -4,
            Meaning::Caveat(Caveat::NeedsWork | Caveat::AsIs) => -2,
            Meaning::Caveat(Caveat::Distressed) | Meaning::Dated => -1,
            Meaning::Renovated | Meaning::Finishes => 1,
            _ => 0,
        };
        match self.statements.iter().map(|(meaning, _)| points(meaning)).sum::<i32>() {
            ..=-4 => Condition::Poor,
            -3..=-1 => Condition::Fair,
            0 => Condition::Average,
            1 => Condition::Good,
            2.. => Condition::Excellent,
        }
    }
}
