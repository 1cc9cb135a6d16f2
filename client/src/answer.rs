//! Response types shared by several calls.

use std::collections::BTreeMap;

use platbook_protocol::Revision;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Deserializer};

/// Deserializes a revision, which is sent as a decimal string because it can exceed 2^53.
pub(crate) fn revision<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Revision>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    text.map(|text| text.parse().map(Revision).map_err(serde::de::Error::custom)).transpose()
}

/// The response to a batch of messages. Line numbers start at 1, and every line that is neither
/// `busy` nor `rejected` has been durably processed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct BulkAnswer {
    /// Messages that changed a listing.
    pub applied: u64,
    /// Messages with the same body as the stored listing but a newer `sent`.
    pub unchanged: u64,
    /// Messages superseded by a newer one.
    pub stale: u64,
    /// Messages that had already been processed.
    pub duplicate: u64,
    /// Messages that were recorded but whose provider and queue timestamps conflict.
    pub suspect: u64,
    /// Lines blocked by a newer, unfinished write to the same listing. They are recorded and may
    /// already be visible, but must be resent.
    pub busy: Vec<u64>,
    /// Lines that were not applied.
    pub rejected: Vec<Rejection>,
}

impl BulkAnswer {
    /// Returns the number of completed lines.
    pub fn done(&self) -> u64 {
        let BulkAnswer { applied, unchanged, stale, duplicate, suspect, .. } = self;
        let counts = [applied, unchanged, stale, duplicate, suspect];
        counts.into_iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns whether the response accounts for exactly `lines` lines. A router's response always
    /// does, whereas a proxy may return any body with a success status.
    pub fn covers(&self, lines: usize) -> bool {
        let listed = self.busy.len() + self.rejected.len();
        self.done().saturating_add(listed as u64) == lines as u64
    }

    /// Whether any line may have had an effect.
    pub(crate) fn may_have_applied(&self) -> bool {
        let is_unknown = |one: &Rejection| one.code == Code::OutcomeUnknown.as_str();
        self.done() > 0 || !self.busy.is_empty() || self.rejected.iter().any(is_unknown)
    }

    /// Adds the counts from `other`, leaving the lists unchanged.
    pub fn add_counts(&mut self, other: &BulkAnswer) {
        self.applied += other.applied;
        self.unchanged += other.unchanged;
        self.stale += other.stale;
        self.duplicate += other.duplicate;
        self.suspect += other.suspect;
    }
}

/// The response to a batch, including warnings about fields that the store could not interpret.
/// Listings with warnings are still stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BulkResponseWithWarnings {
    /// The outcome of the messages.
    #[serde(flatten)]
    pub answer: BulkAnswer,
    /// How many warnings there are of each kind, such as `unknown_zip`.
    pub warnings: BTreeMap<String, u64>,
    /// The first warnings, with their line numbers.
    pub warned: Vec<Rejection>,
}

/// One line that was not applied, or that a warning is about.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Rejection {
    /// The 1-based line number.
    pub line: u64,
    /// Stable code of the reason, see [`platbook_protocol::problem::Code`].
    pub code: String,
    /// A human-readable description.
    #[serde(default)]
    pub detail: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_does_not_account_for_every_line_is_not_from_a_router() {
        let response = |applied, busy: &[u64]| BulkAnswer {
            applied,
            busy: busy.to_vec(),
            ..BulkAnswer::default()
        };
        assert!(response(3, &[]).covers(3) && response(2, &[1]).covers(3));
        assert!(!response(0, &[]).covers(3) && !response(2, &[]).covers(3));
        assert!(!response(u64::MAX, &[1]).covers(3));
    }

    #[test]
    fn a_bulk_answer_without_lists_is_all_done() {
        let response: BulkAnswer =
            serde_json::from_str(r#"{"applied":3,"later":"field"}"#).expect("parses");
        assert_eq!(response, BulkAnswer { applied: 3, ..BulkAnswer::default() });
    }
}
