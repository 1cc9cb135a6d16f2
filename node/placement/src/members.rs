//! Reconciles the membership of a shard's Raft group with the shard map.
//!
//! The leader takes one step at a time and derives each step from the current map and membership.
//! There is no task list to lose in a crash: the next leader resumes by applying the same rules.
//!
//! A replica becomes a voter only after it has caught up. It is removed from the map, which makes
//! its node delete it, only after it has left the group.

use std::collections::BTreeSet;

use platbook_protocol::ReplicaId;
use platbook_protocol::map::{Replica, Shard, ShardMap};

/// The membership of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Members {
    /// The voters. During joint consensus there are two sets, and a majority of each must agree.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// Members that receive entries but do not vote.
    pub learners: BTreeSet<ReplicaId>,
}

/// The leader's next step in a membership change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberStep {
    /// Add a replica as a learner so that it receives the state.
    AddLearner(ReplicaId),
    /// Remove these learners.
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Replace the voters with this set.
    ChangeVoters(BTreeSet<ReplicaId>),
    /// Transfer leadership to one of these replicas, because the leader is leaving.
    HandOver(BTreeSet<ReplicaId>),
    /// Record the completed changes in the map.
    Settle {
        /// Replicas that have become voters.
        arrived: BTreeSet<ReplicaId>,
        /// Replicas that have left the group.
        left: BTreeSet<ReplicaId>,
    },
}

/// Returns the next step for `own`, the leader of `shard`.
///
/// Returns `None` if there is nothing to do or the leader must wait, for example until `has_state`
/// is true for a new replica.
pub fn next_step(
    map: &ShardMap,
    shard: &Shard,
    own: ReplicaId,
    members: &Members,
    has_state: impl Fn(ReplicaId) -> bool,
) -> Option<MemberStep> {
    let all = members.voters.iter().flatten().chain(&members.learners);
    if all.into_iter().any(|id| *id >= map.next_replica) {
        return None; // This map is older than the membership.
    }
    let voters = match members.voters.as_slice() {
        [] => return None,
        // A leader that has completed its own removal remains in office for a moment.
        [voters] if !voters.contains(&own) => return None,
        [voters] => voters,
        // The previous leader failed during joint consensus. Complete its change.
        [.., next] => return Some(MemberStep::ChangeVoters(next.clone())),
    };
    if map.split_under_way(shard.id).is_some() {
        return None; // Both shards must start from the current membership.
    }
    let placed: BTreeSet<ReplicaId> = shard.replicas.iter().map(|replica| replica.id).collect();
    let staying = &placed - &map.transitions.leaving;
    let useless = &members.learners - &staying;
    if !useless.is_empty() {
        return Some(MemberStep::RemoveLearners(useless));
    }
    let mut arriving = &(&map.transitions.coming & &staying) - voters;
    // A node holds only one replica per shard, so an in-place replacement removes the old one
    // first.
    let blocking: BTreeSet<ReplicaId> = shard
        .replicas
        .iter()
        .filter(|old| shard.replicas.iter().any(|fresh| is_blocked(fresh, old, &arriving)))
        .map(|old| old.id)
        .collect();
    let wanted = match blocking.is_empty() {
        true => {
            let unknown = arriving.iter().find(|id| !members.learners.contains(id));
            if let Some(id) = unknown {
                return Some(MemberStep::AddLearner(*id));
            }
            if !arriving.iter().all(|id| has_state(*id)) {
                return None;
            }
            &(voters & &staying) | &arriving
        }
        false => {
            arriving.clear();
            voters - &blocking
        }
    };
    if wanted.is_empty() {
        return None; // The last replica stays.
    }
    if wanted != *voters {
        return Some(towards(wanted, voters, own));
    }
    let arrived = &map.transitions.coming & voters;
    let left = match blocking.is_empty() {
        true => &placed - voters,
        false => blocking,
    };
    let is_settled = arrived.is_empty() && left.is_empty();
    (!is_settled).then_some(MemberStep::Settle { arrived, left })
}

fn is_blocked(fresh: &Replica, old: &Replica, arriving: &BTreeSet<ReplicaId>) -> bool {
    arriving.contains(&fresh.id) && fresh.node == old.node && old.id < fresh.id
}

/// Returns the next step towards the `wanted` voters. A leader never removes itself; it transfers
/// leadership to a remaining voter, which then removes it.
fn towards(
    wanted: BTreeSet<ReplicaId>,
    voters: &BTreeSet<ReplicaId>,
    own: ReplicaId,
) -> MemberStep {
    if wanted.contains(&own) {
        return MemberStep::ChangeVoters(wanted);
    }
    let heirs = &wanted & voters;
    match heirs.is_empty() {
        true => MemberStep::ChangeVoters(&wanted | voters),
        false => MemberStep::HandOver(heirs),
    }
}

#[cfg(test)]
mod tests;
