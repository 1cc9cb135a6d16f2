//! `/v1/groups`: administration of consumer groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use platbook_protocol::group::owner::{Access, GroupAction, Requester, is_identity};
use platbook_protocol::group::roster::Lease;
use platbook_protocol::group::seal::Sealed;
use platbook_protocol::group::{
    ConsumerGroup, GroupChange, GroupOutcome, GroupSettings, NAME_BYTES_MAX, is_name,
};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::status::{GroupList, GroupStatus};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId};
use platbook_server::Administrative;
use rand::RngExt;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::members::token;
use crate::app::App;
use crate::changes::query::ChangesQuery;
use crate::changes::resume::{self, OnGone};
use crate::error::Failure;
use crate::groups::access::{self, GroupCaller};
use crate::groups::shard_progress::{Offsets, ShardProgress, progress_by_shard, shown};
use crate::groups::{offsets, registry};
use crate::params::{self, Deadline, Document, Segment};
use crate::problem::ApiError;
use crate::read::query::number;

/// Default retention of a group's unacknowledged changes.
const LEASE_HOURS: u64 = 7 * 24;
const LEASE_HOURS_MAX: u64 = 365 * 24;
const HOUR_MS: u64 = 60 * 60 * 1_000;
/// Parameters of a stream that are fixed when the group is created.
const FIXED: [&str; 8] = ["mode", "zip", "shard", "op", "min_price", "max_price", "status", "body"];

/// Refuses an invalid name of a group or member.
pub(super) fn check_name(name: &str) -> Result<(), ApiError> {
    let bad = || {
        let detail = format!(
            "invalid name `{name}`: use 1 to {NAME_BYTES_MAX} letters, digits, dots, dashes \
             or underscores"
        );
        ApiError::new(Code::BadGroup, detail)
    };
    is_name(name).then_some(()).ok_or_else(bad)
}

/// `GET /v1/groups`: lists all groups with their lag.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let groups = app.groups.read(None, deadline).await?;
    let read = all_offsets(&app, None, deadline).await?;
    let now = app.clock.estimate();
    let groups = groups.iter().map(|(name, group)| shown(name, group, &read, now).summary);
    let list = GroupList { groups: groups.collect() };
    Ok(axum::Json(json!(list)).into_response())
}

/// `GET /v1/groups/{name}`: returns a group with its members and shards.
pub(crate) async fn show(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let group = app.groups.get(&name, deadline).await?;
    respond(&app, &name, &group, StatusCode::OK, deadline).await
}

async fn respond(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    status: StatusCode,
    deadline: Instant,
) -> Result<Response, ApiError> {
    let shown = describe(app, name, group, deadline).await?;
    Ok((status, axum::Json(json!(shown))).into_response())
}

async fn describe(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    deadline: Instant,
) -> Result<GroupStatus, ApiError> {
    let read = all_offsets(app, Some(name), deadline).await?;
    Ok(shown(name, group, &read, app.clock.estimate()))
}

async fn all_offsets(
    app: &App,
    group: Option<&str>,
    deadline: Instant,
) -> Result<Offsets, ApiError> {
    let shards = shards_of(&*app.shard_map(deadline).await?);
    Ok(offsets::read(app, shards.into_iter(), group, deadline).await)
}

/// Returns the data shards, which are the ones that have a change stream.
fn shards_of(map: &ShardMap) -> Vec<ShardId> {
    map.shards.iter().map(|shard| shard.id).filter(|id| *id != ShardId::SYSTEM).collect()
}

