//! The shard map, which assigns slots to shards and replicas to nodes. It is stored in the system
//! shard and cached by nodes and routers.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::level::Level;
use crate::{NodeId, ReplicaId, Seq, ShardId, Slot, SlotRange};

/// A random ID generated at cluster formation. It identifies the origin of data that leaves the
/// cluster, such as resume tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ClusterId(pub u128);

impl ClusterId {
    /// Returns the ID of a cluster that is recovered from this one. It keeps the low 64 bits, which
    /// identify the lineage, and always differs in the others.
    pub fn successor(self, random: u64) -> ClusterId {
        ClusterId(self.0 ^ (u128::from(random.max(1)) << 64))
    }
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One storage node.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Node {
    /// The node ID.
    pub id: NodeId,
    /// The `host:port` address at which peers and routers reach the node.
    pub address: String,
    /// The availability zone, or empty if zones are not used.
    pub zone: String,
}

/// A replica of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Replica {
    /// The Raft id.
    pub id: ReplicaId,
    /// The node that hosts the replica.
    pub node: NodeId,
}

/// One shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Shard {
    /// The shard ID.
    pub id: ShardId,
    /// The slots it owns; the system shard owns none.
    pub slots: Option<SlotRange>,
    /// The replicas. The Raft membership, not the map, determines which of them vote.
    pub replicas: Vec<Replica>,
}

/// The origin of a shard that was created by a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Origin {
    /// The shard that previously owned the slots.
    pub parent: ShardId,
    /// The parent's last change before the split, from which the child's sequence numbers continue.
    /// `None` while the split is in progress.
    pub seq: Option<Seq>,
    /// The epoch of the map that recorded this origin. Consumers with an older map do not know the
    /// child.
    pub epoch: u64,
}

/// Placement changes in progress, and the history of removed nodes and splits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transitions {
    /// Nodes whose replicas must move elsewhere.
    pub draining: BTreeSet<NodeId>,
    /// Removed nodes, whose IDs are never reused.
    pub removed: BTreeSet<NodeId>,
    /// Incoming replicas, which do not vote until they have caught up.
    pub coming: BTreeSet<ReplicaId>,
    /// Replicas to remove once the shard's incoming replicas have caught up.
    pub leaving: BTreeSet<ReplicaId>,
    /// The shards that were split off others.
    pub origins: BTreeMap<ShardId, Origin>,
}

/// The nodes and shards of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// The format level that the cluster may write and send.
    pub level: Level,
    /// The cluster ID.
    pub cluster: ClusterId,
    /// Changes when the change history is discontinued, for example by a restore. It is even
    /// only [during a restore](ShardMap::is_restoring).
    pub incarnation: u64,
    /// Increases with every update of the map.
    pub epoch: u64,
    /// The next replica ID to assign. IDs are never reused.
    pub next_replica: ReplicaId,
    /// Ordered by id.
    pub nodes: Vec<Node>,
    /// Ordered by id; the first is the system shard.
    pub shards: Vec<Shard>,
    /// Changes in progress. This is always empty at the first format level.
    pub transitions: Transitions,
}

/// Replicas per data shard, if there are enough nodes.
pub const REPLICAS_WANTED: usize = 3;
/// Replicas of the system shard, if there are enough nodes.
pub const SYSTEM_REPLICAS_MAX: usize = 5;

/// CPU cores that one shard can use, across all its replicas.
const CORES_PER_SHARD: u32 = 6;
/// Upper limit on the default shard count.
const SHARDS_DEFAULT_MAX: u32 = 64;

/// The replica size at which a shard is split. It bounds the data copied by one move or rebuild.
pub const SHARD_BYTES_MAX: u64 = 8 << 30;

/// Returns the fewest shards that can use a cluster's CPU cores. Fewer is better, because each
/// batch is divided among all shards.
pub fn shards_for(cores: u32) -> u32 {
    (cores / CORES_PER_SHARD).clamp(1, SHARDS_DEFAULT_MAX)
}

/// `POST /rpc/resources`: returns the node's resources for sizing a new cluster.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetResources {}

/// The response to [`GetResources`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Resources {
    /// Number of CPU cores.
    pub cores: u32,
    /// The configured shard count, if any.
    pub shards: Option<u32>,
}

