//! Assesses the cluster's health from the nodes' status reports. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::map::{REPLICAS_WANTED, Replica, Shard, ShardMap};
use platbook_protocol::replication::{
    AssessedReplica, NodeProgress, ReplicaLag, ReplicaState, assess_replicas, broken_links,
};
use platbook_protocol::rpc::{NodeStatus, ReplicaStatus};
use platbook_protocol::time::{CLOCK_ERROR_MS_MAX, TimeAnswer};
use platbook_protocol::{NodeId, ReplicaId};

/// The status of each node, or the error of the call.
pub(super) type NodeReports = BTreeMap<NodeId, Result<NodeStatus, String>>;

/// The progress of the replicas, as their nodes report it.
pub(super) type ProgressReports = BTreeMap<NodeId, NodeProgress>;

/// The faults of a cluster.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The shards that cannot serve requests.
    pub(super) unavailable: Vec<u32>,
    /// One sentence per fault.
    pub(super) problems: Vec<String>,
}

impl Health {
    pub(super) fn assess(map: &ShardMap, reports: &NodeReports) -> Health {
        let mut health = Health::default();
        for node in &map.nodes {
            let problem = match reports.get(&node.id) {
                Some(Ok(status)) if status.damage.is_some() => "has a corrupt disk",
                Some(Ok(status)) if status.read_only => "is read-only: disk nearly full",
                Some(Ok(_)) => continue,
                Some(Err(_)) | None if map.is_drained(node.id) => continue,
                Some(Err(_)) | None => "is unreachable",
            };
            health.problems.push(format!("node {} ({}) {problem}", node.id, node.address));
        }
        for shard in &map.shards {
            health.assess_shard(map, shard, reports);
        }
        health
    }

    /// Names each replica that does not vote or is not current, and returns the lag of all.
    pub(super) fn assess_progress(
        &mut self,
        map: &ShardMap,
        reports: &NodeReports,
        mut by_node: ProgressReports,
    ) -> Vec<ReplicaLag> {
        for (id, status) in reports {
            if status.is_ok() && !by_node.contains_key(id) {
                self.problems.push(format!("node {id} did not report the lag of its replicas"));
            }
        }
        for (node, progress) in &mut by_node {
            let deposed = map.shards.iter().filter(|shard| is_outdated(shard, *node, reports));
            for replica in deposed.flat_map(|shard| &shard.replicas) {
                progress.followers.remove(&replica.id);
            }
        }
        let assessed = assess_replicas(map, &by_node);
        // An unreachable node or an unavailable shard is reported once, not for each replica.
        let is_unexplained = |one: &&AssessedReplica| {
            by_node.contains_key(&one.replica.node) && !self.unavailable.contains(&one.shard.0)
        };
        let describe = |one: &AssessedReplica| {
            let is_deposed = |shard: &Shard| {
                shard.id == one.shard && is_outdated(shard, one.replica.node, reports)
            };
            let leads = running(&one.replica, reports).is_some_and(|it| it.role == "leader")
                && !map.shards.iter().any(is_deposed);
            if leads && one.falls_short && one.progress.state == ReplicaState::Disconnected {
                return Some(format!("the leader of shard {} lacks a current majority", one.shard));
            }
            one.problem()
        };
        for problem in assessed.iter().filter(is_unexplained).filter_map(describe) {
            if !self.problems.contains(&problem) {
                self.problems.push(problem);
            }
        }
        for (from, to) in broken_links(&by_node) {
            self.problems.push(format!("node {from} cannot reach node {to}"));
        }
        assessed.iter().map(AssessedReplica::lag).collect()
    }

    /// Names each process whose clock is wrong, and the shards that a wrong clock has damaged.
    pub(super) fn assess_clocks(
        &mut self,
        map: &ShardMap,
        reports: &NodeReports,
        clocks: &[TimeAnswer],
    ) {
        let nodes = map.nodes.iter().filter_map(|node| {
            let offset_ms = reports.get(&node.id)?.as_ref().ok()?.clock_offset_ms;
            Some((format!("node {} ({})", node.id, node.address), offset_ms))
        });
        let routers = clocks.iter().flat_map(|report| &report.wrong_routers);
        let routers: BTreeMap<String, i64> =
            routers.map(|one| (format!("router {}", one.address), one.offset_ms)).collect();
        for (process, offset_ms) in nodes.chain(routers) {
            if offset_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX {
                self.problems.push(format!("the clock of {process} is {}", shown(offset_ms)));
            }
        }
        let horizons: BTreeMap<_, _> =
            clocks.iter().flat_map(|report| report.wrong_horizons.clone()).collect();
        if let Some(worst) = horizons.values().copied().max_by_key(|ms| ms.unsigned_abs()) {
            let shards: Vec<String> = horizons.keys().map(ToString::to_string).collect();
            self.problems.push(format!(
                "the retention horizon is {} in {} {}; once every clock is right, run \
                 `platbook cluster repair-clock`",
                shown(worst),
                if shards.len() == 1 { "shard" } else { "shards" },
                shards.join(", "),
            ));
        }
    }

