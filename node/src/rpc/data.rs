//! Listing RPCs: proposals and point reads.

use std::sync::Arc;

use bytes::Bytes;
use platbook_engine::error::StoreError;
use platbook_engine::store::{Lookup, MayWait};
use platbook_protocol::codec::{self, ExpectedSlots};
use platbook_protocol::command::{Operation, Operations, Response};
use platbook_protocol::history::calls::{ProposeNamed, ZipEras};
use platbook_protocol::op::{BATCH_OPS_MAX, PROPOSAL_BYTES_MAX};
use platbook_protocol::register::Register;
use platbook_protocol::rpc::{
    List, ListKind, ListPage, Propose, ReadRegisters, ReadRows, ReadZipState, RegisterView,
    RowView, RpcError, ZipState,
};
use platbook_protocol::{ShardId, Slot, Zip};
use platbook_server::blocking::blocking;

use super::history;
use super::service::{bad_request, deadline};
use crate::dictionaries::Dictionaries;
use crate::node::Node;
use crate::shard::Shard;

/// Maximum keys per point read.
const READ_KEYS_MAX: usize = 4096;
/// Maximum keys to look up inline instead of on the blocking pool.
const KEYS_AT_ONCE_MAX: usize = 32;
/// The reason given while a leader with a full disk transfers leadership.
const HANDING_OVER: &str = "disk is nearly full: leadership is being handed over";
/// Maximum entries per list response.
const LIST_ENTRIES_MAX: u32 = 1000;

/// Returns the local replica of a shard for a data call. This is the gate that keeps a cluster of
/// an old format level from being served.
pub(super) fn shard_of(node: &Node, id: ShardId) -> Result<Shard, RpcError> {
    node.cluster_view().check_level(id)?;
    replica_of(node, id)
}

/// Returns the local replica of a shard, or `WrongShard` if there is none. Only the calls that
/// protect replication use it directly, because the raise depends on them.
pub(super) fn replica_of(node: &Node, id: ShardId) -> Result<Shard, RpcError> {
    let epoch = node.cluster_view().map().map_or(0, |map| map.epoch);
    // A fenced replica stays registered, so that it is reported, but must not serve.
    let running = node.shards().get(id).filter(|shard| !shard.stopped().is_cancelled());
    let shard = running.ok_or(RpcError::WrongShard { shard: id, epoch })?;
    shard.group().check_trusted()?;
    Ok(shard)
}

/// Runs a store read on the blocking pool.
pub(super) async fn read<T: Send + 'static>(
    shard: &Shard,
    work: impl FnOnce(&Shard) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, RpcError> {
    let own = shard.clone();
    let done = shard.group().unless_hung(blocking(move || work(&own))).await?;
    let done = done.map_err(|error| failed(shard, error.to_string()))?;
    if_present(shard, done.map_err(|error| broken(shard, &error))?)
}

/// Returns `found` only if the shard is still running here. A departing replica's state is erased,
/// so a concurrent read could wrongly report data as missing.
pub(super) fn if_present<T>(shard: &Shard, found: T) -> Result<T, RpcError> {
    match shard.stopped().is_cancelled() {
        true => Err(RpcError::WrongShard { shard: shard.id(), epoch: 0 }),
        false => shard.group().check_trusted().map(|()| found),
    }
}

/// Rejects a read of slots that were split off, because the child's local replica may be stale.
/// Call this after reading, which is sufficient because a shard never regains slots.
pub(super) fn check_slots(
    shard: &Shard,
    mut slots: impl Iterator<Item = Slot>,
) -> Result<(), RpcError> {
    let is_split = || shard.store().last_split().is_some();
    let own = shard.store().slots();
    match is_split() && slots.any(|slot| !own.is_some_and(|own| own.contains(slot))) {
        true => Err(RpcError::Split { shard: shard.id() }),
        false => Ok(()),
    }
}

/// Rejects a whole-shard read if the shard's slots differ from those that the caller expects.
pub(super) fn check_whole(shard: &Shard, expected: ExpectedSlots) -> Result<(), RpcError> {
    match expected.0.is_none() || expected.0 == shard.store().slots() {
        true => Ok(()),
        false => Err(RpcError::Split { shard: shard.id() }),
    }
}

