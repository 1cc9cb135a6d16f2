//! The predicate behind *healthy*: every configured replica votes and is current.
//!
//! Each node reports its own replicas, and the followers of those that lead. Both views are needed.
//! Only a follower knows what it has applied, or that it has just restarted, and only its leader
//! knows whether its acknowledgements arrive. The less favourable view counts.
//!
//! The cluster's status, `--stop-wait`, readiness and the metrics all use [`assess_replicas`].

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::map::{Replica, Shard, ShardMap};
use crate::planted::repair::RepairBug;
use crate::{NodeId, ReplicaId, ShardId};

/// The response to `POST /rpc/progress`, whose request is `()`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeProgress {
    /// The replicas that run on the node.
    pub own: BTreeMap<ReplicaId, ReplicaProgress>,
    /// The other members of the shards that it leads.
    pub followers: BTreeMap<ReplicaId, ReplicaProgress>,
    /// The nodes that share a shard with it, and to which it has no connection.
    pub unreached: BTreeSet<NodeId>,
}

/// One node's view of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReplicaProgress {
    /// Whether it keeps up.
    pub state: ReplicaState,
    /// Whether it votes.
    pub voting: Voting,
    /// The number of committed entries that it lacks, if that is known.
    pub lag_entries: Option<u64>,
    /// The age of the oldest of them, if that is known.
    pub lag_ms: Option<u64>,
}

/// Whether a replica keeps up with its leader. Of two views, the later variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum ReplicaState {
    /// It has every entry, except those that were committed in the last moments.
    Current,
    /// It lacks older entries.
    Behind,
    /// It has no contact with a leader.
    Disconnected,
    /// It needs a snapshot, or the entries that follow one.
    Snapshot,
    /// Its disk has no room for further entries.
    DiskFull,
    /// It does not run.
    Stopped,
}

/// A replica's part in its shard's quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Voting {
    /// It is a learner, or not a member.
    No,
    /// It votes in only one of the two sets of a joint consensus.
    Partly,
    /// It counts towards every majority.
    Yes,
}

/// The verdict on one replica of the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AssessedReplica {
    /// Its shard.
    pub shard: ShardId,
    /// The replica and its node.
    pub replica: Replica,
    /// The combined views.
    pub progress: ReplicaProgress,
    /// Whether its shard relies on it, and it does not vote or is not current.
    pub falls_short: bool,
}

/// An element of `replication` in the response of `GET /v1/cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLag {
    /// The shard.
    pub shard: ShardId,
    /// The replica.
    pub replica: ReplicaId,
    /// `current`, `behind`, `disconnected`, `snapshot`, `disk_full` or `stopped`.
    pub state: String,
    /// Whether it counts towards every majority.
    pub votes: bool,
    /// The number of committed entries that it lacks, if that is known.
    pub lag_entries: Option<u64>,
    /// The age of the oldest of them, if that is known.
    pub lag_ms: Option<u64>,
}

const STOPPED: ReplicaProgress = ReplicaProgress {
    state: ReplicaState::Stopped,
    voting: Voting::No,
    lag_entries: None,
    lag_ms: None,
};

/// Judges every replica of the map about which `reports` say anything. The caller must itself
/// account for the nodes that did not report.
pub fn assess_replicas(
    map: &ShardMap,
    reports: &BTreeMap<NodeId, NodeProgress>,
) -> Vec<AssessedReplica> {
    let assess = |shard: &Shard, replica: &Replica| {
        let own = reports.get(&replica.node).map(|it| it.own.get(&replica.id).unwrap_or(&STOPPED));
        let by_leaders = reports.values().filter_map(|report| report.followers.get(&replica.id));
        let views = own.into_iter().chain(by_leaders).copied();
        let progress = views.clone().reduce(|a, b| ReplicaProgress {
            state: a.state.max(b.state),
            voting: a.voting.min(b.voting),
            lag_entries: a.lag_entries.max(b.lag_entries),
            lag_ms: a.lag_ms.max(b.lag_ms),
        })?;
        let is_current = progress.state == ReplicaState::Current;
        // The two ends of a move exchange one vote, so each matters only while it may have it.
        let falls_short = if is_moving(map, shard, replica) {
            !is_current && views.map(|view| view.voting).max() > Some(Voting::No)
        } else {
            !is_current || progress.voting != Voting::Yes
        };
        let falls_short = falls_short && !RepairBug::LagIgnored.is_planted_for_test();
        Some(AssessedReplica { shard: shard.id, replica: *replica, progress, falls_short })
    };
    let placed = map.shards.iter().flat_map(|it| it.replicas.iter().map(move |one| (it, one)));
    placed.filter_map(|(shard, replica)| assess(shard, replica)).collect()
}

/// Returns whether a replica is leaving, or is to succeed one that still runs on another node.
/// A replica that is rebuilt in place has no such predecessor.
pub fn is_moving(map: &ShardMap, shard: &Shard, replica: &Replica) -> bool {
    let is_coming = |one: &Replica| map.transitions.coming.contains(&one.id);
    let is_leaving = |one: &Replica| map.transitions.leaving.contains(&one.id);
    let precedes = |old: &Replica| is_leaving(old) && !is_coming(old) && old.node != replica.node;
    is_leaving(replica) || (is_coming(replica) && shard.replicas.iter().any(precedes))
}

/// Returns the pairs of running nodes in which the first cannot reach the second. Both can be
/// current, and yet be unable to elect a successor to their leader.
pub fn broken_links(reports: &BTreeMap<NodeId, NodeProgress>) -> Vec<(NodeId, NodeId)> {
    let links = reports.iter().flat_map(|(from, it)| it.unreached.iter().map(|to| (*from, *to)));
    links.filter(|(_, to)| reports.contains_key(to)).collect()
}

impl AssessedReplica {
    /// Returns a sentence that says how the replica falls short, if it does.
    pub fn problem(&self) -> Option<String> {
        let shard = self.shard;
        let node = self.replica.node;
        let cause = match (self.progress.state, self.progress.lag_entries) {
            _ if !self.falls_short => return None,
            (ReplicaState::Stopped, _) => {
                return Some(format!("shard {shard} is not running on node {node}"));
            }
            (ReplicaState::Current, _) => "it does not vote yet".to_string(),
            (ReplicaState::Behind, Some(entries @ 2..)) => format!("it lacks {entries} entries"),
            (ReplicaState::Behind, _) => "it lacks entries".to_string(),
            (ReplicaState::Disconnected, _) => "it has no contact with a leader".to_string(),
            (ReplicaState::Snapshot, _) => "it is catching up from a snapshot".to_string(),
            (ReplicaState::DiskFull, _) => "its disk is full".to_string(),
        };
        Some(format!("shard {shard} is behind on node {node}: {cause}"))
    }

    /// Returns the form in which the cluster's status shows the replica.
    pub fn lag(&self) -> ReplicaLag {
        let ReplicaProgress { state, voting, lag_entries, lag_ms } = self.progress;
        let state = match state {
            ReplicaState::Current => "current",
            ReplicaState::Behind => "behind",
            ReplicaState::Disconnected => "disconnected",
            ReplicaState::Snapshot => "snapshot",
            ReplicaState::DiskFull => "disk_full",
            ReplicaState::Stopped => "stopped",
        };
        ReplicaLag {
            shard: self.shard,
            replica: self.replica.id,
            state: state.to_string(),
            votes: voting == Voting::Yes,
            lag_entries,
            lag_ms,
        }
    }
}

#[cfg(test)]
mod tests;
