//! The placement planner, which runs on the leader of the system shard and also handles
//! administrative commands. It updates the map; the shard leaders carry out the changes.

use std::sync::Arc;
use std::time::Duration;

use platbook_placement::{
    Change, Measures, OrderError, PlannedChange, Presence, SplitError, blocked_repairs, carry_out,
    due, forecast,
};
use platbook_protocol::map::{Replica, Shard as MapShard, ShardMap};
use platbook_protocol::placement::{GetPlan, Order, Plan, PlannedStep, StepKind};
use platbook_protocol::rpc::{PutMap, RpcError};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tracing::{debug, info};

use super::{map_changes, splits};
use crate::node::Node;

/// The shorter planning interval used while replicas are moving, because further moves wait for
/// them.
const NEXT_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive rounds for which an imbalance must persist before it is corrected.
const UNEVEN_LOOKS: u32 = 3;
/// Maximum number of steps listed in a plan.
const PLAN_STEPS_MAX: u32 = 1_000;

/// Runs until shutdown, planning whenever this node leads the system shard.
pub(crate) async fn run(node: Arc<Node>) {
    let interval = node.tuning().planner_interval;
    let (mut uneven_looks, mut pause) = (0, interval);
    loop {
        let ordered = tokio::time::timeout(pause, node.orders().notified());
        if node.shutdown().run_until_cancelled(ordered).await.is_none() {
            return;
        }
        pause = interval;
        let Some(map) = planned_here(&node) else {
            node.catch_up().blocked.set_placements(Vec::new());
            uneven_looks = 0;
            continue;
        };
        let measures = node.survey().take(&node, &map).await;
        node.catch_up().blocked.set_placements(blocked_repairs(&map, &measures));
        let changes = due(&map, &measures);
        let transitions = &map.transitions;
        if !transitions.coming.is_empty() || !transitions.leaving.is_empty() {
            pause = NEXT_INTERVAL;
        }
        uneven_looks = match changes.is_empty() {
            true => 0,
            false => uneven_looks + 1,
        };
        let can_wait = changes.iter().all(PlannedChange::can_wait);
        if changes.is_empty() || (can_wait && uneven_looks < UNEVEN_LOOKS) {
            continue;
        }
        match order(&node, &map, &changes).await {
            Ok(()) => pause = NEXT_INTERVAL,
            Err(error) => debug!(%error, "failed to change placement"),
        }
    }
}

/// Returns the map if this node is responsible for planning.
fn planned_here(node: &Node) -> Option<Arc<ShardMap>> {
    let system = node.shards().get(ShardId::SYSTEM)?;
    let map = node.cluster_view().map()?;
    system.group().is_leader().then_some(map)
}

async fn order(node: &Node, map: &ShardMap, changes: &[PlannedChange]) -> Result<(), RpcError> {
    for planned in changes {
        if let Change::Split { shard } = planned.change {
            splits::prepare(node, map, shard).await?;
        }
    }
    let mut next = map.clone();
    for planned in changes {
        planned.change.apply(&mut next);
    }
    next.epoch += 1;
    let put = map_changes::put(node, &PutMap { expected_epoch: map.epoch, map: next }).await?;
    for PlannedChange { change, reason } in changes.iter().filter(|_| put.accepted) {
        info!(shard = %change.shard(), ?change, %reason, "changing placement");
    }
    Ok(())
}

fn refused(reason: impl Into<String>) -> RpcError {
    RpcError::BadRequest { reason: reason.into() }
}

/// Converts a rejected command to an RPC error. Conflicts with a running change are retryable.
fn not_ordered(error: &OrderError, map: &ShardMap, measures: &Measures) -> RpcError {
    match error {
        OrderError::NoPlace { node, shard } | OrderError::Zones { node, shard, .. } => {
            let is_here =
                |id| measures.nodes.get(&id).is_some_and(|n| n.presence == Presence::Here);
            let others = map.nodes.iter().filter(|n| n.id != *node && !map.is_drained(n.id));
            let away = others.filter(|other| !is_here(other.id));
            let away: Vec<_> = away.map(|n| format!("{} ({})", n.id, n.address)).collect();
            if away.is_empty() {
                return refused(error.to_string());
            }
            refused(format!(
                "cannot move shard {shard} off node {node}, and nodes {} are unreachable: start \
                 them or check their addresses, or add another node",
                away.join(", ")
            ))
        }
        OrderError::Split(SplitError::UnderWay(shard) | SplitError::Moving(shard)) => {
            RpcError::Unavailable { shard: *shard, reason: error.to_string() }
        }
        error => refused(error.to_string()),
    }
}

