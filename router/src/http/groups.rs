//! `/v1/groups`: administration of consumer groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use platbook_protocol::group::roster::Lease;
use platbook_protocol::group::seal::Sealed;
use platbook_protocol::group::{
    ConsumerGroup, GroupChange, GroupOutcome, GroupSettings, NAME_BYTES_MAX, is_name,
};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId};
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::members::token;
use crate::app::App;
use crate::changes::query::ChangesQuery;
use crate::changes::resume::{self, OnGone};
use crate::error::Failure;
use crate::groups::offsets;
use crate::groups::shard_progress::{Offsets, ShardProgress, progress_by_shard, shown};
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
    let shown: Vec<Value> =
        groups.iter().map(|(name, group)| shown(name, group, &read, now, false)).collect();
    Ok(axum::Json(json!({"groups": shown})).into_response())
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
    let read = all_offsets(app, Some(name), deadline).await?;
    let shown = shown(name, group, &read, app.clock.estimate(), true);
    Ok((status, axum::Json(shown)).into_response())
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
    let (group, status) = match app.groups.change(&name, change, deadline).await? {
        GroupOutcome::Stands(group) => (group, StatusCode::CREATED),
        GroupOutcome::Taken(group) if group.settings == settings => (group, StatusCode::OK),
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
    respond(&app, &name, &group, status, deadline).await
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

/// `POST /v1/groups/{name}/seek`: moves the group to `to`; with `dry_run`, only reports the effect.
pub(crate) async fn seek(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let (mut to, mut is_dry) = (None, false);
    for (key, value) in params::object(&body)? {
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
    let mut group = app.groups.get(&name, deadline).await?;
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
        group = app.groups.change_present(&name, GroupChange::Seek { start }, deadline).await?;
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
    let sealed = app.groups.unseal(name, text, deadline).await?;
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
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    set_paused(&app, &name, true, deadline).await
}

/// `POST /v1/groups/{name}/resume`.
pub(crate) async fn resume(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    set_paused(&app, &name, false, deadline).await
}

async fn set_paused(
    app: &App,
    name: &str,
    is_paused: bool,
    deadline: Instant,
) -> Result<Response, ApiError> {
    check_name(name)?;
    let change = GroupChange::Pause { is_paused };
    let group = app.groups.change_present(name, change, deadline).await?;
    respond(app, name, &group, StatusCode::OK, deadline).await
}

/// `DELETE /v1/groups/{name}`. Deleting a group that does not exist succeeds.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
) -> Result<StatusCode, ApiError> {
    check_name(&name)?;
    let group = app.groups.read(Some(&name), deadline).await?.pop();
    app.groups.change(&name, GroupChange::Delete, deadline).await?;
    if let Some((_, group)) = group {
        offsets::delete(&app, &name, &group, deadline).await;
    }
    Ok(StatusCode::NO_CONTENT)
}
