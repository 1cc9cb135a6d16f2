//! A leader that cannot apply entries hands over, releases its callers and stays a follower.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platbook_node::{RaftObserver, Simulated};
use platbook_protocol::command::Response;
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::op::OpList;
use platbook_protocol::rpc::{Clock, ClockAnswer, Consistency, Propose, ReadZipState, ZipState};
use platbook_protocol::{NodeId, ReplicaId, ShardId, Zip};

use crate::harness::{Cluster, TIMEOUT, admit, now_ms};

const ZIP: Zip = Zip::Code(*b"98103");
const STALLED: &str = "platbook_node_replicas_stalled";

/// The ID of the node that cannot apply, or 0.
#[derive(Default)]
struct Stall(AtomicU64);

impl RaftObserver for Stall {
    fn stalls(&self, node: NodeId) -> bool {
        self.0.load(Ordering::Relaxed) == node.0
    }
    fn leads(&self, _: ShardId, _: ReplicaId, _: u64, _: u64) {}
    fn appends(&self, _: ShardId, _: ReplicaId, _: u64, _: u64, _: u64) {}
    fn synced(&self, _: ShardId, _: ReplicaId, _: u64) {}
    fn applies(&self, _: ShardId, _: ReplicaId, _: u64, _: u64, _: u64) {}
    fn installs(&self, _: ShardId, _: ReplicaId, _: u64) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_apply_hands_over_and_releases_its_callers() {
    let stall = Arc::new(Stall::default());
    let mut cluster = Cluster::lay_out(3, 1, serde_json::json!({}));
    let observer = stall.clone();
    cluster.simulated = Some(Simulated { flush_every: 10_000, segment_bytes: 1 << 20, observer });
    cluster.start_all().await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    let shard = cluster.shard_of(ZIP);
    let (leader, _) = cluster.placement(shard).await;
    stall.0.store(leader.0, Ordering::Relaxed);

    // Neither call would reach its deadline before the test's own.
    let deadline_ms = 2 * TIMEOUT.as_millis() as u32;
    let mut ops = OpList::default();
    ops.push(&admit("stuck", ZIP, now_ms()));
    let write = Propose { shard, deadline_ms, count: 1, ops: ops.bytes() };
    let read =
        ReadZipState { shard, deadline_ms, consistency: Consistency::Linearizable, zip: ZIP };
    let reads = async {
        while cluster
            .try_call::<_, (ZipState, ZipEras)>(leader, "/rpc/zip-eras", &read)
            .await
            .is_ok()
        {}
    };
    let write = cluster.try_call::<_, Response>(leader, "/rpc/propose", &write);
    let released = tokio::time::timeout(TIMEOUT, async { tokio::join!(write, reads) }).await;
    let refusal = released.expect("both are released").0.expect_err("it is not applied here");
    assert!(refusal.contains("unknown") && refusal.contains("hung"), "it is committed: {refusal}");

    cluster.put("meanwhile", ZIP, b"{}").await;
    assert_eq!(cluster.metric(leader, "platbook_node_stall_handovers_total").await, 1.0);
    let problems: Vec<String> = cluster.try_call(leader, "/rpc/problems", &()).await.unwrap();
    assert!(problems.concat().contains("hung disk: it cannot apply the entries"), "{problems:?}");
    let answer: ClockAnswer = cluster.try_call(leader, "/rpc/clock", &Clock {}).await.unwrap();
    assert!(!answer.may_lead);

    stall.0.store(0, Ordering::Relaxed);
    cluster.until(leader, STALLED, |stalled| stalled == 0.0).await;
    cluster.same_content().await;
    cluster.stop_all().await;
}
