//! A replica that is behind counts for nothing, and keeps the log that it needs.

use std::time::Duration;

use platbook_protocol::placement::{GetMeasures, NodeReport, ReplicaReport};
use platbook_protocol::replication::{NodeProgress, ReplicaState, Voting};
use platbook_protocol::{NodeId, Seq, ShardId, Zip};
use serde_json::json;
use tokio::time::Instant;

use crate::harness::{Cluster, TIMEOUT};

const ZIP: Zip = Zip::Code(*b"98103");
const SHARD: ShardId = ShardId(1);

async fn retained(cluster: &Cluster, node: NodeId) -> ReplicaReport {
    let report: NodeReport = cluster.call(node, "/rpc/measures", &GetMeasures {}).await;
    report.replicas.into_iter().find(|replica| replica.shard == SHARD).expect("it has a replica")
}

/// Writes until `node` has trimmed the change after `seq`, and then once more. The log entries can
/// outlive their changes by one round, and the other nodes have their rounds at other times.
async fn write_until_trimmed(cluster: &mut Cluster, node: NodeId, mut seq: Seq) {
    let deadline = Instant::now() + TIMEOUT;
    let mut ticks = tokio::time::interval(Duration::from_millis(80));
    let mut trims = 0;
    while trims < 2 {
        let ReplicaReport { oldest, newest, .. } = retained(cluster, node).await;
        if oldest.0 > seq.0 + 1 {
            seq = oldest;
            trims += 1;
        }
        assert!(ticks.tick().await < deadline, "node {node} keeps its log from {oldest}");
        cluster.put(&format!("listing-{newest}"), ZIP, &vec![7; 512 << 10]).await;
    }
}

async fn readiness(cluster: &Cluster, node: NodeId) -> String {
    let response = cluster.exchange(node, "GET", "/readyz", Vec::new()).await;
    response.map_or_else(|error| error, |(_, body)| String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_needs_a_snapshot_is_unready_holds_the_log_and_delays_the_next_stop() {
    let settings = json!({"memory-max": 128 << 20, "log-bytes-max": 8 << 20, "election-ms": 2_000});
    let mut cluster = Cluster::lay_out(3, 1, settings);
    // At this rate, the transfer lasts until the leader is restarted with another.
    cluster.tuning.snapshot_bytes_per_second = 16 << 10;
    cluster.start_all().await;
    cluster.ready().await;
    let [(_, leader), (_, next), (_, behind)] = cluster.placement(SHARD).await.1[..] else {
        panic!("the shard has three replicas")
    };
    cluster.tuning.snapshot_bytes_per_second = 1 << 30;
    cluster.stop(next).await;
    cluster.settings["stop-wait"] = json!(600);
    cluster.start_node(next);
    cluster.settings["stop-wait"] = json!(0);
    cluster.ready().await;

    cluster.stop(behind).await;
    write_until_trimmed(&mut cluster, leader, Seq(0)).await;
    let sent = retained(&cluster, leader).await.newest;
    cluster.start_node(behind);
    let deadline = Instant::now() + TIMEOUT;
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    loop {
        let reason = readiness(&cluster, behind).await;
        assert!(reason != "ready\n" && ticks.tick().await < deadline, "{reason}");
        if reason.starts_with("shard") && reason.contains("from a snapshot") {
            break;
        }
    }

    cluster.ask_to_stop(next);
    write_until_trimmed(&mut cluster, next, sent).await;
    assert!(retained(&cluster, leader).await.oldest.0 <= sent.0 + 1);
    assert_eq!(readiness(&cluster, leader).await, "ready\n");
    for node in [leader, behind] {
        assert!(cluster.metric(node, "platbook_node_replicas_behind").await >= 1.0);
    }

    cluster.stop(leader).await;
    cluster.start_node(leader);
    cluster.ended(next).await.expect("it stops once the others are current");
    assert_eq!(readiness(&cluster, behind).await, "ready\n");
    cluster.put("after", ZIP, b"{}").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_is_ready_only_once_it_votes_and_then_stays_ready_alone() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    let wiped = NodeId(3);
    cluster.stop(wiped).await;
    cluster.wipe(wiped);
    cluster.rejoin(wiped);
    cluster.until(wiped, "platbook_node_ready", |ready| ready == 1.0).await;
    let progress: NodeProgress = cluster.call(wiped, "/rpc/progress", &()).await;
    let own: Vec<_> = progress.own.values().map(|one| (one.state, one.voting)).collect();
    assert_eq!(own, [(ReplicaState::Current, Voting::Yes); 2]);

    cluster.stop(NodeId(1)).await;
    cluster.stop(NodeId(2)).await;
    cluster.until(wiped, "platbook_node_replicas_behind", |behind| behind >= 2.0).await;
    assert_eq!(readiness(&cluster, wiped).await, "ready\n");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_for_its_turn_to_stop_reports_that_before_announcing_it() {
    let mut cluster = Cluster::start_as(3, 1, json!({"stop-wait": 600})).await;
    cluster.ready().await;
    cluster.stop(NodeId(1)).await;
    cluster.ask_to_stop(NodeId(2));
    crate::contents::reports(&cluster, NodeId(2), "node 2 is about to stop").await;
    assert_eq!(readiness(&cluster, NodeId(2)).await, "ready\n");
    cluster.settings["stop-wait"] = json!(0);
    cluster.start_node(NodeId(1));
    cluster.ended(NodeId(2)).await.expect("it stops once the others are current");
    cluster.start_node(NodeId(2));
    cluster.stop(NodeId(3)).await;
    cluster.stop_all().await;
}
