//! Detects replicas that cannot apply their entries, and moves leadership away from them.
//!
//! If the writes of table files hang while the log works, a leader still commits entries and sends
//! heartbeats, but answers nobody. This module samples the applied indexes, so applying costs
//! nothing more. A node with a stalled replica accepts no leadership until that one is current.
//!
//! Handing over needs more evidence: a follower must have applied the same entries much sooner.
//! [`super::wait`] decides that. If all replicas are slow, leadership therefore stays put.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use platbook_protocol::map::ShardMap;
use platbook_protocol::planted::serving::ServingBug;
use platbook_protocol::replication::ReplicaState;
use platbook_protocol::rpc::{GetStatus, NodeStatus};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tokio::time::Instant;
use tracing::{info, warn};

use super::hold::Hold;
use super::starvation::Lateness;
use super::wait::{Backlog, STALLED_FROM, Wait};
use crate::node::Node;
use crate::raft::RaftGroup;
use crate::{client, replicas};

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The most that the time between two looks counts. If the whole process was paused, its replicas
/// have not had their chance.
const PASSED_MAX: Duration = Duration::from_millis(750);
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
struct State {
    /// The replicas that have stalled, and are not current yet.
    stalled: BTreeSet<ReplicaId>,
    /// The shards that the cluster's status names.
    reported: Vec<ShardId>,
    /// Whether the node has handed over because of the present stall.
    has_handed_over: bool,
    hold: Hold,
    handovers: u64,
}

/// The stalled replicas of a node.
#[derive(Default)]
pub(crate) struct Stalls {
    /// Spares requests the lock while nothing has stalled.
    is_any: AtomicBool,
    state: Mutex<State>,
}

impl Stalls {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Relaxed)
    }

    pub(crate) fn has(&self, replica: ReplicaId) -> bool {
        self.is_any() && self.state().stalled.contains(&replica)
    }

    /// Returns whether the node has handed over so recently that it should not be preferred again.
    pub(crate) fn is_held(&self) -> bool {
        self.state().hold.lasts(Instant::now())
    }

    /// Returns the shards whose replicas have been stuck for longer than a current one may lag.
    pub(crate) fn reported(&self) -> Vec<ShardId> {
        self.state().reported.clone()
    }

    pub(crate) fn put_metrics(&self, put: &mut impl FnMut(&str, &str, f64)) {
        let state = self.state();
        put(
            "platbook_node_replicas_stalled",
            "Replicas that have stopped applying committed entries, and are not current yet.",
            state.stalled.len() as f64,
        );
        put(
            "platbook_node_stall_handovers_total",
            "Times that the node gave up its leaderships because it could not apply entries.",
            state.handovers as f64,
        );
    }

    fn publish(&self, waits: &[(RaftGroup, Wait)], lag_max: Duration) {
        let mut state = self.state();
        let stalled = waits.iter().filter(|(_, wait)| wait.has_stalled());
        let least = if state.has_handed_over { STALLED_FROM } else { lag_max };
        let reported = stalled.clone().filter(|(_, wait)| wait.lasted() >= least);
        state.reported = reported.map(|(group, _)| group.shard()).collect();
        state.stalled = stalled.map(|(group, _)| group.replica()).collect();
        let is_any = !state.stalled.is_empty();
        state.has_handed_over &= is_any;
        if state.has_handed_over {
            state.hold.extend(Instant::now());
        }
        match (self.is_any.swap(is_any, Ordering::Relaxed), is_any) {
            (false, true) => warn!(replicas = ?state.stalled, "entries are not being applied"),
            (true, false) => info!("the stalled replicas are current again"),
            (true, true) | (false, false) => {}
        }
    }

    fn on_handover(&self, shards: Vec<ShardId>) {
        let mut state = self.state();
        // The status must not wait for the next look to say why leadership has moved.
        state.reported = shards;
        if !std::mem::replace(&mut state.has_handed_over, true) {
            warn!("followers apply the entries that this node cannot: transferring leadership");
            state.hold.begin(Instant::now());
            state.handovers += 1;
        }
    }
}

