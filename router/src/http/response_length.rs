//! Response length handling, including buffering for HTTP/1.0.
//!
//! HTTP/1.0 ends a response of unknown length by closing the connection, so a truncated response
//! looks complete. Such responses are therefore buffered, up to a limit, and sent with a length.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, Version};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use platbook_protocol::problem::Code;
use tokio::sync::OwnedSemaphorePermit;

use super::holding::holding;
use crate::app::App;
use crate::problem::ApiError;
use crate::read::whole::BufferedBody;

/// Maximum size of a response that is buffered for an HTTP/1.0 client.
const GATHERED_BYTES_MAX: usize = 8 << 20;
/// `Retry-After` when there is no memory for a response.
const RETRY_AFTER_MS: u32 = 1_000;

/// Marks a response that lasts until its client disconnects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Endless;

/// An empty body that reports no length, for `HEAD`, 204 and 304 responses.
pub(super) struct NoBody;

impl http_body::Body for NoBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        true
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

/// Adapts the response to the method and version of its request.
pub(super) async fn with_length(
    app: &App,
    method: &Method,
    version: Version,
    response: Response,
) -> Response {
    let status = response.status();
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        return response.map(|_| Body::new(NoBody));
    }
    let has_length = http_body::Body::size_hint(response.body()).exact().is_some();
    if version >= Version::HTTP_11 || method == Method::HEAD || !status.is_success() || has_length {
        return response;
    }
    gathered(app, response).await.unwrap_or_else(IntoResponse::into_response)
}

/// Buffers a response so that its length is known. The memory stays reserved until it is sent.
async fn gathered(app: &App, response: Response) -> Result<Response, ApiError> {
    if response.extensions().get::<Endless>().is_some() {
        let detail = "live streams are not supported over HTTP/1.0; use HTTP/1.1";
        return Err(ApiError::new(Code::HttpVersion, detail));
    }
    let (head, mut body) = response.into_parts();
    let (mut chunks, mut bytes, mut permit) = (Vec::new(), 0, None::<OwnedSemaphorePermit>);
    while let Some(frame) = body.frame().await {
        let broken = |error| ApiError::new(Code::ShardUnavailable, format!("{error}"));
        let Ok(chunk) = frame.map_err(broken)?.into_data() else { continue };
        bytes += chunk.len();
        if bytes > GATHERED_BYTES_MAX {
            let detail = format!(
                "the response exceeds the HTTP/1.0 limit of {GATHERED_BYTES_MAX} bytes; use \
                 HTTP/1.1"
            );
            return Err(ApiError::new(Code::HttpVersion, detail));
        }
        let weight = u32::try_from(chunk.len()).unwrap_or(u32::MAX);
        let Ok(more) = app.body_bytes.clone().try_acquire_many_owned(weight) else {
            return Err(ApiError::new(Code::Overloaded, "too many bytes are in flight")
                .with_retry_after_ms(RETRY_AFTER_MS));
        };
        match &mut permit {
            Some(held) => held.merge(more),
            None => permit = Some(more),
        }
        chunks.push(chunk);
    }
    let timeout = Duration::from_millis(app.limits.stalled_reader_ms);
    Ok(holding(Response::from_parts(head, Body::new(BufferedBody::new(&chunks))), permit, timeout))
}
