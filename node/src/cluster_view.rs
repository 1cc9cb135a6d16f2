//! This node's identity and the newest shard map known to the process.

use std::sync::Arc;

use http::HeaderMap;
use platbook_protocol::level::{LEVELS_HEADER, Level, Levels};
use platbook_protocol::map::{ClusterId, ShardMap};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use platbook_server::net::TcpStream;
use platbook_tls::{Dialer, Stream};
use tokio::sync::watch;

use crate::client::Pool;
use crate::rejections::RejectionKind;

/// Header that names the cluster of the caller, in hexadecimal.
pub(crate) const CLUSTER_HEADER: &str = "platbook-cluster";
/// Header that names the calling node.
pub(crate) const NODE_HEADER: &str = "platbook-node";

/// This node's view of the cluster. Clones share the same state.
#[derive(Clone)]
pub(crate) struct ClusterView {
    own: NodeId,
    levels: Levels,
    dialer: Dialer,
    pool: Pool,
    map: Arc<watch::Sender<Option<Arc<ShardMap>>>>,
}

impl ClusterView {
    pub(crate) fn new(own: NodeId, dialer: Dialer) -> ClusterView {
        let map = Arc::new(watch::Sender::new(None));
        ClusterView { own, levels: Levels::SPOKEN, dialer, pool: Pool::default(), map }
    }

    pub(crate) fn with_levels(self, levels: Levels) -> ClusterView {
        ClusterView { levels, ..self }
    }

    pub(crate) fn own(&self) -> NodeId {
        self.own
    }

    /// Returns the format levels that this node speaks.
    pub(crate) fn levels(&self) -> Levels {
        self.levels
    }

    /// Returns the cluster's format level, as far as this node knows it.
    pub(crate) fn level(&self) -> Option<Level> {
        self.map.borrow().as_ref().map(|map| map.level)
    }

    /// Returns the reason to serve no data, while the cluster waits for its
    /// [raise](crate::system::upgrade).
    pub(crate) fn unraised(&self) -> Option<String> {
        let served = self.levels.oldest;
        let level = self.level().filter(|level| *level < served)?;
        Some(format!(
            "the cluster has format level {level}, and is raised to {served} once a majority of \
             the nodes runs this release"
        ))
    }

    /// Refuses a data call until the cluster has been raised. The caller may retry.
    pub(crate) fn check_level(&self, shard: ShardId) -> Result<(), RpcError> {
        self.unraised().map_or(Ok(()), |reason| Err(RpcError::Unavailable { shard, reason }))
    }

    /// Returns the open connections for frequent calls.
    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Opens a connection to another node.
    pub(crate) async fn connect(&self, address: &str) -> std::io::Result<Stream<TcpStream>> {
        let connect = || async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        self.dialer.dial(connect).await
    }

    /// Waits until the certificates are renewed and connections should be reopened.
    pub(crate) async fn renewed(&self) {
        self.dialer.renewed().await;
    }

    /// Adopts `map` if it is newer than the current one, and returns whether it was.
    pub(crate) fn learn(&self, map: ShardMap) -> bool {
        self.map.send_if_modified(|known| {
            let newer = known.as_ref().is_none_or(|known| known.epoch < map.epoch);
            if newer {
                *known = Some(Arc::new(map));
            }
            newer
        })
    }

