//! Aborts a response whose caller has lost access since the request was admitted.
//!
//! The server wraps every response, so an export, a download or a long poll needs no code of its
//! own. The check precedes each frame, because a client that reads slowly decides when frames are
//! sent. Expiry is not a loss of access here: a download may take longer than a token lasts.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use tower::{Service, ServiceExt};

use super::caller::Caller;
use super::gate::Needs;
use super::permission::{Permission, RequiredAccess};
use super::view::View;
use crate::connection::BoxError;

/// Passes an admitted request to the service, and guards the body of its response.
pub(crate) async fn guarded<S, R, B>(
    service: S,
    request: Request<R>,
    needs: Needs,
) -> Response<GuardedBody<B>>
where
    S: Service<Request<R>, Response = Response<B>, Error = Infallible>,
{
    let recipient = recipient(&request, needs);
    let view = View::of_request(request.extensions(), request.headers());
    let is_narrowed = view == View::Public
        && needs(request.method(), request.uri().path())
            == RequiredAccess::Permission(Permission::Browse);
    let Ok(mut response) = service.oneshot(request).await;
    if is_narrowed {
        view.confirm(response.headers_mut());
    }
    response.map(|body| GuardedBody::new(body, recipient))
}

/// Returns the caller whose access the response to an admitted request depends on.
pub(crate) fn recipient<B>(request: &Request<B>, needs: Needs) -> Option<Caller> {
    let caller = request.extensions().get::<Caller>()?;
    // The outcome of a change must reach its caller. Some reads use POST for long parameters.
    let is_read = request.method() == Method::GET
        || matches!(
            needs(request.method(), request.uri().path()),
            RequiredAccess::Permission(Permission::Browse | Permission::Read | Permission::Follow)
                | RequiredAccess::Role(_)
        );
    is_read.then(|| caller.clone())
}

/// A response body that fails, instead of ending, so that no client takes it for complete.
pub(crate) struct GuardedBody<B> {
    body: Pin<Box<B>>,
    recipient: Option<Caller>,
}

impl<B> GuardedBody<B> {
    pub(crate) fn new(body: B, recipient: Option<Caller>) -> GuardedBody<B> {
        GuardedBody { body: Box::pin(body), recipient }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>>> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(frame) = ready!(self.body.as_mut().poll_frame(cx)) else {
            return Poll::Ready(None);
        };
        // A handler that awaits `Caller::ended` ends its stream in order, with a resume token.
        let must_abort = |caller: &Caller| !caller.is_watched() && caller.has_lost_access();
        if self.recipient.as_ref().is_some_and(must_abort) {
            let error = io::Error::new(io::ErrorKind::PermissionDenied, "the caller lost access");
            return Poll::Ready(Some(Err(error)));
        }
        Poll::Ready(Some(frame.map_err(io::Error::other)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
