//! Tests of the predicate.

use super::ReplicaState::{Behind, Current, Disconnected, Snapshot};
use super::*;
use crate::map::{ClusterId, Node};

const FRESH: ReplicaId = ReplicaId(99);

fn view(state: ReplicaState, voting: Voting) -> ReplicaProgress {
    ReplicaProgress { state, voting, lag_entries: (state == Behind).then_some(585), lag_ms: None }
}

/// Three nodes whose replicas are current.
struct Cluster {
    map: ShardMap,
    reports: BTreeMap<NodeId, NodeProgress>,
    /// The replica of shard 1 on node 3.
    third: ReplicaId,
}

impl Cluster {
    fn new() -> Cluster {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        let third = map.replica_on(ShardId(1), NodeId(3)).unwrap().id;
        let mut cluster = Cluster { map: map.clone(), reports: BTreeMap::new(), third };
        for replica in map.shards.iter().flat_map(|shard| &shard.replicas) {
            cluster.node(replica.node.0).own.insert(replica.id, view(Current, Voting::Yes));
        }
        cluster
    }

    fn node(&mut self, id: u64) -> &mut NodeProgress {
        self.reports.entry(NodeId(id)).or_default()
    }

    fn replace_third_on(&mut self, node: u64) {
        self.map.shards[1].replicas.push(Replica { id: FRESH, node: NodeId(node) });
        self.map.transitions.coming.insert(FRESH);
        self.map.transitions.leaving.insert(self.third);
    }

    fn problems(&self) -> Vec<String> {
        let assessed = assess_replicas(&self.map, &self.reports);
        assessed.iter().filter_map(AssessedReplica::problem).collect()
    }
}

#[test]
fn a_replica_is_current_only_if_both_it_and_its_leader_say_so() {
    for (own, by_leader, cause) in [
        (Current, Current, None),
        (Behind, Current, Some("it lacks 585 entries")),
        (Current, Disconnected, Some("it has no contact with a leader")),
    ] {
        let mut cluster = Cluster::new();
        let third = cluster.third;
        cluster.node(3).own.insert(third, view(own, Voting::Yes));
        cluster.node(1).followers.insert(third, view(by_leader, Voting::Yes));
        let expected = cause.map(|cause| format!("shard 1 is behind on node 3: {cause}"));
        assert_eq!(cluster.problems(), Vec::from_iter(expected));
    }
}

#[test]
fn a_replica_that_is_rebuilt_in_place_falls_short_until_it_votes() {
    let mut cluster = Cluster::new();
    cluster.replace_third_on(3);
    assert_eq!(cluster.problems(), ["shard 1 is not running on node 3"]);
    for (voting, problems) in [(Voting::No, 1), (Voting::Partly, 1), (Voting::Yes, 0)] {
        cluster.node(3).own.insert(FRESH, view(Current, voting));
        assert_eq!(cluster.problems().len(), problems, "{voting:?}");
    }
}

#[test]
fn the_target_of_a_move_matters_once_it_may_vote() {
    let mut cluster = Cluster::new();
    cluster.replace_third_on(4);
    cluster.node(4).own.insert(FRESH, view(Snapshot, Voting::No));
    assert!(cluster.problems().is_empty());
    cluster.node(1).followers.insert(FRESH, view(Behind, Voting::Partly));
    assert_eq!(cluster.problems().len(), 1);
}

#[test]
fn a_link_is_broken_only_if_both_ends_run() {
    let mut cluster = Cluster::new();
    cluster.node(2).unreached.insert(NodeId(3));
    assert_eq!(broken_links(&cluster.reports), [(NodeId(2), NodeId(3))]);
    cluster.reports.remove(&NodeId(3));
    assert!(broken_links(&cluster.reports).is_empty());
}