    pub(crate) fn map(&self) -> Option<Arc<ShardMap>> {
        self.map.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<ShardMap>>> {
        self.map.subscribe()
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.map.borrow().as_ref().map(|map| map.cluster)
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.map.borrow().as_ref()?.node(node).map(|node| node.address.clone())
    }

    /// Returns the node that hosts a replica.
    pub(crate) fn node_of(&self, shard: ShardId, replica: ReplicaId) -> Option<NodeId> {
        self.map.borrow().as_ref()?.node_of(shard, replica).map(|node| node.id)
    }

    /// Builds a `POST` request with headers that identify this node and its cluster.
    pub(crate) fn request(&self, address: &str, path: &str) -> http::request::Builder {
        let request = http::Request::post(format!("http://{address}{path}"))
            .header(LEVELS_HEADER, self.levels.to_string())
            .header(NODE_HEADER, self.own.to_string());
        match self.cluster() {
            Some(cluster) => request.header(CLUSTER_HEADER, cluster.to_string()),
            None => request,
        }
    }

    /// Returns the reason to reject a request with these headers, if any.
    pub(crate) fn objection(
        &self,
        path: &str,
        headers: &HeaderMap,
    ) -> Option<(RejectionKind, String)> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(levels) = levels_of(headers) else {
            let objection = format!("{LEVELS_HEADER} does not specify a format level");
            return Some((RejectionKind::Protocol, objection));
        };
        // Routers get responses at their own format level.
        let level = self.level().filter(|_| headers.contains_key(NODE_HEADER));
        let objection = level_objection(self.levels, levels, level);
        if let Some(objection) = objection {
            return Some((RejectionKind::Protocol, objection));
        }
        // Only cluster members may send Raft messages.
        let is_raft = path.starts_with("/raft/");
        let caller = text(NODE_HEADER).and_then(|id| id.parse().ok().map(NodeId));
        let map = self.map();
        let removed = map.as_ref().map(|map| &map.transitions.removed);
        if let Some(id) = caller.filter(|id| is_raft && removed.is_some_and(|r| r.contains(id))) {
            let objection = format!("node {id} was removed from this cluster");
            return Some((RejectionKind::Cluster, objection));
        }
        let objection = match (text(CLUSTER_HEADER), self.cluster()) {
            (Some(found), Some(own)) if found != own.to_string() => {
                format!("caller belongs to cluster {found}, this node to {own}")
            }
            (None, Some(own)) if is_raft => {
                format!("caller sent no cluster ID, this node belongs to {own}")
            }
            (Some(_), Some(_)) if is_raft && text(NODE_HEADER) == Some(&self.own.to_string()) => {
                format!("caller claims to be node {}, which is this node", self.own)
            }
            // Until the cluster is formed, any cluster ID is accepted.
            (Some(_) | None, _) => return None,
        };
        Some((RejectionKind::Cluster, objection))
    }
}

/// Returns the reason why a node that speaks `own` rejects a caller that speaks `caller`, if any.
/// `level` is that of the cluster, if the caller is a node and must therefore store its formats.
fn level_objection(own: Levels, caller: Levels, level: Option<Level>) -> Option<String> {
    let of_callee = match level {
        _ if !caller.meet(&own) => format!("this node {own}"),
        // As a leader, such a node would keep the cluster at its old level.
        Some(level) if level < own.oldest && caller.oldest < own.oldest => {
            format!("and only nodes of {own} raise this cluster from {level}")
        }
        Some(level) if !caller.contains(level.max(own.oldest)) => {
            format!("this cluster has {level}")
        }
        Some(_) | None => return None,
    };
    Some(format!("caller speaks format level {caller}, {of_callee}"))
}

/// Returns the format levels that a caller speaks, or `None` if it does not specify them.
pub(crate) fn levels_of(headers: &HeaderMap) -> Option<Levels> {
    Levels::parse(headers.get(LEVELS_HEADER)?.to_str().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_must_speak_the_level_that_the_cluster_has_or_is_raised_to() {
        for (case, own, caller, level, is_accepted) in [
            ("a router of 0.5.0", "8", "1-8", None, true),
            ("a router of 0.4.0", "8", "1-7", None, false),
            ("a node of 0.5.0 in a rolling upgrade", "8", "1-8", Some(8), true),
            ("a node of 0.5.0 before the raise", "8", "1-8", Some(7), false),
            ("a node of 0.4.0 before the raise", "8", "1-7", Some(7), false),
            ("a node of 0.4.0 after the raise", "8", "1-7", Some(8), false),
            ("this release before the raise", "8", "8", Some(1), true),
            ("the next release before the raise", "8", "8-9", Some(1), true),
            ("a rollback before the next level", "8-9", "8", Some(8), true),
            ("a rollback after the next level", "8-9", "8", Some(9), false),
            ("a router after the next level", "8-9", "8", None, true),
        ] {
            let [own, caller] = [own, caller].map(|levels| Levels::parse(levels).unwrap());
            let objection = level_objection(own, caller, level.map(Level));
            assert_eq!(objection.is_none(), is_accepted, "{case}: {objection:?}");
        }
    }
}
