//! The progress of merging an [archive](crate::import) into `listing_changes`.
//!
//! It is a domain of that table, so the rows of a bucket and the record that the bucket is done are
//! one commit. Only one merge runs at a time, because each must know the rows of all earlier ones.

use std::ops::Range;

use platbook_delta::action::{Action, Domain};
use platbook_delta::snapshot::Snapshot;
use serde::{Deserialize, Serialize};

use crate::error::WarehouseError;

/// Domain key for the [`MergeState`].
const KEY: &str = "platbook.archive-merge";

/// A range of the buckets into which listings are divided by the hash of their ID.
pub(crate) type Buckets = Range<u16>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MergeState {
    /// The number of merges that have begun.
    pub(crate) number: u64,
    /// The path of the plan, until the merge has ended.
    pub(crate) plan: Option<String>,
    /// The buckets whose rows have not been committed, in order.
    pub(crate) remaining: Vec<Buckets>,
}

impl MergeState {
    pub(crate) fn of(changes: &Snapshot) -> Result<MergeState, WarehouseError> {
        let Some(text) = changes.domains.get(KEY) else { return Ok(MergeState::default()) };
        serde_json::from_str(text).map_err(|error| WarehouseError::State(format!("{KEY}: {error}")))
    }

    /// Returns whether a merge has begun and not ended.
    pub(crate) fn is_active(changes: &Snapshot) -> bool {
        MergeState::of(changes).is_ok_and(|state| state.plan.is_some())
    }

    pub(crate) fn is_that_of(&self, changes: &Snapshot) -> bool {
        MergeState::of(changes).is_ok_and(|state| state == *self)
    }

    pub(crate) fn action(&self) -> Action {
        let configuration = serde_json::to_string(self).expect("strings and numbers serialize");
        Action::DomainMetadata(Domain { domain: KEY.to_string(), configuration, removed: false })
    }

    /// Returns the first remaining buckets within `share`, and at most `count_max` of them.
    pub(crate) fn next(&self, share: &Buckets, count_max: u16) -> Option<Buckets> {
        self.remaining.iter().find_map(|range| {
            let start = range.start.max(share.start);
            let end = range.end.min(share.end).min(start + count_max);
            (start < end).then_some(start..end)
        })
    }

    /// Returns the state after `done`, or `None` if another process has merged any of them.
    pub(crate) fn without(&self, done: &Buckets) -> Option<MergeState> {
        let contains = |range: &Buckets| range.start <= done.start && done.end <= range.end;
        let index = self.remaining.iter().position(contains)?;
        let mut next = self.clone();
        let Range { start, end } = self.remaining[index];
        next.remaining.splice(index..=index, [start..done.start, done.end..end]);
        next.remaining.retain(|range| !range.is_empty());
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_is_merged_once() {
        let remaining = Vec::from_iter(Some(0..100));
        let all = MergeState { number: 1, plan: Some("p".into()), remaining };
        let state = all.without(&(10..20)).unwrap();
        assert_eq!(state.without(&(15..25)), None);
        assert_eq!(state.next(&(10..50), 5), Some(20..25));
        assert_eq!(state.next(&(10..20), 5), None);
        let stored =
            r#"{"number":1,"plan":"p","remaining":[{"start":0,"end":10},{"start":20,"end":100}]}"#;
        assert_eq!(serde_json::to_string(&state).unwrap(), stored);
    }
}
