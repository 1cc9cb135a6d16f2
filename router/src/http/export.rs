//! `GET /v1/export?shard=`: every listing of one shard, from one snapshot.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use platbook_protocol::ShardId;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::Consistency;
use platbook_protocol::token::{Position, Token};
use platbook_server::panics::contained;

use super::reader::Reader;
use super::rendering::Rendering;
use super::visible::VisibleScan;
use crate::app::App;
use crate::nodes::cluster_view::expected_slots;
use crate::nodes::split::by_slot;
use crate::params;
use crate::problem::ApiError;
use crate::read::encoding::Encoding;
use crate::read::open::open_shard;
use crate::read::query::number;
use crate::read::render::Format;
use crate::read::stream::stream;

/// `Retry-After` when there are too many scans.
const RETRY_AFTER_MS: u32 = 1_000;

/// `GET /v1/export?shard=N`: streams one snapshot as NDJSON. If the scan fails, the response is
/// aborted so that the client sees an error.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let (shard, cursor) = parse_query(&uri)?;
    let map = app.shard_map(deadline).await?;
    if map.shard(shard).is_none() {
        return Err(ApiError::new(Code::BadQuery, format!("shard {shard} does not exist")));
    }
    // Client generators do not support NDJSON, so the same lines are also offered as text.
    let media_type = match params::list(&headers, &header::ACCEPT).ok().flatten() {
        Some(accept) if accept == "text/plain" => "text/plain; charset=utf-8",
        Some(_) | None => Format::Ndjson.media_type(),
    };
    let Some(permit) = app.scans.try_acquire(None) else {
        return Err(ApiError::new(Code::Overloaded, "too many concurrent scans; retry later")
            .with_retry_after_ms(RETRY_AFTER_MS));
    };
    let leaders = app.shards.leaders();
    let (epoch, scan) = by_slot(deadline, || async {
        // The token refers to this map, so the scan must cover all of the shard's slots in it.
        let map = app.settled_map(deadline).await?;
        let whole = (shard, expected_slots(&map, shard));
        let scan =
            open_shard(leaders, whole, Consistency::Linearizable, cursor.as_deref(), deadline)
                .await?;
        Ok((map.epoch, scan))
    })
    .await?;
    let token = Token {
        cluster: map.cluster,
        incarnation: map.incarnation,
        epoch,
        shards: [(shard, Position::Follow { seq: scan.state.shard_seq })].into(),
    };
    let rendering = Rendering::try_new(app.clone(), Format::Ndjson, None, Encoding::Identity)?;
    let (pump, body) = stream(Duration::from_millis(app.limits.stalled_reader_ms));
    tokio::spawn(contained(async move {
        let _permit = permit;
        let scan = VisibleScan::new(app.clone(), reader.view(), scan);
        let pumped = rendering.pump(scan, pump, |_| {}).await;
        if let Err(error) = pumped {
            app.metrics.streams_cut.add(1);
            tracing::warn!(%shard, %error, "export aborted");
        }
    }));
    let mut response = (StatusCode::OK, Body::new(body)).into_response();
    let headers = response.headers_mut();
    let media_type = HeaderValue::from_static(media_type);
    headers.insert(header::CONTENT_TYPE, media_type);
    // A token of one shard is far shorter than the limit.
    if let Ok(token) = HeaderValue::from_str(&token.encode().unwrap_or_default()) {
        headers.insert("platbook-token", token);
    }
    Ok(response)
}

/// Returns the requested shard and cursor.
fn parse_query(uri: &Uri) -> Result<(ShardId, Option<Vec<u8>>), ApiError> {
    let mut cursor = None;
    let mut wanted = None;
    for (name, value) in params::query(uri)? {
        match name.as_str() {
            "shard" => wanted = Some(ShardId(number(&name, &value)?)),
            "cursor" => {
                let bad = |_| ApiError::new(Code::BadCursor, "the cursor is not from an export");
                cursor = Some(BASE64_URL_SAFE_NO_PAD.decode(value).map_err(bad)?);
            }
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    let shard = wanted.ok_or_else(|| ApiError::new(Code::BadQuery, "`shard` is missing"))?;
    Ok((shard, cursor))
}
