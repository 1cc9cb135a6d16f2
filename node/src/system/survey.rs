//! Collects the node and shard statistics that the placement planner uses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use platbook_engine::error::StoreError;
use platbook_engine::follow::retained_changes;
use platbook_placement::{Measures, NodeMeasures, Presence};
use platbook_protocol::map::ShardMap;
use platbook_protocol::placement::{GetMeasures, NodeReport, ReplicaReport};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ReplicaId, Seq, ShardId};
use platbook_server::blocking::blocking;
use tokio::time::Instant;

use crate::client;
use crate::health::disk_space;
use crate::node::Node;
use crate::shard::Shard;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The window over which a shard's write rate is averaged.
const AVERAGE_OVER: Duration = Duration::from_secs(10 * 60);

const SIMULATED_FREE_BYTES: u64 = 1 << 40;

/// State retained between surveys.
#[derive(Default)]
pub(crate) struct Survey(Mutex<SurveyState>);

#[derive(Default)]
struct SurveyState {
    nodes: BTreeMap<NodeId, NodeReport>,
    /// The term of the system shard in which the last survey was taken.
    term: u64,
    /// For each silent node, the first of the consecutive surveys that it has missed in that term.
    silent_since: BTreeMap<NodeId, Instant>,
    changes: BTreeMap<ShardId, ChangeRate>,
}

/// A moving average of one shard's write rate.
#[derive(Clone, Copy)]
struct ChangeRate {
    began: Instant,
    at: Instant,
    seq: Seq,
    per_s: f64,
}

impl ChangeRate {
    fn new(at: Instant, seq: Seq) -> ChangeRate {
        ChangeRate { began: at, at, seq, per_s: 0.0 }
    }

    /// Adds a sample, weighted by the time since the previous one.
    fn on_look(&mut self, at: Instant, seq: Seq) {
        let passed = at.duration_since(self.at).as_secs_f64();
        if passed <= 0.0 || seq < self.seq {
            return;
        }
        let per_s = (seq.0 - self.seq.0) as f64 / passed;
        let over = at.duration_since(self.began).min(AVERAGE_OVER).as_secs_f64();
        self.per_s += (per_s - self.per_s) * (passed / over).min(1.0);
        (self.at, self.seq) = (at, seq);
    }
}

impl Survey {
    /// Queries all nodes, using the last known report for those that do not respond.
    pub(crate) async fn take(&self, node: &Arc<Node>, map: &ShardMap) -> Measures {
        let asked = map.nodes.iter().map(|other| async move {
            let response = match other.id == node.config().node() {
                true => report(node).await.ok(),
                false => {
                    let (view, ask) = (node.cluster_view(), GetMeasures {});
                    client::call_pooled(view, &other.address, "/rpc/measures", &ask, TIMEOUT)
                        .await
                        .ok()
                }
            };
            (other.id, response)
        });
        let responses = join_all(asked).await;
        let system = node.shards().get(ShardId::SYSTEM);
        let away_max = node.tuning().away_max.unwrap_or(node.config().away_max());
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.on_term(system.map_or(0, |system| system.group().raft_state().term));
        known.on_responses(map, responses, away_max, Instant::now())
    }
}

impl SurveyState {
    /// Only the leader surveys, so a node may have been back for all the time between two terms.
    fn on_term(&mut self, term: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.silent_since.clear();
        }
    }

    fn on_responses(
        &mut self,
        map: &ShardMap,
        responses: Vec<(NodeId, Option<NodeReport>)>,
        away_max: Duration,
        now: Instant,
    ) -> Measures {
        self.silent_since.retain(|id, _| map.node(*id).is_some());
        self.nodes.retain(|id, _| map.node(*id).is_some());
        self.changes.retain(|id, _| map.shard(*id).is_some());
        let mut measures = Measures::default();
        for (id, response) in responses {
            let presence = if let Some(report) = response {
                self.nodes.insert(id, report);
                self.silent_since.remove(&id);
                Presence::Here
            } else if now - *self.silent_since.entry(id).or_insert(now) < away_max {
                Presence::Away
            } else {
                Presence::Gone
            };
            let report = self.nodes.get(&id);
            measures.nodes.insert(
                id,
                NodeMeasures {
                    presence,
                    disk_bytes: report.map_or(0, |report| report.disk_bytes),
                    free_bytes: report.map_or(0, |report| report.free_bytes),
                    cores: report.map_or(1, |report| report.cores),
                    fresh_from: report.map_or(ReplicaId(0), |report| report.fresh_from),
                    is_sound: report.is_some_and(|report| report.is_sound),
                },
            );
        }
        for replica in self.nodes.values().flat_map(|report| &report.replicas) {
            let shard = measures.shards.entry(replica.shard).or_default();
            shard.bytes = shard.bytes.max(replica.bytes);
            shard.oldest.insert(replica.replica, replica.oldest);
            let newest = ChangeRate::new(now, replica.newest);
            let rate = self.changes.entry(replica.shard).or_insert(newest);
            rate.on_look(now, replica.newest);
            shard.changes_per_s = rate.per_s;
        }
        measures
    }
}

