//! Collects the progress of replicas, with one call per node and only on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use platbook_protocol::NodeId;
use platbook_protocol::map::ShardMap;
use platbook_protocol::replication::{NodeProgress, ReplicaState, assess_replicas};

use crate::client;
use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Reports the replicas on this node, and the followers of those that lead.
pub(crate) fn own(node: &Node) -> NodeProgress {
    let mut report = NodeProgress::default();
    let map = node.cluster_view().map();
    let mut partners = BTreeSet::new();
    for shard in node.shards().all() {
        let mut progress = shard.group().progress();
        // Such a replica may have every entry, but would not acknowledge the next.
        if node.health().space().is_exhausted() {
            progress.state = progress.state.max(ReplicaState::DiskFull);
        }
        report.own.insert(shard.group().replica(), progress);
        report.followers.extend(shard.group().follower_progress());
        let placed = map.iter().filter_map(|map| map.shard(shard.id()));
        partners.extend(placed.flat_map(|shard| &shard.replicas).map(|replica| replica.node));
    }
    partners.retain(|id| *id != node.config().node() && !node.peers().link(*id).stands());
    NodeProgress { unreached: partners, ..report }
}

/// The reports of a cluster.
pub(crate) struct Reports {
    pub(crate) by_node: BTreeMap<NodeId, NodeProgress>,
    pub(crate) silent: BTreeSet<NodeId>,
}

/// Asks every node that is not drained.
pub(crate) async fn collect(node: &Node, map: &ShardMap) -> Reports {
    let own_id = node.config().node();
    let others = map.nodes.iter().filter(|other| other.id != own_id && !map.is_drained(other.id));
    let asked = others.map(|other| async move {
        let view = node.cluster_view();
        (other.id, client::call(view, &other.address, "/rpc/progress", &(), TIMEOUT).await)
    });
    let responses = join_all(asked).await;
    let mut by_node = BTreeMap::from([(own_id, own(node))]);
    let mut silent = BTreeSet::new();
    for (id, response) in responses {
        match response {
            Ok(report) => _ = by_node.insert(id, report),
            Err(_) => _ = silent.insert(id),
        }
    }
    Reports { by_node, silent }
}

pub(crate) fn put_metrics(node: &Node, put: &mut impl FnMut(&str, &str, f64)) {
    let report = own(node);
    let unreached = report.unreached.len();
    let reports = BTreeMap::from([(node.config().node(), report)]);
    let map = node.cluster_view().map();
    let assessed = map.map(|map| assess_replicas(&map, &reports)).unwrap_or_default();
    put(
        "platbook_node_replicas_behind",
        "Replicas on this node, or of shards that it leads, that do not vote or are not current.",
        assessed.iter().filter(|replica| replica.falls_short).count() as f64,
    );
    let lag_ms = assessed.iter().filter_map(|replica| replica.progress.lag_ms).max();
    put(
        "platbook_node_replica_lag_seconds",
        "Longest lag of a replica on this node, or of a shard that it leads.",
        lag_ms.unwrap_or(0) as f64 / 1e3,
    );
    put(
        "platbook_node_peers_unreachable",
        "Nodes that share a shard with this one, and to which it has no connection.",
        unreached as f64,
    );
    put(
        "platbook_node_repairs_blocked",
        "Repairs that lack disk space or a node.",
        node.catch_up().blocked.problems().len() as f64,
    );
}
