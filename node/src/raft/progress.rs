//! Reports whether a replica and its followers vote and are current. Everything is in memory.

use std::collections::BTreeMap;

use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::{RaftMetrics, ServerState};
use platbook_protocol::ReplicaId;
use platbook_protocol::planted::repair::RepairBug;
use platbook_protocol::replication::{ReplicaProgress, ReplicaState, Voting};
use tokio::time::Instant;

use super::group::RaftGroup;
use super::types::{self, Types};
use super::wire;

/// Maximum number of entries by which a new leader or a new voter may lag.
const SUCCESSOR_LAG_MAX: u64 = 1000;

fn voting(metrics: &RaftMetrics<Types>, id: ReplicaId) -> Voting {
    let sets = metrics.membership_config.membership().get_joint_config();
    match sets.iter().filter(|voters| voters.contains(&id)).count() {
        0 => Voting::No,
        count if count < sets.len() => Voting::Partly,
        _ => Voting::Yes,
    }
}

fn matched(metrics: &RaftMetrics<Types>, id: ReplicaId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&id)?.as_ref()?.index)
}

fn purged(metrics: &RaftMetrics<Types>) -> u64 {
    metrics.purged.map_or(0, |id| id.index)
}

impl RaftGroup {
    /// Returns this replica's view of itself.
    pub(crate) fn progress(&self) -> ReplicaProgress {
        let raft_state = self.raft_state();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voting = voting(&metrics, self.replica);
        let without_lag =
            |state, lag| ReplicaProgress { state, voting, lag_entries: lag, lag_ms: lag };
        let (applied_term, applied) = metrics.last_applied.as_ref().map_or((0, 0), types::parts);
        let is_leader = metrics.state == ServerState::Leader;
        if raft_state.fault.is_some() {
            return without_lag(ReplicaState::Stopped, None);
        }
        // An isolated leader still hears its own announcements.
        if is_leader && raft_state.leader.is_none() {
            return without_lag(ReplicaState::Disconnected, None);
        }
        // A sole voter announces nothing. The first entry of its term follows all that it replays.
        if is_leader && raft_state.voters == [self.replica] {
            return if applied_term == metrics.current_term {
                without_lag(ReplicaState::Current, Some(0))
            } else {
                without_lag(ReplicaState::Behind, None)
            };
        }
        let mut timeline = self.commits.timeline();
        let now = Instant::now();
        ReplicaProgress {
            state: timeline.judge(applied, now),
            voting,
            lag_entries: timeline.lag_entries(applied, now),
            lag_ms: timeline.lag_ms(applied, now),
        }
    }

    /// Returns whether this replica lags by more than a burst explains.
    pub(crate) fn is_far_behind(&self) -> bool {
        let applied = self.raft_state().applied;
        self.commits.timeline().is_far_behind(applied, Instant::now())
    }

    /// Returns a leader's view of the other members, or nothing if this replica does not lead.
    pub(crate) fn follower_progress(&self) -> Vec<(ReplicaId, ReplicaProgress)> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let timeline = self.commits.timeline();
        let now = Instant::now();
        let is_established = timeline.is_established(metrics.current_term, now);
        let mut found = Vec::new();
        for (&id, acknowledged) in metrics.heartbeat.iter().flatten() {
            let matched = matched(&metrics, id);
            // A new leader knows nothing about a follower yet, which is no fault of the follower.
            if id == self.replica || (matched.is_none() && !is_established) {
                continue;
            }
            let beat = self.liveness.contacts().accepted_at(metrics.current_term, id);
            let acknowledged = acknowledged.map(|at| at.into_inner()).max(beat);
            let is_silent =
                acknowledged.map_or(is_established, |at| at.elapsed() > timeline.tolerance());
            let state = match matched {
                _ if is_silent => ReplicaState::Disconnected,
                Some(index) if index < purged(&metrics) => ReplicaState::Snapshot,
                Some(index) if !timeline.is_behind(index, now) => ReplicaState::Current,
                Some(_) | None => ReplicaState::Behind,
            };
            let progress = ReplicaProgress {
                state,
                voting: voting(&metrics, id),
                lag_entries: matched.and_then(|index| timeline.lag_entries(index, now)),
                lag_ms: matched.and_then(|index| timeline.lag_ms(index, now)),
            };
            found.push((id, progress));
        }
        found
    }

    /// Returns whether `other` is so close to this leader that it may be given a vote or the lead.
    pub(crate) fn has_state(&self, other: ReplicaId) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let Some(index) = matched(&metrics, other) else { return false };
        let is_behind =
            index < purged(&metrics) || self.commits.timeline().is_behind(index, Instant::now());
        index + SUCCESSOR_LAG_MAX >= metrics.last_log_index.unwrap_or(0)
            && (!is_behind || RepairBug::LagIgnored.is_planted_for_test())
    }

    /// Returns the last index that can be purged without setting back a follower that advances.
    pub(crate) fn purge_limit(&self) -> Option<u64> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let members = metrics.membership_config.membership().nodes();
        let connected: BTreeMap<ReplicaId, u64> = members
            .filter(|(id, node)| **id != self.replica && self.peers.link(**node).stands())
            .filter_map(|(id, _)| Some((*id, matched(&metrics, *id)?)))
            .collect();
        self.holds.purge_limit(&connected, purged(&metrics), Instant::now())
    }

    /// Records that a leader offers the snapshot with this header, whether or not it will fit.
    pub(crate) fn on_snapshot_offered(&self, head: &[u8]) -> Result<(), String> {
        let (_, meta) = wire::decode_snapshot_head(head).map_err(|error| error.to_string())?;
        self.commits.timeline().on_snapshot(meta.last_log_id.map_or(0, |id| id.index));
        Ok(())
    }
}
