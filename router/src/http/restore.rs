//! `/v1/restore`: begins and finishes a restore, and refuses other requests in between.
//!
//! The state is the parity of the map's incarnation, so it is durable and reaches every router.
//! Changing the incarnation also invalidates all resume tokens, which keeps consumers from
//! receiving the restored rows as changes.
//!
//! A request may name its *source*. The first source is recorded before any of its data is written,
//! and requests that name another one are refused.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use platbook_protocol::backup::{
    OrderingCursor, OrderingRecord, RestorePoint, RestoreState, RestoreStatus,
};
use platbook_protocol::group::GroupChange;
use platbook_protocol::group::owner::GroupAction;
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::MapPut;
use platbook_protocol::token::TokenError;
use platbook_protocol::{ShardId, SlotRange, codec};
use platbook_server::{Caller, Grant, Permission};
use serde::Serialize;
use tokio::time::Instant;

use super::backup::{is_sequenced, read_page};
use super::restore_record::{self, RestoreRecord, SOURCE_BYTES_MAX};
use super::restore_source;
use crate::app::App;
use crate::changes::newest;
use crate::error::Failure;
use crate::groups::access::UNRESTRICTED;
use crate::groups::offsets;
use crate::params::{self, Deadline};
use crate::problem::ApiError;

/// The header that identifies the data of a restore.
const SOURCE: &str = "platbook-restore-source";
/// The number of shards that are searched for a listing at once.
const CONCURRENT_SEARCHES: usize = 4;

/// The response to `GET /v1/restore`.
#[derive(Serialize)]
pub(crate) struct StatusResponse {
    #[serde(flatten)]
    status: RestoreStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
}

/// Refuses requests while the cluster is being restored or after it has been replaced.
pub(crate) async fn gate(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_exempt = path.starts_with("/v1/restore") || path.starts_with("/v1/cluster");
    // A router that has just started must not admit a request before it knows of a restore.
    if app.cluster_view.map().is_none()
        && let Ok(deadline) = params::deadline(request.headers(), &app.limits)
        && let Err(failure) = app.shard_map(deadline).await
    {
        return ApiError::from(failure).into_response();
    }
    match app.cluster_view.obstacle(is_exempt) {
        Some(cause) => ApiError::new(Code::NotReady, cause).into_response(),
        None => next.run(request).await,
    }
}