/// `POST /v1/groups/{name}`: creates a group. Repeating the same request changes nothing.
pub(crate) async fn create(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let (mut from, mut query) = ("now".to_string(), Vec::new());
    let (mut hours, mut bytes) = (LEASE_HOURS, u64::MAX);
    for (key, value) in params::object(&body)? {
        match key.as_str() {
            "from" => from = value,
            "lease_hours" => hours = number(&key, &value)?,
            "lease_bytes" => bytes = number(&key, &value)?,
            key if FIXED.contains(&key) => query.push((key.to_string(), value)),
            other => {
                let detail = format!(
                    "`{other}` is not a group setting; members set their own stream options"
                );
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    if !(1..=LEASE_HOURS_MAX).contains(&hours) {
        let detail =
            format!("lease_hours: {hours} is out of range; expected 1 to {LEASE_HOURS_MAX}");
        return Err(ApiError::new(Code::BadQuery, detail));
    }
    query.sort_unstable();
    let start = start(&app, &query, &from, deadline).await?;
    let lease = Lease { ms: hours * HOUR_MS, bytes };
    let settings = GroupSettings { query, lease };
    let secret = rand::rng().random();
    let change = GroupChange::Create { settings: settings.clone(), secret, start };
    let action = GroupAction::Change(change);
    let group = match app.groups.change(&name, &requester, action, deadline).await? {
        GroupOutcome::Stands(group) => group,
        GroupOutcome::Taken(group) if group.settings == settings => group,
        GroupOutcome::Full => {
            return Err(ApiError::new(
                Code::GroupFull,
                "the group limit has been reached; delete an unused group",
            ));
        }
        GroupOutcome::Taken(_) | GroupOutcome::Gone | GroupOutcome::Missing => {
            let detail = format!("group {name} already exists with a different filter or lease");
            return Err(ApiError::new(Code::GroupExists, detail));
        }
    };
    create_offsets(&app, &name, &group, deadline).await?;
    let mut shown = describe(&app, &name, &group, deadline).await?;
    shown.warning = access::warning(&name, &group, &requester);
    let status = if group.secret == secret { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, axum::Json(json!(shown))).into_response())
}

/// Creates the offsets of a new or repositioned group, so that the shards retain its changes. The
/// group has already been modified, so a failure is reported as an unknown outcome.
async fn create_offsets(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    deadline: Instant,
) -> Result<(), ApiError> {
    offsets::create(app, name, group, deadline).await.map_err(|failure| {
        let detail = format!("group {name} was saved, but not all of its offsets were: {failure}");
        ApiError::new(Code::OutcomeUnknown, detail)
    })
}

/// The start positions of a group, validated like those of any reader.
async fn start(
    app: &Arc<App>,
    query: &[(String, String)],
    from: &str,
    deadline: Instant,
) -> Result<BTreeMap<ShardId, Position>, ApiError> {
    let mut pairs = query.to_vec();
    pairs.push(("from".to_string(), from.to_string()));
    let query = ChangesQuery::parse(pairs, &HeaderMap::new())?;
    let map = resume::map_for(app, &query.from, deadline).await?;
    let positions = resume::positions(app, &query, &map, deadline).await?;
    let session = resume::open(app, &query, &map, positions, OnGone::Refuse, deadline).await?;
    Ok(session.positions().clone())
}

/// Reads a group that the requester is about to seek or delete. The system shard repeats the check
/// for the change itself; this one also covers dry runs.
async fn controlled(
    app: &App,
    name: &str,
    requester: &Requester,
    deadline: Instant,
) -> Result<Option<ConsumerGroup>, ApiError> {
    let group = app.groups.read(Some(name), deadline).await?.pop().map(|(_, group)| group);
    let owner = group.as_ref().and_then(ConsumerGroup::owner);
    let adopts = group.as_ref().is_some_and(|one| one.is_adopted_by(requester));
    if adopts || requester.may(Access::Control, owner) {
        return Ok(group);
    }
    Err(access::refusal(name, owner, requester, Access::Control))
}

/// `POST /v1/groups/{name}/seek`: moves the group to `to`; with `dry_run`, only reports the effect.
pub(crate) async fn seek(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> impl IntoResponse {
    (Extension(Administrative), move_group(app, name, requester, &body, deadline).await)
}

async fn move_group(
    app: Arc<App>,
    name: String,
    requester: Requester,
    body: &[u8],
    deadline: Instant,
) -> Result<Response, ApiError> {
    let group = controlled(&app, &name, &requester, deadline).await?;
    let (mut to, mut is_dry) = (None, false);
    for (key, value) in params::object(body)? {
        match key.as_str() {
            "to" => to = Some(value),
            "dry_run" => is_dry = number(&key, &value)?,
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    let missing = || {
        let detail = "`to` is missing: specify beginning, now, a time or a token";
        ApiError::new(Code::BadQuery, detail)
    };
    let mut to = to.ok_or_else(missing)?;
    let mut group = group.ok_or_else(|| registry::missing(&name))?;
    let before = progress_by_shard(&group, &all_offsets(&app, Some(&name), deadline).await?);
    if Sealed::parse(&to).is_ok() {
        to = of_member(&app, &name, &to, &before, deadline).await?;
    }
    let start = start(&app, &group.settings.query, &to, deadline).await?;
    let moves: Vec<Value> = start
        .iter()
        .filter_map(|(shard, to)| {
            let from = before.get(shard)?.as_ref().ok()?.position.seq();
            Some(moved(*shard, from, to))
        })
        .collect();
    if !is_dry {
        let action = GroupAction::Change(GroupChange::Seek { start });
        group = app.groups.change_present(&name, &requester, action, deadline).await?;
        create_offsets(&app, &name, &group, deadline).await?;
    }
    let response = json!({
        "name": name,
        "dry_run": is_dry,
        "generation": group.generation.to_string(),
        "shards": moves,
    });
    Ok(axum::Json(response).into_response())
}

/// Converts a member's sealed token to a plain token. Shards that it does not cover keep the
/// group's current position.
async fn of_member(
    app: &App,
    name: &str,
    text: &str,
    before: &BTreeMap<ShardId, Result<ShardProgress, String>>,
    deadline: Instant,
) -> Result<String, ApiError> {
    let sealed = app.groups.unseal(name, text, None, deadline).await?;
    let map = app.shard_map(deadline).await?;
    let mut positions = token(sealed.token, &map)?.shards;
    for (shard, progress) in before {
        if positions.contains_key(shard) {
            continue;
        }
        let unknown = |reason: &String| {
            let reason = reason.as_str().into();
            ApiError::from(Failure::Unavailable { shard: *shard, reason })
        };
        positions.insert(*shard, progress.as_ref().map_err(unknown)?.position.clone());
    }
    Ok(resume::token_of(&map, positions))
}

/// Describes how many changes a seek redelivers or skips in one shard.
fn moved(shard: ShardId, from: Seq, to: &Position) -> Value {
    let seq = to.seq();
    json!({
        "shard": shard.0,
        "from": from.0.to_string(),
        "to": seq.0.to_string(),
        "state": to.cursor().is_some(),
        "again": from.0.saturating_sub(seq.0).to_string(),
        "skipped": if to.cursor().is_some() { 0 } else { seq.0.saturating_sub(from.0) }.to_string(),
    })
}

/// `POST /v1/groups/{name}/pause`: stops delivery; members stay in the group.
pub(crate) async fn pause(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    set_paused(&app, &name, &requester, true, deadline).await
}

/// `POST /v1/groups/{name}/resume`.
pub(crate) async fn resume(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    set_paused(&app, &name, &requester, false, deadline).await
}

async fn set_paused(
    app: &App,
    name: &str,
    requester: &Requester,
    is_paused: bool,
    deadline: Instant,
) -> Result<Response, ApiError> {
    check_name(name)?;
    let action = GroupAction::Change(GroupChange::Pause { is_paused });
    let group = app.groups.change_present(name, requester, action, deadline).await?;
    respond(app, name, &group, StatusCode::OK, deadline).await
}

/// Body of `POST /v1/groups/{name}/owner`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOwner {
    /// An explicit deserializer makes the field required, so that `{}` cannot remove the owner.
    #[serde(deserialize_with = "Option::deserialize")]
    owner: Option<String>,
}

/// `POST /v1/groups/{name}/owner`: hands the group to an identity, or removes its owner.
pub(crate) async fn set_owner(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let bad = |error: serde_json::Error| ApiError::new(Code::BadJson, error.to_string());
    let NewOwner { owner } = serde_json::from_slice(&body).map_err(bad)?;
    if let Some(owner) = owner.as_ref().filter(|owner| !is_identity(owner)) {
        let detail = format!("invalid owner `{owner}`: use cert:SPIFFE_ID or token:ISSUER#SUBJECT");
        return Err(ApiError::new(Code::BadGroup, detail));
    }
    let action = GroupAction::SetOwner(owner);
    let group = app.groups.change_present(&name, &requester, action, deadline).await?;
    // Routers cache the owner, so the shards must fence the previous owner's acknowledgements.
    let shards: Vec<ShardId> = group.start.keys().copied().collect();
    offsets::claim(&app, &name, &group, &shards, deadline).await.map_err(|failure| {
        let detail = format!("the owner of group {name} was saved, but a shard failed: {failure}");
        ApiError::new(Code::OutcomeUnknown, detail)
    })?;
    respond(&app, &name, &group, StatusCode::OK, deadline).await
}

/// `DELETE /v1/groups/{name}`. For an operator, deleting a group that does not exist succeeds.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
) -> impl IntoResponse {
    let requester = Requester { wants_ownership: false, ..requester };
    let deleted = async {
        check_name(&name)?;
        let group = controlled(&app, &name, &requester, deadline).await?;
        let action = GroupAction::Change(GroupChange::Delete);
        app.groups.change(&name, &requester, action, deadline).await?;
        if let Some(group) = group {
            offsets::delete(&app, &name, &group, deadline).await;
        }
        Ok::<_, ApiError>(StatusCode::NO_CONTENT)
    };
    (Extension(Administrative), deleted.await)
}
