use std::collections::BTreeMap;

use platbook_protocol::map::{ClusterId, Node, Replica};
use platbook_protocol::placement::Order;
use platbook_protocol::{NodeId, Seq, ShardId};

use super::*;
use crate::measures::{NodeMeasures, Presence, ShardMeasures};
use crate::{Reason, carry_out};

const GIB: u64 = 1 << 30;

/// A simulated cluster.
pub(crate) struct SimulatedCluster {
    pub(crate) map: ShardMap,
    pub(crate) measures: Measures,
    copied_bytes: u64,
}

fn sound(presence: Presence) -> NodeMeasures {
    NodeMeasures {
        presence,
        disk_bytes: 1000 * GIB,
        free_bytes: 1000 * GIB,
        cores: 16,
        fresh_from: ReplicaId(0),
        is_sound: true,
    }
}

fn node(id: u64, zones: u64) -> Node {
    let zone = if zones == 0 { String::new() } else { format!("zone-{}", id % zones) };
    Node { id: NodeId(id), address: format!("host-{id}:7000"), zone }
}

impl SimulatedCluster {
    pub(crate) fn new(nodes: u64, zones: u64, shards: u32, bytes: u64) -> SimulatedCluster {
        let nodes: Vec<Node> = (1..=nodes).map(|id| node(id, zones)).collect();
        let map = ShardMap::initial(ClusterId(1), nodes, shards);
        let mut measures = Measures::default();
        for node in &map.nodes {
            measures.nodes.insert(node.id, sound(Presence::Here));
        }
        for shard in &map.shards {
            let oldest = shard.replicas.iter().map(|replica| (replica.id, Seq(1))).collect();
            let measured = ShardMeasures { bytes, changes_per_s: 100.0, oldest };
            measures.shards.insert(shard.id, measured);
            for replica in &shard.replicas {
                let node = measures.nodes.get_mut(&replica.node).expect("it is measured");
                node.free_bytes -= bytes;
            }
        }
        SimulatedCluster { map, measures, copied_bytes: 0 }
    }

    fn add(&mut self, nodes: std::ops::RangeInclusive<u64>, zones: u64) {
        for id in nodes {
            let order = Order::Add(node(id, zones));
            self.map = carry_out(&self.map, &self.measures, &order).expect("it may come");
            self.measures.nodes.insert(NodeId(id), sound(Presence::Here));
        }
    }

    /// Applies planned changes until none remain. Returns the number of copies and rounds.
    fn settle(&mut self) -> (usize, usize) {
        let (mut copies, mut rounds) = (0, 0);
        loop {
            let round = due(&self.map, &self.measures);
            if round.is_empty() {
                return (copies, rounds);
            }
            for planned in &round {
                planned.change.apply(&mut self.map);
            }
            self.check_round();
            let copied = round.iter().filter(|planned| planned.change.copies());
            let bytes =
                |planned: &PlannedChange| self.measures.shards[&planned.change.shard()].bytes;
            self.copied_bytes += copied.clone().map(bytes).sum::<u64>();
            copies += copied.count();
            finish(&mut self.map, &mut self.measures);
            rounds += 1;
            assert!(rounds < 1_000, "it never comes to rest");
        }
    }

    fn check_round(&self) {
        let mut incoming: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for shard in &self.map.shards {
            let is_coming = |r: &&Replica| self.map.transitions.coming.contains(&r.id);
            for replica in shard.replicas.iter().filter(is_coming) {
                incoming
                    .entry(replica.node)
                    .or_default()
                    .push(self.measures.shards[&shard.id].bytes);
            }
        }
        for bytes in incoming.values() {
            let all: u64 = bytes.iter().sum();
            assert!(bytes.len() == 1 || all < GIB, "a node receives {bytes:?} bytes at once");
        }
    }

    fn check_settled(&self) {
        for shard in &self.map.shards {
            let mut nodes: Vec<NodeId> = shard.replicas.iter().map(|r| r.node).collect();
            nodes.sort_unstable();
            nodes.dedup();
            assert_eq!(nodes.len(), shard.replicas.len(), "two replicas on one node");
        }
    }

    /// Returns the number of data replicas on the fullest and the emptiest node.
    fn spread(&self) -> (usize, usize) {
        let mut counts: BTreeMap<NodeId, usize> =
            self.map.nodes.iter().map(|node| (node.id, 0)).collect();
        for shard in self.map.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM) {
            for replica in &shard.replicas {
                *counts.entry(replica.node).or_default() += 1;
            }
        }
        let counts = || counts.values().copied();
        (counts().max().unwrap_or(0), counts().min().unwrap_or(0))
    }

    fn zones_of(&self, shard: &Shard) -> usize {
        let zone = |node| &self.map.node(node).expect("it is in the map").zone;
        let zones: BTreeSet<&String> = shard.replicas.iter().map(|r| zone(r.node)).collect();
        zones.len()
    }
}

