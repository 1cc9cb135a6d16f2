//! Starts and stops local replicas to match the shard map.
//!
//! This module also bootstraps groups, transfers leadership and purges logs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use platbook_engine::error::StoreError;
use platbook_engine::follow::held_from;
use platbook_engine::log::{GroupLog, HeldBack};
use platbook_engine::store::ShardStore;
use platbook_protocol::history::calls::DeclareRewind;
use platbook_protocol::map::{Replica, Shard as MapShard, ShardMap};
use platbook_protocol::rpc::{Clock, ClockAnswer};
use platbook_protocol::{NodeId, ReplicaId, ShardId, SlotRange};
use platbook_server::blocking::blocking;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::catch_up::Obstacle;
use crate::error::NodeError;
use crate::node::Node;
use crate::raft::{Commits, Lease, Liveness, LocalReplica, RaftGroup, Role};
use crate::shard::{Shard, ShardClient};
use crate::{client, fenced_replicas, lost_history, space};

const HAND_OVER_POLL: Duration = Duration::from_millis(20);
/// A leadership transfer is retried if it has not completed within this time.
const HAND_OVER_AGAIN: Duration = Duration::from_millis(500);
const WILLING_TIMEOUT: Duration = Duration::from_millis(500);
const FOUND_PAUSE: Duration = Duration::from_millis(100);
/// Interval between election attempts by a new shard's preferred leader.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(30);
const CAMPAIGNS_MAX: u32 = 100;
/// Pause after a map could not be written.
const KEEP_PAUSE: Duration = Duration::from_secs(1);

/// Follows the map until the node stops.
pub(crate) async fn run(node: Arc<Node>) {
    node.spawn(crate::leadership::spread::run(node.clone()));
    let mut maps = node.cluster_view().watch();
    let mut splits = None;
    loop {
        let map = maps.borrow_and_update().clone();
        if let Some(map) = map {
            if !keep(&node, &map).await {
                return;
            }
            splits.get_or_insert_with(|| node.disk().store.splits());
            follow(&node, &map).await;
            let is_left = free_left(&node, &map).await;
            if free_unplaced(&node, &map).await || is_left {
                // The removed replicas may have held slots that another shard was waiting for.
                follow(&node, &map).await;
            }
            if let Err(removed) = node.check_removed(Some(&map)) {
                return node.stop_for(removed);
            }
        }
        let changed = async {
            tokio::select! {
                changed = maps.changed() => changed.is_ok(),
                () = split(&mut splits) => true,
            }
        };
        if node.shutdown().run_until_cancelled(changed).await != Some(true) {
            return;
        }
    }
}

