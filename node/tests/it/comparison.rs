//! Replicas are compared in the background, and a node does not run without its state.

use std::time::Duration;

use platbook_engine::store::{Entry, EntryBody, Position, Store, StoreConfig};
use platbook_protocol::command::Header;
use platbook_protocol::level::Level;
use platbook_protocol::map::ShardMap;
use platbook_protocol::op::{OpList, Stamp};
use platbook_protocol::register::Recreate;
use platbook_protocol::rpc::ReplaceReplica;
use platbook_protocol::{NodeId, ReplicaId, Revision, ShardId, TimeMs, Zip};

use crate::contents::reports;
use crate::harness::{Cluster, TIMEOUT, now_ms, write_op};

const ZIP: Zip = Zip::Code(*b"98103");
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const DIVERGED: &str = "platbook_node_replicas_diverged_total";
const DISPUTED: &str = "platbook_node_shards_disputed";

/// Adds a row to a stopped node's replica, and leaves its applied position as it was.
fn falsify(cluster: &Cluster, map: &ShardMap, (node, shard): (NodeId, ShardId), frame: &[u8]) {
    let replica = map.replica_on(shard, node).expect("every node has a replica").id;
    let open = |path| {
        let store = Store::open(StoreConfig::at(path)).expect("the node is stopped");
        let state = store.shard(shard, map.first_slots(shard), replica).expect("it opens");
        (store, state)
    };
    let (_store, state) = open(cluster.path(node).join("db"));
    let applied = state.applied();
    let last = applied.position.expect("it has applied entries");
    let (members_at, members) = applied.membership.expect("it has members");
    let mut ops = OpList::default();
    ops.push(&write_op("false", ZIP, Revision::at(TimeMs(now_ms())), frame));
    let (clock, recreate) = (TimeMs(now_ms()), Recreate::BothClocks);
    let stamp = Stamp { clock, skew_ms: 0, recreate, tombstone_retention_ms: 0 };
    // With another era or sum, the replica would notice that its history is not the shard's.
    let sum = state.applied_commands().expect("it has one").sum;
    let era = state.eras().expect("they are readable").era_of(applied.seq).expect("it has one");
    let header = Header { level: Level::LEDGERS, stamp, marker_retention_ms: 0, era };
    let command = header.encode_batch(&[ops.bytes()]);
    // The store has no way to write outside the log, so build another history of the same length.
    let entry = |index| match members_at.filter(|at| at.index == index) {
        Some(position) => Entry { position, body: EntryBody::Membership(members.clone()) },
        None if index < last.index => {
            Entry { position: Position { index, ..last }, body: EntryBody::Blank }
        }
        None => Entry { position: last, body: EntryBody::Command(command.clone()) },
    };
    let scratch = tempfile::tempdir().expect("a directory");
    let (_other_store, other) = open(scratch.path().to_path_buf());
    other.apply(&(0..=last.index).map(entry).collect::<Vec<_>>()).expect("they apply");
    other.store_command_sum_for_test(sum).expect("it is writable");
    let mut snapshot = other.snapshot().expect("a snapshot");
    let mut installer = state.install().expect("an installer");
    while let Some(chunk) = snapshot.next_chunk(1 << 20).expect("it can be read") {
        installer.write(&chunk).expect("it is valid");
    }
    installer.finish().expect("it is installed");
}

async fn filled() -> (Cluster, ShardId, ShardMap) {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("true", ZIP, b"{}").await;
    cluster.same_content().await;
    let shard = cluster.shard_of(ZIP);
    let map = cluster.learn_map().await;
    cluster.stop_all().await;
    (cluster, shard, map)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outvoted_replica_gives_up_leading_and_stays_until_an_operator_replaces_it() {
    let (mut cluster, shard, map) = filled().await;
    // The first replica is the preferred leader.
    let wrong = map.shard(shard).expect("it is in the map").replicas[0];
    falsify(&cluster, &map, (wrong.node, shard), b"{}");
    cluster.start_all().await;
    reports(&cluster, wrong.node, "is in the minority").await;
    cluster.leads_no_more(wrong.node, shard).await;
    let (leader, _) = cluster.placement(shard).await;
    cluster.until(leader, DISPUTED, |count| count == 1.0).await;
    assert_eq!(cluster.learn_map().await.next_replica, map.next_replica);
    let request = ReplaceReplica { shard, replica: wrong.id, on: wrong.node };
    let _: ReplicaId = cluster.call_leader(shard, "/rpc/replace-replica", &request).await;
    cluster.map_becomes(|map| map.node_of(shard, wrong.id).is_none()).await;
    cluster.settled().await;
    cluster.ready().await;
    cluster.same_content_of(shard, 3).await;
    cluster.put("after", ZIP, b"{}").await;
    assert_eq!(cluster.count(ZIP).await, 2);
    for node in NODES {
        assert_eq!(cluster.metric(node, DIVERGED).await, 0.0);
        cluster.until(node, DISPUTED, |count| count == 0.0).await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_differ_without_a_majority_are_reported_and_kept() {
    let (mut cluster, shard, map) = filled().await;
    falsify(&cluster, &map, (NODES[1], shard), b"[]");
    falsify(&cluster, &map, (NODES[2], shard), b"{}");
    cluster.start_all().await;
    cluster.ready().await;
    let mut poll = tokio::time::interval(Duration::from_millis(100));
    let reported = async {
        loop {
            poll.tick().await;
            let (leader, _) = cluster.placement(shard).await;
            let problems: Vec<String> = cluster.call(leader, "/rpc/problems", &()).await;
            if !problems.is_empty() && cluster.metric(leader, DISPUTED).await == 1.0 {
                return problems;
            }
        }
    };
    let problems = tokio::time::timeout(TIMEOUT, reported).await;
    let expected = format!("the replicas of shard {shard} differ, and none is provably damaged");
    assert_eq!(problems, Ok(vec![expected]));
    assert_eq!(cluster.learn_map().await.next_replica, map.next_replica);
    for node in NODES {
        assert_eq!(cluster.standing_of(node, shard).await.1, None);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_if_its_state_is_missing_and_its_log_cannot_rebuild_it() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    // Like a trimmed log, that of a split's child does not begin at an empty state.
    let child = cluster.split(cluster.shard_of(ZIP)).await;
    cluster.placement(child).await;
    cluster.same_content_of(child, 3).await;
    cluster.stop_all().await;
    std::fs::remove_dir_all(cluster.path(NODES[0]).join("db")).expect("the state was there");
    // The other nodes stay down. With a majority, the parent could replay the split in time, which
    // does rebuild the child.
    for _ in 0..2 {
        cluster.start_node(NODES[0]);
        let error = cluster.ended(NODES[0]).await.expect_err("it refuses to run");
        assert!(error.contains("is missing or older than its log"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_stops_when_its_state_is_removed() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let path = cluster.path(NODES[0]);
    std::fs::rename(path.join("db"), path.join("removed")).expect("the state was there");
    let error = cluster.ended(NODES[0]).await.expect_err("it stops");
    assert!(error.contains("db was removed"), "{error}");
}
