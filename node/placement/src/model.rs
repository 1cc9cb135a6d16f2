//! The planner's working copy of the placement. Each change is applied to it before the next one is
//! chosen.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::map::{
    Node, REPLICAS_WANTED, Replica, SYSTEM_REPLICAS_MAX, Shard, ShardMap,
};
use platbook_protocol::{NodeId, ReplicaId, Seq, ShardId};

use crate::change::Change;
use crate::measures::{Measures, NodeMeasures, Presence};

/// Maximum disk usage of a node after it receives a replica, in percent.
pub(crate) const DISK_USED_PERCENT_MAX: u64 = 80;
/// Maximum replicas per node, unless the cluster was created with more. Each replica adds
/// heartbeats and log entries.
const REPLICAS_PER_NODE_MAX: usize = 48;
/// A node with this many incoming bytes is assigned no more replicas. Each replica counts as at
/// least `REPLICA_BYTES_MIN`, so a node receives one large replica or a few small ones at a time.
const INCOMING_BYTES_MAX: u64 = 256 << 20;
const REPLICA_BYTES_MIN: u64 = 16 << 20;
/// Baseline added to each shard's size and write rate, because small values are not meaningful.
const BASE_BYTES: u64 = 64 << 20;
const BASE_CHANGES_PER_S: f64 = 100.0;

/// The desired placement and the resulting load on each node.
pub(crate) struct Model<'a> {
    pub(crate) map: ShardMap,
    measures: &'a Measures,
    /// Load of one replica of each shard, normalised so that all replicas sum to 1.
    weights: BTreeMap<ShardId, f64>,
    nodes: BTreeMap<NodeId, NodeLoad>,
    positions: BTreeMap<ShardId, usize>,
    /// Nodes that may receive a replica if they have the space.
    receivers: BTreeSet<NodeId>,
    usable: usize,
    usable_zones: usize,
}

/// The capacity and load of one node.
#[derive(Clone, Debug, Default)]
struct NodeLoad {
    zone: String,
    /// The node's fraction of the cluster's disk space and CPU cores.
    capacity: f64,
    load: f64,
    /// Shards with a replica on this node, excluding replicas that are leaving.
    shards: BTreeSet<ShardId>,
    /// Total size of the replicas being copied to this node.
    incoming_bytes: u64,
}

