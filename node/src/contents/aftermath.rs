//! The duties that outlast a condemned replica: telling consumers, having rows compared, and
//! deleting its copy.
//!
//! Nobody knows when the damage occurred, and any replica may serve the change stream, so every
//! consumer may have received its effects. The node therefore declares a rewind, to which all
//! consumers and caches respond by starting again. All duties survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use platbook_engine::error::StoreError;
use platbook_engine::store::Condemned;
use platbook_protocol::history::calls::DeclareRewind;
use platbook_protocol::map::{Replica, ShardMap};
use platbook_protocol::{ReplicaId, ShardId};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::check::ask_all;
use super::{RETRY_PAUSE, Soundness, ask, rows, state};
use crate::node::Node;
use crate::system::{map_changes, rewinds};

#[derive(Clone)]
pub(super) struct Case {
    record: Condemned,
    /// A time by which the replica had stopped serving.
    since: Instant,
    pub(super) is_undeclared: bool,
}

async fn on_disk<T: Send + 'static>(
    node: &Node,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, String> {
    node.write(work).await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())
}

fn open(node: &Node, record: Condemned, is_undeclared: bool) {
    let case = Case { record, since: Instant::now(), is_undeclared };
    state(node).cases.entry(case.record.replica).or_insert(case).is_undeclared |= is_undeclared;
}

/// Records that a replica is damaged.
pub(super) async fn on_condemned(node: &Node, shard: ShardId, replica: ReplicaId) {
    let record = Condemned::of(&node.disk().store, shard, replica);
    let stored = record.clone();
    let marked = on_disk(node, move || stored.mark_damaged().and_then(|()| stored.is_undeclared()));
    let marked = marked.await.inspect_err(|error| error!(%error, "failed to record the damage"));
    open(node, record, marked.unwrap_or(true));
}

/// Keeps a copy of a replica until its replacement is verified.
pub(crate) async fn keep_copy(
    node: &Node,
    shard: ShardId,
    replica: ReplicaId,
) -> Result<(), String> {
    let store = node.disk().store.clone();
    let record = Condemned::of(&store, shard, replica);
    open(node, record.clone(), false);
    on_disk(node, move || record.keep_copy(&store)).await
}

/// Works on the open cases until the task is cancelled.
pub(super) async fn run(node: Arc<Node>) {
    let store = node.disk().store.clone();
    let load = |record: Condemned| Ok((record.is_undeclared()?, record));
    let stored: Result<Vec<_>, _> =
        on_disk(&node, move || Condemned::all(&store)?.into_iter().map(load).collect()).await;
    match stored {
        Ok(stored) => stored.into_iter().for_each(|(is_due, record)| open(&node, record, is_due)),
        Err(error) => return node.poison(error),
    }
    let mut declared = None;
    // For each case, the shards that have been ordered to compare their rows.
    let mut ordered = BTreeMap::new();
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        let cases: Vec<Case> = state(&node).cases.values().cloned().collect();
        if cases.is_empty() && state(&node).unchecked.is_empty() {
            declared = None;
            ordered.clear();
        }
        for case in cases {
            let Some(map) = node.cluster_view().map() else { break };
            let done = if case.is_undeclared {
                let ordered = ordered.entry((case.record.replica, case.since)).or_default();
                tell_consumers(&node, &map, case, &mut declared, ordered).await
            } else {
                release(&node, &map, case).await
            };
            if let Err(error) = done {
                warn!(%error, "failed to update the record of a condemned replica");
            }
        }
    }
}

/// Declares a rewind if it is due, and orders the comparison of rows. `declared` is the start of
/// this incident's last declaration.
async fn tell_consumers(
    node: &Node,
    map: &ShardMap,
    Case { record, since, .. }: Case,
    declared: &mut Option<Instant>,
    ordered: &mut BTreeSet<ShardId>,
) -> Result<(), String> {
    // The system shard holds no listings.
    if record.shard != ShardId::SYSTEM && declared.is_none_or(|at| at <= since) {
        // One more declaration will cover whatever else the check of all replicas finds.
        if declared.is_some() && !state(node).unchecked.is_empty() {
            return Ok(());
        }
        // Without a sound replica, the consumers hold the best copies, and must keep them.
        let replicas = map.shard(record.shard).map_or(&[][..], |shard| &shard.replicas);
        if !ask_all(node, record.shard, replicas, since).await.contains(&Some(Soundness::Sound)) {
            return Ok(());
        }
        let begun = Instant::now();
        // A stale map would name an incarnation that has ended, and the declaration do nothing.
        let Ok(map) = map_changes::newest(node).await else { return Ok(()) };
        if !rewinds::declare(node, DeclareRewind::of(&map)).await {
            return Ok(());
        }
        *declared = Some(begun);
    }
    if record.shard != ShardId::SYSTEM && !rows::order(node, ordered).await {
        return Ok(());
    }
    let replica = record.replica;
    on_disk(node, move || record.mark_declared()).await?;
    state(node).cases.entry(replica).and_modify(|case| case.is_undeclared = false);
    Ok(())
}

/// Deletes what was kept of a replica, if its successor is sound.
async fn release(node: &Node, map: &ShardMap, case: Case) -> Result<(), String> {
    let Condemned { shard, replica, .. } = case.record;
    let Some(successor) = successor(map, shard, replica) else { return Ok(()) };
    if ask(node, shard, successor, case.since).await == Some(Soundness::Sound) {
        on_disk(node, move || case.record.release()).await?;
        state(node).cases.remove(&replica);
        info!(%shard, %replica, "deleted a condemned replica: its replacement is verified");
    }
    Ok(())
}

/// Returns the voter that stands for `condemned` now. Until it is replaced, that is the replica
/// itself, which a snapshot may have repaired.
fn successor(map: &ShardMap, shard: ShardId, condemned: ReplicaId) -> Option<&Replica> {
    let replicas = map.shard(shard)?.replicas.iter();
    let found = replicas.max_by_key(|replica| (replica.id == condemned, replica.id))?;
    let moves = &map.transitions;
    (!moves.coming.contains(&found.id) && !moves.leaving.contains(&found.id)).then_some(found)
}

#[cfg(test)]
mod tests {
    use platbook_placement::{Change, settle};
    use platbook_protocol::NodeId;
    use platbook_protocol::map::{self, ClusterId};

    use super::*;

    #[test]
    fn only_a_replacement_that_votes_can_release_a_copy() {
        let node = |id| map::Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let mut map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        let (shard, old, new) = (ShardId(1), map.shards[1].replicas[0], map.next_replica);
        let found = |map: &ShardMap| successor(map, shard, old.id).map(|replica| replica.id);
        assert_eq!(found(&map), Some(old.id));
        Change::Move { shard, from: Some(old.id), to: Some(old.node) }.apply(&mut map);
        assert_eq!(found(&map), None);
        settle(&mut map, &[].into(), &[old.id].into());
        assert_eq!(found(&map), None);
        settle(&mut map, &[new].into(), &[].into());
        assert_eq!(found(&map), Some(new));
    }
}
