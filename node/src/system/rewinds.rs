//! Declares a rewind, after which all consumers start again.

use std::time::Duration;

use platbook_protocol::ShardId;
use platbook_protocol::history::calls::DeclareRewind;
use platbook_protocol::map::ShardMap;
use tracing::warn;

use crate::client;
use crate::node::Node;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Declares the rewind through the system shard. Returns `false` if that has to be repeated.
pub(crate) async fn declare(node: &Node, declared: DeclareRewind) -> bool {
    let view = node.cluster_view();
    let Some(map) = view.map() else { return false };
    for member in map.shard(ShardId::SYSTEM).into_iter().flat_map(|shard| &shard.replicas) {
        let Some(address) = view.address(member.node) else { continue };
        let asked = client::call(view, &address, "/rpc/declare-rewind", &declared, CALL_TIMEOUT);
        let response: Result<ShardMap, _> = asked.await;
        if let Ok(map) = response {
            warn!(incarnation = map.incarnation, "declared that the store was rewound");
            view.learn(map);
            return true;
        }
    }
    false
}