/// Looks up keys. A few keys that are in memory are read inline, which is cheaper than switching
/// threads; other lookups run on the blocking pool.
pub(super) async fn look_up<K: Send + 'static, T: Send + 'static>(
    shard: &Shard,
    keys: Vec<K>,
    slot_of: impl Fn(&K) -> Slot,
    one: impl Fn(Lookup<'_>, &K) -> Result<T, StoreError> + Send + 'static,
) -> Result<Vec<T>, RpcError> {
    if keys.len() <= KEYS_AT_ONCE_MAX {
        let store = shard.store().with(MayWait::No);
        match keys.iter().map(|key| one(store, key)).collect::<Result<_, _>>() {
            Err(StoreError::WouldBlock) => {}
            found => {
                check_slots(shard, keys.iter().map(slot_of))?;
                return if_present(shard, found.map_err(|error| broken(shard, &error))?);
            }
        }
    }
    let all = move |shard: &Shard| {
        let store = shard.store().with(MayWait::Yes);
        let found = keys.iter().map(|key| one(store, key)).collect::<Result<_, _>>()?;
        Ok((found, keys))
    };
    let (found, keys) = read(shard, all).await?;
    check_slots(shard, keys.iter().map(slot_of))?;
    Ok(found)
}

fn broken(shard: &Shard, error: &StoreError) -> RpcError {
    shard.group().on_read_error(error);
    failed(shard, error.to_string())
}

fn failed(shard: &Shard, reason: String) -> RpcError {
    tracing::error!(shard = %shard.id(), %reason, "read failed");
    RpcError::Unavailable { shard: shard.id(), reason }
}

pub(super) async fn propose(
    node: &Node,
    dictionaries: &Dictionaries,
    body: Bytes,
) -> Result<Response, RpcError> {
    let request: Propose<'_> = codec::decode_versioned_borrowed(&body).map_err(bad_request)?;
    let shard = check_proposal(node, &request)?;
    if let Some(id) = dictionaries.missing(node, request.ops, &[]).await {
        let reason = format!(
            "the cluster does not have the caller's dictionary {id}; if its disks were restored, \
             restart the router"
        );
        return Err(RpcError::Unavailable { shard: request.shard, reason });
    }
    submit(&shard, &request, &body).await
}

/// Handles a [`ProposeNamed`] request.
pub(super) async fn named(
    node: &Node,
    dictionaries: &Dictionaries,
    body: Bytes,
) -> Result<Option<Response>, RpcError> {
    let named: ProposeNamed<'_> = codec::decode_versioned_borrowed(&body).map_err(bad_request)?;
    let shard = check_proposal(node, &named.propose)?;
    if dictionaries.missing(node, named.propose.ops, &named.dictionaries).await.is_some() {
        return Ok(None);
    }
    submit(&shard, &named.propose, &body).await.map(Some)
}

async fn submit(shard: &Shard, request: &Propose<'_>, body: &Bytes) -> Result<Response, RpcError> {
    let ops = body.slice_ref(request.ops);
    let proposed = shard.propose(ops, request.count as usize, deadline(request.deadline_ms));
    Ok(Response::new(proposed.await?))
}

/// Validates a proposal, and returns its shard.
fn check_proposal(node: &Node, request: &Propose<'_>) -> Result<Shard, RpcError> {
    let count = request.count as usize;
    if count > BATCH_OPS_MAX {
        let reason = format!("{count} operations in one proposal, the limit is {BATCH_OPS_MAX}");
        return Err(RpcError::BadRequest { reason });
    }
    let bytes = request.ops.len();
    if bytes > PROPOSAL_BYTES_MAX {
        // A record too large for the log would fence each successive leader.
        let reason = format!(
            "{bytes} bytes of operations in one proposal, the limit is {PROPOSAL_BYTES_MAX}"
        );
        return Err(RpcError::BadRequest { reason });
    }
    // Every log entry must remain decodable, so reject malformed operations here.
    let found = platbook_engine::command::check_ops(request.ops)
        .map_err(|e| RpcError::BadRequest { reason: e.to_string() })? as usize;
    if found != count {
        let reason = format!("proposal has {found} operations, but declares {count}");
        return Err(RpcError::BadRequest { reason });
    }
    let shard = shard_of(node, request.shard)?;
    // Only the leader's disk matters. A follower redirects the caller as usual.
    if node.is_read_only() && shard.group().is_leader() && !frees_log(request.ops) {
        return Err(match node.health().has_no_successor() {
            true => RpcError::DiskFull { shard: request.shard },
            // Another node is about to take over, so return a retryable error.
            false => RpcError::Unavailable { shard: request.shard, reason: HANDING_OVER.into() },
        });
    }
    Ok(shard)
}

/// Returns whether the operations only update consumer group offsets. These use negligible space
/// and allow the log on a full disk to be purged.
fn frees_log(ops: &[u8]) -> bool {
    Operations::proposed(ops).all(|op| {
        matches!(
            op,
            Ok(Operation::Claim { .. }
                | Operation::Acknowledge { .. }
                | Operation::ForgetOffset { .. })
        )
    })
}

pub(super) fn check_keys(count: usize) -> Result<(), RpcError> {
    match count <= READ_KEYS_MAX {
        true => Ok(()),
        false => {
            let reason = format!("{count} keys in one read, the limit is {READ_KEYS_MAX}");
            Err(RpcError::BadRequest { reason })
        }
    }
}

pub(super) fn view_of(register: Register) -> RegisterView {
    RegisterView {
        alive: register.alive,
        zip: register.zip,
        revision: register.revision,
        died: register.died,
        old: register.old.into_iter().collect(),
    }
}

pub(super) async fn registers(
    node: &Arc<Node>,
    body: Bytes,
) -> Result<Vec<Option<RegisterView>>, RpcError> {
    let request: ReadRegisters<'_> =
        codec::decode_versioned_borrowed(&body).map_err(bad_request)?;
    check_keys(request.ids.len())?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(request.consistency, deadline(request.deadline_ms)).await?;
    let ids: Vec<String> = request.ids.iter().map(|id| (*id).to_string()).collect();
    let slot_of = |id: &String| Slot::of_id(id);
    look_up(&shard, ids, slot_of, |store, id| Ok(store.register(id)?.map(view_of))).await
}

pub(super) async fn rows(node: &Arc<Node>, body: Bytes) -> Result<Vec<Option<RowView>>, RpcError> {
    let request: ReadRows<'_> = codec::decode_versioned_borrowed(&body).map_err(bad_request)?;
    check_keys(request.rows.len())?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(request.consistency, deadline(request.deadline_ms)).await?;
    let with_bodies = request.with_bodies;
    let keys: Vec<(Zip, String)> =
        request.rows.iter().map(|(zip, id)| (*zip, (*id).to_string())).collect();
    let slot_of = |(zip, _): &(Zip, String)| Slot::of_zip(zip);
    look_up(&shard, keys, slot_of, move |store, (zip, id)| store.row(*zip, id, with_bodies)).await
}

pub(super) async fn zip_eras(node: &Node, body: Bytes) -> Result<(ZipState, ZipEras), RpcError> {
    let request: ReadZipState = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(request.consistency, deadline(request.deadline_ms)).await?;
    let state = read(&shard, move |shard| shard.store().zip_state(request.zip)).await?;
    check_slots(&shard, [Slot::of_zip(&request.zip)].into_iter())?;
    Ok((state, history::zip_eras(&shard, &state)?))
}

pub(super) async fn list(node: &Arc<Node>, body: Bytes) -> Result<ListPage, RpcError> {
    let request: List = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    let deadline = deadline(request.deadline_ms);
    shard.barrier(platbook_protocol::rpc::Consistency::Linearizable, deadline).await?;
    let (limit, expected) = (request.limit.min(LIST_ENTRIES_MAX) as usize, request.slots);
    let listed = read(&shard, move |shard| {
        let after = request.after.as_deref();
        match request.kind {
            ListKind::Quarantine => {
                shard.store().quarantined(after, limit).map(ListPage::Quarantine)
            }
            ListKind::Suspects => shard.store().suspects(after, limit).map(ListPage::Suspects),
        }
    })
    .await?;
    check_whole(&shard, expected)?;
    Ok(listed)
}
