//! Keeps the shard map current by polling a local or remote replica of the system shard.

use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::command::SystemOperation;
use platbook_protocol::rpc::{GetMap, MapAnswer};
use platbook_protocol::{NodeId, ShardId};
use tracing::{debug, info, warn};

use super::{readdress, upgrade};
use crate::client;
use crate::node::Node;
use crate::shard::Shard;

const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// Number of local polls between polls of another node.
const LOOKS_ALONE_MAX: u32 = 10;
const REMOTE_WAIT_MS: u32 = 5_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn run(node: Arc<Node>) {
    let mut ticks = node.clocks().ticks().every(LOOK_INTERVAL);
    let mut looks_alone = 0;
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        match node.shards().get(ShardId::SYSTEM) {
            // A replica that is removed from its group is not notified and stops receiving updates.
            Some(system) if looks_alone >= LOOKS_ALONE_MAX && !system.group().is_leader() => {
                looks_alone = 0;
                follow_remote(&node, 0).await;
            }
            Some(system) => {
                looks_alone += 1;
                follow_own(&node, &system).await;
            }
            // A remote poll blocks until the map changes, so skip it if a local replica is about to
            // start.
            None if node.is_placed_here(ShardId::SYSTEM) => {}
            None => follow_remote(&node, REMOTE_WAIT_MS).await,
        }
    }
}

async fn follow_own(node: &Node, system: &Shard) {
    match system.store().map() {
        Ok(Some(map)) => {
            let expected_epoch = map.epoch;
            // The stored map decides, because the node may know one that a rewind has undone.
            let corrected = readdress::corrected(&map, &node.disk().identity)
                .or_else(|| upgrade::raised(&map, node.cluster_view().levels().oldest));
            learn(node, map);
            if let Some(map) = corrected.filter(|_| system.group().is_leader()) {
                // `map_changes` would use the address that is being replaced, or be refused until
                // the level is raised.
                let command = SystemOperation::PutMap { expected_epoch, map };
                if let Err(error) = system.propose_system(command, PROPOSE_TIMEOUT).await {
                    debug!(%error, "failed to correct the shard map");
                }
            }
        }
        Ok(None) if system.group().is_leader() => {
            let command = SystemOperation::Form { map: node.first_map() };
            match system.propose_system(command, PROPOSE_TIMEOUT).await {
                Ok(_) => info!("stored the initial map in the system shard"),
                Err(error) => debug!(%error, "failed to store the initial map"),
            }
        }
        Ok(None) => {}
        Err(error) => warn!(%error, "failed to read the shard map"),
    }
}

async fn follow_remote(node: &Node, wait_ms: u32) {
    let Some(map) = node.cluster_view().map() else { return };
    let Some(system) = map.shard(ShardId::SYSTEM) else { return };
    let ask = GetMap { known_epoch: map.epoch, wait_ms };
    // Skip this node, whose replica in the map may have been lost with a previous disk.
    let own = node.config().node();
    let members: Vec<NodeId> =
        system.replicas.iter().map(|replica| replica.node).filter(|node| *node != own).collect();
    let mut has_response = false;
    for member in &members {
        let Some(response) = fetch(node, *member, &ask).await else { continue };
        has_response = true;
        if learn_newer(node, response, map.epoch) {
            return;
        }
    }
    // The system shard may have moved to nodes that this map does not name.
    let others = map.nodes.iter().map(|other| other.id);
    let others = others.filter(|id| !has_response && *id != own && !members.contains(id));
    for other in others {
        let response = fetch(node, other, &GetMap { wait_ms: 0, ..ask }).await;
        if response.is_some_and(|response| learn_newer(node, response, map.epoch)) {
            return;
        }
    }
}

/// Fetches the map from another node. Returns `None` on failure or shutdown.
async fn fetch(node: &Node, from: NodeId, ask: &GetMap) -> Option<MapAnswer> {
    let address = node.cluster_view().address(from)?;
    let asked = client::call(node.cluster_view(), &address, "/rpc/map", ask, CALL_TIMEOUT);
    let response: Result<MapAnswer, _> = node.shutdown().run_until_cancelled(asked).await?;
    response.inspect_err(|error| debug!(%error, "failed to fetch the shard map")).ok()
}

fn learn_newer(node: &Node, response: MapAnswer, epoch: u64) -> bool {
    let newer = response.map.filter(|map| map.epoch > epoch);
    let is_newer = newer.is_some();
    newer.into_iter().for_each(|map| learn(node, map));
    is_newer
}

fn learn(node: &Node, map: platbook_protocol::map::ShardMap) {
    let epoch = map.epoch;
    if node.cluster_view().learn(map) {
        info!(epoch, "new map");
    }
}
