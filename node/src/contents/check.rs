//! Checks the node's replicas one at a time, and lets other nodes ask for that.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::join_all;
use platbook_engine::store::Check;
use platbook_protocol::map::Replica;
use platbook_protocol::{ReplicaId, ShardId};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{Soundness, aftermath, check_all, on_outvoted, state};
use crate::client;
use crate::node::Node;
use crate::shard::Shard;

const STEP_BYTES: u64 = 8 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// `POST /rpc/check-contents`: returns at once with an `Option<Soundness>`, which is `None` if the
/// replica is not running or cannot be read. Starts a check unless there is a recent enough one.
#[derive(Debug, Encode, Decode)]
pub(crate) struct CheckContents {
    shard: ShardId,
    replica: ReplicaId,
    /// How long ago the check may have begun. Unlike a time, this needs no common clock.
    age_ms_max: u64,
    /// Whether a majority differs from the replica.
    is_outvoted: bool,
}

/// Asks whether a replica has passed a check that began after `since`. `None` means unknown.
pub(crate) async fn ask(
    node: &Node,
    shard: ShardId,
    replica: &Replica,
    since: Instant,
) -> Option<Soundness> {
    ask_outvoted(node, shard, replica, since, false).await
}

/// Like [`ask`], and tells the replica whether a majority differs from it.
pub(crate) async fn ask_outvoted(
    node: &Node,
    shard: ShardId,
    replica: &Replica,
    since: Instant,
    is_outvoted: bool,
) -> Option<Soundness> {
    let age_ms_max = since.elapsed().as_millis() as u64;
    let request = CheckContents { shard, replica: replica.id, age_ms_max, is_outvoted };
    let view = node.cluster_view();
    let address = view.address(replica.node)?;
    client::call_pooled(view, &address, "/rpc/check-contents", &request, CALL_TIMEOUT).await.ok()?
}

pub(super) async fn ask_all(
    node: &Node,
    shard: ShardId,
    replicas: &[Replica],
    since: Instant,
) -> Vec<Option<Soundness>> {
    join_all(replicas.iter().map(|replica| ask(node, shard, replica, since))).await
}

/// Handles a [`CheckContents`] request.
pub(crate) fn answer(node: &Node, request: &CheckContents) -> Option<Soundness> {
    let replica = request.replica;
    let shard = node.shards().get(request.shard).filter(|shard| {
        shard.group().replica() == replica && shard.group().raft_state().fault.is_none()
    })?;
    if request.is_outvoted {
        on_outvoted(node, replica);
    }
    let age = state(node).verified.get(&replica).map(Instant::elapsed);
    let is_condemned = state(node).condemned.contains_key(&replica);
    if is_condemned {
        Some(Soundness::Condemned)
    } else if shard.store().doubt().reason().is_some() {
        Some(Soundness::Doubted)
    } else if shard.store().applied().position.is_none() {
        Some(Soundness::Empty)
    } else if age.is_some_and(|age| age <= Duration::from_millis(request.age_ms_max)) {
        Some(Soundness::Sound)
    } else if state(node).unreadable.contains(&replica) {
        None
    } else {
        node.health().contents().want(request.shard);
        Some(Soundness::Checking)
    }
}

/// Runs checks until the task is cancelled.
pub(super) async fn run(node: Arc<Node>) {
    let mut last = ShardId::SYSTEM;
    loop {
        let next = {
            let state = state(&node);
            // Shards take turns, so that one that is asked for repeatedly cannot starve the rest.
            let later = state.wanted.iter().find(|id| **id > last);
            later.or(state.wanted.first()).or(state.unchecked.first()).copied()
        };
        let Some(id) = next else {
            node.health().contents().has_work.notified().await;
            continue;
        };
        if let Some(shard) = node.shards().get(id) {
            judge(&node, &shard).await;
        }
        last = id;
        let mut state = state(&node);
        state.wanted.remove(&id);
        state.unchecked.remove(&id);
    }
}

async fn judge(node: &Node, shard: &Shard) {
    let (id, replica) = (shard.id(), shard.group().replica());
    let doubt = shard.store().doubt();
    let is_open = |state: &super::State| {
        !state.condemned.contains_key(&replica) && !state.unreadable.contains(&replica)
    };
    while is_open(&state(node)) {
        let (begun, findings) = (Instant::now(), doubt.findings());
        let was_doubted = doubt.reason().is_some();
        let Some(is_intact) = read(node, shard).await else { return };
        if is_intact {
            info!(shard = %id, %replica, was_doubted, "replica agrees with its ledger");
            doubt.clear(findings);
            state(node).verified.insert(replica, begun);
            return;
        }
        // A fault in memory or in one read is not repeated, so it takes two findings to condemn.
        if was_doubted {
            let fault = doubt.reason();
            error!(shard = %id, %replica, fault, "replica is fenced: its contents are damaged");
            state(node).condemned.insert(replica, "its repair is starting".into());
            state(node).condemned_total += 1;
            check_all(node);
            aftermath::on_condemned(node, id, replica).await;
        }
    }
}

/// Returns whether the replica agrees with its ledger, or `None` if that is unknown.
async fn read(node: &Node, shard: &Shard) -> Option<bool> {
    let mut check = Check::new(shard.store().clone());
    loop {
        let began = Instant::now();
        let step;
        // Shutdown waits for this, since it keeps the database open.
        (step, check) = node.write(move || (check.step(STEP_BYTES), check)).await.ok()?;
        match step {
            // The state of a stopped replica may have been deleted in the meantime.
            _ if shard.stopped().is_cancelled() => return None,
            // Half of the time is left to the replicas that are serving.
            Ok(Some(_)) => tokio::time::sleep(began.elapsed()).await,
            Ok(None) => return Some(true),
            Err(error) if error.is_contradiction() => return Some(false),
            Err(error) => {
                warn!(shard = %shard.id(), %error, "cannot check the replica");
                shard.group().on_read_error(&error);
                if error.is_damage() {
                    state(node).unreadable.insert(shard.group().replica());
                }
                return None;
            }
        }
    }
}
