//! `POST /v1/cluster/declare-rewind`, by which an administrator reports restored disks.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};

use super::cluster::parse;
use crate::app::App;
use crate::params::{Deadline, Document};
use crate::problem::ApiError;

/// The incarnation that a request ends, or the current one in the response. Naming it makes the
/// request safe to repeat.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Incarnation {
    incarnation: u64,
}

/// Starts a new incarnation, which invalidates all tokens and deletes all consumer groups.
pub(crate) async fn declare(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Json<Incarnation>, ApiError> {
    let ended: Incarnation = parse(&body)?;
    let map = app.shard_map(deadline).await?;
    if ended.incarnation > map.incarnation {
        let detail = format!("the cluster has incarnation {}", map.incarnation);
        return Err(ApiError::new(Code::PreconditionFailed, detail));
    }
    if ended.incarnation < map.incarnation {
        return Ok(Json(Incarnation { incarnation: map.incarnation }));
    }
    Ok(Json(Incarnation { incarnation: app.witness.declare(&map, deadline).await? }))
}
