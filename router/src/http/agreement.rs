//! `POST /v1/cluster/compare-rows`: compares rows with registers, in as many requests as it takes.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_protocol::agreement::calls::{ComparedRows, ComparisonCursor};
use serde::Deserialize;
use tokio::time::Instant;

use super::cluster::parse;
use crate::app::App;
use crate::nodes::agreement::compare_page;
use crate::params::{Deadline, Document};
use crate::problem::ApiError;

/// A request reads no further page once it has found this many listings.
const DIFFERENCES_MAX: usize = 1_000;

/// The body of the request, which may be empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CompareBody {
    dry_run: bool,
    /// The `next` of the previous response.
    cursor: Option<ComparisonCursor>,
}

/// Compares pages for up to a third of the time until the deadline.
pub(crate) async fn compare_rows(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Json<ComparedRows>, ApiError> {
    let CompareBody { dry_run, cursor } =
        if body.trim_ascii().is_empty() { CompareBody::default() } else { parse(&body)? };
    let pause_at = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 3;
    let mut all = ComparedRows { next: Some(cursor.unwrap_or_default()), ..Default::default() };
    while let Some(cursor) = all.next.take() {
        let page = compare_page(app.shards.leaders(), &cursor, dry_run, deadline).await?;
        all.rows += page.rows;
        all.differences.extend(page.differences);
        all.next = page.next;
        if all.differences.len() >= DIFFERENCES_MAX || Instant::now() >= pause_at {
            break;
        }
    }
    Ok(Json(all))
}
