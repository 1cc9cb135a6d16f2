//! A leader without a quorum must not acknowledge writes or serve reads.

use std::time::Duration;

use crate::harness::{Cluster, admit, now_ms};
use platbook_protocol::command::Response;
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::op::OpList;
use platbook_protocol::rpc::{Consistency, Propose, ReadZipState, ZipState};
use platbook_protocol::{NodeId, Zip};

const ZIP: Zip = Zip::Code(*b"98103");
/// Upper bound on how long a lease outlasts the quorum, including RPC latency on a busy machine.
const LEASE: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_serves_no_reads_or_writes() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    let shard = cluster.shard_of(ZIP);
    let (leader, _) = cluster.placement(shard).await;
    let others: Vec<NodeId> = (1..=3).map(NodeId).filter(|node| *node != leader).collect();
    for node in others.iter().copied() {
        cluster.stop(node).await;
    }

    // The lease expires and is not renewed.
    let consistency = Consistency::Linearizable;
    let read = ReadZipState { shard, deadline_ms: 500, consistency, zip: ZIP };
    let mut poll = tokio::time::interval(Duration::from_millis(20));
    let ended = async {
        while cluster
            .try_call::<_, (ZipState, ZipEras)>(leader, "/rpc/zip-eras", &read)
            .await
            .is_ok()
        {
            poll.tick().await;
        }
    };
    let ended = tokio::time::timeout(LEASE, ended).await;
    assert!(ended.is_ok(), "a lease that goes on without the others");

    let mut ops = OpList::default();
    ops.push(&admit("alone", ZIP, now_ms()));
    let (count, ops) = (ops.count() as u32, ops.bytes());
    let request = Propose { shard, deadline_ms: 1_000, count, ops };
    let response: Result<Response, String> =
        cluster.try_call(leader, "/rpc/propose", &request).await;
    assert!(response.is_err(), "a write that one of three nodes has: {response:?}");

    let response: Result<(ZipState, ZipEras), String> =
        cluster.try_call(leader, "/rpc/zip-eras", &read).await;
    assert!(response.is_err(), "a read that nobody confirmed: {response:?}");

    for node in others {
        cluster.start_node(node);
    }
    cluster.ready().await;
    cluster.put("after", ZIP, b"{}").await;
    cluster.same_content().await;
    cluster.stop_all().await;
}
