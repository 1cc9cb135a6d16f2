//! Checks the nodes and shards in a router's status.

use platbook_protocol::status::{ClusterStatus, NodeStatus, ShardStatus};
use serde::Serialize;

use crate::Severity::{Outage, Problem, Warning};
use crate::{Check, Finding};

pub(crate) const CORRECT_CLOCK: &str = "Correct the clock and check NTP. No restart is needed.";
const REPAIR_TIMES: &str = "Correct any wrong clock, run `platbook cluster repair-clock`, and then \
                            retry the refused messages and reconcile.";
pub(crate) const REPLICAS_MISSING: &str = "Replicas missing";
const START_NODES: &str = "Start the stopped nodes or repair the network. If a majority is lost \
                           permanently, follow the disaster recovery guide.";
const RESTORE_REPLICAS: &str = "Start any stopped node, and let a rebuild finish. \
                                `platbook cluster status` shows the state of each replica.";
const AWAIT_REPLICAS: &str = "Stop no other node until `platbook cluster status` says healthy. \
                              If the lag grows, check the node's disk, CPU and network.";
const UNBLOCK_REPAIR: &str = "Add disk space or a node. The repair then continues by itself.";
const REPAIR_LINK: &str = "Repair the network or the firewall between the two processes.";
const FREE_DISK: &str = "Move other work off the disk, or replace it.";
const FEED_NODE: &str =
    "Raise its CPU or memory limit, or move other work off its machine. No restart is needed.";
const AWAIT_REPAIR: &str = "Keep every node running: the repair is automatic. If no intact replica \
                            is left, restore a backup.";
const CHOOSE_REPLICA: &str = "Transfer the shard's leadership to the replica that you trust, and \
                              rebuild the others with `platbook cluster replace-replica`.";

/// Whether a shard can serve requests and survive another failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ShardState {
    /// At most half of the voters are running.
    NoQuorum,
    /// A majority is running, but has not elected a leader.
    NoLeader,
    /// The shard has a leader, but a voter is not running.
    UnderReplicated,
    /// The shard has a leader and all its voters.
    Healthy,
}

/// The voters of a shard.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Quorum {
    /// The state that follows from their roles.
    pub state: ShardState,
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that respond and have no fault.
    pub running: usize,
}

impl Quorum {
    /// Assesses a shard. An isolated leader may still claim the role, so a leader counts only if a
    /// majority of the voters responds.
    pub fn of(shard: &ShardStatus) -> Quorum {
        let voters =
            shard.replicas.iter().filter(|one| one.role() != "learner" && !one.is_joining());
        let roles: Vec<&str> = voters
            .clone()
            .filter_map(|voter| voter.report.as_ref().filter(|report| report.fault.is_none()))
            .map(|report| report.role.as_str())
            .filter(|role| matches!(*role, "leader" | "follower" | "candidate"))
            .collect();
        let voters = voters.count();
        let running = roles.len();
        // During a move, a joining replica may already vote or lead. The router allows for that.
        let is_available = shard.available;
        let state = if !is_available && running * 2 <= voters {
            ShardState::NoQuorum
        } else if !is_available && !roles.contains(&"leader") {
            ShardState::NoLeader
        } else if running < voters {
            ShardState::UnderReplicated
        } else {
            ShardState::Healthy
        };
        Quorum { state, voters, running }
    }
}

/// Checks a cluster's status, or reports the error of the request for it.
pub fn check_cluster(status: &Result<ClusterStatus, String>) -> Vec<Finding> {
    let status = match status {
        Ok(status) => status,
        Err(error) => {
            let cause = format!("Cannot read the cluster's status: {error}");
            let remedy = "Start the routers and nodes, or correct --router and the credentials.";
            return vec![Outage.of(Check::Cluster, cause, remedy)];
        }
    };
    let mut found: Vec<_> =
        status.nodes.iter().filter_map(|node| check_node(status, node)).collect();
    found.extend(status.shards.iter().flat_map(fenced_replicas));
    for (state, severity, problem, remedy) in [
        (ShardState::NoQuorum, Outage, "Quorum lost", START_NODES),
        (ShardState::NoLeader, Outage, "No leader", START_NODES),
        (ShardState::UnderReplicated, Problem, REPLICAS_MISSING, RESTORE_REPLICAS),
    ] {
        let count = status.shards.iter().filter(|shard| Quorum::of(shard).state == state).count();
        if count > 0 {
            let cause = format!("{problem} on {count} of {} shards", status.shards.len());
            found.push(severity.of(Check::Cluster, cause, remedy));
        }
    }
    // Only the router's sentences cover the clocks of other routers and the retention horizons.
    // Those about nodes and shards would repeat the findings above.
    let is_explained = found.iter().any(Finding::is_failure);
    let reported = status.problems.iter().map(|sentence| reported(sentence));
    found.extend(reported.filter(|finding| finding.check != Check::Cluster || !is_explained));
    if status.nodes.len() < 3 {
        let cause = "The cluster cannot tolerate a node failure";
        found.push(Warning.of(Check::Cluster, cause, "Run at least three nodes."));
    }
    found
}

