//! `POST /v1/backup/ordering`: exports the registers and the quarantine.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_protocol::backup::{OrderingCursor, OrderingExport, OrderingPage, ReadOrderingPage};
use platbook_protocol::ordering::SEQUENCED;
use platbook_protocol::problem::Code;
use platbook_protocol::{ShardId, Slot, codec};
use tokio::time::Instant;

use crate::app::App;
use crate::error::Failure;
use crate::nodes::split::by_slot;
use crate::params::{Deadline, Document};
use crate::problem::ApiError;

/// Returns the page that follows the cursor in the request body.
pub(crate) async fn ordering(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Json<OrderingExport>, ApiError> {
    let cursor: OrderingCursor = serde_json::from_slice(&body)
        .map_err(|error| ApiError::new(Code::BadJson, error.to_string()))?;
    let map = app.shard_map(deadline).await?;
    let page = read_page(&app, &cursor, deadline).await?;
    let cluster = format!("{}-{}", map.cluster, map.incarnation);
    Ok(Json(OrderingExport { cluster, sequenced: is_sequenced(&app).await, page }))
}

/// Returns whether the cluster orders messages by sequence number.
pub(super) async fn is_sequenced(app: &App) -> bool {
    app.ordering.mode().await == SEQUENCED
}

pub(super) async fn read_page(
    app: &App,
    cursor: &OrderingCursor,
    deadline: Instant,
) -> Result<OrderingPage, Failure> {
    by_slot(deadline, || async move {
        let shard = app.cluster_view.shard_of(Slot(cursor.first)).unwrap_or(ShardId::SYSTEM);
        let encode = |deadline_ms| {
            codec::encode(&ReadOrderingPage { shard, deadline_ms, cursor: cursor.clone() }).into()
        };
        app.shards.leaders().read(shard, "ordering-page", deadline, encode).await
    })
    .await
}
