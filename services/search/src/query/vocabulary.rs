//! The parser's knowledge of the index.

use std::cell::RefCell;

use crate::condition::Condition;

/// The maximum number of lookups per request. Further ones count as having no match.
const LOOKUPS_MAX: usize = 400;

/// Records for each condition whether any listing matches it.
#[derive(Debug, Default)]
pub(crate) struct Vocabulary {
    known: Vec<(Condition, bool)>,
    pending: RefCell<Vec<Condition>>,
}

impl Vocabulary {
    /// Returns whether a listing is known to match.
    pub(super) fn has(&self, condition: &Condition) -> bool {
        self.look_up(condition) == Some(true)
    }

    /// Returns whether it is known that no listing matches.
    pub(super) fn lacks(&self, condition: &Condition) -> bool {
        self.look_up(condition) == Some(false)
    }

    fn look_up(&self, condition: &Condition) -> Option<bool> {
        let known = self.known.iter().find(|(known, _)| known == condition);
        let mut pending = self.pending.borrow_mut();
        let has_capacity = self.known.len() + pending.len() < LOOKUPS_MAX;
        if known.is_none() && has_capacity && !pending.contains(condition) {
            pending.push(condition.clone());
        }
        known.map(|(_, exists)| *exists)
    }

    /// Removes and returns the lookups that the parser needs.
    pub(crate) fn take_pending(&mut self) -> Vec<Condition> {
        self.pending.take()
    }

    pub(crate) fn extend(&mut self, results: impl IntoIterator<Item = (Condition, bool)>) {
        self.known.extend(results);
    }
}