impl Resources {
    /// Returns a new cluster's shard count: the first configured value, or a default based on the
    /// total CPU cores.
    pub fn shards(nodes: &[Resources]) -> u32 {
        let given = nodes.iter().find_map(|node| node.shards);
        given.unwrap_or_else(|| shards_for(nodes.iter().map(|node| node.cores).sum()))
    }
}

impl ShardMap {
    /// Builds the map of a new cluster with `shard_count` equal slot ranges. Replicas and preferred
    /// leaders are spread across `nodes`.
    pub fn initial(cluster: ClusterId, nodes: Vec<Node>, shard_count: u32) -> ShardMap {
        assert!(!nodes.is_empty(), "a cluster has at least one node");
        let mut map = ShardMap {
            level: Level::NEWEST,
            cluster,
            incarnation: 1,
            epoch: 1,
            next_replica: ReplicaId(1),
            nodes,
            shards: Vec::new(),
            transitions: Transitions::default(),
        };
        map.place(ShardId::SYSTEM, None, SYSTEM_REPLICAS_MAX, 0);
        for (i, slots) in SlotRange::partition(shard_count).into_iter().enumerate() {
            map.place(ShardId(i as u32 + 1), Some(slots), REPLICAS_WANTED, i);
        }
        map
    }

    fn place(&mut self, id: ShardId, slots: Option<SlotRange>, wanted: usize, turn: usize) {
        let mut replicas: Vec<Replica> = Vec::new();
        let count = self.nodes.len();
        let ring: Vec<&Node> = (0..count).map(|i| &self.nodes[(turn + i) % count]).collect();
        let zone_of = |node: NodeId| ring.iter().find(|n| n.id == node).map(|n| &n.zone);
        // Choose one node per zone in ring order first, then fill up from the remaining nodes.
        for distinct_zones in [true, false] {
            for node in &ring {
                let taken = replicas.iter().any(|r| r.node == node.id);
                let zone_taken = replicas.iter().any(|r| zone_of(r.node) == Some(&node.zone));
                if replicas.len() < wanted && !taken && !(distinct_zones && zone_taken) {
                    replicas.push(Replica { id: self.next_replica, node: node.id });
                    self.next_replica = ReplicaId(self.next_replica.0 + 1);
                }
            }
        }
        self.shards.push(Shard { id, slots, replicas });
    }

    /// Returns whether this cluster replaced `other` through one or more recoveries.
    pub fn supersedes(&self, other: &ShardMap) -> bool {
        let is_related = self.cluster.0 as u64 == other.cluster.0 as u64;
        is_related && self.cluster != other.cluster && self.incarnation > other.incarnation
    }

    /// The shard that owns `slot`.
    pub fn shard_of(&self, slot: Slot) -> Option<&Shard> {
        self.shards.iter().find(|s| s.slots.is_some_and(|range| range.contains(slot)))
    }

