//! Stops a node whose cluster was replaced by `platbook cluster recover`.
//!
//! The recovered cluster has a new ID and rejects old nodes, so they cannot corrupt it. A returning
//! majority could still serve its own history to routers, however. A node therefore fetches the map
//! of any peer that rejects it, and stops permanently if that map supersedes its own. It checks
//! before it listens, and again with every clock comparison.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::StatusCode;
use platbook_protocol::level::{GetLevels, Levels};
use platbook_protocol::rpc::{GetMap, MapAnswer};
use tracing::error;

use crate::client::{self, CallError};
use crate::error::NodeError;
use crate::node::Node;
use crate::system::upgrade;

/// The timeout of a call, and therefore the delay that a stalled peer adds to startup.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of peers that are called concurrently.
const CALLS_MAX: usize = 128;

/// Fails if any reachable peer belongs to a successor of this node's cluster.
pub(crate) async fn check_peers(node: &Node) -> Result<(), NodeError> {
    let Some(map) = node.cluster_view().map() else { return Ok(()) };
    let peers = map.nodes.iter().filter(|peer| peer.id != node.config().node());
    let checks: Vec<_> = peers.map(|peer| check_peer(node, &peer.address)).collect();
    let mut checks = stream::iter(checks).buffer_unordered(CALLS_MAX);
    while let Some(checked) = checks.next().await {
        checked?;
    }
    Ok(())
}

async fn check_peer(node: &Node, address: &str) -> Result<(), NodeError> {
    let response: Result<Levels, _> =
        client::call(node.cluster_view(), address, "/rpc/levels", &GetLevels {}, CALL_TIMEOUT)
            .await;
    match response {
        Ok(_) => Ok(()),
        Err(error) => check_rejection(node, address, &error).await,
    }
}

/// Fences the data directory and fails if `failure` is a rejection by a successor of this cluster.
pub(crate) async fn check_rejection(
    node: &Node,
    address: &str,
    failure: &CallError,
) -> Result<(), NodeError> {
    if !matches!(failure, CallError::Status { status: StatusCode::FORBIDDEN, .. }) {
        return Ok(());
    }
    let head = upgrade::open_request(address, "/rpc/map");
    let request = GetMap { known_epoch: 0, wait_ms: 0 };
    let response = client::send(node.cluster_view(), address, head, &request, CALL_TIMEOUT).await;
    let Ok(MapAnswer { map: Some(map), .. }) = response else { return Ok(()) };
    if !node.cluster_view().map().is_some_and(|own| map.supersedes(&own)) {
        return Ok(());
    }
    if let Err(error) = node.data().mark_fenced(map.cluster) {
        error!(%error, "failed to record that this node is fenced");
    }
    Err(node.data().fenced_error(&map.cluster.to_string()))
}
