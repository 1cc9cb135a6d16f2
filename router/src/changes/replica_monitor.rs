//! Detects a stalled replica: one that delivers no resolved timestamps.

use std::time::Duration;

use platbook_protocol::follow::FollowMessage;
use tokio::time::Instant;

/// A replica is stalled after this many heartbeats in a row without a resolved timestamp: it may be
/// partitioned from the others, which accept new writes.
const UNRESOLVED_HEARTBEATS_MAX: u32 = 2;
/// A Raft follower that delivers changes without a resolved timestamp for this long is stalled too:
/// only the leader resolves timestamps. Streams land on followers during every election, and emails
/// and backups wait for a timestamp, so this is short.
const UNRESOLVED_TIME_MAX: Duration = Duration::from_secs(2);

/// Tracks a replica's progress since its stream was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaMonitor {
    /// Heartbeats in a row without a resolved timestamp.
    unresolved: u32,
    /// When the stream was opened, or delivered its last resolved timestamp.
    resolved_at: Instant,
}

impl ReplicaMonitor {
    pub(super) fn new() -> ReplicaMonitor {
        ReplicaMonitor { unresolved: 0, resolved_at: Instant::now() }
    }

    /// Records a message and returns whether the consumer should switch to another replica.
    pub(super) fn is_stalled(
        &mut self,
        message: &FollowMessage<'_>,
        is_led_elsewhere: bool,
    ) -> bool {
        match message {
            // No timestamps are sent during a snapshot, so its end also resets the timer.
            FollowMessage::Resolved { at: Some(_), .. } | FollowMessage::StateEnd { .. } => {
                *self = ReplicaMonitor::new()
            }
            FollowMessage::Resolved { at: None, .. } => self.unresolved += 1,
            _ => self.unresolved = 0,
        }
        let is_late = is_led_elsewhere && self.resolved_at.elapsed() >= UNRESOLVED_TIME_MAX;
        self.unresolved >= UNRESOLVED_HEARTBEATS_MAX || (self.unresolved > 0 && is_late)
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::{Seq, TimeMs};

    use super::*;

    const SKIP: FollowMessage<'_> = FollowMessage::Skip { first: Seq(1), last: Seq(2) };

    fn resolved(at: Option<u64>) -> FollowMessage<'static> {
        FollowMessage::Resolved { seq: Seq(2), at: at.map(TimeMs) }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_replica_must_resolve_a_timestamp_soon() {
        let mut monitor = ReplicaMonitor::new();
        assert!(!monitor.is_stalled(&resolved(None), false));
        assert!(!monitor.is_stalled(&resolved(Some(1)), false));
        assert!(!monitor.is_stalled(&resolved(None), false));
        assert!(monitor.is_stalled(&resolved(None), false));
    }

    #[tokio::test(start_paused = true)]
    async fn on_a_busy_shard_only_a_follower_without_timestamps_is_stalled() {
        let mut monitor = ReplicaMonitor::new();
        let mut busy = |at, is_led_elsewhere| {
            assert!(!monitor.is_stalled(&SKIP, is_led_elsewhere), "between two heartbeats");
            monitor.is_stalled(&resolved(at), is_led_elsewhere)
        };
        assert!(!busy(None, true), "it may be about to catch up");
        tokio::time::advance(UNRESOLVED_TIME_MAX).await;
        assert!(!busy(None, false), "a leader resolves timestamps once the reader has caught up");
        assert!(busy(None, true));
        assert!(!busy(Some(1), true));
        assert!(!busy(None, true));
    }
}
