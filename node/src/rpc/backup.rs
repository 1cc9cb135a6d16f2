//! RPCs for backups and restores.

use std::time::Duration;

use bytes::Bytes;
use platbook_protocol::backup::{OrderingPage, ReadOrderingPage, RestorePoint};
use platbook_protocol::command::SystemOperation;
use platbook_protocol::map::ShardMap;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ShardId, codec};

use super::data::{read, shard_of};
use super::service::{bad_request, deadline};
use crate::node::Node;

/// The stored bytes that are read for one page.
const PAGE_BYTES: usize = 256 << 10;
/// The setting that holds the resume token at the end of the last restore.
const RESTORED: &str = "restored";
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn ordering_page(node: &Node, body: Bytes) -> Result<OrderingPage, RpcError> {
    let request: ReadOrderingPage = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    let page = read(&shard, move |shard| shard.store().ordering_page(&request.cursor, PAGE_BYTES));
    page.await?.ok_or(RpcError::Split { shard: shard.id() })
}

pub(super) async fn restore_point(
    node: &Node,
    body: Bytes,
) -> Result<(ShardMap, Option<String>), RpcError> {
    let request: RestorePoint = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    if let Some(token) = request.put {
        platbook_protocol::token::Token::decode(&token)
            .map_err(|error| RpcError::BadRequest { reason: error.to_string() })?;
        let command = SystemOperation::PutSetting { key: RESTORED.into(), value: token.into() };
        shard.propose_system(command, PUT_TIMEOUT).await?;
    }
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    let stored = read(&shard, |shard| Ok((shard.store().map()?, shard.store().setting(RESTORED)?)));
    let (map, token) = stored.await?;
    let reason = "no map is stored yet".to_string();
    let map = map.ok_or(RpcError::Unavailable { shard: ShardId::SYSTEM, reason })?;
    Ok((map, token.and_then(|token| String::from_utf8(token).ok())))
}
