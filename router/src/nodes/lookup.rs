//! Point reads that nodes of earlier releases do not know.

use bincode::Decode;
use platbook_protocol::rpc::lookup::LookUp;
use platbook_protocol::{ListingId, ShardId, Slot, codec};
use tokio::time::Instant;

use super::Leaders;
use super::call::{CallError, call};
use super::leader::Attempt;
use super::split::by_slot;
use crate::error::Failure;

/// Sends the RPC `name` to the shard of `key`. Returns `None` if a node does not know the RPC.
pub(crate) async fn look_up<T: Decode<()>>(
    leaders: &Leaders,
    name: &str,
    key: &ListingId,
    deadline: Instant,
) -> Result<Option<T>, Failure> {
    by_slot(deadline, || async move {
        let Some(shard) = leaders.cluster_view().shard_of(Slot::of_id(key.as_str())) else {
            let reason = "no shard map received yet".into();
            return Err(Failure::Unavailable { shard: ShardId::SYSTEM, reason });
        };
        let send = |attempt: Attempt| async move {
            let request =
                LookUp { shard, deadline_ms: attempt.deadline_ms(), key: key.to_string() };
            let request = codec::encode(&request).into();
            match call::<T>(&attempt.link, name, Some(attempt.cluster), request, deadline).await {
                Err(CallError::NoSuchCall(_)) => Ok(None),
                other => other.map(Some),
            }
        };
        leaders.ask(shard, deadline, None, send).await
    })
    .await
}
