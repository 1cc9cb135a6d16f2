//! Reads and records the cluster's [ordering mode](platbook_protocol::ordering).

use bytes::Bytes;
use platbook_protocol::command::SystemOperation;
use platbook_protocol::ordering::{CLOCKED, ResolveOrdering, SEQUENCED, SETTING};
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;

use super::data::{read, shard_of};
use super::service::{bad_request, deadline};
use crate::node::Node;
use crate::shard::Shard;

pub(super) async fn resolve(node: &Node, body: Bytes) -> Result<Option<String>, RpcError> {
    let request: ResolveOrdering = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    // The mode never changes, so any replica that has it may serve it, even without a quorum.
    if let Some(mode) = stored(&shard).await? {
        return Ok(Some(mode));
    }
    let deadline = deadline(request.deadline_ms);
    match request.proposed.as_deref() {
        None => shard.barrier(Consistency::Linearizable, deadline).await?,
        Some(mode @ (CLOCKED | SEQUENCED)) => {
            let command = SystemOperation::PutSetting { key: SETTING.into(), value: mode.into() };
            shard.propose_system(command, deadline.duration_since(Instant::now())).await?;
        }
        Some(_) => return Err(RpcError::BadRequest { reason: "unknown ordering mode".into() }),
    }
    stored(&shard).await
}

async fn stored(shard: &Shard) -> Result<Option<String>, RpcError> {
    let value = read(shard, |shard| shard.store().setting(SETTING)).await?;
    Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()))
}
