//! Decides whether the node has caught up, which is what `/readyz` promises.
//!
//! A starting node must show that its replicas vote and are current. From then on, the burden of
//! proof is reversed: it stays ready unless it knows that it has fallen far behind. Otherwise one
//! node's failure, or a burst, would make an orchestrator act on all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use platbook_protocol::ShardId;
use platbook_protocol::map::{REPLICAS_WANTED, ShardMap};
use platbook_protocol::replication::{
    AssessedReplica, NodeProgress, ReplicaState, Voting, assess_replicas,
};

use crate::node::Node;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Notices the first time that the node is ready, even if nothing probes it then.
pub(crate) async fn watch(node: Arc<Node>) {
    while node.unready().is_some() {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the reason for which the node has not caught up, if any.
pub(crate) fn behind(node: &Node, map: &ShardMap) -> Option<String> {
    let shards = node.shards().all();
    let own = shards.iter().map(|shard| (shard.group().replica(), shard.group().progress()));
    let report = NodeProgress { own: own.collect(), ..NodeProgress::default() };
    let assessed = assess_replicas(map, &BTreeMap::from([(node.config().node(), report)]));
    let has_caught_up = &node.catch_up().has_caught_up;
    if has_caught_up.load(Ordering::Relaxed) {
        let is_far_behind = |id| node.shards().get(id).is_some_and(|it| it.group().is_far_behind());
        let short = assessed.iter().filter(|one| one.falls_short);
        let mut set_back = short.filter(|one| is_setback(map, one) || is_far_behind(one.shard));
        return set_back.find_map(AssessedReplica::problem);
    }
    let reason = starting(node, map).or_else(|| assessed.iter().find_map(AssessedReplica::problem));
    has_caught_up.fetch_or(reason.is_none(), Ordering::Relaxed);
    reason
}

/// Returns the first step of its start that the node has not completed.
fn starting(node: &Node, map: &ShardMap) -> Option<String> {
    let missing = node.replicas_missing();
    if missing > 0 {
        return Some(format!("{missing} replicas do not run"));
    }
    if let Some(reason) = lacking_quorum(node, map) {
        return Some(reason);
    }
    let system = node.shards().get(ShardId::SYSTEM);
    if system.is_some_and(|system| matches!(system.store().map(), Ok(None))) {
        return Some("the initial shard map is not stored yet".into());
    }
    let shards = node.shards().all();
    let replaying = shards.iter().find(|shard| !shard.group().has_recovered());
    replaying.map(|shard| format!("shard {} is replaying its log", shard.id()))
}

fn lacking_quorum(node: &Node, map: &ShardMap) -> Option<String> {
    if !node.reaches_majority(map) {
        return Some("a majority of nodes is unreachable".into());
    }
    let shards = node.shards().all();
    let leaderless = shards.iter().find(|it| it.group().raft_state().leader.is_none());
    leaderless.map(|shard| format!("shard {} has no leader", shard.id()))
}

/// Returns whether a replica that falls short has to be copied before its shard is whole again.
fn is_setback(map: &ShardMap, assessed: &AssessedReplica) -> bool {
    let AssessedReplica { shard, replica, progress, .. } = assessed;
    // The map can still list a replica as coming after it has received its vote.
    if map.transitions.coming.contains(&replica.id) && progress.voting != Voting::Yes {
        let placed = map.shard(*shard).into_iter().flat_map(|shard| &shard.replicas);
        return placed.filter(|other| other.node != replica.node).count() < REPLICAS_WANTED;
    }
    match progress.state {
        ReplicaState::Snapshot => true,
        // The child of a split is in the map before it can start.
        ReplicaState::Stopped => map.split_under_way(*shard).is_none(),
        ReplicaState::Current
        | ReplicaState::Behind
        | ReplicaState::Disconnected
        | ReplicaState::DiskFull => false,
    }
}

#[cfg(test)]
mod tests {
    use platbook_placement::Change;
    use platbook_protocol::NodeId;
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::replication::ReplicaProgress;

    use super::*;

    #[test]
    fn a_ready_node_becomes_unready_only_for_a_copy_that_it_has_lost() {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let shard = ShardId(1);
        for (rebuilt_on, state, expected) in [
            (None, ReplicaState::Behind, false),
            (None, ReplicaState::Disconnected, false),
            (None, ReplicaState::Snapshot, true),
            (Some(NodeId(3)), ReplicaState::Disconnected, true),
            (Some(NodeId(4)), ReplicaState::Snapshot, false),
        ] {
            let mut map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
            let from = rebuilt_on.and(map.replica_on(shard, NodeId(3))).map(|old| old.id);
            Change::Move { shard, from, to: rebuilt_on }.apply(&mut map);
            let replica = *map.shards[1].replicas.last().unwrap();
            let voting = rebuilt_on.map_or(Voting::Yes, |_| Voting::No);
            let progress = ReplicaProgress { state, voting, lag_entries: None, lag_ms: None };
            let assessed = AssessedReplica { shard, replica, progress, falls_short: true };
            assert_eq!(is_setback(&map, &assessed), expected, "{rebuilt_on:?} {state:?}");
        }
    }
}