/// Fails unless this node leads the system shard.
fn check(node: &Node) -> Result<Arc<ShardMap>, RpcError> {
    let id = ShardId::SYSTEM;
    let leader = node.shards().get(id).map(|system| system.group().raft_state().leader);
    let not_leader =
        || RpcError::NotLeader { shard: id, leader: leader.flatten().map(|(_, node)| node) };
    planned_here(node).ok_or_else(not_leader)
}

/// Executes an administrative command and returns the epoch of the resulting map.
pub(crate) async fn on_order(node: &Arc<Node>, order: Order) -> Result<u64, RpcError> {
    check(node)?;
    let map = map_changes::newest(node).await?;
    let measures = node.survey().take(node, &map).await;
    if let Order::Split { shard, .. } = order
        && carry_out(&map, &measures, &order).is_ok_and(|next| next != *map)
    {
        splits::prepare(node, &map, shard).await?;
    }
    let changed = map_changes::change(node, |map| {
        let next = carry_out(map, &measures, &order)
            .map_err(|error| not_ordered(&error, map, &measures))?;
        let epoch = next.epoch;
        Ok((next, epoch))
    });
    let epoch = changed.await?;
    info!(?order, epoch, "administrative command applied");
    node.orders().notify_one();
    Ok(epoch)
}

/// Returns the changes in progress and a forecast of the next ones.
pub(crate) async fn plan(node: &Arc<Node>, request: GetPlan) -> Result<Plan, RpcError> {
    let map = check(node)?;
    let measures = node.survey().take(node, &map).await;
    let steps_max = request.steps_max.min(PLAN_STEPS_MAX) as usize;
    let (changes, _) = forecast(&map, &measures, steps_max);
    // Apply each step to a copy, because a later step may move a replica that an earlier one
    // created.
    let mut future = ShardMap::clone(&map);
    let mut next = Vec::with_capacity(changes.len());
    for planned in &changes {
        next.push(step_of(&future, planned));
        planned.change.apply(&mut future);
    }
    Ok(Plan { running: map.shards.iter().flat_map(|shard| running(&map, shard)).collect(), next })
}

fn node_of(shard: &MapShard, id: ReplicaId) -> Option<NodeId> {
    shard.replicas.iter().find(|replica| replica.id == id).map(|replica| replica.node)
}

fn step_of(map: &ShardMap, planned: &PlannedChange) -> PlannedStep {
    let id = planned.change.shard();
    let shard = map.shard(id);
    let node = |id: ReplicaId| shard.and_then(|shard| node_of(shard, id));
    let (from, to, kind) = match planned.change {
        Change::Split { .. } => (None, None, StepKind::Split),
        Change::Move { from, to, .. } => (from.and_then(node), to, StepKind::Replica),
        Change::Prefer { replica, .. } => {
            let first = shard.and_then(|shard| shard.replicas.first());
            (first.map(|first| first.node), node(replica), StepKind::Leadership)
        }
    };
    PlannedStep { shard: id, from, to, kind, reason: planned.reason.to_string() }
}

/// Returns a shard's changes in progress, pairing incoming replicas with those they replace.
fn running(map: &ShardMap, shard: &MapShard) -> Vec<PlannedStep> {
    let nodes = |wanted: fn(&ShardMap, &Replica) -> bool| {
        let found = shard.replicas.iter().filter(|replica| wanted(map, replica));
        found.map(|replica| replica.node).collect::<Vec<NodeId>>()
    };
    let leaving = nodes(|map, replica| map.transitions.leaving.contains(&replica.id));
    let coming = nodes(|map, replica| {
        let transitions = &map.transitions;
        transitions.coming.contains(&replica.id) && !transitions.leaving.contains(&replica.id)
    });
    let step = |at: usize| PlannedStep {
        shard: shard.id,
        from: leaving.get(at).copied(),
        to: coming.get(at).copied(),
        kind: StepKind::Replica,
        reason: String::new(),
    };
    let moves = (0..leaving.len().max(coming.len())).map(step);
    let origin = map.transitions.origins.get(&shard.id).filter(|origin| origin.seq.is_none());
    let split = origin.map(|origin| PlannedStep {
        shard: origin.parent,
        from: None,
        to: None,
        kind: StepKind::Split,
        reason: format!("half of its slots go to shard {}", shard.id),
    });
    moves.chain(split).collect()
}
