//! A stopped cluster of an old format level is raised through its log, and a running one is left
//! as it is. Nodes that speak only the old levels stand in for the earlier releases.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use platbook_node::recovery::{Recovery, Survivors};
use platbook_protocol::frame::Compressor;
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::level::{Level, Levels};
use platbook_protocol::op::OpList;
use platbook_protocol::rpc::{Consistency, Propose, ReadZipState, RpcError, ZipState};
use platbook_protocol::{NodeId, ShardId, Zip, codec};

use crate::harness::{Cluster, admit, now_ms};

const ZIP: Zip = Zip::Code(*b"98103");
const SHARD: ShardId = ShardId(1);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn up_to(level: u32) -> Levels {
    Levels { oldest: Level::FIRST, newest: Level(level) }
}

/// Starts a cluster with one listing at an old level.
async fn old_cluster(nodes: u64, level: u32) -> Cluster {
    let mut cluster = Cluster::lay_out(nodes, 1, serde_json::json!({}));
    cluster.tuning.levels = up_to(level);
    cluster.start_all().await;
    cluster.ready().await;
    assert_eq!(cluster.learn_map().await.level, Level(level));
    // A recovery drops a row whose frame it cannot read.
    let frame = Compressor::try_new(None).unwrap().compress(b"{}").unwrap();
    cluster.put("first", ZIP, &frame).await;
    cluster
}

fn format_of(cluster: &Cluster, node: NodeId) -> String {
    let identity = fs::read_to_string(cluster.path(node).join("identity")).unwrap();
    identity.lines().next().unwrap().to_string()
}

fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

async fn assert_gated(cluster: &Cluster, node: NodeId, level: u32) {
    let reason = format!("the cluster has format level {level}");
    cluster.until(node, "platbook_node_shards_disputed", |count| count == 0.0).await;
    let (status, said) = cluster.exchange(node, "GET", "/readyz", Vec::new()).await.unwrap();
    assert!(status == 503 && String::from_utf8_lossy(&said).contains(&reason), "{said:?}");
    let mut ops = OpList::default();
    ops.push(&admit("refused", ZIP, now_ms()));
    let write = Propose { shard: SHARD, deadline_ms: 1_000, count: 1, ops: ops.bytes() };
    let (_, said) =
        cluster.exchange(node, "POST", "/rpc/propose", codec::encode(&write)).await.unwrap();
    let refusal = codec::decode::<Result<(), RpcError>>(&said).unwrap().unwrap_err();
    assert!(refusal.retryable() && refusal.to_string().contains(&reason), "{refusal}");
    let consistency = Consistency::Applied;
    let read = ReadZipState { shard: SHARD, deadline_ms: 1_000, consistency, zip: ZIP };
    let refusal = cluster.try_call::<_, (ZipState, ZipEras)>(node, "/rpc/zip-eras", &read).await;
    assert!(refusal.unwrap_err().contains(&reason));
}

async fn raise_with_a_lagging_replica(level: u32) {
    let [first, absent, lagging] = NODES;
    let mut cluster = old_cluster(3, level).await;
    cluster.stop(lagging).await;
    cluster.put("second", ZIP, b"{}").await;
    cluster.stop_all().await;

    cluster.tuning.levels = Levels::SPOKEN;
    cluster.start_node(lagging);
    assert_gated(&cluster, lagging, level).await;
    assert_eq!(format_of(&cluster, lagging), "format 8", "a leader may send it level 8 at once");
    cluster.start_node(first);
    cluster.ready().await;
    assert_eq!(cluster.learn_map().await.level, Level(8));
    cluster.put("third", ZIP, b"{}").await;
    assert_eq!(cluster.count(ZIP).await, 3);

    assert_eq!(format_of(&cluster, absent), format!("format {level}"));
    cluster.start_node(absent);
    cluster.ready().await;
    cluster.same_content().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_raises_the_first_level_and_lagging_replicas_reach_the_same_bytes() {
    raise_with_a_lagging_replica(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_raises_level_7_and_lagging_replicas_reach_the_same_bytes() {
    raise_with_a_lagging_replica(7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_meets_an_earlier_release_at_an_old_level_exits_and_changes_nothing() {
    let node = NODES[2];
    let mut cluster = old_cluster(3, 7).await;
    // The peers run 0.4.0, and then 0.5.0 without having finished that upgrade.
    for peers in [up_to(7), up_to(8)] {
        cluster.stop_all().await;
        cluster.tuning.levels = peers;
        cluster.start_all().await;
        cluster.ready().await;
        cluster.stop(node).await;
        let before = files_in(&cluster.path(node));
        cluster.tuning.levels = Levels::SPOKEN;
        cluster.start_node(node);
        let error = cluster.ended(node).await.unwrap_err();
        assert!(error.contains("at format level 7") && error.contains("stop all nodes"), "{error}");
        assert!(files_in(&cluster.path(node)) == before, "the directory has changed");
    }
    cluster.wipe(node);
    cluster.rejoin(node);
    let error = cluster.ended(node).await.unwrap_err();
    assert!(error.contains("at format level 7"), "{error}");
    assert_eq!(cluster.count(ZIP).await, 1);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_recovered_from_an_old_level_is_raised() {
    let node = NODES[0];
    let mut cluster = old_cluster(1, 4).await;
    cluster.stop_all().await;
    let old = cluster.path(node).with_file_name("survivor");
    fs::rename(cluster.path(node), &old).unwrap();
    let survivors = Survivors::open(&[old], false).unwrap();
    let own = survivors.first().clone();
    Recovery::prepare(survivors, own, &cluster.path(node)).unwrap().commit().await.unwrap();
    cluster.tuning.levels = Levels::SPOKEN;
    cluster.start_node(node);
    cluster.ready().await;
    assert_eq!(cluster.learn_map().await.level, Level(8));
    cluster.put("second", ZIP, b"{}").await;
    assert_eq!(cluster.count(ZIP).await, 2);
    cluster.stop_all().await;
}
