//! Point reads for administrators.

use std::sync::Arc;

use bytes::Bytes;
use platbook_engine::error::StoreError;
use platbook_engine::store::ShardStore;
use platbook_protocol::rpc::lookup::LookUp;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ListingId, Slot, codec};

use super::data::{check_slots, read, shard_of};
use super::service::{bad_request, deadline};
use crate::node::Node;

/// Responds to a [`LookUp`] with a linearizable call of `find`.
pub(super) async fn look_up<T: Send + 'static>(
    node: &Arc<Node>,
    body: Bytes,
    find: fn(&ShardStore, &str) -> Result<T, StoreError>,
) -> Result<T, RpcError> {
    let request: LookUp = codec::decode(&body).map_err(bad_request)?;
    // Message IDs follow the rules of listing IDs.
    let key = ListingId::try_new(&request.key)
        .map_err(|error| RpcError::BadRequest { reason: error.to_string() })?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    let slot = Slot::of_id(key.as_str());
    let found = read(&shard, move |shard| find(shard.store(), key.as_str())).await?;
    check_slots(&shard, [slot].into_iter())?;
    Ok(found)
}
