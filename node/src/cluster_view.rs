//! This node's identity and the newest shard map known to the process.

use std::sync::Arc;

use http::HeaderMap;
use platbook_protocol::level::{LEVELS_HEADER, Levels, PROTOCOL_HEADER};
use platbook_protocol::map::{ClusterId, ShardMap};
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
    dialer: Dialer,
    pool: Pool,
    map: Arc<watch::Sender<Option<Arc<ShardMap>>>>,
}

impl ClusterView {
    pub(crate) fn new(own: NodeId, dialer: Dialer) -> ClusterView {
        let map = Arc::new(watch::Sender::new(None));
        ClusterView { own, dialer, pool: Pool::default(), map }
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
            .header(PROTOCOL_HEADER, Levels::FIRST.to_string())
            .header(LEVELS_HEADER, Levels::OWN.to_string())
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
            return Some((
                RejectionKind::Protocol,
                format!("{LEVELS_HEADER} and {PROTOCOL_HEADER} do not specify a format level"),
            ));
        };
        // Routers get responses at their own format level. A node stores data written by other
        // nodes, so it must support the cluster's level.
        let level = self.map.borrow().as_ref().map(|map| map.level);
        let level = level.filter(|_| headers.contains_key(NODE_HEADER));
        let objection = match level {
            Some(level) if !levels.contains(level) => {
                Some(format!("caller reads format level {levels}, this cluster has {level}"))
            }
            Some(_) | None if !levels.meet(&Levels::OWN) => {
                Some(format!("caller reads format level {levels}, this node {}", Levels::OWN))
            }
            Some(_) | None => None,
        };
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

/// Returns the format levels that a caller supports, or `None` if it does not specify them.
pub(crate) fn levels_of(headers: &HeaderMap) -> Option<Levels> {
    let named = headers.get(LEVELS_HEADER).or_else(|| headers.get(PROTOCOL_HEADER));
    Levels::parse(named?.to_str().ok()?)
}
