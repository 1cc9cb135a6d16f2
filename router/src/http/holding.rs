//! Ties a resource, such as a permit, to a response body until the body is sent or dropped, or the
//! client stops reading.
//!
//! An HTTP/2 connection can stay active while one of its streams is never read or dropped. Without
//! a per-response timeout, such streams could hold every permit indefinitely.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use http_body::{Frame, SizeHint};
use tokio::time::Instant;

/// Wraps a response so that it owns `held` until it is sent or dropped. The response is aborted if
/// the client stops reading for `timeout`.
pub(super) fn holding(
    response: Response,
    held: impl Send + 'static,
    timeout: Duration,
) -> Response {
    response.map(|body| {
        let shared =
            Arc::new(Shared(Mutex::new(Content { left: Some((body, held)), given: None })));
        Body::new(GuardedBody { shared, timeout, is_watched: false })
    })
}

/// The rest of the body, and the resource.
struct Content<T> {
    left: Option<(Body, T)>,
    /// When the last frame was yielded, unless the body has been polled since.
    given: Option<Instant>,
}

struct Shared<T>(Mutex<Content<T>>);

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, Content<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct GuardedBody<T> {
    shared: Arc<Shared<T>>,
    timeout: Duration,
    is_watched: bool,
}

impl<T> Drop for GuardedBody<T> {
    fn drop(&mut self) {
        self.shared.lock().left = None;
    }
}

/// Drops body and resource once the client has read nothing for too long.
async fn watch<T>(shared: Arc<Shared<T>>, timeout: Duration) {
    loop {
        tokio::time::sleep(timeout).await;
        let mut content = shared.lock();
        if content.given.is_some_and(|at| at.elapsed() >= timeout) {
            content.left = None;
        }
        if content.left.is_none() {
            return;
        }
    }
}

impl<T: Send + 'static> http_body::Body for GuardedBody<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let (polled, goes_on) = {
            let mut content = self.shared.lock();
            content.given = None;
            let Some((body, _)) = &mut content.left else {
                return Poll::Ready(Some(Err(axum::Error::new(
                    "write timed out: the client stopped reading",
                ))));
            };
            let polled = Pin::new(&mut *body).poll_frame(cx);
            let goes_on = matches!(polled, Poll::Ready(Some(Ok(_)))) && !body.is_end_stream();
            if goes_on {
                content.given = Some(Instant::now());
            }
            (polled, goes_on)
        };
        if goes_on && !self.is_watched {
            self.is_watched = true;
            tokio::spawn(watch(self.shared.clone(), self.timeout));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.shared.lock().left.as_ref().is_some_and(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let content = self.shared.lock();
        content.left.as_ref().map_or_else(SizeHint::default, |(body, _)| body.size_hint())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::BodyExt;
    use tokio::sync::{Semaphore, mpsc};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns a channel-fed response body and the semaphore from which it holds a permit.
    fn response() -> (mpsc::Sender<Bytes>, Body, Arc<Semaphore>) {
        let (sender, mut pieces) = mpsc::channel::<Bytes>(8);
        let pieces = futures_util::stream::poll_fn(move |cx| {
            pieces.poll_recv(cx).map(|piece| piece.map(Ok::<_, Infallible>))
        });
        let places = Arc::new(Semaphore::new(1));
        let place = places.clone().try_acquire_owned().expect("a free permit");
        let response = holding(Response::new(Body::from_stream(pieces)), place, TIMEOUT);
        (sender, response.into_body(), places)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_loses_its_permit() {
        let (sender, mut body, places) = response();
        for _ in 0..2 {
            sender.send(Bytes::from_static(b"piece")).await.expect("the peer is reading");
        }
        body.frame().await.expect("a frame").expect("the frame is valid");
        let given_back = tokio::time::timeout(TIMEOUT * 3, places.acquire()).await;
        given_back.expect("in time").expect("it is open").forget();
        let next = body.frame().await.expect("an error frame");
        assert!(next.is_err(), "an aborted response must not look complete");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_waits_for_the_next_piece_keeps_its_permit() {
        let (sender, mut body, places) = response();
        sender.send(Bytes::from_static(b"piece")).await.expect("the peer is reading");
        body.frame().await.expect("a frame").expect("the frame is valid");
        let next = tokio::time::timeout(TIMEOUT * 10, body.frame()).await;
        assert!(next.is_err(), "there is none yet");
        assert_eq!(places.available_permits(), 0);
        sender.send(Bytes::from_static(b"piece")).await.expect("the peer is reading");
        body.frame().await.expect("a frame").expect("the frame is valid");
        drop(body);
        assert_eq!(places.available_permits(), 1, "the permit is released immediately");
    }
}
