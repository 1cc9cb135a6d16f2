//! `POST /v1/ingest`: a batch that an ingester has forwarded without parsing it, or as digests. The
//! response is that of a bulk write.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::HeaderMap;
use platbook_parser::forward::{Forwarded, decode_forwarded};
use platbook_protocol::problem::Code;
use platbook_protocol::vetting::Policy;
use platbook_server::Messages;

use super::body::BodyReader;
use super::bulk::{BatchResult, write_prepared};
use super::writes::times;
use crate::app::App;
use crate::params;
use crate::problem::ApiError;
use crate::write::prepare::Source;
use crate::write::tally::Tally;

/// Responds once every message is durable or rejected.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    app.ordering.verify().await?;
    let times = times(&app, &headers, deadline).await?;
    // The body is held as a whole, so a larger one could never get its memory.
    let bytes_max = app.limits.body_bytes_max.min(app.limits.request_bytes_in_flight_max);
    let reader = BodyReader::try_new(&app, &headers, body, bytes_max, deadline)?;
    let (bytes, memory) = reader.whole().await?;
    let sources = decode(&app, &bytes)?;
    drop(bytes);
    let messages = Messages(sources.len());
    // The lines that accompany digests are the listings that have changed.
    let has_digests = sources.iter().any(|(_, source)| matches!(source, Source::Digest(..)));
    let is_deferred = !has_digests && app.reloads.is_reloading();
    let outcomes = app.preparer.sources(sources, times, None, is_deferred).await?;
    let BatchResult { settled, .. } =
        write_prepared(&app, outcomes, false, Policy::Check, memory, deadline).await;
    let mut tally = Tally::default();
    for (number, result) in settled {
        tally.on_settled(number, result);
    }
    let response = match tally.response(true) {
        Ok(reply) => (Extension(messages), axum::Json(reply)).into_response(),
        Err(error) => error.into_response(),
    };
    Ok(tally.rejected.insert_into(response).await)
}

/// Returns the numbered messages of a batch.
fn decode(app: &App, bytes: &Bytes) -> Result<Vec<(u64, Source)>, ApiError> {
    let (parser, messages) = decode_forwarded(bytes).map_err(|error| {
        let detail = format!("the body is not a batch from `ingest`: {error}");
        ApiError::new(Code::UnsupportedMediaType, detail)
    })?;
    // Another parser might find a listing unchanged that this one would store differently.
    if parser != app.preparer.parser().fingerprint() {
        return Err(incompatible(
            "the ingester and the router differ in their version, or in `id`, `zip` or `modified` \
             under `[fields]`",
        ));
    }
    let messages_max = app.limits.bulk_lines_max.min(app.limits.wave_messages_max);
    if messages.len() > messages_max {
        let detail = format!("the body has more than {messages_max} messages");
        return Err(ApiError::new(Code::BodyTooLarge, detail));
    }
    let source = |message| match message {
        Forwarded::Line(line) => Source::Record(Ok(bytes.slice_ref(line))),
        Forwarded::Body(order, body) => Source::Body(order, bytes.slice_ref(body)),
        Forwarded::Digest(order, digest) => Source::Digest(order, digest),
    };
    Ok((1..).zip(messages.into_iter().map(source)).collect())
}

fn incompatible(cause: &str) -> ApiError {
    ApiError::new(Code::UnsupportedMediaType, cause)
}
