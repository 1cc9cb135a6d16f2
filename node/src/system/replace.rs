//! Replaces a lost or corrupt replica while its shard stays available.
//!
//! The replacement is recorded in the map, and the shard's leader carries it out (see
//! [`members`](super::members)). The request can be repeated after a crash.

use std::sync::Arc;
use std::time::Duration;

use platbook_placement::Change;
use platbook_protocol::map::{Shard as MapShard, ShardMap};
use platbook_protocol::rpc::{ReplaceReplica, RpcError};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tracing::info;

use super::map_changes::change;
use crate::node::Node;
use crate::raft::Role;

/// Time allowed for the new replica to install a snapshot and catch up with the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60 * 60);

fn bad(reason: String) -> RpcError {
    RpcError::BadRequest { reason }
}

/// Replaces a replica and returns the ID of the new one.
pub(crate) async fn replace(
    node: &Arc<Node>,
    request: ReplaceReplica,
) -> Result<ReplicaId, RpcError> {
    let ReplaceReplica { shard: id, replica: old, .. } = request;
    let shard = node.shards().get(id).ok_or(RpcError::NotLeader { shard: id, leader: None })?;
    let raft_state = shard.group().raft_state();
    if raft_state.role != Role::Leader {
        let leader = raft_state.leader.map(|(_, node)| node);
        return Err(RpcError::NotLeader { shard: id, leader });
    }
    if shard.group().replica() == old {
        return Err(bad("this replica leads its shard: transfer the leadership first".into()));
    }
    by_map(node, request).await
}

/// Records the replacement in the map and waits until it completes.
async fn by_map(node: &Arc<Node>, request: ReplaceReplica) -> Result<ReplicaId, RpcError> {
    let ReplaceReplica { shard: id, replica: old, on } = request;
    let fresh = change(node, |map| ordered(map, id, old, on)).await?;
    info!(shard = %id, %old, %fresh, %on, "replacing a replica");
    let mut maps = node.cluster_view().watch();
    let settled = maps.wait_for(|map| {
        let shard = map.as_ref().and_then(|map| map.shard(id));
        let is_left = |id| shard.is_none_or(|shard| shard.replicas.iter().all(|r| r.id != id));
        let coming = map.as_ref().map(|map| &map.transitions.coming);
        is_left(fresh) || (is_left(old) && coming.is_some_and(|coming| !coming.contains(&fresh)))
    });
    let unavailable = |reason: &str| RpcError::Unavailable { shard: id, reason: reason.into() };
    let settled = tokio::time::timeout(CATCH_UP_TIMEOUT, settled).await;
    let late = |_| unavailable("the new replica did not catch up: try again");
    let map = settled.map_err(late)?.map_err(|_| unavailable("the node is stopping"))?.clone();
    match map.and_then(|map| map.node_of(id, fresh).map(|_| ())) {
        Some(()) => Ok(fresh),
        None => Err(unavailable("the Raft group changed concurrently: try again")),
    }
}

/// Returns a map in which a new replica on `on` replaces `old`, and the new replica's ID. Reuses
/// the replica from an earlier attempt, if any.
pub(crate) fn ordered(
    map: &ShardMap,
    id: ShardId,
    old: ReplicaId,
    on: NodeId,
) -> Result<(ShardMap, ReplicaId), RpcError> {
    let shard = placed(map, id, old, on)?;
    let transitions = &map.transitions;
    let is_there = shard.replicas.iter().any(|replica| replica.id == old);
    let other = shard.replicas.iter().find(|replica| replica.node == on && replica.id != old);
    match other {
        Some(other) if other.id > old && (!is_there || transitions.leaving.contains(&old)) => {
            return Ok((map.clone(), other.id));
        }
        Some(_) => return Err(bad(format!("node {on} already has a replica of shard {id}"))),
        None => {}
    }
    let is_changing = |id| transitions.coming.contains(id) || transitions.leaving.contains(id);
    if shard.replicas.iter().any(|replica| is_changing(&replica.id)) {
        let reason = "another replica of the shard is being moved: try again".to_string();
        return Err(RpcError::Unavailable { shard: id, reason });
    }
    if map.split_under_way(id).is_some() {
        let reason = "the shard is being split: try again".to_string();
        return Err(RpcError::Unavailable { shard: id, reason });
    }
    let is_only = shard.replicas.iter().all(|replica| replica.id == old && replica.node == on);
    if is_there && is_only {
        return Err(bad("cannot remove the only replica of a shard".into()));
    }
    let mut next = map.clone();
    Change::Move { shard: id, from: is_there.then_some(old), to: Some(on) }.apply(&mut next);
    next.epoch += 1;
    Ok((next, map.next_replica))
}

/// Like [`ordered`], for a replica that its own node gives up. It may still be joining.
pub(crate) fn in_place(
    map: &ShardMap,
    shard: ShardId,
    old: ReplicaId,
    on: NodeId,
) -> Result<(ShardMap, ReplicaId), RpcError> {
    if !map.transitions.coming.contains(&old) {
        return ordered(map, shard, old, on);
    }
    // The move in progress waits for this very replica, so it would never finish.
    let mut next = map.clone();
    Change::Move { shard, from: Some(old), to: Some(on) }.apply(&mut next);
    next.epoch += 1;
    Ok((next, map.next_replica))
}

/// Validates the IDs in a replacement request and returns the shard.
fn placed(map: &ShardMap, id: ShardId, old: ReplicaId, on: NodeId) -> Result<&MapShard, RpcError> {
    if map.node(on).is_none() {
        return Err(bad(format!("node {on} is not in the map")));
    }
    if old >= map.next_replica {
        return Err(bad(format!("shard {id} never had a replica {old}")));
    }
    map.shard(id).ok_or_else(|| bad(format!("shard {id} is not in the map")))
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::{ClusterId, Node};

    use super::*;

    #[test]
    fn a_healthy_replica_is_not_taken_for_the_fresh_one() {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=4).map(node).collect(), 1);
        let shard = map.shards.iter().find(|shard| shard.slots.is_some()).expect("one has slots");
        let [old, other, ..] = shard.replicas[..] else { panic!("{shard:?}") };
        let free = (1..=4).map(NodeId).find(|id| shard.replicas.iter().all(|r| r.node != *id));
        let free = free.expect("three of four have one");
        let (next, fresh) = ordered(&map, shard.id, old.id, free).expect("has none");
        assert_eq!(ordered(&next, shard.id, old.id, free), Ok((next.clone(), fresh)), "again");
        assert!(ordered(&map, shard.id, old.id, other.node).is_err(), "it has one already");
        assert!(ordered(&next, shard.id, other.id, other.node).is_err(), "one after the other");
    }
}
