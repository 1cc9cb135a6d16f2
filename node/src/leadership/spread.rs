//! Balances leadership by transferring it to each shard's preferred replica.
//!
//! The shard already has a leader that works, so a transfer must not make things worse. The
//! successor has to be willing, and to reach every replica that the leader reaches. If it fails to
//! take over or to stay for another reason, the next attempt waits longer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::map::{Replica, ShardMap, Transitions};
use platbook_protocol::planted::serving::ServingBug;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tokio::time::Instant;

use super::hold::Hold;
use super::stalls::steady_nodes;
use crate::catch_up::report::{self, Reports};
use crate::node::Node;
use crate::raft::RaftGroup;

const INTERVAL: Duration = Duration::from_secs(5);

/// The results of this node's transfers.
#[derive(Default)]
struct Transfers {
    /// The successors that were chosen in the last round.
    recent: Vec<(ShardId, ReplicaId)>,
    failed: BTreeMap<ReplicaId, Hold>,
}

impl Transfers {
    /// Judges the transfers of the last round by the present leaders.
    fn judge(&mut self, leader: impl Fn(ShardId) -> Option<ReplicaId>, now: Instant) {
        for (shard, successor) in self.recent.drain(..) {
            if leader(shard) == Some(successor) {
                self.failed.remove(&successor);
            } else {
                self.failed.entry(successor).or_default().begin(now);
            }
        }
    }

    fn may_try(&self, successor: ReplicaId, now: Instant) -> bool {
        self.failed.get(&successor).is_none_or(|hold| !hold.lasts(now))
    }
}

/// Runs until the node drains or stops.
pub(crate) async fn run(node: Arc<Node>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut transfers = Transfers::default();
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        let Some(map) = node.cluster_view().map() else { continue };
        if node.is_draining() {
            return;
        }
        let leader = |id| Some(node.shards().get(id)?.group().raft_state().leader?.0);
        transfers.judge(leader, Instant::now());
        let mut answers = None;
        for shard in node.shards().all() {
            let mut heirs = heirs(&map, shard.group());
            heirs.retain(|heir| transfers.may_try(heir.id, Instant::now()));
            if !heirs.is_empty() && answers.is_none() {
                let asked = tokio::join!(steady_nodes(&node, &map), report::collect(&node, &map));
                answers = Some(asked);
            }
            let Some((willing, reports)) = &answers else { continue };
            let replicas = map.shard(shard.id()).map_or(&[][..], |placed| &placed.replicas);
            let is_fit = |heir: &&Replica| {
                willing.contains(&heir.node)
                    && reaches_as_many(reports, (node.config().node(), heir.node), replicas)
            };
            if let Some(heir) = heirs.iter().find(is_fit)
                && shard.group().hand_over(heir.id).await.is_ok()
            {
                transfers.recent.push((shard.id(), heir.id));
            }
        }
    }
}

/// Returns the replicas that should lead instead of `group`, the best first. The preferred replica
/// is the first one that is neither leaving nor on a draining node.
fn heirs(map: &ShardMap, group: &RaftGroup) -> Vec<Replica> {
    let Transitions { draining, leaving, .. } = &map.transitions;
    let stays = |r: &&Replica| !leaving.contains(&r.id) && !draining.contains(&r.node);
    let placed = map.shard(group.shard()).into_iter().flat_map(|shard| &shard.replicas);
    let mut heirs: Vec<Replica> = placed.filter(stays).copied().collect();
    // An ineligible leader transfers to any eligible replica, not just the preferred one.
    if heirs.iter().any(|replica| replica.id == group.replica()) {
        heirs.truncate(1);
    }
    heirs.retain(|heir| heir.id != group.replica() && group.can_lead(heir.id));
    heirs
}

/// Returns whether `heir` is connected to all of `replicas` to which `leader` is. A node of a
/// release without reports is assumed to be.
fn reaches_as_many(
    reports: &Reports,
    (leader, heir): (NodeId, NodeId),
    replicas: &[Replica],
) -> bool {
    let unreached = |id| -> BTreeSet<NodeId> {
        let Some(report) = reports.by_node.get(&id) else { return BTreeSet::new() };
        replicas.iter().map(|one| one.node).filter(|to| report.unreached.contains(to)).collect()
    };
    ServingBug::CutOffLeader.is_planted_for_test()
        || (!reports.silent.contains(&heir) && unreached(heir).is_subset(&unreached(leader)))
}

#[cfg(test)]
mod tests {
    use platbook_protocol::replication::NodeProgress;

    use super::*;

    #[test]
    fn a_successor_must_reach_every_replica_that_its_leader_reaches() {
        let replicas = [1, 2, 3].map(|id| Replica { id: ReplicaId(id), node: NodeId(id) });
        let is_fit = |by_leader: &[u64], by_heir: &[u64]| {
            let report = |(id, unreached): (u64, &[u64])| {
                let unreached = unreached.iter().copied().map(NodeId).collect();
                (NodeId(id), NodeProgress { unreached, ..NodeProgress::default() })
            };
            let by_node = [(1, by_leader), (2, by_heir)].map(report).into();
            let reports = Reports { by_node, silent: BTreeSet::new() };
            reaches_as_many(&reports, (NodeId(1), NodeId(2)), &replicas)
        };
        assert!(is_fit(&[], &[]));
        assert!(is_fit(&[3], &[3]), "node 3 is down");
        assert!(is_fit(&[], &[4]), "node 4 has no replica of this shard");
        assert!(!is_fit(&[], &[3]) && !is_fit(&[], &[1]) && !is_fit(&[3], &[1, 3]));
    }

    #[test]
    fn a_successor_that_does_not_stay_is_tried_less_and_less_often() {
        let (mut transfers, mut now) = (Transfers::default(), Instant::now());
        let (heir, other) = (ReplicaId(1), ReplicaId(2));
        for (leader, pause_s) in [(other, 10), (other, 20), (other, 40), (heir, 0), (other, 10)] {
            transfers.recent.push((ShardId(1), heir));
            transfers.judge(|_| Some(leader), now);
            assert_eq!(transfers.may_try(heir, now), pause_s == 0);
            now += Duration::from_secs(pause_s);
            assert!(transfers.may_try(heir, now));
            assert_eq!(transfers.may_try(heir, now - INTERVAL), pause_s == 0);
        }
    }
}
