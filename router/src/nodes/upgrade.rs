//! Finishes an upgrade by raising the cluster's format level.
//!
//! Once all nodes run the new release, each marks its data so that earlier releases refuse to open
//! it. The new level is then recorded in the shard map, and only after that is data written in the
//! new format. An interrupted run leaves the old level in effect and can be repeated.

use bincode::Decode;
use platbook_protocol::level::{GetLevels, Level, Levels, PrepareLevel, RaiseLevel};
use platbook_protocol::map::{ClusterId, Node, ShardMap};
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::MapPut;
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;

use super::call::{CallError, call};
use super::cluster_view::ClusterView;
use super::leader::Leaders;
use crate::error::Failure;
use crate::problem::ApiError;

/// Maximum number of attempts when the map is modified concurrently.
const ATTEMPTS_MAX: u32 = 20;

/// Raises the format level to the newest that this router supports, and returns the level in
/// effect. Once preparation starts, every failure is reported as an unknown outcome, because a
/// prepared node can no longer be downgraded.
pub(crate) async fn finish(
    cluster_view: &ClusterView,
    leaders: &Leaders,
    map: &ShardMap,
    deadline: Instant,
) -> Result<Level, ApiError> {
    if map.level >= Level::NEWEST {
        return Ok(map.level);
    }
    // Check every node before preparing any.
    for node in &map.nodes {
        check(cluster_view, map, node, deadline).await?;
    }
    let raised = raise(cluster_view, leaders, map.clone(), deadline).await;
    let shard = ShardId::SYSTEM;
    raised.map_err(|reason| Failure::Unknown { shard, reason: reason.into() }.into())
}

/// Prepares all nodes and updates the map, retrying if the map changed concurrently.
async fn raise(
    cluster_view: &ClusterView,
    leaders: &Leaders,
    mut map: ShardMap,
    deadline: Instant,
) -> Result<Level, String> {
    for _ in 0..ATTEMPTS_MAX {
        for node in &map.nodes {
            prepare(cluster_view, &map, node, deadline).await?;
        }
        // This is a compare-and-swap, so a concurrent caller finds the level already raised.
        let request =
            codec::encode(&RaiseLevel { expected_epoch: map.epoch, level: Level::NEWEST });
        let put =
            leaders.read(ShardId::SYSTEM, "raise-level", deadline, |_| request.clone().into());
        let MapPut { map: put, .. } = put.await.map_err(|failure| failure.to_string())?;
        cluster_view.mark_outdated();
        map = put.ok_or("the cluster is not formed yet")?;
        if map.level >= Level::NEWEST {
            return Ok(map.level);
        }
    }
    Err("the shard map keeps changing; retry later".into())
}

/// Sends an upgrade RPC to one node.
async fn ask<A: Decode<()>>(
    cluster_view: &ClusterView,
    node: &Node,
    cluster: ClusterId,
    name: &'static str,
    request: Vec<u8>,
    deadline: Instant,
) -> Result<A, CallError> {
    let missing = || CallError::NotSent("no connection yet".into());
    let link = cluster_view.link(node.id).ok_or_else(missing)?;
    call(&link, name, Some(cluster), request.into(), deadline).await
}

/// Checks that a node supports the new level. A drained node may be unreachable, because the other
/// nodes reject it if it returns with an earlier release.
async fn check(
    cluster_view: &ClusterView,
    map: &ShardMap,
    node: &Node,
    deadline: Instant,
) -> Result<(), ApiError> {
    let request = codec::encode(&GetLevels {});
    let asked = ask::<Levels>(cluster_view, node, map.cluster, "levels", request, deadline);
    match asked.await {
        Ok(levels) if levels.contains(Level::NEWEST) => Ok(()),
        Ok(_) => {
            let detail = format!("node {} runs an earlier release: upgrade it first", node.id);
            Err(ApiError::new(Code::EarlierRelease, detail))
        }
        Err(_) if map.is_drained(node.id) => Ok(()),
        Err(error) => {
            let reason = format!("node {}: {error}", node.id).into();
            Err(Failure::Unavailable { shard: ShardId::SYSTEM, reason }.into())
        }
    }
}

/// Marks a node's data so that earlier releases refuse to open it.
async fn prepare(
    cluster_view: &ClusterView,
    map: &ShardMap,
    node: &Node,
    deadline: Instant,
) -> Result<(), String> {
    let request = codec::encode(&PrepareLevel { level: Level::NEWEST });
    let prepared = ask(cluster_view, node, map.cluster, "prepare-level", request, deadline).await;
    match prepared {
        Err(_) if map.is_drained(node.id) => Ok(()),
        prepared => prepared.map_err(|error| format!("node {}: {error}", node.id)),
    }
}
