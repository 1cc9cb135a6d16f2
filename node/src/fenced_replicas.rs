//! Takes a replica whose state cannot be trusted out of service, and has it rebuilt.
//!
//! A fenced replica neither votes nor serves. Its node orders an in-place replacement in the map,
//! and the shard's leader carries it out like any other move. The old replica's data is deleted
//! only once it has left the Raft group, which the remaining voters must commit without it. If a
//! majority is fenced, nothing is therefore deleted. A copy is kept until the replacement is
//! verified. A replica whose log can be trusted keeps voting instead: see [`contents`].
//!
//! A fence is not stored, because the order in the map is. A node that restarts before it has
//! placed the order finds the fault again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::map::ShardMap;
use platbook_protocol::planted::repair::RepairBug;
use platbook_protocol::{ReplicaId, ShardId};
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::contents;
use crate::node::Node;
use crate::shard::Shard;
use crate::system::{map_changes, replace};

/// Interval between attempts to order a replacement.
const ORDER_PAUSE: Duration = Duration::from_secs(1);

/// How a leader's request contradicts a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Contradiction {
    /// The leader lacks an entry that the replica has applied.
    Entry,
    /// The replica has followed another leader in the same term.
    Leader,
}

/// The replicas that this process has fenced, with the reasons. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct FencedReplicas {
    reasons: Arc<watch::Sender<BTreeMap<ReplicaId, String>>>,
    /// The replicas that have refused a leader's request.
    contradicted: Arc<Mutex<BTreeMap<ReplicaId, Contradiction>>>,
}

impl FencedReplicas {
    /// Fences a local replica and has it replaced. The replica stops shortly afterwards, so the
    /// caller must itself refuse the operation that revealed the fault. The first reason is kept.
    pub(crate) fn fence(&self, replica: ReplicaId, reason: String) {
        self.reasons.send_modify(|fenced| {
            fenced.entry(replica).or_insert(reason);
        });
    }

    /// Returns the reason for which `replica` was fenced, if it was.
    pub(crate) fn reason(&self, replica: ReplicaId) -> Option<String> {
        self.reasons.borrow().get(&replica).cloned()
    }

    /// Records that a leader contradicts `replica`. Returns `false` if that is already known.
    pub(crate) fn note_contradiction(&self, replica: ReplicaId, kind: Contradiction) -> bool {
        self.contradicted().insert(replica, kind).is_none()
    }

    /// Returns how `replica` has been contradicted since the last call.
    pub(crate) fn take_contradiction(&self, replica: ReplicaId) -> Option<Contradiction> {
        self.contradicted().remove(&replica)
    }

    fn contradicted(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Contradiction>> {
        self.contradicted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn fenced(&self, replica: ReplicaId) {
        // `self` keeps the channel open, so waiting cannot fail.
        let _ = self.reasons.subscribe().wait_for(|fenced| fenced.contains_key(&replica)).await;
    }
}

/// Waits until a replica fails or is fenced, and takes it out of service.
pub(crate) async fn watch(node: Arc<Node>, shard: Shard) {
    let fences = node.health().fenced_replicas();
    let id = shard.id();
    let replica = shard.group().replica();
    let fault = tokio::select! {
        biased;
        () = fences.fenced(replica) => None,
        fault = shard.group().fault() => fault,
    };
    let reason = fences.reason(replica);
    let Some(fault) = reason.clone().or(fault) else { return };
    error!(shard = %id, %replica, %fault, "replica is fenced: it has to be replaced");
    // Peers then see the replica as absent instead of receiving the error on every heartbeat.
    node.raft_groups().remove_replica(id, replica);
    // A failure of Raft itself may be one of the disk, to which a rebuild would write again.
    if reason.is_some() {
        shard.stop().await;
        drop(shard);
        let mut has_warned = false;
        while let Err(error) = order_replacement(&node, id, replica).await {
            if !std::mem::replace(&mut has_warned, true) {
                warn!(shard = %id, %replica, %error, "cannot replace the fenced replica yet");
            }
            tokio::time::sleep(ORDER_PAUSE).await;
        }
    }
}

/// Keeps a copy of a local replica, and records its replacement in the map unless it is leaving
/// already. Fails while the shard is being moved or split.
pub(crate) async fn order_replacement(
    node: &Node,
    shard: ShardId,
    replica: ReplicaId,
) -> Result<(), String> {
    let own = node.config().node();
    let order = |map: &ShardMap| {
        if map.node_of(shard, replica).is_none() || map.transitions.leaving.contains(&replica) {
            return Ok((map.clone(), replica));
        }
        replace::in_place(map, shard, replica, own)
    };
    let map = node.cluster_view().map().ok_or("there is no shard map")?;
    // A copy takes more space the longer it is kept, so it is made only once the order is possible.
    let (next, _) = order(&map).map_err(|error| error.to_string())?;
    if next == *map {
        return Ok(());
    }
    if !RepairBug::FalseMajority.is_planted_for_test() {
        contents::keep_copy(node, shard, replica).await?;
    }
    map_changes::change(node, order).await.map_err(|error| error.to_string())?;
    info!(%shard, %replica, "rebuilding the fenced replica");
    Ok(())
}