/// Watches the node's replicas until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    let lag_max = node.tuning().lag_max.max(Duration::from_millis(node.config().election_ms) * 2);
    let mut before: BTreeMap<ReplicaId, Wait> = BTreeMap::new();
    let mut looked_at = Instant::now();
    while !ServingBug::StalledLeader.is_planted_for_test() {
        tokio::time::sleep_until(node.clocks().ticks().next(LOOK_INTERVAL)).await;
        let now = Instant::now();
        let passed = (now - std::mem::replace(&mut looked_at, now)).min(PASSED_MAX);
        let mut waits = Vec::new();
        node.raft_groups().for_each(|group| {
            let wait = look(group, before.remove(&group.replica()), passed);
            waits.extend(wait.map(|wait| (group.clone(), wait)));
        });
        node.health().stalls().publish(&waits, lag_max);
        if node.health().stalls().is_any() {
            node.health().on_hindered();
        }
        if let Some(map) = node.cluster_view().map() {
            compare(&node, &map, &mut waits).await;
            hand_over(&node, &map, &waits).await;
        }
        before = waits.into_iter().map(|(group, wait)| (group.replica(), wait)).collect();
    }
}

/// Returns the replica's wait, or `None` if it has nothing to apply.
fn look(group: &RaftGroup, before: Option<Wait>, passed: Duration) -> Option<Wait> {
    let (applied, committed) = group.unapplied()?;
    let state = || group.progress().state;
    let is_current = || state() == ReplicaState::Current;
    let wait = Wait::after(before, Backlog { applied, committed }, passed, is_current);
    // Installing a snapshot takes its time, and a stopped replica is reported as such.
    let is_excused = || matches!(state(), ReplicaState::Snapshot | ReplicaState::Stopped);
    (!wait.needs_comparison() || !is_excused()).then_some(wait)
}

/// Asks the followers of the leaders that are waiting. Every release answers this call.
async fn compare(node: &Node, map: &ShardMap, waits: &mut [(RaftGroup, Wait)]) {
    let is_due = |(group, wait): &(RaftGroup, Wait)| wait.needs_comparison() && group.keeps_lead();
    let placed = waits.iter().filter(|one| is_due(one)).filter_map(|one| map.shard(one.0.shard()));
    let mut peers: BTreeSet<NodeId> =
        placed.flat_map(|shard| &shard.replicas).map(|replica| replica.node).collect();
    peers.remove(&node.config().node());
    let (view, request) = (node.cluster_view(), &GetStatus { with_hashes: false });
    let asked = peers.into_iter().map(|id| async move {
        let address = view.address(id)?;
        client::call_pooled(view, &address, "/rpc/status", request, CALL_TIMEOUT).await.ok()
    });
    let statuses: Vec<NodeStatus> = join_all(asked).await.into_iter().flatten().collect();
    for (group, wait) in waits {
        let followers = statuses.iter().filter_map(|status| {
            let replica = status.replicas.iter().find(|one| one.shard == group.shard())?;
            (replica.role == "follower").then_some((status.node, replica.applied))
        });
        wait.compare(followers);
    }
}

/// Returns the other nodes that would accept leadership, and have not stalled lately. One that has
/// must still be available to a leader that stops, or whose log hangs.
pub(super) async fn steady_nodes(node: &Node, map: &ShardMap) -> Vec<NodeId> {
    let view = node.cluster_view();
    let asked = replicas::willing_nodes(node, map).await.into_iter().map(|id| async move {
        let address = view.address(id)?;
        let asked = client::call(view, &address, "/rpc/lateness", &(), CALL_TIMEOUT).await;
        // The first releases do not know this call.
        asked.ok().is_none_or(|peer: Lateness| peer.may_lead).then_some(id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Transfers the leadership of the shards that have stalled. The other shards go with them, because
/// they share the tables, and would stall at their next write.
async fn hand_over(node: &Node, map: &ShardMap, waits: &[(RaftGroup, Wait)]) {
    let due = waits.iter().filter(|(group, wait)| wait.should_hand_over() && group.keeps_lead());
    // The filter no longer holds once a shard has been handed over.
    let due = Vec::from_iter(due);
    if due.is_empty() {
        return;
    }
    let willing = steady_nodes(node, map).await;
    let mut is_any = false;
    for (group, wait) in &due {
        if let Some(heir) = group.best_successor(&wait.heirs(&willing)) {
            is_any |= group.hand_over(heir).await.is_ok();
        }
    }
    if !is_any {
        return;
    }
    node.health().stalls().on_handover(due.iter().map(|(group, _)| group.shard()).collect());
    for shard in node.shards().all().iter().filter(|shard| shard.group().keeps_lead()) {
        if let Some(heir) = shard.group().best_successor(&willing) {
            // If this fails and the shard stalls too, it gets its own turn.
            let _ = shard.group().hand_over(heir).await;
        }
    }
}
