//! Executes the shard splits that the map requests.
//!
//! 1. The planner asks the parent's nodes to flush, then adds the child shard to the map.
//! 2. The parent's leader proposes a split command. Every replica applies it at the same log index
//!    and creates the child's state locally, so no listings are copied.
//! 3. Each node starts its child replica once that state is durable.
//! 4. The parent's leader publishes the split's sequence number in the map, which lets consumers
//!    continue from the parent's change stream into the child's.
//!
//! The parent's membership is frozen during the split. Progress is derived from the map and the
//! parent's state, so a new leader skips completed steps and resumes the rest.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use platbook_placement::publish;
use platbook_protocol::command::{Command, Split};
use platbook_protocol::map::{Shard as MapShard, ShardMap};
use platbook_protocol::placement::PrepareSplit;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{ReplicaId, ShardId};
use tracing::{debug, info};

use super::map_changes;
use crate::client;
use crate::node::Node;
use crate::raft::RaftGroup;
use crate::shard::Shard;

/// Polling interval, needed because a leader change does not produce a new map.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// Executes the splits of all locally led shards until shutdown.
pub(crate) async fn run(node: Arc<Node>) {
    let mut maps = node.cluster_view().watch();
    let busy: Arc<Mutex<BTreeSet<ShardId>>> = Arc::default();
    loop {
        let changed =
            tokio::time::timeout_at(node.clocks().ticks().next(LOOK_INTERVAL), maps.changed());
        match node.shutdown().run_until_cancelled(changed).await {
            Some(Ok(Ok(())) | Err(_)) => {}
            Some(Ok(Err(_))) | None => return,
        }
        let Some(map) = maps.borrow_and_update().clone() else { continue };
        for (child, parent) in under_way(&map) {
            let Some(shard) = node.shards().get(parent).filter(|s| s.group().is_leader()) else {
                continue;
            };
            if !busy.lock().unwrap_or_else(PoisonError::into_inner).insert(parent) {
                continue;
            }
            let (own, map, busy) = (node.clone(), map.clone(), busy.clone());
            node.spawn(async move {
                match carry_out(&own, &map, &shard, child).await {
                    Ok(()) => info!(shard = %parent, new = %child, "shard split"),
                    Err(error) => debug!(shard = %parent, %error, "shard split is still pending"),
                }
                busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&parent);
            });
        }
    }
}

/// Returns the child and parent of each unpublished split.
fn under_way(map: &ShardMap) -> Vec<(ShardId, ShardId)> {
    let origins = map.transitions.origins.iter().filter(|(_, origin)| origin.seq.is_none());
    origins.map(|(child, origin)| (*child, origin.parent)).collect()
}

async fn carry_out(
    node: &Arc<Node>,
    map: &ShardMap,
    shard: &Shard,
    child: ShardId,
) -> Result<(), RpcError> {
    let unavailable =
        |reason: &str| RpcError::Unavailable { shard: shard.id(), reason: reason.to_string() };
    let (old, new) = map.shard(shard.id()).zip(map.shard(child)).ok_or(unavailable("gone"))?;
    let slots = new.slots.ok_or(unavailable("the shard has no slots"))?;
    if shard.store().slots().is_some_and(|own| own.contains(slots.first)) {
        let members: Vec<_> = new.replicas.iter().map(|r| (r.id, r.node)).collect();
        let membership = RaftGroup::first_members(&members)?;
        let split = Split { child, slots, replicas: pairs(old, new), membership };
        let pending = shard.group().propose(Command::Split(split).encode()).await?;
        let applied = tokio::time::timeout(APPLY_TIMEOUT, pending.outcome(None)).await;
        applied.map_err(|_| unavailable("the split is not applied yet"))??;
    }
    let seq = shard.store().last_split().ok_or(unavailable("the shard was not split"))?;
    map_changes::change(node, |map| Ok((publish(map, child, seq), ()))).await
}

/// Pairs each parent replica with the child replica on the same node.
fn pairs(old: &MapShard, new: &MapShard) -> Vec<(ReplicaId, ReplicaId)> {
    let beside = |old: &platbook_protocol::map::Replica| {
        let there = new.replicas.iter().find(|replica| replica.node == old.node)?;
        Some((old.id, there.id))
    };
    old.replicas.iter().filter_map(beside).collect()
}

/// Asks the shard's nodes to flush before a split, because the child's listings are unavailable
/// until the remaining data is flushed. A majority must succeed.
pub(super) async fn prepare(node: &Node, map: &ShardMap, id: ShardId) -> Result<(), RpcError> {
    let shard = map.shard(id).ok_or(RpcError::WrongShard { shard: id, epoch: map.epoch })?;
    let (view, request) = (node.cluster_view(), PrepareSplit { shard: id });
    let asked = shard.replicas.iter().map(|replica| async {
        let address = view.address(replica.node)?;
        let call = client::call(view, &address, "/rpc/prepare-split", &request, PREPARE_TIMEOUT);
        call.await.ok().map(|()| replica.id)
    });
    let ready = join_all(asked).await.into_iter().flatten().count();
    match ready > shard.replicas.len() / 2 {
        true => Ok(()),
        false => {
            let reason = format!("{ready} of its {} replicas are ready", shard.replicas.len());
            Err(RpcError::Unavailable { shard: id, reason })
        }
    }
}
