//! Assesses the cluster's health from the nodes' status reports. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::map::{REPLICAS_WANTED, Replica, Shard, ShardMap};
use platbook_protocol::rpc::{NodeStatus, ReplicaStatus};
use platbook_protocol::time::{CLOCK_ERROR_MS_MAX, TimeAnswer};
use platbook_protocol::{NodeId, ReplicaId};

/// The status of each node, or the error of the call.
pub(super) type NodeReports = BTreeMap<NodeId, Result<NodeStatus, String>>;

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
