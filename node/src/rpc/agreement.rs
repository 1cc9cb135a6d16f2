//! RPCs that compare rows with registers.

use bytes::Bytes;
use platbook_protocol::agreement::calls::{
    CompareRows, ComparedRows, DOUBTS_MAX, Difference, RealignListings,
};
use platbook_protocol::codec;
use platbook_protocol::id::check_listing_id;
use platbook_protocol::rpc::RpcError;

use super::data::shard_of;
use super::service::{bad_request, deadline};
use crate::node::Node;

pub(super) async fn realign(node: &Node, body: Bytes) -> Result<Vec<Difference>, RpcError> {
    let RealignListings { shard, deadline_ms, is_dry_run, listings } =
        codec::decode(&body).map_err(bad_request)?;
    if listings.len() > DOUBTS_MAX || listings.iter().any(|it| check_listing_id(&it.id).is_err()) {
        let reason = format!("a request must name at most {DOUBTS_MAX} valid listing IDs");
        return Err(RpcError::BadRequest { reason });
    }
    shard_of(node, shard)?.realign(listings, is_dry_run, deadline(deadline_ms)).await
}

pub(super) async fn compare_rows(node: &Node, body: Bytes) -> Result<ComparedRows, RpcError> {
    let CompareRows { shard, deadline_ms, is_dry_run, cursor } =
        codec::decode(&body).map_err(bad_request)?;
    shard_of(node, shard)?.compare_rows(cursor, is_dry_run, deadline(deadline_ms)).await
}