/// Waits until a local shard applies a split, after which the child may be able to start.
async fn split(splits: &mut Option<watch::Receiver<u64>>) {
    if let Some(splits) = splits
        && splits.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Persists a map before the node acts on it. Returns `false` if the node shuts down first.
async fn keep(node: &Arc<Node>, map: &Arc<ShardMap>) -> bool {
    while map.epoch > node.first_map().epoch {
        let (own, kept) = (node.clone(), map.clone());
        let write = move || {
            own.data().raise_level(own.config().node(), kept.level)?;
            own.data().keep_map(&kept)
        };
        match node.write(write).await {
            Ok(Ok(())) => break,
            Ok(Err(error)) => error!(%error, "failed to persist the shard map; retrying"),
            Err(_) => return false,
        }
        let pause = tokio::time::sleep(KEEP_PAUSE);
        if node.shutdown().run_until_cancelled(pause).await.is_none() {
            return false;
        }
    }
    true
}

/// Deletes the data of replicas that were replaced while this node was down, or whose removal was
/// interrupted by a crash. Their logs would otherwise never be purged and would pin all later
/// segments. Returns whether anything was deleted.
async fn free_left(node: &Arc<Node>, map: &ShardMap) -> bool {
    let own = node.config().node();
    let mut is_any = false;
    for (replica, id) in node.disk().log.groups() {
        let here = |shard: &&MapShard| shard.replicas.iter().any(|r| r.node == own);
        let placed = map.shards.iter().filter(here).flat_map(|shard| &shard.replicas);
        // A replica that is newer than this map may be assigned to this node by a later map.
        if replica >= map.next_replica || placed.into_iter().any(|r| r.id == replica) {
            continue;
        }
        info!(shard = %id, %replica, "deleting the data of a replaced replica");
        let unused = map.shard(id).is_some_and(|shard| !here(&shard));
        let (store, log, slots) =
            (node.disk().store.clone(), node.disk().log.clone(), map.first_slots(id));
        let freed = node.write(move || {
            if unused {
                store.destroy(id, slots)?;
            }
            Ok::<_, NodeError>(log.remove_group(replica)?)
        });
        match freed.await {
            Ok(Ok(())) => is_any = true,
            Ok(Err(error)) => error!(shard = %id, %replica, %error, "failed to delete replica"),
            Err(_) => return false,
        }
    }
    is_any
}

/// Deletes the data of child shards that moved elsewhere before this node applied their split.
/// Returns whether anything was deleted.
async fn free_unplaced(node: &Arc<Node>, map: &Arc<ShardMap>) -> bool {
    let (own, store, map) = (node.config().node(), node.disk().store.clone(), map.clone());
    let freed = node.write(move || {
        let mut is_any = false;
        for id in map.transitions.origins.keys() {
            if map.replica_on(*id, own).is_none() && store.has(*id)? {
                info!(shard = %id, "deleting data left over from a split");
                store.destroy(*id, map.first_slots(*id))?;
                is_any = true;
            }
        }
        Ok::<_, StoreError>(is_any)
    });
    match freed.await {
        Ok(Ok(is_any)) => is_any,
        Ok(Err(error)) => {
            error!(%error, "failed to delete data left over from a split");
            false
        }
        Err(_) => false,
    }
}

async fn follow(node: &Arc<Node>, map: &ShardMap) {
    let own = node.config().node();
    // A replacement on the same node starts only after the old replica has left the map.
    let placed = |shard: &MapShard| {
        let here = shard.replicas.iter().filter(|r| r.node == own && node.may_start(r.id));
        here.min_by_key(|replica| replica.id).copied()
    };
    for running in node.shards().all() {
        let replica = map.shard(running.id()).and_then(placed).map(|replica| replica.id);
        if replica != Some(running.group().replica()) {
            give_up(node, &running).await;
        }
    }
    for shard in &map.shards {
        let Some(replica) = placed(shard) else { continue };
        if node.shards().get(shard.id).is_some() {
            continue;
        }
        let started = match prepare(node, map, shard, replica.id).await {
            Ok(Some(slots)) => start(node, map, (shard, slots), replica).await,
            Ok(None) => {
                info!(shard = %shard.id, "another local shard still owns its slots");
                continue;
            }
            Err(reason) => Err(reason),
        };
        if let Err(reason) = started {
            error!(shard = %shard.id, replica = %replica.id, %reason, "failed to start replica");
        }
    }
}

/// Returns the initial slots of a replica, or `None` if it cannot start yet because a local split
/// has not been applied and flushed.
///
/// An empty replica starts with the shard's current slots and receives a snapshot. Any other
/// replica starts with the shard's original slots, and its stored state records later splits.
async fn prepare(
    node: &Arc<Node>,
    map: &ShardMap,
    shard: &MapShard,
    replica: ReplicaId,
) -> Result<Option<Option<SlotRange>>, String> {
    let log = node.disk().log.group(replica, shard.id).state();
    let (first, id, store) = (map.first_slots(shard.id), shard.id, node.disk().store.clone());
    if log.last.is_some() || log.purged.is_some() {
        return Ok(Some(first));
    }
    let Some(now) = shard.slots else { return Ok(Some(None)) };
    let others = map.shards.iter().filter(|other| other.id != id);
    let others: Vec<_> = others.map(|other| (other.id, map.first_slots(other.id))).collect();
    let found = blocking(move || {
        if store.stored_slots(id, first)?.is_some() {
            // The child's state must be durable before it votes or appends entries.
            return Ok(store.is_flushed(id)?.then_some(first));
        }
        for (other, first) in others {
            let taken = store.slots_here(other, first)?;
            if taken.is_some_and(|taken| taken.first <= now.last && now.first <= taken.last) {
                return Ok(None);
            }
        }
        Ok::<_, StoreError>(Some(Some(now)))
    });
    found.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

async fn start(
    node: &Arc<Node>,
    map: &ShardMap,
    (shard, slots): (&MapShard, Option<SlotRange>),
    replica: Replica,
) -> Result<(), String> {
    let disk = node.disk();
    let log = disk.log.group(replica.id, shard.id);
    let (store, id, now) = (disk.store.clone(), shard.id, shard.slots);
    let opened = blocking(move || store.shard_anew(id, (slots, now), replica.id)).await;
    let store = opened.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    check_state(node, &log, &store)?;
    let pristine = log.state().last.is_none() && store.applied().position.is_none();
    let ids = (shard.id, replica.id);
    let lease = Lease::start(node.clocks().cluster().local().clone(), log.state().vote.is_some());
    let is_newborn = log.state().last.is_none() && store.last_split().is_some();
    let is_split = map.is_split(shard.id);
    let elections = Duration::from_millis(node.config().election_ms) * 2;
    let commits = Commits::new(node.tuning().lag_max.max(elections));
    let (timing, peers) = (node.config().timing(), node.peers().clone());
    let (health, liveness) = (node.health().clone(), Liveness::new(timing));
    let own = LocalReplica { log, store, health, lease, liveness, commits, is_split };
    let group = RaftGroup::start(ids, timing, peers, own, node.observer(ids)).await?;
    node.raft_groups().insert(group.clone());
    let running = Shard::start(
        group.clone(),
        node.config().rules(),
        node.clocks().cluster().clone(),
        ShardClient::new(node.cluster_view().clone(), node.sweeper_turns().clone()),
        node.health().clone(),
    );
    node.shards().insert(running.clone());
    node.spawn(lost_history::watch(node.clone(), running.clone(), DeclareRewind::of(map)));
    node.spawn(crate::contents::replica::watch(node.clone(), running.clone()));
    node.spawn(fenced_replicas::watch(node.clone(), running));
    info!(shard = %shard.id, replica = %replica.id, pristine, "replica started");
    if pristine && is_founder(node, shard.id, replica.id) {
        node.spawn(bootstrap(node.clone(), group));
    } else if is_newborn && shard.replicas.first().is_some_and(|first| first.id == replica.id) {
        node.spawn(lead_new_child(group));
    }
    Ok(())
}

/// Stops the node if the log has dropped entries that the stored state lacks. Only flushed entries
/// are purged, so the store was deleted or replaced, and no other replica's state can be trusted.
fn check_state(node: &Node, log: &GroupLog, store: &ShardStore) -> Result<(), String> {
    let purged = log.state().purged.map(|(_, index)| index);
    if purged <= store.applied().position.map(|applied| applied.index) {
        return Ok(());
    }
    let reason = format!(
        "the state of shard {} in {} is missing or older than its log: restore that directory, or \
         wipe {} and start with --rejoin",
        store.id(),
        node.data().db().display(),
        node.data().path().display(),
    );
    node.stop_for(NodeError::Poisoned(reason.clone()));
    Err(reason)
}

/// Campaigns repeatedly in a newly split shard, whose listings are unavailable until it has a
/// leader. If this fails, the normal election timeout applies.
async fn lead_new_child(group: RaftGroup) {
    let mut turns = tokio::time::interval(CAMPAIGN_INTERVAL);
    for _ in 0..CAMPAIGNS_MAX {
        turns.tick().await;
        if group.raft_state().leader.is_some() {
            return;
        }
        group.campaign().await;
    }
}

/// Returns whether `replica` bootstraps the group, as the shard's first replica in the initial map.
fn is_founder(node: &Node, shard: ShardId, replica: ReplicaId) -> bool {
    let first_map = node.first_map();
    let first = first_map.shard(shard).and_then(|shard| shard.replicas.first().copied());
    first.is_some_and(|first| first.id == replica)
}

async fn bootstrap(node: Arc<Node>, group: RaftGroup) {
    let first_map = node.first_map();
    let replicas = first_map.shard(group.shard()).map(|shard| shard.replicas.as_slice());
    let members: Vec<(ReplicaId, NodeId)> =
        replicas.unwrap_or_default().iter().map(|r| (r.id, r.node)).collect();
    while let Err(error) = group.bootstrap(&members).await {
        warn!(shard = %group.shard(), %error, "failed to bootstrap the Raft group; retrying");
        let pause = tokio::time::sleep(FOUND_PAUSE);
        if node.shutdown().run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

/// Stops a replica that is no longer assigned to this node and deletes its data.
async fn give_up(node: &Arc<Node>, shard: &Shard) {
    let replica = shard.group().replica();
    info!(shard = %shard.id(), %replica, "removing replica from this node");
    node.shards().remove(shard.id());
    node.raft_groups().remove(shard.id());
    shard.stop().await;
    let (store, log) = (shard.store().clone(), node.disk().log.clone());
    let freed = node.write(move || {
        // Remove the log last: cleanup after a crash finds leftover replicas by their logs.
        store.destroy()?;
        log.remove_group(replica)?;
        Ok::<_, NodeError>(())
    });
    let freed = freed.await.map_err(|e| e.to_string());
    if let Err(error) = freed.and_then(|freed| freed.map_err(|e| e.to_string())) {
        error!(shard = %shard.id(), %error, "failed to delete replica data");
    }
}

/// Purges the entries, and their effects, of groups that hold the log above its size or age limit.
/// Only applied and flushed entries are purged, because recovery needs the rest.
pub(crate) async fn purge(node: &Node, held_back: &[HeldBack]) {
    let (log, now) = (node.disk().log.clone(), crate::clocks::retention_time(node));
    for held in held_back {
        let Some(shard) = node.shards().get(held.shard) else { continue };
        if shard.group().replica() != held.replica {
            continue; // This log belongs to a replaced replica.
        }
        let (own, held_too, log_bytes) = (shard.clone(), held.clone(), log.disk_bytes());
        let decided = blocking(move || {
            let wanted = held_from(own.store(), own.group().log(), now, log_bytes)?;
            let flushed = own.store().flushed()?;
            Ok::<_, StoreError>(flushed.map(|at| purge_to(&held_too, at.index, wanted)))
        });
        let to = match decided.await {
            Ok(Ok(Some(to))) => spare_followers(node, shard.group(), to),
            Ok(Ok(None)) => continue,
            Ok(Err(error)) => {
                warn!(shard = %held.shard, %error, "failed to compute the log purge index");
                continue;
            }
            Err(_) => return,
        };
        if shard.group().log().state().purged.is_some_and(|(_, purged)| purged >= to) {
            continue;
        }
        if let Err(error) = shard.group().purge(to).await {
            warn!(shard = %held.shard, %error, "failed to purge the log");
            continue;
        }
        // Effects are useless without their log entry, which holds the listing bodies.
        let store = shard.store().clone();
        match blocking(move || store.trim_effects(to + 1)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(shard = %held.shard, %error, "failed to trim effects records"),
            Err(_) => return,
        }
    }
}

/// Lowers a purge index to keep the entries with which followers catch up, if the disk has room.
fn spare_followers(node: &Node, group: &RaftGroup, to: u64) -> u64 {
    let Some(limit) = group.purge_limit().filter(|limit| *limit < to) else { return to };
    let rate = node.health().log_bytes_per_second();
    if space::measure(node).is_none_or(|disk| disk.can_keep_log(rate)) {
        return limit;
    }
    let reason = format!(
        "node {} has no room to keep its log until a follower has caught up; add disk space, or \
         raise --snapshot-bytes-per-second",
        node.config().id
    );
    node.catch_up().blocked.note(group.shard(), Obstacle::LogSpace, reason);
    to
}

/// Returns the last index to purge. Unflushed entries are always retained. Entries from
/// `wanted_from` onwards are retained for consumer groups unless the log exceeds its size limit.
fn purge_to(held: &HeldBack, flushed: u64, wanted_from: Option<u64>) -> u64 {
    let for_room = held.for_room.map_or(0, |(_, index)| index);
    let may_go = wanted_from.map_or(u64::MAX, |first| first.saturating_sub(1));
    held.purge_to.1.min(may_go.max(for_room)).min(flushed)
}

/// Returns the other nodes that would accept leadership. They are queried first because a rejected
/// transfer leaves the shard without a leader until the next election.
pub(crate) async fn willing_nodes(node: &Node, map: &ShardMap) -> Vec<NodeId> {
    let others = map.nodes.iter().filter(|other| other.id != node.config().node());
    let asked = others.map(|other| async move {
        let (view, ask) = (node.cluster_view(), Clock {});
        let asked = client::call(view, &other.address, "/rpc/clock", &ask, WILLING_TIMEOUT);
        let response: ClockAnswer = asked.await.ok()?;
        response.may_lead.then_some(other.id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Transfers leadership of all shards to other nodes. Returns how many remain because the deadline
/// passed or no node would accept them.
pub(crate) async fn transfer_all_leaderships(node: &Node, deadline: Instant) -> usize {
    let mut asked: HashMap<ShardId, Instant> = HashMap::new();
    loop {
        let led = node.shards().all().into_iter();
        let led = led.filter(|shard| shard.group().raft_state().role == Role::Leader);
        // A sole voter has no successor.
        let movable: Vec<Shard> =
            led.filter(|shard| shard.group().raft_state().voters.len() > 1).collect();
        let Some(map) = node.cluster_view().map() else { return movable.len() };
        if movable.is_empty() || Instant::now() >= deadline {
            return movable.len();
        }
        let willing = willing_nodes(node, &map).await;
        if willing.is_empty() {
            return movable.len();
        }
        for shard in &movable {
            let again = asked.get(&shard.id()).is_none_or(|at| at.elapsed() >= HAND_OVER_AGAIN);
            if let Some(to) = shard.group().best_successor(&willing).filter(|_| again) {
                asked.insert(shard.id(), Instant::now());
                // A failed transfer is retried in a later round.
                let _ = shard.group().hand_over(to).await;
            }
        }
        tokio::time::sleep(HAND_OVER_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_groups_extend_retention_only_within_the_size_limit() {
        let held = |for_room: Option<u64>| HeldBack {
            replica: ReplicaId(1),
            shard: ShardId(1),
            bytes: 1,
            purge_to: (1, 90),
            for_room: for_room.map(|index| (1, index)),
        };
        assert_eq!(purge_to(&held(None), 100, None), 90);
        assert_eq!(purge_to(&held(None), 50, None), 50, "the rest is needed to start again");
        assert_eq!(purge_to(&held(None), 100, Some(41)), 40);
        assert_eq!(purge_to(&held(Some(60)), 100, Some(41)), 60);
        assert_eq!(purge_to(&held(Some(60)), 100, Some(99)), 90);
    }
}