#[test]
fn a_stable_cluster_needs_no_changes() {
    for (nodes, zones, shards) in [(1, 0, 1), (2, 0, 1), (3, 0, 1), (3, 3, 16), (5, 0, 16)] {
        let paper = SimulatedCluster::new(nodes, zones, shards, GIB);
        assert_eq!(due(&paper.map, &paper.measures), [], "{nodes} nodes, {shards} shards");
    }
}

#[test]
fn two_new_nodes_get_their_share_and_no_more_is_copied_than_that() {
    let mut paper = SimulatedCluster::new(3, 0, 16, GIB / 16);
    paper.add(4..=5, 0);
    paper.settle();
    paper.check_settled();
    let (most, least) = paper.spread();
    assert!(most - least <= 2, "{most} and {least} replicas");
    // Three replicas of 1 GiB, of which two fifths belong to the new nodes.
    let share = 3 * GIB * 2 / 5;
    assert!(paper.copied_bytes <= share * 11 / 10 + GIB / 8, "{} bytes", paper.copied_bytes);
}

#[test]
fn few_shards_of_unequal_size_are_spread_as_evenly_as_many() {
    let mut paper = SimulatedCluster::new(3, 0, 5, GIB);
    for (id, shard) in &mut paper.measures.shards {
        shard.bytes -= u64::from(id.0 % 3) * GIB / 20;
    }
    paper.add(4..=5, 0);
    // Each new node receives three data replicas and one replica of the system shard.
    assert_eq!(paper.settle().0, 8);
    assert_eq!(paper.spread(), (3, 3));
}

#[test]
fn a_node_that_is_gone_is_replaced_in_its_zone() {
    let mut paper = SimulatedCluster::new(6, 3, 12, GIB);
    paper.measures.nodes.insert(NodeId(2), sound(Presence::Away));
    assert_eq!(due(&paper.map, &paper.measures), [], "it may come back");
    paper.measures.nodes.insert(NodeId(2), sound(Presence::Gone));
    let first = due(&paper.map, &paper.measures);
    assert!(first.iter().all(|planned| planned.reason == Reason::NodeGone(NodeId(2))));
    paper.settle();
    assert!(paper.map.shards.iter().flat_map(|s| &s.replicas).all(|r| r.node != NodeId(2)));
    assert!(paper.map.shards[1..].iter().all(|shard| paper.zones_of(shard) == 3));
}

#[test]
fn a_node_that_lost_its_disk_gets_its_replicas_again() {
    let mut paper = SimulatedCluster::new(3, 0, 4, GIB);
    let before: Vec<usize> = paper.map.shards.iter().map(|shard| shard.replicas.len()).collect();
    let fresh_from = paper.map.next_replica;
    let node = NodeMeasures { fresh_from, ..sound(Presence::Here) };
    paper.measures.nodes.insert(NodeId(3), node);
    let first = due(&paper.map, &paper.measures);
    assert_eq!(first.len(), 1, "a node receives one replica at a time");
    assert_eq!(first[0].reason, Reason::DiskLost(NodeId(3)));
    paper.settle();
    let after: Vec<usize> = paper.map.shards.iter().map(|shard| shard.replicas.len()).collect();
    assert_eq!(before, after);
    let here = paper.map.shards.iter().flat_map(|s| &s.replicas).filter(|r| r.node == NodeId(3));
    assert!(here.into_iter().all(|replica| replica.id >= fresh_from));
}

#[test]
fn a_rebuild_starts_again_when_the_disk_is_lost_again() {
    // A large incoming replica also uses up its node's limit on incoming bytes.
    for bytes in [0, GIB] {
        let mut paper = SimulatedCluster::new(3, 0, 4, bytes);
        for _ in 0..3 {
            let node = NodeMeasures { fresh_from: paper.map.next_replica, ..sound(Presence::Here) };
            paper.measures.nodes.insert(NodeId(3), node);
            let round = due(&paper.map, &paper.measures);
            assert_eq!(round.len(), if bytes == 0 { 5 } else { 1 });
            for planned in round {
                assert_eq!(planned.reason, Reason::DiskLost(NodeId(3)));
                planned.change.apply(&mut paper.map);
            }
            let more = due(&paper.map, &paper.measures);
            assert!(!more.iter().any(|planned| planned.change.copies()), "{more:?}");
        }
        finish(&mut paper.map, &mut paper.measures);
        paper.settle();
        paper.check_settled();
    }
}

