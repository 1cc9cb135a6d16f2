//! Derives each replica's true lag from the trace, for comparison with what the cluster reports.

use std::collections::BTreeMap;

use platbook_protocol::ShardId;

use crate::trace_event::{ReplicaKey, TraceEvent};

/// When each entry was first applied, and how far each replica has come.
#[derive(Default)]
pub(crate) struct Progress {
    first_applied_ms: BTreeMap<(ShardId, u64), u64>,
    applied: BTreeMap<ReplicaKey, u64>,
}

impl Progress {
    pub(crate) fn see(&mut self, event: &TraceEvent, now_ms: u64) {
        if let TraceEvent::Applies { who, index, .. } | TraceEvent::Installs { who, index } = event
        {
            self.first_applied_ms.entry((who.0, *index)).or_insert(now_ms);
            // A replay after a restart does not disprove a report from before it.
            let applied = self.applied.entry(*who).or_default();
            *applied = (*applied).max(*index);
        }
    }

    /// Returns the age, at `at_ms`, of the oldest committed entry that a replica still lacks.
    pub(crate) fn lag_ms(&self, who: ReplicaKey, at_ms: u64) -> u64 {
        let next = self.applied.get(&who).map_or(0, |index| index + 1);
        let oldest = self.first_applied_ms.range((who.0, next)..=(who.0, u64::MAX)).next();
        oldest.map_or(0, |(_, since_ms)| at_ms.saturating_sub(*since_ms))
    }
}
