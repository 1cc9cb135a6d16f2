//! Point reads for administrators.

use bincode::Decode;
use platbook_protocol::rpc::lookup::LookUp;
use platbook_protocol::{ListingId, ShardId, Slot, codec};
use tokio::time::Instant;

use super::Leaders;
use super::split::by_slot;
use crate::error::Failure;

/// Sends the RPC `name` to the shard of `key`.
pub(crate) async fn look_up<T: Decode<()>>(
    leaders: &Leaders,
    name: &str,
    key: &ListingId,
    deadline: Instant,
) -> Result<T, Failure> {
    by_slot(deadline, || async move {
        let Some(shard) = leaders.cluster_view().shard_of(Slot::of_id(key.as_str())) else {
            let reason = "no shard map received yet".into();
            return Err(Failure::Unavailable { shard: ShardId::SYSTEM, reason });
        };
        let encode = |deadline_ms| {
            codec::encode(&LookUp { shard, deadline_ms, key: key.to_string() }).into()
        };
        leaders.read(shard, name, deadline, encode).await
    })
    .await
}
