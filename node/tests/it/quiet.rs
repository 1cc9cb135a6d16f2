//! A group without writes sends beats, of which openraft knows nothing.

use std::time::Duration;

use platbook_protocol::command::Response;
use platbook_protocol::op::OpList;
use platbook_protocol::rpc::Propose;
use platbook_protocol::{NodeId, Zip};
use serde_json::json;

use crate::harness::{Cluster, admit, now_ms};

const ZIP: Zip = Zip::Code(*b"98103");
const ELECTION_MS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_leader_stays_and_accepts_a_write_at_the_first_attempt() {
    let timers = json!({ "heartbeat-ms": ELECTION_MS / 5, "election-ms": ELECTION_MS });
    let mut cluster = Cluster::start_as(3, 1, timers).await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    let shard = cluster.shard_of(ZIP);
    let (leader, _) = cluster.placement(shard).await;
    let follower = (1..=3).map(NodeId).find(|node| *node != leader).unwrap();

    for restarts in [false, true] {
        let mut polls = tokio::time::interval(Duration::from_millis(ELECTION_MS / 4));
        for _ in 0..=8 {
            polls.tick().await;
            assert_eq!(cluster.standing_of(leader, shard).await.0, "leader");
        }
        if restarts {
            // It becomes ready only if its leader notices it without a write.
            cluster.stop(follower).await;
            cluster.start_node(follower);
            cluster.ready().await;
        }
        let mut ops = OpList::default();
        ops.push(&admit("after", ZIP, now_ms()));
        let request = Propose { shard, deadline_ms: 5_000, count: 1, ops: ops.bytes() };
        let response = cluster.try_call::<_, Response>(leader, "/rpc/propose", &request).await;
        assert!(response.is_ok(), "{response:?}");
    }
    cluster.stop_all().await;
}
