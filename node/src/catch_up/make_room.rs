//! Gives up an outdated copy whose replacement does not fit beside it.
//!
//! 1. The other replicas must be a current majority, and each recounts its contents.
//! 2. The node orders its replica's replacement in the map. As in any move, the data is deleted
//!    only once the others have committed its removal, so no vote or acknowledgement is forgotten.
//! 3. The new, empty replica compacts the deleted range, which frees the space.
//!
//! Each step follows from a refused snapshot and the stored state, so a restart loses nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::map::{Replica, Shard, ShardMap};
use platbook_protocol::replication::{NodeProgress, ReplicaState, Voting, assess_replicas};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::info;

use super::report;
use crate::contents::{self, Soundness};
use crate::node::Node;
use crate::raft::RaftGroup;
use crate::space;
use crate::system::{map_changes, replace};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A busy witness may miss this many polls in a row without wasting what it has read.
const MISSES_MAX: u32 = 5;
/// The time allowed for the other replicas to read their contents.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// The time allowed for reads that began before a copy was deleted.
const READERS_TIMEOUT: Duration = Duration::from_secs(5);
/// RocksDB allocates a compaction's output file in advance, a tenth larger than its input or a
/// full table, however little it then writes.
const PREALLOCATED_BYTES_MAX: u64 = 71 << 20;

/// The node's attempts to make room.
pub(super) struct Attempts {
    /// One runs at a time, because the space that it frees may be enough for the others.
    turn: Arc<Semaphore>,
    /// Why the last attempt failed, for each replica that still waits for room.
    failures: Mutex<BTreeMap<ReplicaId, String>>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts { turn: Arc::new(Semaphore::new(1)), failures: Mutex::default() }
    }
}

