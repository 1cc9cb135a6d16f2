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
    memory: Reservation,
    /// The `content-length`, or 0 without one.
    announced_bytes: usize,
    read_bytes: usize,
    bytes_max: usize,
}

/// A share of the router's request memory, which is released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// One permit per byte.
    permit: OwnedSemaphorePermit,
    wait_max: Duration,
}

impl Reservation {
    /// Creates a reservation of no bytes.
    pub(super) fn new(app: &App) -> Reservation {
        Reservation::of(&app.body_bytes, Duration::from_millis(app.limits.queue_wait_ms_max))
    }

    /// Like [`Reservation::new`], for any budget.
    pub(super) fn of(budget: &Arc<Semaphore>, wait_max: Duration) -> Reservation {
        let permit = budget.clone().try_acquire_many_owned(0).expect("the budget is never closed");
        Reservation { permit, wait_max }
    }

    pub(super) fn bytes(&self) -> usize {
        self.permit.num_permits()
    }

    /// Grows to at least `bytes` if that is possible without waiting.
    pub(super) fn try_grow_to(&mut self, bytes: usize) -> bool {
        let Some(missing) = self.missing(bytes) else { return true };
        let more = self.permit.semaphore().clone().try_acquire_many_owned(missing);
        more.map(|more| self.permit.merge(more)).is_ok()
    }

    /// Grows to at least `bytes`, waiting for other requests to release their memory.
    pub(super) async fn grow_to(&mut self, bytes: usize) -> Result<(), ApiError> {
        let Some(missing) = self.missing(bytes) else { return Ok(()) };
        let more = self.permit.semaphore().clone().acquire_many_owned(missing);
        let Ok(Ok(more)) = tokio::time::timeout(self.wait_max, more).await else {
            return Err(out_of_memory());
        };
        self.permit.merge(more);
        Ok(())
    }

    /// Moves up to `bytes` into a new reservation.
    pub(super) fn split(&mut self, bytes: usize) -> Reservation {
        let permit = self.permit.split(bytes.min(self.bytes())).expect("the count is clamped");
        Reservation { permit, wait_max: self.wait_max }
    }

    fn missing(&self, bytes: usize) -> Option<u32> {
        (bytes > self.bytes()).then(|| u32::try_from(bytes - self.bytes()).unwrap_or(u32::MAX))
    }
}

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
        let (announced_bytes, memory) = (announced.unwrap_or(0) as usize, Reservation::new(app));
        Ok(BodyReader { body, deadline, memory, announced_bytes, read_bytes: 0, bytes_max })
    }

    /// Returns the next chunk, or `None` at the end. The caller must reserve the chunk's memory.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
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
            return Ok(Some(bytes));
        }
    }

    /// Reads the entire body into one buffer.
    pub(crate) async fn whole(mut self) -> Result<(Bytes, Reservation), ApiError> {
        let mut whole = self.next().await?.unwrap_or_default();
        self.memory.grow_to(self.read_bytes).await?;
        let mut all = BytesMut::new();
        while let Some(bytes) = self.next().await? {
            self.memory.grow_to(self.read_bytes).await?;
            if all.is_empty() {
                // The pages take no memory until they are written, and growing would copy them.
                all.reserve(self.announced_bytes);
                all.extend_from_slice(&whole);
            }
            all.extend_from_slice(&bytes);
        }
        if !all.is_empty() {
            whole = all.freeze();
        }
        Ok((whole, self.memory))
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
