//! `/v1/restore`: begins and finishes a restore, and refuses other requests in between.
//!
//! The state is the parity of the map's incarnation, so it is durable and reaches every router.
//! Changing the incarnation also invalidates all resume tokens, which keeps consumers from
//! receiving the restored rows as changes.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use platbook_protocol::backup::{
    OrderingCursor, OrderingRecord, RestorePoint, RestoreState, RestoreStatus,
};
use platbook_protocol::group::GroupChange;
use platbook_protocol::group::owner::GroupAction;
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::{MapPut, PutMap};
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;

use super::backup::{is_sequenced, read_page, supported_map};
use crate::app::App;
use crate::changes::{newest, resume};
use crate::error::Failure;
use crate::groups::access::UNRESTRICTED;
use crate::groups::offsets;
use crate::params::{self, Deadline};
use crate::problem::ApiError;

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
pub(crate) async fn status(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<RestoreStatus>, ApiError> {
    supported_map(&app, deadline).await?;
    // Read the map last, so that restored listings are never seen without the restore.
    let has_listings = has_listings(&app, deadline).await?;
    let (map, token) = restore_point(&app, None, deadline).await?;
    let token = token.filter(|text| Token::decode_for(text, map.cluster, map.incarnation).is_ok());
    let state = if map.is_restoring() {
        RestoreState::Restoring
    } else if has_listings || token.is_some() {
        RestoreState::Serving
    } else {
        RestoreState::Empty
    };
    let sequenced = is_sequenced(&app).await;
    Ok(Json(RestoreStatus { state, has_listings, sequenced, token }))
}

/// `POST /v1/restore/begin`. It is idempotent.
pub(crate) async fn begin(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<RestoreStatus>, ApiError> {
    supported_map(&app, deadline).await?;
    loop {
        let (map, _) = restore_point(&app, None, deadline).await?;
        if map.is_restoring() {
            return status(State(app), Deadline(deadline)).await;
        }
        if has_listings(&app, deadline).await? {
            let detail = "the cluster has listings already; restore into an empty one";
            return Err(ApiError::new(Code::PreconditionFailed, detail));
        }
        put_map(&app, next_incarnation(&map), deadline).await?;
    }
}

/// `POST /v1/restore/finish`. It is idempotent.
pub(crate) async fn finish(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Json<RestoreStatus>, ApiError> {
    supported_map(&app, deadline).await?;
    loop {
        restore_point(&app, None, deadline).await?;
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
        let positions = newest.into_iter().map(|(shard, seq)| (shard, Position::Follow { seq }));
        let next = next_incarnation(&map);
        restore_point(&app, Some(resume::token_of(&next, positions.collect())), deadline).await?;
        put_map(&app, next, deadline).await?;
    }
}

fn next_incarnation(map: &ShardMap) -> ShardMap {
    ShardMap { incarnation: map.incarnation + 1, epoch: map.epoch + 1, ..map.clone() }
}

/// Proposes the successor of a map. The caller reads the map again to learn the outcome.
async fn put_map(app: &App, map: ShardMap, deadline: Instant) -> Result<MapPut, Failure> {
    let request = codec::encode(&PutMap { expected_epoch: map.epoch - 1, map });
    let leaders = app.shards.leaders();
    let put = leaders.read(ShardId::SYSTEM, "put-map", deadline, |_| request.clone().into());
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
) -> Result<(ShardMap, Option<String>), Failure> {
    let shard = ShardId::SYSTEM;
    let encode =
        |deadline_ms| codec::encode(&RestorePoint { deadline_ms, put: put.clone() }).into();
    let (map, token): (ShardMap, _) =
        app.shards.leaders().read(shard, "restore-point", deadline, encode).await?;
    let reached = tokio::time::timeout_at(deadline, app.cluster_view.reached(map.epoch)).await;
    let reason = "this router's shard map is outdated".into();
    reached.map_err(|_| Failure::Unavailable { shard, reason })?;
    Ok((map, token))
}

/// Scans the registers up to the first live one.
async fn has_listings(app: &App, deadline: Instant) -> Result<bool, Failure> {
    let mut cursors = vec![OrderingCursor::start(0, u16::MAX)];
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
