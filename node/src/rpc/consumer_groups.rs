//! Consumer group RPCs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platbook_engine::follow::{Backlog, backlog};
use platbook_engine::system::{SystemAnswer, SystemCommand};
use platbook_protocol::group::calls::{
    ChangeAt, ChangeGroup, GroupProgress, Offsets, ReadGroups, ReadOffsets,
};
use platbook_protocol::group::roster::{CHANGE_BYTES_MAX, SESSION_MS_MAX, SESSION_MS_MIN};
use platbook_protocol::group::{ConsumerGroup, GroupChange, GroupOutcome, is_name};
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::token::CURSOR_BYTES_MAX;
use platbook_protocol::{Seq, ShardId, codec};

use super::data::{read, shard_of};
use super::service::{bad_request, deadline};
use crate::node::Node;

/// Size allowance for the other request fields: the group name and the deadline.
const REST_BYTES: usize = 1 << 10;

pub(super) async fn change_group(node: &Arc<Node>, body: Bytes) -> Result<GroupOutcome, RpcError> {
    if body.len() > CHANGE_BYTES_MAX + REST_BYTES {
        let reason =
            format!("group request has {} bytes, the limit is {CHANGE_BYTES_MAX}", body.len());
        return Err(RpcError::BadRequest { reason });
    }
    let request: ChangeGroup = codec::decode(&body).map_err(bad_request)?;
    check(&request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let ChangeGroup { deadline_ms, name, change } = request;
    let now = shard.time().await?;
    let command = SystemCommand::ChangeGroup { name, now, change };
    let timeout = Duration::from_millis(u64::from(deadline_ms));
    match shard.propose_system(&command, timeout).await? {
        SystemAnswer::Group(outcome) => Ok(outcome),
        SystemAnswer::Map(_)
        | SystemAnswer::MapRefused(_)
        | SystemAnswer::Dictionary(_)
        | SystemAnswer::Done
        | SystemAnswer::WrongShard => {
            Err(RpcError::BadRequest { reason: "unexpected response type".into() })
        }
    }
}

/// Repeats the router's validation so that no invalid change enters the log.
fn check(request: &ChangeGroup) -> Result<(), RpcError> {
    let (mut names, mut cursors) = (vec![&request.name], Vec::new());
    let mut is_session_allowed = true;
    match &request.change {
        GroupChange::Attend { member, session_ms } => {
            names.push(member);
            is_session_allowed = (SESSION_MS_MIN..=SESSION_MS_MAX).contains(session_ms);
        }
        GroupChange::Leave { member } => names.push(member),
        GroupChange::Create { start, .. } | GroupChange::Seek { start } => {
            cursors.extend(start.values().filter_map(|position| position.cursor()));
        }
        GroupChange::Pause { .. } | GroupChange::Delete => {}
    }
    let reason = if !names.into_iter().all(|name| is_name(name)) {
        "invalid group or member name"
    } else if !is_session_allowed {
        "the session timeout is out of range"
    } else if cursors.iter().any(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
        "a cursor is too long"
    } else {
        return Ok(());
    };
    Err(RpcError::BadRequest { reason: reason.into() })
}

pub(super) async fn groups(
    node: &Arc<Node>,
    body: Bytes,
) -> Result<Vec<(String, ConsumerGroup)>, RpcError> {
    let request: ReadGroups = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    read(&shard, move |shard| match request.name {
        None => shard.store().groups(),
        Some(name) => {
            let found = shard.store().group(&name)?;
            Ok(found.into_iter().map(|group| (name.clone(), group)).collect())
        }
    })
    .await
}

pub(super) async fn offsets(node: &Arc<Node>, body: Bytes) -> Result<Offsets, RpcError> {
    let request: ReadOffsets = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    read(&shard, move |shard| {
        let (store, log) = (shard.store(), shard.group().log());
        let mut found = Offsets { newest: store.applied().seq, offsets: Vec::new() };
        for (name, offset) in store.offsets()? {
            if request.group.as_ref().is_some_and(|wanted| *wanted != name) {
                continue;
            }
            let waiting = backlog(store, log, &offset)?;
            let waiting_since = match waiting {
                Backlog::From { since, .. } => Some(since),
                Backlog::Nothing | Backlog::Gone => None,
            };
            let is_overtaken = waiting == Backlog::Gone;
            found.offsets.push((name, GroupProgress { offset, waiting_since, is_overtaken }));
        }
        Ok(found)
    })
    .await
}

pub(super) async fn change_at(node: &Arc<Node>, body: Bytes) -> Result<Option<Seq>, RpcError> {
    let request: ChangeAt = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    read(&shard, move |shard| shard.store().change_before(request.at)).await
}