impl<'a> Model<'a> {
    pub(crate) fn new(map: &ShardMap, measures: &'a Measures) -> Model<'a> {
        let mut model = Model {
            weights: weights(map, measures),
            nodes: capacities(map, measures),
            positions: map.shards.iter().enumerate().map(|(at, shard)| (shard.id, at)).collect(),
            receivers: BTreeSet::new(),
            usable: 0,
            usable_zones: 0,
            map: map.clone(),
            measures,
        };
        let usable: Vec<&Node> = map.nodes.iter().filter(|n| model.is_usable(n.id)).collect();
        let zones: BTreeSet<&str> = usable.iter().map(|node| node.zone.as_str()).collect();
        (model.usable, model.usable_zones) = (usable.len(), zones.len());
        let is_ready = |node: &NodeMeasures| node.presence == Presence::Here && node.is_sound;
        let ready = usable.iter().filter(|node| model.node(node.id).is_some_and(is_ready));
        model.receivers = ready.map(|node| node.id).collect();
        for shard in &map.shards {
            for replica in &shard.replicas {
                model.carry(shard.id, replica);
            }
        }
        model
    }

    fn carry(&mut self, shard: ShardId, replica: &Replica) {
        let weight = self.weight(shard);
        let bytes = self.bytes(shard);
        // A lost replica receives nothing, and must not keep its node from receiving others.
        let is_coming = self.map.transitions.coming.contains(&replica.id) && !self.is_lost(replica);
        let is_leaving = self.map.transitions.leaving.contains(&replica.id);
        let Some(node) = self.nodes.get_mut(&replica.node) else { return };
        if !is_leaving {
            node.load += weight;
            node.shards.insert(shard);
        }
        if is_coming {
            node.incoming_bytes += bytes.max(REPLICA_BYTES_MIN);
            if node.incoming_bytes >= INCOMING_BYTES_MAX {
                self.receivers.remove(&replica.node);
            }
        }
    }

    /// Applies a change.
    pub(crate) fn apply(&mut self, change: &Change) {
        let before = self.shard(change.shard()).cloned();
        change.apply(&mut self.map);
        let Change::Move { shard: id, from, to } = *change else { return };
        let weight = self.weight(id);
        let given_up = before.iter().flat_map(|shard| &shard.replicas);
        for replica in given_up.filter(|replica| Some(replica.id) == from) {
            if let Some(node) = self.nodes.get_mut(&replica.node) {
                node.load -= weight;
                node.shards.remove(&id);
            }
        }
        let fresh = self.shard(id).and_then(|shard| shard.replicas.last().copied());
        if let Some(fresh) = fresh.filter(|_| to.is_some()) {
            self.carry(id, &fresh);
        }
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.positions.get(&id).map(|at| &self.map.shards[*at])
    }

    pub(crate) fn weight(&self, shard: ShardId) -> f64 {
        self.weights.get(&shard).copied().unwrap_or_default()
    }

    pub(crate) fn bytes(&self, shard: ShardId) -> u64 {
        self.measures.shards.get(&shard).map_or(0, |shard| shard.bytes)
    }

    pub(crate) fn changes_per_s(&self, shard: ShardId) -> f64 {
        self.measures.shards.get(&shard).map_or(0.0, |shard| shard.changes_per_s)
    }

    /// Returns the total CPU cores of all usable nodes.
    pub(crate) fn cores(&self) -> u32 {
        let usable = self.map.nodes.iter().filter(|node| self.is_usable(node.id));
        usable.filter_map(|node| self.node(node.id)).map(|node| node.cores).sum()
    }

    /// Whether a node may have one more replica.
    pub(crate) fn has_capacity(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.shards.len() < REPLICAS_PER_NODE_MAX)
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeMeasures> {
        self.measures.nodes.get(&id)
    }

    pub(crate) fn zone(&self, id: NodeId) -> &str {
        self.nodes.get(&id).map_or("", |node| &node.zone)
    }

    /// Returns a node's load relative to its capacity. The cluster average is 1.
    pub(crate) fn utilisation(&self, id: NodeId) -> f64 {
        self.nodes.get(&id).map_or(0.0, |node| node.load / node.capacity)
    }

    /// Returns the utilisation that one replica of `shard` adds to a node.
    pub(crate) fn utilisation_of(&self, id: NodeId, shard: ShardId) -> f64 {
        self.nodes.get(&id).map_or(0.0, |node| self.weight(shard) / node.capacity)
    }

    /// Returns the shards with a replica on the node, excluding replicas that are leaving.
    pub(crate) fn shards_on(&self, id: NodeId) -> impl Iterator<Item = ShardId> {
        self.nodes.get(&id).into_iter().flat_map(|node| node.shards.iter().copied())
    }

    /// Returns the healthy nodes that are below the limit on incoming bytes.
    pub(crate) fn receivers(&self) -> &BTreeSet<NodeId> {
        &self.receivers
    }

    /// Returns the number of usable nodes, but at least 1.
    pub(crate) fn usable(&self) -> usize {
        self.usable.max(1)
    }

    /// Returns the number of zones with a usable node.
    pub(crate) fn usable_zones(&self) -> usize {
        self.usable_zones
    }

    /// Returns whether a node may keep its replicas: it is neither gone nor draining.
    pub(crate) fn is_usable(&self, id: NodeId) -> bool {
        let is_gone = self.node(id).is_some_and(|node| node.presence == Presence::Gone);
        !is_gone && !self.map.transitions.draining.contains(&id)
    }

    /// Returns whether a replica is permanently lost.
    pub(crate) fn is_lost(&self, replica: &Replica) -> bool {
        let lost =
            |node: &NodeMeasures| node.presence == Presence::Gone || replica.id < node.fresh_from;
        self.node(replica.node).is_some_and(lost)
    }

    /// Returns the shard's replicas that are not leaving.
    pub(crate) fn staying<'b>(&'b self, shard: &'b Shard) -> impl Iterator<Item = &'b Replica> {
        let leaving = &self.map.transitions.leaving;
        shard.replicas.iter().filter(|replica| !leaving.contains(&replica.id))
    }

    /// Whether the shard's replicas are changing, or the shard is being split.
    pub(crate) fn is_changing(&self, shard: &Shard) -> bool {
        let transitions = &self.map.transitions;
        let is_changing = |id| transitions.coming.contains(id) || transitions.leaving.contains(id);
        shard.replicas.iter().any(|replica| is_changing(&replica.id))
            || self.map.split_under_way(shard.id).is_some()
    }

    /// Returns the desired replica count, which is odd and limited by the number of usable nodes.
    pub(crate) fn wanted(&self, shard: ShardId) -> usize {
        let max = if shard == ShardId::SYSTEM { SYSTEM_REPLICAS_MAX } else { REPLICAS_WANTED };
        let count = self.usable.min(max);
        count.saturating_sub(1 - count % 2).max(1)
    }

    /// Returns whether a node can currently accept an additional replica of `shard`.
    pub(crate) fn can_receive(&self, id: NodeId, shard: ShardId) -> bool {
        let Some(carried) = self.nodes.get(&id) else { return false };
        // A cluster that exceeds the maximum must still be able to replace a disk or a node.
        let even_share = (self.map.shards.len() * REPLICAS_WANTED).div_ceil(self.usable());
        let has_room = carried.shards.len() < even_share || carried.shards.contains(&shard);
        self.receivers.contains(&id)
            && (has_room || self.has_capacity(id))
            && self.has_space(id, carried.incoming_bytes + self.bytes(shard))
    }

    /// Returns whether a node's disk may take `bytes` more.
    pub(crate) fn has_space(&self, id: NodeId, bytes: u64) -> bool {
        self.node(id).is_some_and(|node| {
            let used = node.disk_bytes.saturating_sub(node.free_bytes);
            used + bytes <= node.disk_bytes / 100 * DISK_USED_PERCENT_MAX
        })
    }

    /// Returns whether replicas are being copied to a node.
    pub(crate) fn is_receiving(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.incoming_bytes > 0)
    }