/// `GET /v1/restore`.
pub(crate) async fn get(
    app: State<Arc<App>>,
    caller: Option<Extension<Caller>>,
    deadline: Deadline,
) -> Result<Json<StatusResponse>, ApiError> {
    let is_allowed = caller.is_none_or(|caller| {
        caller.has(Permission::Follow) || caller.has(Permission::Write) || caller.has(Grant::Ingest)
    });
    if !is_allowed {
        let detail = "this requires the `follow` or the `ingest` permission";
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    status(app, deadline).await
}

async fn status(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<StatusResponse>, ApiError> {
    // Read the map last, so that restored listings are never seen without the restore.
    let has_listings = has_listings(&app, deadline).await?;
    let (map, record) = restore_point(&app, None, deadline).await?;
    let source = restore_source::read(&app, &map, &record, deadline).await?;
    let token = record.end;
    let state = if map.is_restoring() {
        RestoreState::Restoring
    } else if has_listings || token.is_some() {
        RestoreState::Serving
    } else {
        RestoreState::Empty
    };
    let sequenced = is_sequenced(&app).await;
    let status = RestoreStatus { state, has_listings, sequenced, token };
    Ok(Json(StatusResponse { status, source }))
}

/// `POST /v1/restore/begin`. It is idempotent.
pub(crate) async fn begin(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<StatusResponse>, ApiError> {
    loop {
        let (map, _) = restore_point(&app, None, deadline).await?;
        if map.is_restoring() {
            return status(State(app), Deadline(deadline)).await;
        }
        if has_listings(&app, deadline).await? {
            let detail = "the cluster has listings already; restore into an empty one";
            return Err(ApiError::new(Code::PreconditionFailed, detail));
        }
        put_next_incarnation(&app, &map, deadline).await?;
    }
}

/// `POST /v1/restore/finish`. It is idempotent.
pub(crate) async fn finish(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    Deadline(deadline): Deadline,
) -> Result<Json<StatusResponse>, ApiError> {
    let source = source(&headers)?;
    loop {
        let (map, record) = restore_point(&app, None, deadline).await?;
        check_source(restore_source::read(&app, &map, &record, deadline).await?, source)?;
        let map = app.settled_map(deadline).await?;
        if !map.is_restoring() {
            return status(State(app), Deadline(deadline)).await;
        }
        // A group from before the restore would deliver the restored rows as changes.
        for (name, group) in app.groups.read(None, deadline).await? {
            let delete = GroupAction::Change(GroupChange::Delete);
            app.groups.change(&name, &UNRESTRICTED, delete, deadline).await?;
            offsets::delete(&app, &name, &group, deadline).await;
        }
        let shards = map.shards.iter().filter(|shard| shard.slots.is_some());
        let shards: Vec<ShardId> = shards.map(|shard| shard.id).collect();
        let newest = newest::newest(&app, &shards, deadline).await?;
        let end = newest.into_iter().collect();
        let next = next_incarnation(&map);
        // With hundreds of shards the source may not fit. It is no longer needed for safety.
        let setting = restore_record::encode(&next, record.source.as_deref(), &end)
            .or_else(|_| restore_record::encode(&next, None, &end));
        restore_point(&app, Some(setting.map_err(unrecordable)?), deadline).await?;
        put_next_incarnation(&app, &map, deadline).await?;
    }
}

/// Checks that the restore in progress has the request's source, if it names one. The first source
/// is recorded.
pub(super) async fn claim(
    app: &App,
    headers: &HeaderMap,
    deadline: Instant,
) -> Result<(), ApiError> {
    let Some(source) = source(headers)? else { return Ok(()) };
    let (map, mut record) = restore_point(app, None, deadline).await?;
    if map.is_restoring() && record.source.is_none() {
        record.source = Some(restore_source::claim(app, &map, source, deadline).await?);
    }
    if !map.is_restoring() {
        let detail = "no restore is in progress; another process may have finished it";
        return Err(ApiError::new(Code::PreconditionFailed, detail));
    }
    check_source(record.source, Some(source))
}

fn source(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let source = params::text(headers, SOURCE)?;
    if source.is_some_and(|source| !(1..=SOURCE_BYTES_MAX).contains(&source.len())) {
        let detail = format!("{SOURCE} must have between 1 and {SOURCE_BYTES_MAX} bytes");
        return Err(ApiError::new(Code::BadHeader, detail));
    }
    Ok(source)
}

fn check_source(recorded: Option<String>, source: Option<&str>) -> Result<(), ApiError> {
    if recorded.zip(source).is_some_and(|(recorded, given)| recorded != given) {
        let detail = "the cluster's restore is from another backup or time";
        return Err(ApiError::new(Code::PreconditionFailed, detail));
    }
    Ok(())
}

fn unrecordable(error: TokenError) -> ApiError {
    ApiError::new(Code::Internal, format!("cannot record the restore: {error}"))
}

fn next_incarnation(map: &ShardMap) -> ShardMap {
    ShardMap { incarnation: map.incarnation + 1, epoch: map.epoch + 1, ..map.clone() }
}

/// Proposes the successor of a map. The caller reads the map again to learn the outcome.
async fn put_next_incarnation(
    app: &App,
    map: &ShardMap,
    deadline: Instant,
) -> Result<MapPut, Failure> {
    let request = codec::encode(&map.epoch);
    let leaders = app.shards.leaders();
    let put =
        leaders.read(ShardId::SYSTEM, "next-incarnation", deadline, |_| request.clone().into());
    put.await.map_err(|failure| Failure::Unknown {
        shard: ShardId::SYSTEM,
        reason: failure.to_string().into(),
    })
}

/// Reads the map and the restore point from the system shard, and waits until this router uses
/// that map.
async fn restore_point(
    app: &App,
    put: Option<String>,
    deadline: Instant,
) -> Result<(ShardMap, RestoreRecord), Failure> {
    let shard = ShardId::SYSTEM;
    let encode =
        |deadline_ms| codec::encode(&RestorePoint { deadline_ms, put: put.clone() }).into();
    let (map, setting): (ShardMap, Option<String>) =
        app.shards.leaders().read(shard, "restore-point", deadline, encode).await?;
    let reached = tokio::time::timeout_at(deadline, app.cluster_view.reached(map.epoch)).await;
    let reason = "this router's shard map is outdated".into();
    reached.map_err(|_| Failure::Unavailable { shard, reason })?;
    let record = RestoreRecord::decode(setting.as_deref(), &map);
    Ok((map, record))
}

/// Scans the registers up to the first live one.
async fn has_listings(app: &App, deadline: Instant) -> Result<bool, Failure> {
    // One listing is enough, so an unavailable shard must not keep a feed from starting.
    let map = app.shard_map(deadline).await?;
    let slots = map.shards.iter().filter_map(|shard| shard.slots);
    let searches: Vec<_> = slots.map(|slots| has_listings_in(app, slots, deadline)).collect();
    let mut results = stream::iter(searches).buffer_unordered(CONCURRENT_SEARCHES);
    let mut verdict = Ok(false);
    while let Some(result) = results.next().await {
        match result {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(failure) => verdict = Err(failure),
        }
    }
    verdict
}

async fn has_listings_in(app: &App, slots: SlotRange, deadline: Instant) -> Result<bool, Failure> {
    let mut cursors = vec![OrderingCursor::start(slots.first.0, slots.last.0)];
    while let Some(cursor) = cursors.pop() {
        let page = read_page(app, &cursor, deadline).await?;
        for record in &page.records {
            if matches!(record, OrderingRecord::Register { state: Some(state), .. } if state.alive)
            {
                return Ok(true);
            }
        }
        cursors.extend(page.remainder);
        cursors.extend(Some(page.next).filter(|next| next.scan.is_some()));
    }
    Ok(false)
}