/// Reports this node's capacity and usage.
pub(crate) async fn report(node: &Arc<Node>) -> Result<NodeReport, RpcError> {
    let failed = |reason: String| RpcError::Unavailable { shard: ShardId::SYSTEM, reason };
    let disk = node.opened().ok_or_else(|| failed("the cluster is not formed".into()))?;
    let (own, path) = (node.shards().all(), node.data().path().to_path_buf());
    let read = move || {
        let replicas = own.iter().map(replica_report).collect::<Result<Vec<_>, StoreError>>()?;
        Ok::<_, StoreError>((replicas, disk_space(&path)))
    };
    let read = blocking(read).await.map_err(|e| failed(e.to_string()))?;
    let (replicas, space) = read.map_err(|e| failed(e.to_string()))?;
    let free_bytes = match node.is_simulated() {
        true => SIMULATED_FREE_BYTES,
        false => space.map_or(0, |(free, _)| free),
    };
    let used_bytes = disk.store.counters().file_bytes + disk.log.disk_bytes();
    let health = node.health();
    Ok(NodeReport {
        disk_bytes: used_bytes + free_bytes,
        free_bytes,
        cores: node.config().resources().cores,
        fresh_from: disk.identity.fresh_from,
        is_sound: !health.is_read_only()
            && !health.is_draining()
            && !health.is_disk_slow()
            && health.stalls().reported().is_empty()
            && !health.starvation().is_starved()
            && health.damage().is_none(),
        replicas,
    })
}

fn replica_report(shard: &Shard) -> Result<ReplicaReport, StoreError> {
    let retained = retained_changes(shard.store(), shard.group().log())?;
    Ok(ReplicaReport {
        shard: shard.id(),
        replica: shard.group().replica(),
        bytes: shard.store().file_bytes(),
        oldest: retained.oldest,
        newest: retained.newest,
    })
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::{ClusterId, Node as MapNode};

    use super::*;

    #[test]
    fn two_short_absences_in_different_terms_are_not_one_long_absence() {
        let node = MapNode { id: NodeId(1), address: String::new(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), vec![node], 1);
        let mut known = SurveyState::default();
        let start = Instant::now();
        for (term, second, expected) in
            [(2, 0, Presence::Away), (4, 100, Presence::Away), (4, 160, Presence::Gone)]
        {
            known.on_term(term);
            let now = start + Duration::from_secs(second);
            let silent = vec![(NodeId(1), None)];
            let measures = known.on_responses(&map, silent, Duration::from_secs(60), now);
            assert_eq!(measures.nodes[&NodeId(1)].presence, expected, "{second}");
        }
    }

    #[test]
    fn a_node_is_gone_after_a_long_time_without_responding() {
        let node = |id| MapNode { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), vec![node(1), node(2)], 1);
        let report = |newest| NodeReport {
            disk_bytes: 100,
            free_bytes: 50,
            cores: 2,
            fresh_from: ReplicaId(0),
            is_sound: true,
            replicas: vec![ReplicaReport {
                shard: ShardId(1),
                replica: ReplicaId(2),
                bytes: 7,
                oldest: Seq(1),
                newest: Seq(newest),
            }],
        };
        let (mut known, start, max) =
            (SurveyState::default(), Instant::now(), Duration::from_secs(60));
        let mut look = |second: u64, newest: u64| {
            let responses = vec![(NodeId(1), Some(report(newest))), (NodeId(2), None)];
            let now = start + Duration::from_secs(second);
            let measures = known.on_responses(&map, responses, max, now);
            (measures.nodes[&NodeId(2)].presence, measures.shards[&ShardId(1)].changes_per_s)
        };
        assert_eq!(look(0, 100), (Presence::Away, 0.0));
        assert_eq!(look(59, 100 + 59 * 20), (Presence::Away, 20.0));
        assert_eq!(look(60, 100 + 60 * 20).0, Presence::Gone);
        let (_, rate) = look(660, 100 + 60 * 20);
        assert!(rate.abs() < 1e-9, "ten idle minutes count as much as the average: {rate}");
    }
}
