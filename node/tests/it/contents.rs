//! A replica that has silently lost keys is replaced from an intact one, never the reverse.

use std::time::Duration;

use platbook_engine::store::{Store, StoreConfig};
use platbook_node::recovery::{Salvage, Survivors};
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::map::ShardMap;
use platbook_protocol::rpc::{Consistency, ReadZipState, ZipState};
use platbook_protocol::{NodeId, ShardId, Slot, SlotRange, Zip};
use serde_json::json;

use crate::harness::{Cluster, TIMEOUT};

const LOST: Zip = Zip::Code(*b"98103");
const KEPT: Zip = Zip::Code(*b"98115");
const SHARD: ShardId = ShardId(1);
const CONDEMNED: &str = "platbook_node_replicas_diverged_total";

/// Returns a stopped cluster, its map, and the shard's nodes with the preferred leader first.
async fn filled(nodes: u64, scrub_hours: u32) -> (Cluster, ShardMap, Vec<NodeId>) {
    let mut cluster = Cluster::start_as(nodes, 1, json!({ "scrub-hours": scrub_hours })).await;
    cluster.ready().await;
    cluster.put("lost", LOST, b"{}").await;
    cluster.put("kept", KEPT, b"{}").await;
    cluster.same_content_of(SHARD, nodes as usize).await;
    let map = cluster.learn_map().await;
    let nodes = map.shards[1].replicas.iter().map(|replica| replica.node).collect();
    cluster.stop_all().await;
    (cluster, map, nodes)
}

fn damage(cluster: &Cluster, node: NodeId) {
    let store = Store::open(StoreConfig::at(cluster.path(node).join("db"))).expect("it is stopped");
    let slot = Slot::of_zip(&LOST);
    store.lose_slots_for_test(SlotRange { first: slot, last: slot }).expect("it is writable");
}

/// Waits until a node reports a problem that ends with `text`.
pub(crate) async fn reports(cluster: &Cluster, node: NodeId, text: &str) {
    let mut poll = tokio::time::interval(Duration::from_millis(100));
    let mut problems: Vec<String> = Vec::new();
    let reported = async {
        while !problems.iter().any(|problem| problem.ends_with(text)) {
            poll.tick().await;
            problems = cluster.try_call(node, "/rpc/problems", &()).await.unwrap_or_default();
        }
    };
    let reported = tokio::time::timeout(TIMEOUT, reported).await;
    assert!(reported.is_ok(), "node {node} reports {problems:?}");
}

async fn heals(mut cluster: Cluster, before: &ShardMap, damaged: &[NodeId], intact: NodeId) {
    for node in damaged {
        let old = before.replica_on(SHARD, *node).expect("it had one").id;
        cluster.map_becomes(|map| map.node_of(SHARD, old).is_none()).await;
        cluster.until(*node, "platbook_node_replicas_kept", |kept| kept == 0.0).await;
        let kept = std::fs::read_dir(cluster.path(*node).join("db/condemned"));
        assert_eq!(kept.expect("it was created").count(), 0);
    }
    cluster.map_becomes(|map| map.incarnation > before.incarnation).await;
    let map = cluster.settled().await;
    assert_eq!(map.replica_on(SHARD, intact), before.replica_on(SHARD, intact));
    assert_eq!(cluster.metric(intact, "platbook_node_contents_doubts_total").await, 0.0);
    cluster.ready().await;
    cluster.same_content_of(SHARD, 3).await;
    assert_eq!(cluster.count(LOST).await, 1);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_replicas_with_the_same_damage_are_rebuilt_from_the_third() {
    // Without a scrub or a read, only the comparison can start the checks.
    let (mut cluster, map, nodes) = filled(3, 0).await;
    nodes[..2].iter().for_each(|node| damage(&cluster, *node));
    cluster.start_all().await;
    cluster.until(nodes[0], CONDEMNED, |count| count == 1.0).await;
    heals(cluster, &map, &nodes[..2], nodes[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_replica_keeps_voting_while_another_node_is_down() {
    let (mut cluster, map, nodes) = filled(3, 1).await;
    damage(&cluster, nodes[0]);
    nodes[..2].iter().for_each(|node| cluster.start_node(*node));
    reports(&cluster, nodes[0], "its vote is needed until another replica returns").await;
    assert_eq!(cluster.count(LOST).await, 1);
    cluster.put("meanwhile", KEPT, b"{}").await;
    cluster.start_node(nodes[2]);
    heals(cluster, &map, &nodes[..1], nodes[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_serves_what_is_intact_and_leaves_consumers_their_copies() {
    let (mut cluster, map, nodes) = filled(1, 0).await;
    damage(&cluster, nodes[0]);
    cluster.start_all().await;
    cluster.ready().await;
    let consistency = Consistency::Linearizable;
    let read = ReadZipState { shard: SHARD, deadline_ms: 5_000, consistency, zip: LOST };
    let short: Result<(ZipState, ZipEras), _> =
        cluster.try_call(nodes[0], "/rpc/zip-eras", &read).await;
    assert!(short.is_err(), "{short:?}");
    reports(&cluster, nodes[0], "no intact replica is left").await;
    // The finding outlasts a restart, although nothing reads the ZIP again.
    cluster.stop_all().await;
    cluster.start_all().await;
    reports(&cluster, nodes[0], "no intact replica is left").await;
    cluster.put("after", KEPT, b"{}").await;
    assert_eq!(cluster.count(KEPT).await, 2);
    assert_eq!(cluster.learn_map().await.incarnation, map.incarnation);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_prefers_an_intact_replica_and_warns_of_a_damaged_one() {
    let (cluster, _, nodes) = filled(3, 0).await;
    damage(&cluster, nodes[0]);
    for (given, warnings) in [(1, 1), (2, 0)] {
        let paths: Vec<_> = nodes[..given].iter().map(|node| cluster.path(*node)).collect();
        let survivors = Survivors::open(&paths, false).expect("they are stopped");
        let scratch = tempfile::tempdir().expect("a directory");
        let plan = Salvage::temporary(&survivors, scratch.path()).expect("it succeeds").plan;
        assert_eq!(
            (plan.shards[1].source, plan.warnings.len()),
            (Some(nodes[given - 1]), warnings)
        );
    }
}
