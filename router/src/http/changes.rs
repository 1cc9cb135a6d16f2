//! `GET /v1/changes`, and its `POST` form for filters that are too long for a URL.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use platbook_protocol::problem::Code;
use platbook_server::panics::contained;
use tokio::sync::OwnedSemaphorePermit;

use super::reader::Reader;
use super::response_length::Endless;
use crate::app::App;
use crate::changes::query::{ChangesQuery, Live};
use crate::changes::resume::{self, OnGone};
use crate::changes::session::Session;
use crate::params::{self, Document};
use crate::problem::ApiError;
use crate::read::stream::stream;

/// `Retry-After` when there are too many readers.
const RETRY_AFTER_MS: u32 = 1_000;

/// `GET /v1/changes`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let pairs = params::query(&uri)?;
    respond(app, reader, pairs, &headers).await
}

/// `POST /v1/changes`: takes the parameters as a JSON object, with arrays for repeated ones.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    reader: Reader,
    headers: HeaderMap,
    Document(body): Document,
) -> Result<Response, ApiError> {
    respond(app, reader, params::object(&body)?, &headers).await
}

async fn respond(
    app: Arc<App>,
    reader: Reader,
    pairs: Vec<(String, String)>,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(headers, &app.limits)?;
    let query = ChangesQuery::parse(pairs, headers)?;
    reader.check(&query.zips)?;
    let permit = permit(&app)?;
    let map = resume::map_for(&app, &query.from, deadline).await?;
    let positions = resume::positions(&app, &query, &map, deadline).await?;
    let session = resume::open(&app, &query, &map, positions, OnGone::Refuse, deadline).await?;
    Ok(stream_response(&app, reader, session, &query, permit))
}

/// Acquires a permit for a new change stream.
pub(super) fn permit(app: &App) -> Result<OwnedSemaphorePermit, ApiError> {
    app.change_readers.clone().try_acquire_owned().map_err(|_| {
        let detail = format!(
            "the limit of {} open change streams has been reached",
            app.limits.followers_max
        );
        ApiError::new(Code::Overloaded, detail).with_retry_after_ms(RETRY_AFTER_MS)
    })
}

/// Streams a session until it ends, the consumer disconnects, its credentials expire or are
/// narrowed, a restore begins or the router drains.
pub(super) fn stream_response(
    app: &Arc<App>,
    reader: Reader,
    session: Session,
    query: &ChangesQuery,
    permit: OwnedSemaphorePermit,
) -> Response {
    let (pump, body) = stream(Duration::from_millis(app.limits.stalled_reader_ms));
    let draining = app.clone();
    tokio::spawn(contained(async move {
        let _permit = permit;
        let over = async {
            tokio::select! {
                () = draining.draining() => {}
                () = draining.cluster_view.history_ended() => {}
                () = reader.ended() => {}
            }
        };
        if let Err(error) = session.run(pump, over).await {
            tracing::debug!(%error, "change stream disconnected");
        }
    }));
    let mut response = (StatusCode::OK, Body::new(body)).into_response();
    let media_type = HeaderValue::from_static(query.format.media_type());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media_type);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if query.live == Live::Yes {
        response.extensions_mut().insert(Endless);
    }
    response
}
