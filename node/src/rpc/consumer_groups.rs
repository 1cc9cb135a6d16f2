//! Consumer group RPCs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platbook_engine::follow::Backlog;
use platbook_engine::system::SystemAnswer;
use platbook_protocol::command::SystemOperation;
use platbook_protocol::group::calls::{
    ChangeAt, GroupProgress, Offsets, ReadGroups, ReadOffsets, RequestGroup,
};
use platbook_protocol::group::codec::OWNER_PARAMETER;
use platbook_protocol::group::owner::{GroupAction, GroupRequest, is_identity};
use platbook_protocol::group::roster::{CHANGE_BYTES_MAX, SESSION_MS_MAX, SESSION_MS_MIN};
use platbook_protocol::group::{ConsumerGroup, GroupChange, GroupOutcome, is_name};
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::token::CURSOR_BYTES_MAX;
use platbook_protocol::{Seq, ShardId, codec};

use super::data::{if_present, read, shard_of};
use super::service::{bad_request, deadline};
use super::sessions;
use crate::node::Node;

/// Size allowance for the other request fields: the group name, the deadline and the requester.
const REST_BYTES: usize = 1 << 10;

pub(super) async fn request(node: &Arc<Node>, body: Bytes) -> Result<GroupOutcome, RpcError> {
    check_size(&body)?;
    let RequestGroup { deadline_ms, name, request } = codec::decode(&body).map_err(bad_request)?;
    check_request(&name, &request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let command =
        SystemOperation::RequestGroup { name: name.clone(), now: shard.time().await?, request };
    let timeout = Duration::from_millis(u64::from(deadline_ms));
    let outcome = outcome(shard.propose_system(command, timeout).await?)?;
    Ok(sessions::end_future(&shard, &name, outcome).await)
}

fn check_size(body: &[u8]) -> Result<(), RpcError> {
    if body.len() > CHANGE_BYTES_MAX + REST_BYTES {
        let reason =
            format!("group request has {} bytes, the limit is {CHANGE_BYTES_MAX}", body.len());
        return Err(RpcError::BadRequest { reason });
    }
    Ok(())
}

fn outcome(answer: SystemAnswer) -> Result<GroupOutcome, RpcError> {
    match answer {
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

fn check_request(name: &str, request: &GroupRequest) -> Result<(), RpcError> {
    let owner = match &request.action {
        GroupAction::Change(change) | GroupAction::Restart(change) => {
            check(name, change)?;
            None
        }
        GroupAction::SetOwner(owner) => owner.as_ref(),
    };
    let mut identities = owner.into_iter().chain(&request.requester.identity);
    if is_name(name) && identities.all(|identity| is_identity(identity)) {
        return Ok(());
    }
    Err(RpcError::BadRequest { reason: "invalid group name or identity".into() })
}

/// Repeats the router's validation so that no invalid change enters the log.
fn check(name: &str, change: &GroupChange) -> Result<(), RpcError> {
    let (mut names, mut cursors) = (vec![name], Vec::new());
    let mut is_session_allowed = true;
    match change {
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
    let reason = if !names.into_iter().all(is_name) {
        "invalid group or member name"
    } else if !is_session_allowed {
        "the session timeout is out of range"
    } else if cursors.iter().any(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
        "a cursor is too long"
    } else if matches!(change, GroupChange::Create { settings, .. }
        if settings.query.iter().any(|(name, _)| name == OWNER_PARAMETER))
    {
        "the owner is not a setting"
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
    let backlogs = match shard.cached_backlogs() {
        Some(cached) => if_present(&shard, cached)?,
        None => {
            let only = request.group.clone();
            read(&shard, move |shard| shard.read_backlogs(only.as_deref())).await?
        }
    };
    let mut found = Offsets { newest: backlogs.newest, offsets: Vec::new() };
    for (name, offset, waiting) in &backlogs.groups {
        if request.group.as_ref().is_some_and(|wanted| wanted != name) {
            continue;
        }
        let waiting_since = match *waiting {
            Backlog::From { since, .. } => Some(since),
            Backlog::Nothing | Backlog::Gone => None,
        };
        let is_overtaken = *waiting == Backlog::Gone;
        let progress = GroupProgress { offset: offset.clone(), waiting_since, is_overtaken };
        found.offsets.push((name.clone(), progress));
    }
    Ok(found)
}

pub(super) async fn change_at(node: &Arc<Node>, body: Bytes) -> Result<Option<Seq>, RpcError> {
    let request: ChangeAt = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    read(&shard, move |shard| shard.store().change_before(request.at)).await
}
