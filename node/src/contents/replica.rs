//! Takes one replica from its first doubt to the order for its replacement.

use std::sync::Arc;

use platbook_protocol::NodeId;
use platbook_protocol::map::Replica;
use tokio::time::Instant;
use tracing::warn;

use super::check::ask_all;
use super::decision::{Decision, decide};
use super::{RETRY_PAUSE, Soundness, state};
use crate::fenced_replicas;
use crate::node::Node;
use crate::shard::Shard;

/// Watches a replica until it stops.
pub(crate) async fn watch(node: Arc<Node>, shard: Shard) {
    shard.stopped().run_until_cancelled(follow_doubts(&node, &shard)).await;
    let replica = shard.group().replica();
    let mut state = state(&node);
    state.verified.remove(&replica);
    state.condemned.remove(&replica);
    state.outvoted.remove(&replica);
    state.unreadable.remove(&replica);
}

async fn follow_doubts(node: &Node, shard: &Shard) {
    let doubt = shard.store().doubt();
    loop {
        doubt.raised().await;
        let since = Instant::now();
        warn!(shard = %shard.id(), fault = doubt.reason(), "replica contradicts its ledger");
        state(node).doubts_total += 1;
        while doubt.reason().is_some() {
            take_step(node, shard, since).await;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

async fn take_step(node: &Node, shard: &Shard, since: Instant) {
    let (id, replica) = (shard.id(), shard.group().replica());
    let is_condemned = state(node).condemned.contains_key(&replica);
    if !is_condemned {
        node.health().contents().want(id);
    }
    let Some(map) = node.cluster_view().map() else { return };
    let Some(placed) = map.shard(id) else { return };
    let mut others = placed.replicas.clone();
    others.retain(|other| other.node != node.config().node());
    let answers = ask_all(node, id, &others, since).await;
    let decision = decide(&answers);
    shard.store().doubt().tolerate(decision == Decision::Tolerate);
    if let Some(heir) = shard.group().best_successor(&heirs(&others, &answers)) {
        // A failed transfer is repeated in the next step.
        let _ = shard.group().hand_over(heir).await;
    }
    if !is_condemned {
        return;
    }
    let step = match decision {
        Decision::Tolerate => "no intact replica is left".into(),
        Decision::Wait(reason) => reason.into(),
        Decision::Replace => match fenced_replicas::order_replacement(node, id, replica).await {
            Ok(()) => "it is being replaced".into(),
            Err(reason) => format!("it cannot be replaced yet: {reason}"),
        },
    };
    state(node).condemned.insert(replica, step);
}

/// Returns the nodes whose replicas may lead. Waiting for their checks would stop the shard.
fn heirs(others: &[Replica], answers: &[Option<Soundness>]) -> Vec<NodeId> {
    let may_lead = |answer| matches!(answer, Some(Soundness::Sound | Soundness::Checking));
    let fit = others.iter().zip(answers).filter(|(_, answer)| may_lead(**answer));
    fit.map(|(other, _)| other.node).collect()
}
