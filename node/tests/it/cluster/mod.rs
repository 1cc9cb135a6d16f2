//! Nodes in one process, on loopback, with real disks: formation, proposals, reads, restart.

mod abandoned;

use std::time::Duration;

use crate::harness::{Cluster, admission, admit, now_ms, write_op};
use platbook_protocol::command::{Operation, Outcome, Response, Submission};
use platbook_protocol::coordination::Verdict;
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::op::{Body, OpList};
use platbook_protocol::read_by_id::ListingView;
use platbook_protocol::register::Decision;
use platbook_protocol::row::WriteOutcome;
use platbook_protocol::rpc::{
    Consistency, GetStatus, NodeStatus, Propose, ReadRegisters, ReadRows, ReadZipState,
    ReplaceReplica, RowView, Scan, ZipState,
};
use platbook_protocol::{NodeId, ReplicaId, Revision, ShardId, Slot, Zip};

const ZIP: Zip = Zip::Code(*b"98103");

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_form_a_cluster_and_keep_acknowledged_writes() {
    let mut cluster = Cluster::start(3, 4).await;
    cluster.ready().await;
    for i in 0..50 {
        cluster.put(&format!("listing-{i}"), ZIP, b"{\"a\":1}").await;
    }
    assert_eq!(cluster.zip_state(ZIP).await.count, 50);
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let state = cluster.zip_state(ZIP).await;
    assert_eq!((state.count, state.seq.0), (50, 50));
    assert_eq!(cluster.scan_ids(ZIP).await.len(), 50);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn effects_are_purged_with_their_entries() {
    const WRITES: u64 = 120;
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    // Nodes treat frames as opaque, so this writes 60 MiB to a log that is limited to 16 MiB.
    let frame = vec![7; 512 << 10];
    for i in 0..WRITES {
        cluster.put(&format!("listing-{i}"), ZIP, &frame).await;
    }
    let mut kept = WRITES;
    for _ in 0..20 {
        // The log size is checked at startup, so each run purges the entries that the previous one
        // flushed.
        cluster.stop_all().await;
        kept = cluster.effects(NodeId(1));
        if kept <= WRITES / 2 {
            break;
        }
        cluster.start_all().await;
        cluster.ready().await;
        cluster.put("one-more", ZIP, b"{}").await;
    }
    assert!(kept <= WRITES / 2, "the effects of {kept} entries are still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_nodes_keep_serving_and_the_third_catches_up() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    cluster.stop(NodeId(3)).await;
    for i in 0..20 {
        cluster.put(&format!("while-away-{i}"), ZIP, b"{}").await;
    }
    cluster.start_node(NodeId(3));
    cluster.ready().await;
    cluster.same_content().await;
    assert_eq!(cluster.zip_state(ZIP).await.count, 21);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_replaced_while_its_shard_serves() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    for i in 0..20 {
        cluster.put(&format!("listing-{i}"), ZIP, b"{}").await;
    }
    let shard = ShardId(1);
    // A leader cannot be replaced. Leadership returns to the first replica whoever leads now, so
    // the request for another one eventually succeeds.
    let (old, on) = cluster.placement(shard).await.1[1];
    let request = ReplaceReplica { shard, replica: old, on };
    let fresh: ReplicaId = cluster.call_leader(shard, "/rpc/replace-replica", &request).await;
    assert!(fresh > old);
    cluster.put("after", ZIP, b"{}").await;
    cluster.same_content().await;
    let (_, replicas) = cluster.placement(shard).await;
    assert!(replicas.contains(&(fresh, on)) && !replicas.iter().any(|(id, _)| *id == old));
    cluster.stop_all().await;
}

/// Regression test: a restarted node reverted to the initial map, wiped its new replicas and
/// restarted the replaced ones without their votes.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_knows_after_a_restart_which_of_its_replicas_were_replaced() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("before", ZIP, b"{}").await;
    // A leader cannot be replaced, so pick a node that is the preferred leader of neither shard.
    let shards = [ShardId::SYSTEM, ShardId(1)];
    let map = cluster.learn_map().await;
    let leaders = shards.map(|id| map.shard(id).expect("in the map").replicas[0].node);
    let node = (1..=3).map(NodeId).find(|node| !leaders.contains(node)).expect("a follower");
    for shard in shards {
        let (_, replicas) = cluster.placement(shard).await;
        let (old, on) = replicas.into_iter().find(|(_, n)| *n == node).expect("placed");
        let request = ReplaceReplica { shard, replica: old, on };
        let _: ReplicaId = cluster.call_leader(shard, "/rpc/replace-replica", &request).await;
    }
    let (_, placed) = cluster.placement(ShardId(1)).await;
    cluster.stop(node).await;
    cluster.start_node(node);
    cluster.ready().await;
    cluster.put("after", ZIP, b"{}").await;
    cluster.same_content().await;
    assert_eq!(cluster.placement(ShardId(1)).await.1, placed);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_is_refused_and_comes_back_only_with_rejoin() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("listing", ZIP, b"{}").await;
    let lost = cluster.replica_ids(NodeId(3)).await;
    // The replica is looked up first, because the planner may replace it once the node is back.
    let (_, replicas) = cluster.placement(ShardId(1)).await;
    let (old, on) = replicas.into_iter().find(|(_, n)| *n == NodeId(3)).expect("in the map");
    cluster.stop(NodeId(3)).await;
    cluster.wipe(NodeId(3));
    cluster.start_node(NodeId(3));
    let refused = cluster.ended(NodeId(3)).await.expect_err("a wiped node does not start");
    assert!(refused.contains("wiped node"), "{refused}");
    cluster.rejoin(NodeId(3));
    let request = ReplaceReplica { shard: ShardId(1), replica: old, on };
    let fresh: ReplicaId = cluster.call_leader(ShardId(1), "/rpc/replace-replica", &request).await;
    cluster.same_content_of(ShardId(1), 3).await;
    // Lost replicas may have voted, so they never restart. The cluster may already have replaced
    // the system replica under a new ID.
    let running = cluster.replica_ids(NodeId(3)).await;
    assert!(running.contains(&fresh), "{running:?}");
    assert!(lost.len() == 2 && !lost.iter().any(|id| running.contains(id)), "{lost:?} {running:?}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_admitted_once_and_its_row_is_read_back() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let mut ops = OpList::default();
    let sent = now_ms();
    ops.push(&admit("one", ZIP, sent));
    ops.push(&admit("one", ZIP, sent));
    let outcomes = cluster.propose(ShardId(1), &ops).await;
    let decisions: Vec<Decision> = outcomes
        .into_iter()
        .map(|outcome| match outcome {
            Outcome::Admitted(admitted) => admitted.decision,
            other => panic!("unexpected outcome {other:?}"),
        })
        .collect();
    let Decision::Do { revision, .. } = decisions[0] else { panic!("{:?}", decisions[0]) };
    assert_eq!(decisions[0], decisions[1]);
    let mut ops = OpList::default();
    ops.push(&write_op("one", ZIP, revision, b"{\"n\":1}"));
    let outcomes = cluster.propose(ShardId(1), &ops).await;
    assert_eq!(outcomes, [Outcome::Written(WriteOutcome::Done)]);
    let request = ReadRows {
        shard: ShardId(1),
        deadline_ms: 5_000,
        consistency: Consistency::Linearizable,
        with_bodies: true,
        rows: vec![(ZIP, "one"), (ZIP, "two")],
    };
    let rows: Vec<Option<RowView>> = cluster.call(NodeId(1), "/rpc/rows", &request).await;
    assert_eq!(rows[0].as_ref().map(|row| row.frame.as_slice()), Some(b"{\"n\":1}".as_slice()));
    assert_eq!(rows[1], None);
    let status: NodeStatus =
        cluster.call(NodeId(1), "/rpc/status", &GetStatus { with_hashes: true }).await;
    assert!(status.replicas.iter().all(|replica| replica.content.is_some()));
    let status: NodeStatus = cluster.call(NodeId(1), "/rpc/hash-shard", &ShardId(1)).await;
    let hashed = status.replicas.iter().filter(|replica| replica.content.is_some());
    assert!(hashed.map(|replica| replica.shard).eq([ShardId(1)]), "{status:?}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_colocated_register_and_row_need_one_rpc_per_read_or_write() {
    let mut cluster = Cluster::start(1, 2).await;
    cluster.ready().await;
    let deliver = |id: &str, zip| {
        let admission = admission(id, zip, now_ms());
        let body = Some(Body { summary: b"", frame: b"{}" });
        let mut ops = OpList::default();
        ops.push(&Operation::Deliver(Submission::new(id, admission, body)));
        ops
    };
    let map = cluster.learn_map().await;
    let shard_of_id = |id: &str| map.shard_of(Slot::of_id(id)).expect("all slots are owned").id;
    let shard = shard_of_id("one");
    let zips = (0..100).map(|i| Zip::normalise(Some(&format!("981{i:02}"))));
    let (here, elsewhere): (Vec<Zip>, Vec<Zip>) =
        zips.partition(|zip| cluster.shard_of(*zip) == shard);
    let outcomes = cluster.propose(shard, &deliver("one", elsewhere[0])).await;
    assert!(matches!(outcomes[..], [Outcome::Admitted(_)]), "{outcomes:?}");
    let consistency = Consistency::Linearizable;
    let request = ReadRegisters { shard, deadline_ms: 5_000, consistency, ids: vec!["one", "two"] };
    let views: Vec<ListingView> = cluster.call(NodeId(1), "/rpc/listings", &request).await;
    assert!(
        matches!(&views[..], [ListingView::Elsewhere(view), ListingView::NotFound]
            if view.zip == Some(elsewhere[0])),
        "{views:?}"
    );

    let other = (0..100).map(|i| format!("id-{i}")).find(|id| shard_of_id(id) == shard);
    let other = other.expect("half of them are");
    let outcomes = cluster.propose(shard, &deliver(&other, here[0])).await;
    let [Outcome::Delivered { verdict: Verdict::Acknowledge { revision, .. }, .. }] = outcomes[..]
    else {
        panic!("{outcomes:?}")
    };
    let request = ReadRegisters { ids: vec![&other], ..request };
    let views: Vec<ListingView> = cluster.call(NodeId(1), "/rpc/listings", &request).await;
    assert_eq!(views, [ListingView::Found { zip: here[0], revision, frame: b"{}".to_vec() }]);
    cluster.stop_all().await;
}

impl Cluster {
    async fn zip_state(&mut self, zip: Zip) -> ZipState {
        let shard = self.shard_of(zip);
        let consistency = Consistency::Linearizable;
        let request = ReadZipState { shard, deadline_ms: 5_000, consistency, zip };
        self.call_leader::<_, (ZipState, ZipEras)>(shard, "/rpc/zip-eras", &request).await.0
    }

    async fn scan_ids(&mut self, zip: Zip) -> Vec<String> {
        let shard = self.shard_of(zip);
        let request = Scan {
            shard,
            deadline_ms: 5_000,
            consistency: Consistency::Linearizable,
            zip,
            after: None,
            limit: None,
            filter: Default::default(),
        };
        self.scan(shard, &request).await
    }
}

/// A record too large for the log would fence each successive leader.
#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_proposal_is_rejected_without_fencing_the_leader() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let zip = Zip::Code(*b"98103");
    let shard = cluster.shard_of(zip);
    let (leader, _) = cluster.placement(shard).await;
    let frame = vec![7; 3 << 20];
    let mut ops = OpList::default();
    ops.push(&write_op("large", zip, Revision(1 << 40), &frame));
    let propose = Propose { shard, deadline_ms: 5_000, count: 1, ops: ops.bytes() };
    let refused = cluster.try_call::<_, Response>(leader, "/rpc/propose", &propose).await;
    let said = refused.expect_err("more than a log takes");
    let limit = platbook_protocol::op::PROPOSAL_BYTES_MAX.to_string();
    assert!(said.contains(&ops.bytes().len().to_string()) && said.contains(&limit), "{said}");
    let status = cluster.standing_of(leader, shard).await;
    assert_eq!((status.0.as_str(), status.1), ("leader", None));
    cluster.put("small", zip, b"{}").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_drains_refuses_connections_instead_of_leaving_them_unanswered() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let (node, soon) = (NodeId(1), Duration::from_secs(1));
    let drained = async {
        // Once a later connection gets a response, the long poll is known to be in progress.
        cluster.call::<_, NodeStatus>(node, "/rpc/status", &GetStatus { with_hashes: false }).await;
        cluster.ask_to_stop(node);
        tokio::time::timeout(soon, cluster.refuses_connections(node)).await
    };
    // The held request keeps the drain open for two seconds.
    let (refused, ()) = tokio::join!(drained, cluster.wait_for_a_map(node, 20_000));
    refused.expect("a router that comes now would wait for a node that never answers");
    cluster.ended(node).await.expect("no error");
}
