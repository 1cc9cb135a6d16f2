//! The reasons for which repairs cannot proceed, as the cluster's status shows them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::ShardId;
use tokio::time::Instant;
use tracing::warn;

/// A blocked repair is retried every few seconds. A reason that is not repeated has therefore
/// ended, for example because the replica or the leadership has moved.
const LIFETIME: Duration = Duration::from_secs(10);

/// What a transfer lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// The receiver has no room for the snapshot.
    SnapshotSpace,
    /// The leader has no room for the entries that follow it.
    LogSpace,
}

#[derive(Default)]
struct State {
    transfers: BTreeMap<(ShardId, Obstacle), (Instant, String)>,
    placements: Vec<(ShardId, String)>,
}

/// The blocked repairs that this node knows of.
#[derive(Default)]
pub(crate) struct BlockedRepairs(Mutex<State>);

impl BlockedRepairs {
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.transfers.retain(|_, (at, _)| at.elapsed() < LIFETIME);
        state
    }

    pub(crate) fn note(&self, shard: ShardId, obstacle: Obstacle, reason: String) {
        let entry = (Instant::now(), reason.clone());
        if self.state().transfers.insert((shard, obstacle), entry).is_none() {
            warn!(%shard, %reason, "a repair is blocked");
        }
    }

    pub(super) fn has(&self, shard: ShardId, obstacle: Obstacle) -> bool {
        self.state().transfers.contains_key(&(shard, obstacle))
    }

    /// Returns whether any snapshot waits for space on this node.
    pub(crate) fn awaits_room(&self) -> bool {
        self.state().transfers.keys().any(|(_, obstacle)| *obstacle == Obstacle::SnapshotSpace)
    }

    pub(super) fn clear(&self, shard: ShardId, obstacle: Obstacle) {
        self.state().transfers.remove(&(shard, obstacle));
    }

    /// Replaces the shards for whose missing replicas the planner finds no node.
    pub(crate) fn set_placements(&self, placements: Vec<(ShardId, String)>) {
        self.state().placements = placements;
    }

    /// Returns one sentence per blocked repair.
    pub(crate) fn problems(&self) -> Vec<String> {
        let state = self.state();
        let transfers = state.transfers.iter().map(|((shard, _), (_, reason))| (shard, reason));
        let all = transfers.chain(state.placements.iter().map(|(shard, reason)| (shard, reason)));
        all.map(|(shard, why)| format!("the repair of shard {shard} is blocked: {why}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reason_that_is_not_repeated_expires() {
        let blocked = BlockedRepairs::default();
        blocked.note(ShardId(1), Obstacle::LogSpace, "no room".into());
        assert_eq!(blocked.problems(), ["the repair of shard 1 is blocked: no room"]);
        tokio::time::advance(LIFETIME).await;
        assert!(blocked.problems().is_empty());
    }
}