    /// Looks up a shard by ID.
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.shards.iter().find(|s| s.id == id)
    }

    /// Looks up a node by ID.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|n| n.id == id)
    }

    /// Returns whether a node is fully drained, so that stopping it affects no shard.
    pub fn is_drained(&self, id: NodeId) -> bool {
        let mut replicas = self.shards.iter().flat_map(|shard| &shard.replicas);
        self.transitions.draining.contains(&id) && replicas.all(|replica| replica.node != id)
    }

    /// Returns the node that hosts a replica.
    pub fn node_of(&self, shard: ShardId, replica: ReplicaId) -> Option<&Node> {
        let found = self.shard(shard)?.replicas.iter().find(|r| r.id == replica)?;
        self.node(found.node)
    }

    /// The replica of `shard` that lives on `node`.
    pub fn replica_on(&self, shard: ShardId, node: NodeId) -> Option<Replica> {
        self.shard(shard)?.replicas.iter().copied().find(|r| r.node == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    /// The map encoding of the first release.
    #[derive(Encode)]
    struct First {
        cluster: ClusterId,
        incarnation: u64,
        epoch: u64,
        next_replica: ReplicaId,
        nodes: Vec<Node>,
        shards: Vec<Shard>,
    }

    #[test]
    fn shard_count_is_configured_or_derived_from_cpu_cores() {
        let node = |cores, shards| Resources { cores, shards };
        assert_eq!(Resources::shards(&[node(1, None)]), 1);
        assert_eq!(Resources::shards(&[node(2, None); 3]), 1);
        assert_eq!(Resources::shards(&[node(16, None); 3]), 8);
        assert_eq!(Resources::shards(&[node(64, None); 100]), SHARDS_DEFAULT_MAX);
        assert_eq!(Resources::shards(&[node(2, None), node(2, Some(16)), node(2, None)]), 16);
    }

    #[test]
    fn first_level_maps_match_the_stored_format() {
        for cluster in [0, 250, 251, 1 << 16, 1 << 32, 1 << 64, u128::MAX] {
            let mut map = ShardMap::initial(ClusterId(cluster), nodes(&["a", "b"]), 3);
            let ShardMap { cluster, incarnation, epoch, next_replica, nodes, shards, .. } =
                map.clone();
            let first =
                codec::encode(&First { cluster, incarnation, epoch, next_replica, nodes, shards });
            assert_eq!(codec::decode::<ShardMap>(&codec::encode(&map)), Ok(map.clone()));
            map.level = Level::FIRST;
            assert_eq!(codec::encode(&map), first);
            assert_eq!(codec::decode(&first), Ok(map));
        }
    }

    #[test]
    fn a_map_of_a_later_release_is_refused_by_name() {
        let mut map = ShardMap::initial(ClusterId(7), nodes(&["a"]), 1);
        map.level = Level(Level::NEWEST.0 + 1);
        let refused =
            codec::decode::<ShardMap>(&codec::encode(&map)).expect_err("it is not understood");
        let level = format!("format level {}", map.level);
        assert!(refused.to_string().contains(&level), "{refused}");
    }

    #[test]
    fn only_a_recovered_cluster_supersedes_its_predecessors() {
        let old = ShardMap::initial(ClusterId(7), nodes(&["a"]), 1);
        let later = |cluster| ShardMap { cluster, incarnation: 3, ..old.clone() };
        let recovered = later(old.cluster.successor(0));
        assert!(recovered.supersedes(&old) && !old.supersedes(&recovered));
        assert!(!later(old.cluster).supersedes(&old) && !later(ClusterId(8)).supersedes(&old));
    }

    fn nodes(zones: &[&str]) -> Vec<Node> {
        let node = |(i, zone): (usize, &&str)| Node {
            id: NodeId(i as u64 + 1),
            address: format!("127.0.0.1:{}", 7000 + i),
            zone: (*zone).to_string(),
        };
        zones.iter().enumerate().map(node).collect()
    }

    #[test]
    fn replicas_of_a_shard_are_in_different_zones() {
        let map = ShardMap::initial(ClusterId(7), nodes(&["a", "a", "b", "b", "c", "c"]), 16);
        for shard in &map.shards[1..] {
            let mut zones: Vec<&str> = shard
                .replicas
                .iter()
                .map(|r| map.node(r.node).expect("placed on a known node").zone.as_str())
                .collect();
            zones.sort_unstable();
            assert_eq!(zones, ["a", "b", "c"], "shard {}", shard.id);
        }
    }

    #[test]
    fn without_zones_preferred_leaders_are_spread_evenly() {
        let map = ShardMap::initial(ClusterId(7), nodes(&["", "", ""]), 15);
        for node in &map.nodes {
            let firsts = map.shards[1..].iter().filter(|s| s.replicas[0].node == node.id).count();
            assert_eq!(firsts, 5);
        }
        assert!(map.shards.iter().all(|s| s.replicas.len() == 3));
    }

    #[test]
    fn replica_ids_are_never_shared() {
        let map = ShardMap::initial(ClusterId(7), nodes(&["", "", ""]), 16);
        let mut ids: Vec<u64> =
            map.shards.iter().flat_map(|s| &s.replicas).map(|r| r.id.0).collect();
        ids.sort_unstable();
        assert_eq!(ids, (1..=51).collect::<Vec<u64>>());
        assert_eq!(map.next_replica, ReplicaId(52));
    }
}
