//! Request bodies: size limits, memory for requests in flight, and a timeout for slow senders.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use platbook_protocol::problem::Code;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::app::App;
use crate::params;
use crate::problem::ApiError;

/// How long a sender may pause in the middle of a body.
const PAUSE_MS_MAX: u64 = 30_000;
/// `Retry-After` when there is no memory.
const RETRY_AFTER_MS: u32 = 1_000;

/// Reads a request body in chunks. Reading stops at the request's deadline, because later chunks
/// could not be written in time.
pub(crate) struct BodyReader {
    body: Body,
    deadline: Instant,
    capacity: Arc<Semaphore>,
    permit_timeout: Duration,
    read_bytes: usize,
    bytes_max: usize,
}

/// A chunk and its memory reservation.
pub(crate) type Piece = (Bytes, OwnedSemaphorePermit);

impl BodyReader {
    /// Creates a reader, failing immediately if `content-length` exceeds `bytes_max` or the body
    /// has a content encoding.
    pub(crate) fn try_new(
        app: &App,
        headers: &HeaderMap,
        body: Body,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<BodyReader, ApiError> {
        match params::text(headers, header::CONTENT_ENCODING.as_str())? {
            None | Some("identity") => {
                BodyReader::try_new_packed(app, headers, body, bytes_max, deadline)
            }
            Some(other) => {
                let detail = format!("unsupported content-encoding `{other}`");
                Err(ApiError::new(Code::UnsupportedMediaType, detail))
            }
        }
    }

    /// Like `try_new`, but allows a content encoding because the caller decompresses the body.
    pub(crate) fn try_new_packed(
        app: &App,
        headers: &HeaderMap,
        body: Body,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<BodyReader, ApiError> {
        let announced = params::number(headers, header::CONTENT_LENGTH.as_str())?;
        if announced.is_some_and(|bytes| bytes > bytes_max as u64) {
            return Err(too_large(bytes_max));
        }
        let capacity = app.body_bytes.clone();
        let permit_timeout = Duration::from_millis(app.limits.queue_wait_ms_max);
        Ok(BodyReader { body, deadline, capacity, permit_timeout, read_bytes: 0, bytes_max })
    }

    /// Returns the next chunk, or `None` at the end of the body.
    pub(crate) async fn next(&mut self) -> Result<Option<Piece>, ApiError> {
        loop {
            let pause = Instant::now() + Duration::from_millis(PAUSE_MS_MAX);
            let timeout = pause.min(self.deadline);
            let frame = match tokio::time::timeout_at(timeout, self.body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => {
                    let detail = format!("failed to read the request body: {error}");
                    return Err(ApiError::new(Code::RequestTimeout, detail));
                }
                Err(_) => {
                    let detail = "timed out reading the request body";
                    return Err(ApiError::new(Code::RequestTimeout, detail));
                }
            };
            // Trailers are ignored.
            let Ok(bytes) = frame.into_data() else { continue };
            if bytes.is_empty() {
                continue;
            }
            self.read_bytes += bytes.len();
            if self.read_bytes > self.bytes_max {
                return Err(too_large(self.bytes_max));
            }
            let weight = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
            // Apply backpressure until other requests complete and release their memory.
            let permit = self.capacity.clone().acquire_many_owned(weight);
            let Ok(Ok(permit)) = tokio::time::timeout(self.permit_timeout, permit).await else {
                return Err(out_of_memory());
            };
            return Ok(Some((bytes, permit)));
        }
    }

    /// Reads the entire body into one buffer.
    pub(crate) async fn whole(mut self) -> Result<(Bytes, Option<OwnedSemaphorePermit>), ApiError> {
        let Some((first, mut permit)) = self.next().await? else { return Ok((Bytes::new(), None)) };
        let mut all = BytesMut::new();
        let mut whole = first;
        while let Some((bytes, more)) = self.next().await? {
            if all.is_empty() {
                all.extend_from_slice(&whole);
            }
            all.extend_from_slice(&bytes);
            permit.merge(more);
        }
        if !all.is_empty() {
            whole = all.freeze();
        }
        Ok((whole, Some(permit)))
    }
}

/// Returns the error for an exhausted request memory budget.
pub(super) fn out_of_memory() -> ApiError {
    ApiError::new(Code::Overloaded, "too many bytes are in flight")
        .with_retry_after_ms(RETRY_AFTER_MS)
}

fn too_large(bytes_max: usize) -> ApiError {
    ApiError::new(
        Code::BodyTooLarge,
        format!("the request body exceeds the limit of {bytes_max} bytes"),
    )
}
