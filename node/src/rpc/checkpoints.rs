//! Checkpoint RPCs.

use std::time::Duration;

use bytes::Bytes;
use platbook_protocol::checkpoint::{
    CHECKPOINT_BYTES_MAX, ChangeCheckpoint, Checkpoint, ListCheckpoints, ReadCheckpoint,
};
use platbook_protocol::command::SystemOperation;
use platbook_protocol::group::is_name;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ShardId, codec};

use super::data::{read, shard_of};
use super::service::{bad_request, deadline};
use crate::node::Node;

/// Handles a [`ChangeCheckpoint`] request.
pub(super) async fn change(node: &Node, body: Bytes) -> Result<Option<u64>, RpcError> {
    let ChangeCheckpoint { deadline_ms, change } = codec::decode(&body).map_err(bad_request)?;
    let bytes = change.next.as_ref().map_or(0, |next| next.value.len());
    if !is_name(&change.name) || bytes > CHECKPOINT_BYTES_MAX {
        return Err(RpcError::BadRequest { reason: "invalid checkpoint name or size".into() });
    }
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let timeout = Duration::from_millis(u64::from(deadline_ms));
    let name = change.name.clone();
    shard.propose_system(SystemOperation::ChangeCheckpoint(change), timeout).await?;
    // The entry has been applied, so a failure from here on must not claim that it had no effect.
    match read(&shard, move |shard| shard.store().checkpoint(&name)).await {
        Ok(current) => Ok(current.map(|current| current.version)),
        Err(error) => Err(RpcError::Unknown { shard: ShardId::SYSTEM, reason: error.to_string() }),
    }
}

/// Handles a [`ReadCheckpoint`] request.
pub(super) async fn get(node: &Node, body: Bytes) -> Result<Option<Checkpoint>, RpcError> {
    let ReadCheckpoint { deadline_ms, name } = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    shard.barrier(Consistency::Linearizable, deadline(deadline_ms)).await?;
    read(&shard, move |shard| shard.store().checkpoint(&name)).await
}

/// Handles a [`ListCheckpoints`] request.
pub(super) async fn list(node: &Node, body: Bytes) -> Result<Vec<String>, RpcError> {
    let ListCheckpoints { deadline_ms } = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    shard.barrier(Consistency::Linearizable, deadline(deadline_ms)).await?;
    read(&shard, |shard| shard.store().checkpoint_names()).await
}