impl Attempts {
    fn failures(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, String>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn failure(&self, group: &RaftGroup) -> Option<String> {
        self.failures().get(&group.replica()).cloned()
    }

    pub(super) fn forget(&self, group: &RaftGroup) {
        self.failures().remove(&group.replica());
    }
}

/// Returns the space that the replica's tables take, or 0 if no compaction could free it.
pub(super) fn reclaimable_bytes(node: &Node, group: &RaftGroup) -> u64 {
    let own = group.store().slots().map_or(0, |_| group.store().file_bytes());
    // On a full disk, assume that all other data shares these tables and is written again.
    let all = node.disk().store.counters().file_bytes;
    let output = all.saturating_sub(own) + (all + all / 10).min(PREALLOCATED_BYTES_MAX);
    let fits = !node.health().space().are_compactions_paused()
        || space::measure(node).is_none_or(|disk| output + disk.reserve <= disk.free);
    if fits { own } else { 0 }
}

/// Takes the next step in the background, unless an attempt is running.
pub(super) fn start(node: &Arc<Node>, group: &RaftGroup) {
    let Ok(turn) = node.catch_up().attempts.turn.clone().try_acquire_owned() else { return };
    let own = node.clone();
    let group = group.clone();
    node.spawn(async move {
        let began = Instant::now();
        let result = match group.store().applied().position {
            Some(_) => give_up_copy(&own, &group).await,
            None => compact(&own, &group).await,
        };
        match result {
            Ok(()) => own.catch_up().attempts.forget(&group),
            Err(cause) => {
                own.catch_up().attempts.failures().insert(group.replica(), cause);
                // An attempt can read whole shards, so failures must not follow each other closely.
                tokio::time::sleep(began.elapsed() * 4).await;
            }
        }
        drop(turn);
    });
}

/// Frees the space of the deleted copy that preceded an empty replica.
async fn compact(node: &Node, group: &RaftGroup) -> Result<(), String> {
    let Some(slots) = group.store().slots() else { return Ok(()) };
    let store = node.disk().store.clone();
    // For a reader that still sees the copy, the compaction would write all of it again.
    let deleted_by = node.clocks().cluster().local().wall();
    let deadline = Instant::now() + READERS_TIMEOUT;
    while store.oldest_snapshot().is_some_and(|taken| taken <= deleted_by) {
        if Instant::now() >= deadline {
            return Err("an export or another long read may still use it".into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let before = group.store().file_bytes();
    node.write(move || store.compact_slots(slots)).await.map_err(|lost| lost.to_string())?;
    let freed_bytes = before.saturating_sub(group.store().file_bytes());
    info!(shard = %group.shard(), freed_bytes, "compacted the range of a deleted copy");
    if freed_bytes == 0 { Err("a compaction did not remove it".into()) } else { Ok(()) }
}

async fn give_up_copy(node: &Node, group: &RaftGroup) -> Result<(), String> {
    let map = node.cluster_view().map().ok_or("the shard map is unknown")?;
    let shard = group.shard();
    let replica = group.replica();
    if map.node_of(shard, replica).is_none() || map.transitions.leaving.contains(&replica) {
        return Ok(());
    }
    let witnesses = find_witnesses(node, &map, group).await?;
    let verified = tokio::time::timeout(VERIFY_TIMEOUT, verify(node, &witnesses)).await;
    verified.map_err(|_| "the other replicas did not finish verifying their contents")??;
    // That may have taken minutes, in which space was freed or a witness failed.
    if !node.catch_up().blocked.has(shard, super::Obstacle::SnapshotSpace) {
        return Ok(());
    }
    if find_witnesses(node, &map, group).await? != witnesses {
        return Err("the other replicas changed while they were verified".into());
    }
    let own = node.config().node();
    let order = map_changes::change(node, |newest| {
        if witnesses.iter().any(|(id, _)| newest.shard(*id) != map.shard(*id)) {
            return Err(RpcError::Unavailable { shard, reason: "its replicas changed".into() });
        }
        replace::in_place(newest, shard, replica, own)
    });
    order.await.map_err(|error| format!("its replacement cannot be ordered: {error}"))?;
    info!(%shard, %replica, "giving up an outdated copy to make room for a snapshot");
    Ok(())
}

/// Returns a current majority of every shard of which the replica has data. A replica that has
/// missed a split still has the child's.
async fn find_witnesses(
    node: &Node,
    map: &ShardMap,
    group: &RaftGroup,
) -> Result<Vec<(ShardId, Replica)>, String> {
    let reports = report::collect(node, map).await.by_node;
    let held = group.store().slots();
    let is_held = |shard: &&Shard| {
        shard.id == group.shard()
            || held.zip(shard.slots).is_some_and(|(held, slots)| held.contains(slots.first))
    };
    let mut witnesses = Vec::new();
    for shard in map.shards.iter().filter(is_held) {
        let majority = current_majority(map, shard, &reports, node.config().node());
        let lacks = || format!("shard {} has no current majority without it", shard.id);
        witnesses.extend(majority.ok_or_else(lacks)?.into_iter().map(|one| (shard.id, one)));
    }
    Ok(witnesses)
}

/// Returns the current voters on other nodes than `own`, if they are a majority of the shard.
fn current_majority(
    map: &ShardMap,
    shard: &Shard,
    reports: &BTreeMap<NodeId, NodeProgress>,
    own: NodeId,
) -> Option<Vec<Replica>> {
    let current: Vec<Replica> = assess_replicas(map, reports)
        .into_iter()
        .filter(|one| one.shard == shard.id && one.progress.state == ReplicaState::Current)
        .filter(|one| one.progress.voting == Voting::Yes)
        .map(|one| one.replica)
        // A leader's word for a silent node is not enough.
        .filter(|replica| replica.node != own && reports.contains_key(&replica.node))
        .collect();
    (2 * current.len() > shard.replicas.len()).then_some(current)
}

/// Has each witness read its contents and compare them with its replicated totals.
async fn verify(node: &Node, witnesses: &[(ShardId, Replica)]) -> Result<(), String> {
    let since = Instant::now();
    let checks = witnesses.iter().map(|(shard, replica)| async move {
        let mut misses = 0;
        loop {
            match contents::ask(node, *shard, replica, since).await {
                Some(Soundness::Sound) => return Ok(()),
                Some(Soundness::Checking) => misses = 0,
                None if misses < MISSES_MAX => misses += 1,
                Some(_) | None => {
                    return Err(format!("node {} cannot verify shard {shard}", replica.node));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    futures_util::future::try_join_all(checks).await.map(drop)
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::replication::ReplicaProgress;

    use super::*;

    #[test]
    fn both_other_replicas_must_say_that_they_vote_and_are_current() {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        let shard = &map.shards[1];
        let [leader, other, own] = shard.replicas[..] else { panic!("{shard:?}") };
        let view =
            |state, voting| ReplicaProgress { state, voting, lag_entries: None, lag_ms: None };
        let current = view(ReplicaState::Current, Voting::Yes);
        for (said, expected) in [
            (Some(current), Some(vec![leader, other])),
            (Some(view(ReplicaState::Behind, Voting::Yes)), None),
            (Some(view(ReplicaState::Current, Voting::Partly)), None),
            (None, None),
        ] {
            let mut reports: BTreeMap<NodeId, NodeProgress> = BTreeMap::new();
            let views = [(leader, current), (own, current)].into_iter();
            for (replica, view) in views.chain(said.map(|view| (other, view))) {
                reports.entry(replica.node).or_default().own.insert(replica.id, view);
            }
            reports.entry(leader.node).or_default().followers.insert(other.id, current);
            assert_eq!(current_majority(&map, shard, &reports, own.node), expected, "{said:?}");
        }
    }
}