    /// Chooses the node for a new replica of `shard`, assuming that `without` is removed. Prefers a
    /// zone without a replica, then the lowest utilisation.
    pub(crate) fn target(&self, shard: &Shard, without: Option<ReplicaId>) -> Option<NodeId> {
        let zones: Vec<&str> = self
            .staying(shard)
            .filter(|replica| Some(replica.id) != without)
            .map(|replica| self.zone(replica.node))
            .collect();
        let is_free = |id: &NodeId| shard.replicas.iter().all(|replica| replica.node != *id);
        let candidates = self.receivers.iter().copied().filter(is_free);
        let rated = candidates.filter(|id| self.can_receive(*id, shard.id)).map(|id| {
            let zone = self.zone(id);
            (zones.contains(&zone) && !zone.is_empty(), self.utilisation(id), id)
        });
        let best = rated.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        best.map(|(_, _, id)| id)
    }

    /// Returns whether a remaining replica retains at least as much change history as `without`.
    pub(crate) fn keeps_history(&self, shard: &Shard, without: ReplicaId) -> bool {
        let Some(measures) = self.measures.shards.get(&shard.id) else { return false };
        let oldest = |id| measures.oldest.get(&id).copied().unwrap_or(Seq(u64::MAX));
        let others = self.staying(shard).filter(|replica| replica.id != without);
        others.into_iter().any(|replica| oldest(replica.id) <= oldest(without))
    }
}

/// Computes the load of one replica of each shard, weighting size and write rate equally.
fn weights(map: &ShardMap, measures: &Measures) -> BTreeMap<ShardId, f64> {
    let of = |shard: &Shard| {
        let known = measures.shards.get(&shard.id);
        let (bytes, changes) = known.map_or((0, 0.0), |known| (known.bytes, known.changes_per_s));
        // The load of the system shard is negligible.
        let base = if shard.id == ShardId::SYSTEM { 0.0 } else { 1.0 };
        let bytes = bytes as f64 + base * BASE_BYTES as f64;
        (bytes, changes + base * BASE_CHANGES_PER_S)
    };
    let (mut all_bytes, mut all_changes) = (0.0, 0.0);
    for shard in &map.shards {
        let (bytes, changes) = of(shard);
        all_bytes += bytes * shard.replicas.len() as f64;
        all_changes += changes * shard.replicas.len() as f64;
    }
    let weight = |shard: &Shard| {
        let (bytes, changes) = of(shard);
        (bytes / f64::max(all_bytes, 1.0) + changes / f64::max(all_changes, 1.0)) / 2.0
    };
    map.shards.iter().map(|shard| (shard.id, weight(shard))).collect()
}

/// Computes each node's fraction of the total disk space and CPU cores. Nodes without statistics
/// are treated as small.
fn capacities(map: &ShardMap, measures: &Measures) -> BTreeMap<NodeId, NodeLoad> {
    let known = |id: NodeId| measures.nodes.get(&id);
    let disk = |id| known(id).map_or(1, |node| node.disk_bytes.max(1)) as f64;
    let cores = |id| f64::from(known(id).map_or(1, |node| node.cores.max(1)));
    let is_counted = |id| {
        let is_gone = known(id).is_some_and(|node| node.presence == Presence::Gone);
        !is_gone && !map.transitions.draining.contains(&id)
    };
    let counted = || map.nodes.iter().map(|node| node.id).filter(|id| is_counted(*id));
    let disks = counted().map(disk).sum::<f64>().max(1.0);
    let all_cores = counted().map(cores).sum::<f64>().max(1.0);
    let carried = |node: &Node| {
        let capacity = (disk(node.id) / disks + cores(node.id) / all_cores) / 2.0;
        (node.id, NodeLoad { zone: node.zone.clone(), capacity, ..NodeLoad::default() })
    };
    map.nodes.iter().map(carried).collect()
}