    fn assess_shard(&mut self, map: &ShardMap, shard: &Shard, reports: &NodeReports) {
        let id = shard.id;
        let leads = |replica: &Replica| {
            running(replica, reports).is_some_and(|status| status.leader == Some(replica.node))
        };
        let has_quorum = has_quorum(map, shard, reports);
        if !has_quorum || !shard.replicas.iter().any(leads) {
            let cause = if has_quorum { "it has no leader" } else { "it has lost its quorum" };
            self.unavailable.push(id.0);
            self.problems.push(format!("shard {id} is unavailable: {cause}"));
        }
        let voters = without(shard, &map.transitions.coming);
        let nodes = map.nodes.len().saturating_sub(map.transitions.draining.len());
        if nodes >= REPLICAS_WANTED && voters.len() < REPLICAS_WANTED {
            let count = voters.len();
            self.problems.push(format!("shard {id} has {count} of {REPLICAS_WANTED} replicas"));
        }
        for replica @ Replica { node, .. } in voters {
            // An unreachable node is reported once, not for each of its replicas.
            if matches!(reports.get(node), Some(Ok(_))) && running(replica, reports).is_none() {
                self.problems.push(format!("shard {id} is not running on node {node}"));
            }
        }
    }

    pub(super) fn label(&self) -> &'static str {
        match (self.unavailable.as_slice(), self.problems.as_slice()) {
            ([], []) => "healthy",
            ([], _) => "degraded",
            _ => "unavailable",
        }
    }
}

/// Returns whether a shard has a leader in a later term than `node` knows. A leader whose disk
/// hangs cannot record that, and still reports its former followers as disconnected.
fn is_outdated(shard: &Shard, node: NodeId, reports: &NodeReports) -> bool {
    let own = shard.replicas.iter().find(|replica| replica.node == node);
    let Some(own) = own.and_then(|replica| running(replica, reports)) else { return false };
    let mut all = shard.replicas.iter().filter_map(|replica| running(replica, reports));
    all.any(|other| other.role == "leader" && other.term > own.term)
}

/// Describes the error of a clock in the largest unit that gives at least two.
fn shown(offset_ms: i64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let ms = offset_ms.unsigned_abs();
    let (size, unit) =
        units.into_iter().find(|(size, _)| ms >= 2 * size).unwrap_or((1_000, "seconds"));
    format!("{} {unit} {}", (ms + size / 2) / size, if offset_ms > 0 { "ahead" } else { "behind" })
}

/// Returns whether a majority of the shard's replicas is running. While replicas move, the map does
/// not record whether the old or the new set votes, so a majority of either suffices.
pub(super) fn has_quorum(map: &ShardMap, shard: &Shard, reports: &NodeReports) -> bool {
    [&map.transitions.coming, &map.transitions.leaving].into_iter().any(|excluded| {
        let voters = without(shard, excluded);
        2 * voters.iter().filter_map(|replica| running(replica, reports)).count() > voters.len()
    })
}

fn without<'a>(shard: &'a Shard, excluded: &BTreeSet<ReplicaId>) -> Vec<&'a Replica> {
    shard.replicas.iter().filter(|replica| !excluded.contains(&replica.id)).collect()
}

fn running<'a>(replica: &Replica, reports: &'a NodeReports) -> Option<&'a ReplicaStatus> {
    let node = reports.get(&replica.node)?.as_ref().ok()?;
    node.replicas.iter().find(|status| status.replica == replica.id && status.fault.is_none())
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::replication::{ReplicaProgress, Voting};

    use super::*;

    /// Returns the report of a node whose replicas are all current.
    fn current(node: &NodeStatus) -> NodeProgress {
        let (state, voting) = (ReplicaState::Current, Voting::Yes);
        let progress = ReplicaProgress { state, voting, lag_entries: Some(0), lag_ms: None };
        let own = node.replicas.iter().map(|own| (own.replica, progress)).collect();
        NodeProgress { own, ..NodeProgress::default() }
    }

    fn cluster() -> (ShardMap, NodeReports) {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        let replica = |shard: &Shard, node: NodeId| ReplicaStatus {
            shard: shard.id,
            replica: map.replica_on(shard.id, node).unwrap().id,
            role: if node.0 == 1 { "leader" } else { "follower" }.to_string(),
            term: 1,
            leader: Some(NodeId(1)),
            last_log: 586,
            applied: 586,
            seq: Seq(0),
            fault: None,
            content: None,
        };
        let status = |node| NodeStatus {
            node,
            replicas: map.shards.iter().map(|shard| replica(shard, node)).collect(),
            clock_offset_ms: 0,
            read_only: false,
            fsyncs: 0,
            scrubbed: None,
            damage: None,
        };
        let reports = (1..=3).map(NodeId).map(|id| (id, Ok(status(id)))).collect();
        (map, reports)
    }

    #[test]
    fn a_deposed_leader_does_not_discredit_its_successor() {
        let (map, mut reports) = cluster();
        for replica in &mut reports.get_mut(&NodeId(2)).unwrap().as_mut().unwrap().replicas {
            (replica.role, replica.term) = ("leader".to_string(), 2);
        }
        let mut progress = ProgressReports::default();
        for (id, status) in &reports {
            let mut report = current(status.as_ref().unwrap());
            if *id == NodeId(1) {
                report.own.values_mut().for_each(|own| own.state = ReplicaState::Disconnected);
                let lost = *report.own.values().next().unwrap();
                let all = map.shards.iter().flat_map(|shard| &shard.replicas);
                report.followers = all.map(|replica| (replica.id, lost)).collect();
            }
            progress.insert(*id, report);
        }
        let mut health = Health::default();
        health.assess_progress(&map, &reports, progress);
        let behind =
            |id| format!("shard {id} is behind on node 1: it has no contact with a leader");
        assert_eq!(health.problems, [0, 1].map(behind));
    }

    #[test]
    fn unknown_lag_is_not_healthy() {
        let (map, reports) = cluster();
        let first_two = reports.values().flatten().take(2);
        let progress = first_two.map(|status| (status.node, current(status))).collect();
        let mut health = Health::assess(&map, &reports);
        health.assess_progress(&map, &reports, progress);
        assert_eq!(health.problems, ["node 3 did not report the lag of its replicas"]);
    }
}
