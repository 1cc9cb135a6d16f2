//! The deadline of a request's body.
//!
//! A fixed deadline would end a large upload on a slow link, and a timeout between bytes would let
//! a client trickle for ever. So a client has an allowance of time, which shrinks while the service
//! waits for the body and grows with each byte. Time in which the service does not read is free.
//! The allowance never exceeds its first value, so a fast start does not pay for a later trickle.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use hyper::body::Incoming;
use platbook_protocol::problem::{Code, Problem};
use tokio::time::{Instant, Sleep};

use crate::connection::BoxError;
use crate::status::FullResponse;

/// The first and largest allowance. It equals the longest deadline that a router grants by
/// default, so that a bulk write may pause between records as the router permits.
const ALLOWANCE_MAX: Duration = Duration::from_secs(60);
/// The slowest rate at which the allowance does not shrink.
const BYTES_PER_SECOND_MIN: u32 = 100;

/// A request body that fails if its client sends it too slowly.
#[derive(Debug)]
pub struct RequestBody<B = Incoming> {
    body: B,
    /// The allowance at the start of the present or next wait.
    allowance: Duration,
    /// Whether the last poll found no frame, so that `timer` is set to the end of the allowance.
    is_waiting: bool,
    /// Created by the first wait, and reused.
    timer: Option<Pin<Box<Sleep>>>,
    /// `None` for an empty body, so that most reads allocate nothing.
    is_late: Option<Arc<AtomicBool>>,
}

/// Tells the server whether a [`RequestBody`] has missed its deadline.
#[derive(Debug)]
pub struct BodyDeadline {
    is_late: Option<Arc<AtomicBool>>,
    version: Version,
}

impl<B: Body> RequestBody<B> {
    /// Gives the body of `request` its deadline.
    pub fn of(request: Request<B>) -> (Request<RequestBody<B>>, BodyDeadline) {
        let is_late = (!request.body().is_end_stream()).then(Arc::default);
        let deadline = BodyDeadline { is_late: is_late.clone(), version: request.version() };
        let allowance = ALLOWANCE_MAX;
        let timed = |body| RequestBody { body, allowance, is_waiting: false, timer: None, is_late };
        (request.map(timed), deadline)
    }

    /// Removes the deadline, for a service that has its own, or whose bodies may rightly be idle.
    pub fn without_deadline(self) -> B {
        self.body
    }
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = &mut *self;
        // The body comes first: if the service was busy, a frame may have arrived in time.
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            if let Some(Ok(frame)) = &frame {
                this.on_received(frame.data_ref().map_or(0, Bytes::len));
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        let allowance = this.allowance;
        let timer = this.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(allowance)));
        if !this.is_waiting {
            this.is_waiting = true;
            timer.as_mut().reset(Instant::now() + allowance);
        }
        ready!(timer.as_mut().poll(cx));
        if let Some(is_late) = &this.is_late {
            is_late.store(true, Ordering::Relaxed);
        }
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::TimedOut, too_slow()))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> RequestBody<B> {
    /// Charges the wait that has ended, and credits the bytes.
    fn on_received(&mut self, bytes: usize) {
        if let Some(timer) = self.timer.as_ref().filter(|_| self.is_waiting) {
            self.allowance = timer.deadline().saturating_duration_since(Instant::now());
        }
        self.is_waiting = false;
        let earned = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND_MIN;
        self.allowance = self.allowance.saturating_add(earned).min(ALLOWANCE_MAX);
    }
}

impl BodyDeadline {
    /// Returns the 408 that replaces a response with `status`, if the body was late. Services
    /// report an unreadable body in many ways. One that answers 408 itself may have more to say.
    pub fn refusal(&self, status: StatusCode) -> Option<FullResponse> {
        let is_late = self.is_late.as_ref()?.load(Ordering::Relaxed);
        if !is_late || status.is_success() || status == StatusCode::REQUEST_TIMEOUT {
            return None;
        }
        let problem = Problem::new(Code::RequestTimeout, too_slow());
        let mut response = Response::new(Full::from(problem.to_json()));
        *response.status_mut() = StatusCode::REQUEST_TIMEOUT;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(Problem::MEDIA_TYPE));
        if self.version < Version::HTTP_2 {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Some(response)
    }
}

fn too_slow() -> String {
    format!(
        "the request body arrived too slowly: it fell {} seconds behind a rate of \
         {BYTES_PER_SECOND_MIN} bytes per second",
        ALLOWANCE_MAX.as_secs()
    )
}