fn reported(sentence: &str) -> Finding {
    let mut cause = sentence.to_string();
    if let Some(first) = cause.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    if sentence.contains(" is blocked: ") {
        Problem.of(Check::Disks, cause, UNBLOCK_REPAIR)
    } else if sentence.contains(" is behind on ") || sentence.ends_with(" about to stop") {
        Problem.of(Check::Cluster, cause, AWAIT_REPLICAS)
    } else if sentence.contains(" cannot reach ") {
        Problem.of(Check::Cluster, cause, REPAIR_LINK)
    } else if sentence.contains("repair-clock") {
        Problem.of(Check::Clocks, cause, REPAIR_TIMES)
    } else if sentence.contains("clock ") {
        Problem.of(Check::Clocks, cause, CORRECT_CLOCK)
    } else if sentence.contains(" hung disk: ") {
        Problem.of(Check::Disks, cause, FREE_DISK)
    } else if sentence.contains(" is starved ") {
        Problem.of(Check::Processes, cause, FEED_NODE)
    } else if sentence.contains(" damaged contents") {
        Problem.of(Check::Disks, cause, AWAIT_REPAIR)
    } else if sentence.contains(" differ, ") {
        Problem.of(Check::Disks, cause, CHOOSE_REPLICA)
    } else {
        Problem.of(Check::Cluster, cause, RESTORE_REPLICAS)
    }
}

fn check_node(status: &ClusterStatus, node: &NodeStatus) -> Option<Finding> {
    let NodeStatus { id, address, .. } = node;
    let report = match &node.report {
        Ok(report) => report,
        Err(_) if node.draining && status.replicas_on(*id) == 0 => return None,
        Err(error) => {
            let remedy = "Start the node or repair the network. If its disk is lost and a \
                          majority of the nodes is running, start it with an empty directory and \
                          --rejoin.";
            let finding = Problem.of(Check::Cluster, format!("Node {id} is unreachable"), remedy);
            return Some(finding.with_detail(format!("{address}: {error}")));
        }
    };
    if let Some(damage) = &report.damage {
        let remedy = "Replace the disk, and start the node with an empty directory and --rejoin.";
        let finding = Problem.of(Check::Disks, format!("Node {id} has corrupt data"), remedy);
        return Some(finding.with_detail(format!("{address}: {damage}")));
    }
    report.read_only.then(|| {
        let cause = format!("Node {id} is read-only: its disk is nearly full");
        let remedy = "Free or add space, or restart the node with a lower --log-bytes-max.";
        Problem.of(Check::Disks, cause, remedy).with_detail(address)
    })
}

fn fenced_replicas(shard: &ShardStatus) -> impl Iterator<Item = Finding> {
    shard.replicas.iter().filter_map(|status| {
        let fault = status.report.as_ref()?.fault.as_ref()?;
        let cause = format!("A fault stopped shard {} on node {}", shard.id, status.node);
        let remedy = format!(
            "Rebuild the replica with `platbook cluster replace-replica {} {} --on {}`.",
            shard.id, status.replica, status.node
        );
        Some(Problem.of(Check::Cluster, cause, &remedy).with_detail(fault))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Diagnosis, Verdict};

    #[test]
    fn a_problem_that_only_the_router_knows_is_not_lost() {
        let mut status = ClusterStatus::default();
        assert_eq!(Diagnosis::new(check_cluster(&Ok(status.clone()))).verdict, Verdict::Healthy);
        status.problems.push("shard 1 has 2 of 3 replicas".to_string());
        let diagnosis = Diagnosis::new(check_cluster(&Ok(status)));
        assert_eq!(diagnosis.verdict, Verdict::Degraded);
        assert_eq!(diagnosis.findings[0].cause, "Shard 1 has 2 of 3 replicas");
    }

    #[test]
    fn each_kind_of_reported_problem_has_its_own_remedy() {
        for (problem, remedy) in [
            ("node 2 (a:1) is starved of CPU time", FEED_NODE),
            ("the replicas of shard 1 differ, and none is provably damaged", CHOOSE_REPLICA),
            ("node 2 has damaged contents in shard 1", AWAIT_REPAIR),
            ("shard 1 is behind on node 3: it lacks 585 entries", AWAIT_REPLICAS),
            ("the repair of shard 1 is blocked: node 4 is unreachable", UNBLOCK_REPAIR),
            ("node 2 cannot reach node 3", REPAIR_LINK),
            ("router a:2 cannot reach node 3 (c:1): node 1 relays its calls", REPAIR_LINK),
            ("node 2 (a:1) has a slow or hung disk: its log takes too long to sync", FREE_DISK),
        ] {
            let mut status = ClusterStatus::default();
            status.problems.push(problem.to_string());
            let diagnosis = Diagnosis::new(check_cluster(&Ok(status)));
            assert_eq!(diagnosis.verdict, Verdict::Degraded);
            assert_eq!(diagnosis.findings[0].remedy, remedy);
        }
    }
}
