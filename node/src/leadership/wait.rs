//! Decides when a replica has stalled, and when its leadership is better off elsewhere.

use std::time::Duration;

use platbook_protocol::NodeId;

/// A replica that applies none of its committed entries for this long has stalled.
pub(super) const STALLED_FROM: Duration = Duration::from_secs(2);
/// From this wait on, a leader asks how far its followers are.
const COMPARE_FROM: Duration = Duration::from_millis(500);
/// A leader must have waited this many times as long as a follower needed for the same entries.
const MARGIN: u32 = 3;
/// The longest wait after a follower has been seen ahead. It may have been unreachable before.
const LEAD_MAX: Duration = Duration::from_secs(5);
/// After this further wait, a leader also turns to followers that would rather not lead.
const INSIST_AFTER: Duration = Duration::from_millis(1_500);

/// The indexes of a replica that has committed entries to apply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    pub(super) applied: u64,
    pub(super) committed: u64,
}

/// One replica's wait for its next entries to be applied.
#[derive(Clone, Debug)]
pub(super) struct Wait {
    /// The indexes at the start of the wait.
    began: Backlog,
    lasted: Duration,
    /// Set by a stall, and kept through later waits until the replica is current.
    has_stalled: bool,
    /// The length of the wait when a follower was first seen to have applied those entries.
    overtaken_after: Option<Duration>,
    /// The nodes of the followers that had applied them at the last comparison.
    ahead: Vec<NodeId>,
}

impl Wait {
    /// Returns the wait after `passed` more time.
    pub(super) fn after(
        before: Option<Wait>,
        backlog: Backlog,
        passed: Duration,
        is_current: impl FnOnce() -> bool,
    ) -> Wait {
        match before {
            Some(mut wait) if wait.began.applied == backlog.applied => {
                wait.lasted += passed;
                wait.has_stalled |= wait.lasted >= STALLED_FROM;
                wait
            }
            before => Wait {
                began: backlog,
                lasted: Duration::ZERO,
                has_stalled: before.is_some_and(|wait| wait.has_stalled) && !is_current(),
                overtaken_after: None,
                ahead: Vec::new(),
            },
        }
    }

    pub(super) fn lasted(&self) -> Duration {
        self.lasted
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.has_stalled
    }

    pub(super) fn needs_comparison(&self) -> bool {
        self.lasted >= COMPARE_FROM
    }

    /// Records the applied indexes of the followers that have responded.
    pub(super) fn compare(&mut self, followers: impl Iterator<Item = (NodeId, u64)>) {
        let ahead = followers.filter(|(_, applied)| *applied >= self.began.committed);
        self.ahead = ahead.map(|(node, _)| node).collect();
        if !self.ahead.is_empty() {
            self.overtaken_after.get_or_insert(self.lasted);
        }
    }

    /// Returns for how long the leader has been known to be much worse than a follower.
    fn overdue(&self) -> Option<Duration> {
        let after = self.overtaken_after.filter(|_| !self.ahead.is_empty())?;
        self.lasted.checked_sub((after * MARGIN).min(after + LEAD_MAX).max(STALLED_FROM))
    }

    pub(super) fn should_hand_over(&self) -> bool {
        self.overdue().is_some()
    }

    /// Returns the nodes that may take over, given those that are willing to lead.
    pub(super) fn heirs(&self, willing: &[NodeId]) -> Vec<NodeId> {
        let Some(overdue) = self.overdue() else { return Vec::new() };
        let mut heirs = self.ahead.clone();
        if overdue < INSIST_AFTER || heirs.iter().any(|node| willing.contains(node)) {
            heirs.retain(|node| willing.contains(node));
        }
        heirs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOK: Duration = Duration::from_millis(250);
    const STUCK: Backlog = Backlog { applied: 7, committed: 9 };
    const FOLLOWER: NodeId = NodeId(2);
    const NEVER: u64 = u64::MAX;

    /// Returns when a stuck leader hands over to a follower that needs `follower_ms`.
    fn hands_over_ms(follower_ms: u64, willing: &[NodeId]) -> Option<u64> {
        let mut wait = Wait::after(None, STUCK, LOOK, || true);
        (1..=400).map(|look| look * 250).find(|ms| {
            wait = Wait::after(Some(wait.clone()), STUCK, LOOK, || true);
            if wait.needs_comparison() {
                // Applying only a part of the entries is no evidence.
                wait.compare([(FOLLOWER, if *ms >= follower_ms { 9 } else { 8 })].into_iter());
            }
            wait.heirs(willing) == [FOLLOWER]
        })
    }

    #[test]
    fn a_leader_hands_over_only_to_a_follower_that_is_much_faster() {
        let when = |follower_ms| hands_over_ms(follower_ms, &[FOLLOWER]);
        assert_eq!(when(0), Some(2_000));
        assert_eq!(when(2_000), Some(6_000), "a leader that needs 5 s stays");
        assert_eq!(when(60_000), Some(65_000));
        assert_eq!(when(NEVER), None, "all replicas are slow");
    }

    #[test]
    fn an_unwilling_follower_is_better_than_a_leader_that_stays_stuck() {
        assert_eq!(hands_over_ms(0, &[]), Some(3_500));
        assert_eq!(hands_over_ms(NEVER, &[]), None);
    }

    #[test]
    fn a_stall_counts_until_the_replica_is_current() {
        let next = |wait, applied, is_current| {
            Wait::after(Some(wait), Backlog { applied, committed: 99 }, STALLED_FROM, || is_current)
        };
        let advancing = next(Wait::after(None, STUCK, LOOK, || true), 8, false);
        assert!(!advancing.has_stalled(), "a backlog alone is no stall");
        let catching_up = next(next(advancing, 8, true), 50, false);
        assert!(catching_up.has_stalled() && !catching_up.needs_comparison());
        assert!(!next(catching_up, 90, true).has_stalled());
    }
}