#[test]
fn a_small_cluster_with_many_shards_can_replace_a_disk_and_a_node() {
    let mut paper = SimulatedCluster::new(3, 0, 64, GIB);
    let fresh_from = paper.map.next_replica;
    paper.measures.nodes.insert(NodeId(3), NodeMeasures { fresh_from, ..sound(Presence::Here) });
    assert_eq!(paper.settle().0, 65);
    paper.add(4..=4, 0);
    paper.measures.nodes.insert(NodeId(3), sound(Presence::Gone));
    paper.settle();
    for shard in &paper.map.shards {
        let nodes: BTreeSet<u64> = shard.replicas.iter().map(|replica| replica.node.0).collect();
        assert_eq!(nodes, BTreeSet::from([1, 2, 4]), "shard {}", shard.id);
    }
}

#[test]
fn a_move_is_replanned_when_its_target_is_lost() {
    let mut paper = SimulatedCluster::new(5, 0, 1, GIB);
    let shard = paper.map.shards[1].clone();
    let free: Vec<NodeId> = paper
        .map
        .nodes
        .iter()
        .map(|node| node.id)
        .filter(|id| shard.replicas.iter().all(|replica| replica.node != *id))
        .collect();
    let (from, to) = (Some(shard.replicas[0].id), Some(free[0]));
    Change::Move { shard: shard.id, from, to }.apply(&mut paper.map);
    assert_eq!(due(&paper.map, &paper.measures), []);
    paper.measures.nodes.insert(free[0], sound(Presence::Gone));
    let planned = due(&paper.map, &paper.measures);
    let elsewhere = planned.iter().find(|planned| planned.change.shard() == shard.id);
    let change = elsewhere.expect("it is stuck").change;
    assert!(matches!(change, Change::Move { to: Some(node), .. } if node == free[1]));
}

#[test]
fn rebalancing_preserves_change_history_on_one_replica() {
    let mut paper = SimulatedCluster::new(3, 0, 6, GIB);
    for shard in paper.measures.shards.values_mut() {
        let last = *shard.oldest.keys().last().expect("it has replicas");
        shard.oldest.retain(|id, _| *id == last);
    }
    let kept: BTreeSet<ReplicaId> =
        paper.measures.shards.values().flat_map(|shard| shard.oldest.keys().copied()).collect();
    paper.add(4..=6, 0);
    assert!(paper.settle().0 > 0);
    let now: BTreeSet<ReplicaId> =
        paper.map.shards.iter().flat_map(|s| &s.replicas).map(|r| r.id).collect();
    assert!(kept.is_subset(&now));
}

#[test]
fn leaderships_follow_the_load() {
    let mut paper = SimulatedCluster::new(3, 0, 9, GIB);
    for shard in &mut paper.map.shards[1..] {
        shard.replicas.sort_by_key(|replica| replica.node);
    }
    paper.settle();
    let mut led = BTreeMap::new();
    for shard in &paper.map.shards[1..] {
        *led.entry(shard.replicas[0].node).or_insert(0) += 1;
    }
    assert_eq!(led.into_values().collect::<Vec<i32>>(), [3, 3, 3]);
}

#[test]
fn a_thousand_nodes_grow_lose_a_zone_and_even_out_a_hot_range() {
    let mut paper = SimulatedCluster::new(900, 3, 10_000, GIB);
    paper.add(901..=1_000, 3);
    let (copies, _) = paper.settle();
    assert!(copies > 2_000, "{copies} replicas moved to 100 new nodes");
    let (most, least) = paper.spread();
    assert!(most <= least + least / 3 + 1, "{most} and {least} replicas");
    for (id, shard) in paper.measures.shards.iter_mut().take(500) {
        shard.changes_per_s = 1_000.0 + f64::from(id.0 % 7);
    }
    paper.settle();
    for id in (1..=1_000).filter(|id| id % 3 == 1) {
        paper.measures.nodes.insert(NodeId(id), sound(Presence::Gone));
    }
    paper.settle();
    paper.check_settled();
    for shard in &paper.map.shards {
        assert_eq!(paper.zones_of(shard), 2);
        assert!(shard.replicas.iter().all(|replica| replica.node.0 % 3 != 1));
    }
}

#[test]
fn large_shards_are_split_repeatedly_and_rebalanced() {
    let mut paper = SimulatedCluster::new(3, 0, 1, 100 * GIB);
    paper.measures.shards.insert(ShardId::SYSTEM, ShardMeasures::default());
    paper.add(4..=6, 0);
    paper.settle();
    paper.check_settled();
    let data = || paper.map.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM);
    assert_eq!(data().count(), 16, "100 GiB in shards of less than 8");
    assert!(data().all(|shard| paper.measures.shards[&shard.id].bytes < 8 * GIB));
    let (most, least) = paper.spread();
    assert!(most - least <= 2, "{most} and {least} replicas");
}

#[test]
fn a_busy_cluster_splits_up_to_its_cpu_capacity() {
    let mut paper = SimulatedCluster::new(3, 0, 1, GIB);
    paper.measures.shards.get_mut(&ShardId(1)).expect("it is measured").changes_per_s = 50_000.0;
    paper.settle();
    assert_eq!(paper.map.shards.len() - 1, 8, "48 processors");
}
