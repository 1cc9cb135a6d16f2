//! `/v1/checkpoints`: the compare-and-set records in which a feed's programs keep their progress.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::{StatusCode, Uri};
use platbook_protocol::checkpoint::{
    CHECKPOINT_BYTES_MAX, CHECKPOINTS_MAX, ChangeCheckpoint, Checkpoint, CheckpointChange,
    ListCheckpoints, ReadCheckpoint,
};
use platbook_protocol::group::{NAME_BYTES_MAX, is_name};
use platbook_protocol::problem::Code;
use platbook_protocol::{ShardId, codec};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::cluster::parse;
use crate::app::App;
use crate::nodes::PossibleEffect;
use crate::params::{self, Deadline, Document, Segment};
use crate::problem::ApiError;

#[derive(Serialize)]
pub(crate) struct Names {
    names: Vec<String>,
}

/// An absent checkpoint is `null` instead of a 404, which a client could not tell from a proxy's.
#[derive(Serialize)]
pub(crate) struct Found {
    checkpoint: Option<Shown>,
}

#[derive(Serialize)]
struct Shown {
    version: String,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Replacement {
    expected: Option<String>,
    version: String,
    value: Box<RawValue>,
}

/// `GET /v1/checkpoints`.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<Names>, ApiError> {
    let leaders = app.shards.leaders();
    let encode = |deadline_ms| codec::encode(&ListCheckpoints { deadline_ms }).into();
    Ok(Json(Names { names: leaders.read(ShardId::SYSTEM, "checkpoints", deadline, encode).await? }))
}

/// `GET /v1/checkpoints/{name}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
) -> Result<Json<Found>, ApiError> {
    check_name(&name)?;
    let stored = read(&app, &name, deadline).await?;
    let Some(stored) = stored else { return Ok(Json(Found { checkpoint: None })) };
    let value = serde_json::from_slice(&stored.value)
        .map_err(|error| ApiError::new(Code::Internal, format!("checkpoint {name}: {error}")))?;
    Ok(Json(Found { checkpoint: Some(Shown { version: stored.version.to_string(), value }) }))
}

/// `PUT /v1/checkpoints/{name}`. It is idempotent.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<StatusCode, ApiError> {
    let replacement: Replacement = parse(&body)?;
    let value = replacement.value.get().as_bytes().to_vec();
    if value.len() > CHECKPOINT_BYTES_MAX {
        let detail =
            format!("the value has {} bytes, the limit is {CHECKPOINT_BYTES_MAX}", value.len());
        return Err(ApiError::new(Code::BodyTooLarge, detail));
    }
    let expected = replacement.expected.as_deref().map(parse_version).transpose()?;
    let version = parse_version(&replacement.version)?;
    if expected == Some(version) {
        return Err(ApiError::new(Code::BadQuery, "`version` must differ from `expected`"));
    }
    let next = Some(Checkpoint { version, value });
    apply(&app, CheckpointChange { name, expected, next }, deadline).await
}

/// `DELETE /v1/checkpoints/{name}?expected=VERSION`. It is idempotent.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    Deadline(deadline): Deadline,
    uri: Uri,
) -> Result<StatusCode, ApiError> {
    let expected = match params::query(&uri)?.as_slice() {
        [(parameter, version)] if parameter == "expected" => Some(parse_version(version)?),
        _ => return Err(ApiError::new(Code::BadQuery, "pass the current version as `expected`")),
    };
    apply(&app, CheckpointChange { name, expected, next: None }, deadline).await
}

async fn apply(
    app: &App,
    change: CheckpointChange,
    deadline: Instant,
) -> Result<StatusCode, ApiError> {
    check_name(&change.name)?;
    if compare_and_set(app, &change, deadline).await? {
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = format!("checkpoint {} does not have the expected version", change.name);
    Err(ApiError::new(Code::PreconditionFailed, detail))
}

pub(super) async fn read(
    app: &App,
    name: &str,
    deadline: Instant,
) -> Result<Option<Checkpoint>, ApiError> {
    let leaders = app.shards.leaders();
    let encode =
        |deadline_ms| codec::encode(&ReadCheckpoint { deadline_ms, name: name.into() }).into();
    Ok(leaders.read(ShardId::SYSTEM, "checkpoint", deadline, encode).await?)
}

/// Returns whether the checkpoint had the expected version, and has therefore changed.
pub(super) async fn compare_and_set(
    app: &App,
    change: &CheckpointChange,
    deadline: Instant,
) -> Result<bool, ApiError> {
    let leaders = app.shards.leaders();
    let encode = |deadline_ms| {
        codec::encode(&ChangeCheckpoint { deadline_ms, change: change.clone() }).into()
    };
    let effect = PossibleEffect::default();
    let current: Option<u64> =
        leaders.write(ShardId::SYSTEM, "change-checkpoint", deadline, &effect, encode).await?;
    if current == change.next.as_ref().map(|next| next.version) {
        Ok(true)
    } else if current == change.expected {
        // The comparison holds, so only the limit can have prevented the change.
        let detail = format!("the cluster has reached its limit of {CHECKPOINTS_MAX} checkpoints");
        Err(ApiError::new(Code::GroupFull, detail))
    } else {
        Ok(false)
    }
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if is_name(name) {
        return Ok(());
    }
    let detail =
        format!("a checkpoint's name has up to {NAME_BYTES_MAX} letters, digits, `.`, `_` or `-`");
    Err(ApiError::new(Code::BadQuery, detail))
}

fn parse_version(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| ApiError::new(Code::BadQuery, "a version is a decimal 64-bit number"))
}
