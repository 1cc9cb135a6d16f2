//! Transport between nodes. All Raft groups share one HTTP/2 connection per peer; snapshots use
//! separate connections.
//!
//! [`message`] defines the framing over the buffers in [`pieces`], and [`link`] is the client side.
//! [`confirm`] batches leadership checks for reads. [`snapshot`] transfers whole shards,
//! rate-limited by [`pace`]. The server side is `raft::serve`.

pub(crate) mod confirm;
pub(crate) mod link;
pub(crate) mod message;
mod pace;
pub(crate) mod pieces;
pub(crate) mod snapshot;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use platbook_protocol::NodeId;
use tokio_util::sync::CancellationToken;

use crate::cluster_view::ClusterView;
use crate::tuning::Tuning;
use link::Link;
use pace::Pace;

/// Maximum number of peers whose incoming links are tracked, far more than any cluster has.
const INCOMING_MAX: usize = 4096;

/// This node's links to its peers, created on first use.
#[derive(Clone)]
pub(crate) struct Peers {
    cluster_view: ClusterView,
    links: Arc<Mutex<HashMap<NodeId, Link>>>,
    /// The number of incoming links from each peer.
    incoming: Arc<Mutex<HashMap<NodeId, usize>>>,
    snapshot_pace: Arc<Pace>,
    /// Whether snapshots announce their size, which is not deterministic enough for a simulation.
    announces_sizes: bool,
    shutdown: CancellationToken,
}

impl Peers {
    pub(crate) fn new(cluster_view: ClusterView, shutdown: CancellationToken) -> Peers {
        let (links, incoming) = Default::default();
        let snapshot_pace = Arc::new(Pace::new(Tuning::default().snapshot_bytes_per_second));
        Peers { cluster_view, links, incoming, snapshot_pace, announces_sizes: true, shutdown }
    }

    /// Sets how snapshots are sent.
    pub(crate) fn with_snapshots(self, bytes_per_second: u64, announces_sizes: bool) -> Peers {
        Peers { snapshot_pace: Arc::new(Pace::new(bytes_per_second)), announces_sizes, ..self }
    }

    /// The link to `node`; it connects in the background.
    pub(crate) fn link(&self, node: NodeId) -> Link {
        let mut links = self.links.lock().expect("the lock is not poisoned");
        let open = || Link::start(node, self.cluster_view.clone(), self.shutdown.clone());
        links.entry(node).or_insert_with(open).clone()
    }

    /// Registers an incoming link until the returned guard is dropped, and immediately retries the
    /// outgoing link to that peer.
    ///
    /// A peer may learn the initial map before this node does, so its membership is checked only
    /// when a majority is counted.
    pub(crate) fn on_incoming(&self, from: NodeId) -> Option<Incoming> {
        let mut incoming = self.incoming();
        if incoming.len() >= INCOMING_MAX && !incoming.contains_key(&from) {
            return None;
        }
        *incoming.entry(from).or_default() += 1;
        drop(incoming);
        let links = self.links.lock().expect("the lock is not poisoned");
        if let Some(link) = links.get(&from) {
            link.retry_now();
        }
        Some(Incoming { peers: self.clone(), from })
    }

    fn incoming(&self) -> MutexGuard<'_, HashMap<NodeId, usize>> {
        self.incoming.lock().expect("the lock is not poisoned")
    }

    /// Returns whether this node has links in both directions with a majority of `nodes`, counting
    /// itself. It cannot act as leader otherwise. Starts any links that do not exist yet.
    pub(crate) fn reach_majority(&self, own: NodeId, nodes: impl Iterator<Item = NodeId>) -> bool {
        let reached = |node| self.link(node).stands() && self.incoming().contains_key(&node);
        let reached: Vec<bool> = nodes.map(|node| node == own || reached(node)).collect();
        reached.iter().filter(|reached| **reached).count() * 2 > reached.len()
    }

    pub(crate) fn cluster_view(&self) -> &ClusterView {
        &self.cluster_view
    }

    pub(crate) fn snapshot_pace(&self) -> &Pace {
        &self.snapshot_pace
    }
}

/// A guard that represents an incoming link.
pub(crate) struct Incoming {
    peers: Peers,
    from: NodeId,
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let mut incoming = self.peers.incoming();
        match incoming.get_mut(&self.from) {
            Some(held) if *held > 1 => *held -= 1,
            Some(_) | None => drop(incoming.remove(&self.from)),
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_tls::Dialer;

    use super::*;

    #[tokio::test]
    async fn incoming_links_from_unknown_peers_are_tracked_while_open() {
        let own = NodeId(1);
        let peers = Peers::new(ClusterView::new(own, Dialer::default()), CancellationToken::new());
        let is_counted = || peers.incoming().contains_key(&NodeId(2));
        let first = peers.on_incoming(NodeId(2));
        let second = peers.on_incoming(NodeId(2));
        assert!(first.is_some() && second.is_some() && is_counted());
        drop(first);
        assert!(is_counted());
        drop(second);
        assert!(!is_counted());
        assert!(!peers.reach_majority(own, [own, NodeId(2)].into_iter()), "one way is not enough");
        assert!(peers.reach_majority(own, [own].into_iter()));
    }
}
