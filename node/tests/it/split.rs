//! Shards are split while the cluster serves.

use crate::harness::Cluster;
use crate::harness::nodes::with_replicas;
use platbook_protocol::placement::Order;
use platbook_protocol::{NodeId, ShardId, Zip};

const ZIPS: [Zip; 4] =
    [Zip::Code(*b"98103"), Zip::Code(*b"10001"), Zip::Code(*b"94110"), Zip::Code(*b"60601")];

async fn put(cluster: &mut Cluster, name: &str, count: usize) {
    for i in 0..count {
        cluster.put(&format!("{name}-{i}"), ZIPS[i % ZIPS.len()], b"{}").await;
    }
}

async fn counts(cluster: &mut Cluster) -> Vec<u64> {
    let mut counts = Vec::new();
    for zip in ZIPS {
        counts.push(cluster.count(zip).await);
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn one_shard_becomes_four_and_every_listing_is_found_before_and_after() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    put(&mut cluster, "whole", 20).await;
    let second = cluster.split(ShardId(1)).await;
    put(&mut cluster, "halves", 20).await;
    assert_eq!(counts(&mut cluster).await, [10; 4]);
    cluster.split(ShardId(1)).await;
    cluster.split(second).await;
    put(&mut cluster, "quarters", 20).await;
    assert_eq!(counts(&mut cluster).await, [15; 4]);
    cluster.same_content().await;

    // All data survives a restart, including on a node that has to catch up.
    cluster.stop(NodeId(2)).await;
    put(&mut cluster, "without node 2", 20).await;
    cluster.start_node(NodeId(2));
    cluster.ready().await;
    cluster.same_content().await;
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    assert_eq!(counts(&mut cluster).await, [20; 4]);
    cluster.same_content().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_node_applies_splits_before_starting_child_replicas() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    put(&mut cluster, "whole", 20).await;
    cluster.stop(NodeId(3)).await;
    let second = cluster.split(ShardId(1)).await;
    cluster.split(second).await;
    put(&mut cluster, "thirds", 20).await;
    cluster.start_node(NodeId(3));
    cluster.ready().await;
    cluster.same_content().await;
    assert_eq!(counts(&mut cluster).await, [10; 4]);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_never_had_an_entry_gets_the_state_of_a_shard_that_was_split() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    put(&mut cluster, "whole", 20).await;
    cluster.stop_all().await;
    cluster.forget_entries(NodeId(3)).await;
    cluster.start_node(NodeId(1));
    cluster.start_node(NodeId(2));
    cluster.ready().await;
    cluster.split(ShardId(1)).await;
    put(&mut cluster, "halves", 20).await;
    cluster.start_node(NodeId(3));
    cluster.ready().await;
    cluster.same_content().await;
    assert_eq!(counts(&mut cluster).await, [10; 4]);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_split_shards_move_to_other_nodes() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    put(&mut cluster, "whole", 20).await;
    cluster.split(ShardId(1)).await;
    put(&mut cluster, "halves", 20).await;
    cluster.add(NodeId(4), "").await;
    cluster.order(Order::Drain(NodeId(1))).await;
    cluster.map_becomes(|map| !with_replicas(map).contains(&NodeId(1))).await;
    cluster.settled().await;
    cluster.ready().await;
    put(&mut cluster, "moved", 20).await;
    assert_eq!(counts(&mut cluster).await, [15; 4]);
    cluster.same_content().await;
    // Move the replicas back to their original node, which must not have kept stale data.
    cluster.order(Order::Resume(NodeId(1))).await;
    cluster.order(Order::Drain(NodeId(4))).await;
    cluster.map_becomes(|map| !with_replicas(map).contains(&NodeId(4))).await;
    cluster.settled().await;
    cluster.same_content().await;
    assert_eq!(counts(&mut cluster).await, [15; 4]);
    cluster.stop_all().await;
}
