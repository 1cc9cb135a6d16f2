//! RPCs that compare what a caller has seen with the history of a shard.

use std::time::Duration;

use bytes::Bytes;
use platbook_engine::store::AppliedCommands;
use platbook_engine::system::SystemAnswer;
use platbook_protocol::command::SystemOperation;
use platbook_protocol::history::calls::{
    AppliedHistory, CheckHistory, CheckSystemHistory, DeclareRewind, GetAppliedHistory, HistoryEnd,
    ZipEras,
};
use platbook_protocol::history::{Eras, Point};
use platbook_protocol::map::ShardMap;
use platbook_protocol::rpc::{Consistency, RpcError, ZipState};
use platbook_protocol::{ShardId, codec, slot};
use tokio::time::Instant;

use super::data::{if_present, read, replica_of, shard_of};
use super::service::{bad_request, deadline};
use crate::lost_history;
use crate::node::Node;
use crate::shard::Shard;

const DECLARE_TIMEOUT: Duration = Duration::from_secs(5);

fn unavailable(shard: &Shard, reason: impl ToString) -> RpcError {
    RpcError::Unavailable { shard: shard.id(), reason: reason.to_string() }
}

/// Returns the eras of everything that has been read from the replica. The value is small and in
/// constant use, so it is read without switching threads.
pub(super) fn eras(shard: &Shard) -> Result<Eras, RpcError> {
    if_present(shard, shard.store().eras().map_err(|error| unavailable(shard, error))?)
}

/// Returns the eras of a state that has been read from the replica.
pub(super) fn zip_eras(shard: &Shard, state: &ZipState) -> Result<ZipEras, RpcError> {
    let eras = eras(shard)?;
    Ok(ZipEras { zip: eras.era_of(state.seq).unwrap_or_default(), shard: eras.current() })
}

/// Returns the end of the replica's history, unless that history lacks `seen`.
pub(super) fn end_after(shard: &Shard, seen: Option<Point>) -> Result<Option<Point>, RpcError> {
    let seq = shard.store().applied().seq;
    let eras = eras(shard)?;
    let is_contained = seen.is_none_or(|seen| eras.contains(seen, seq));
    Ok(is_contained.then_some(Point { era: eras.current(), seq }))
}

/// Waits until the replica has every committed entry. A reported loss resets all consumers, so it
/// must not depend on a lease, and thereby on clocks.
pub(super) async fn confirm(shard: &Shard, deadline: Instant) -> Result<(), RpcError> {
    let late = |_| unavailable(shard, "leadership was not confirmed within the deadline");
    tokio::time::timeout_at(deadline, shard.group().read_index()).await.map_err(late)?
}

/// Handles a [`CheckHistory`] request.
pub(super) async fn check(node: &Node, body: Bytes) -> Result<Option<Point>, RpcError> {
    let request: CheckHistory = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    let deadline = deadline(request.deadline_ms);
    shard.barrier(Consistency::Linearizable, deadline).await?;
    if let Some(end) = end_after(&shard, request.seen)? {
        return Ok(Some(end));
    }
    confirm(&shard, deadline).await?;
    end_after(&shard, request.seen)
}

/// Returns the [`HistoryEnd`] of every data replica that may serve.
pub(super) fn ends(node: &Node, body: &[u8]) -> Result<Vec<HistoryEnd>, RpcError> {
    codec::decode::<()>(body).map_err(bad_request)?;
    let end_of = |shard: &Shard| {
        let end = end_after(shard, None).ok()??;
        Some(HistoryEnd { shard: shard.id(), end, is_leader: shard.group().is_leader() })
    };
    let shards = node.shards().all();
    Ok(shards.iter().filter(|shard| shard.id() != ShardId::SYSTEM).filter_map(end_of).collect())
}

/// Handles a [`CheckSystemHistory`] request.
pub(super) async fn check_system(node: &Node, body: Bytes) -> Result<bool, RpcError> {
    let seen: CheckSystemHistory = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let has_all = move |shard: &Shard| {
        let store = shard.store();
        // A new cluster hands out its first map before it has stored it.
        let has_map = store.map()?.map_or(1, |map| map.epoch) >= seen.epoch;
        let Some(name) = seen.dictionary else { return Ok(has_map) };
        let stored = store.dictionary(name.id)?;
        Ok(has_map && stored.is_some_and(|bytes| slot::hash(&bytes) == name.fingerprint))
    };
    let deadline = deadline(seen.deadline_ms);
    shard.barrier(Consistency::Linearizable, deadline).await?;
    if read(&shard, has_all).await? {
        return Ok(true);
    }
    confirm(&shard, deadline).await?;
    read(&shard, has_all).await
}

/// Handles a [`DeclareRewind`] request.
pub(super) async fn declare(node: &Node, body: Bytes) -> Result<ShardMap, RpcError> {
    let declared: DeclareRewind = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let SystemAnswer::Map(map) =
        shard.propose_system(SystemOperation::DeclareRewind(declared), DECLARE_TIMEOUT).await?
    else {
        return Err(unavailable(&shard, "no map is stored yet"));
    };
    node.cluster_view().learn(map.clone());
    Ok(map)
}

/// Handles a [`GetAppliedHistory`] request.
pub(super) async fn applied(node: &Node, body: Bytes) -> Result<AppliedHistory, RpcError> {
    let request: GetAppliedHistory = codec::decode(&body).map_err(bad_request)?;
    let shard = replica_of(node, request.shard)?;
    let described = lost_history::describe(&shard, request).await;
    described.ok_or_else(|| unavailable(&shard, "the replica cannot be read"))
}

/// Returns what the replica of the requested shard has applied, if it keeps a sum of that.
pub(super) fn command_sum(node: &Node, body: &[u8]) -> Result<Option<AppliedCommands>, RpcError> {
    let shard = replica_of(node, codec::decode(body).map_err(bad_request)?)?;
    Ok(shard.store().applied_commands())
}
