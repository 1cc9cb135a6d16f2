//! The `/healthz`, `/readyz` and `/metrics` endpoints.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::{Either as OneOf, MapOk, Ready, ready};
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use http_body_util::{Either, Full};
use tower::Service;

/// A response with a fully buffered body.
pub type FullResponse = Response<Full<Bytes>>;

/// Reports the readiness and metrics of a process.
pub trait Status {
    /// Returns the reason why the process should not receive traffic, or `None` if it is ready.
    fn unready(&self) -> Option<String>;

    /// Returns the `/metrics` response; see [`Page`](crate::metrics::Page).
    fn metrics(&self) -> FullResponse;
}

impl<T: Status> Status for Arc<T> {
    fn unready(&self) -> Option<String> {
        self.as_ref().unready()
    }

    fn metrics(&self) -> FullResponse {
        self.as_ref().metrics()
    }
}

/// Serves the [`Status`] endpoints and forwards all other requests to an inner service.
#[derive(Clone)]
pub struct WithStatus<T, S> {
    status: T,
    service: S,
}

impl<T: Status, S> WithStatus<T, S> {
    /// Wraps `service` with the endpoints of `status`.
    pub fn new(status: T, service: S) -> WithStatus<T, S> {
        WithStatus { status, service }
    }

    fn respond(&self, method: &Method, path: &str) -> Option<FullResponse> {
        match (method, path) {
            (&Method::GET, "/healthz") => Some(text(200, "ok\n")),
            (&Method::GET, "/readyz") => Some(match self.status.unready() {
                None => text(200, "ready\n"),
                Some(reason) => text(503, reason + "\n"),
            }),
            (&Method::GET, "/metrics") => Some(self.status.metrics()),
            (_, _) => None,
        }
    }
}

/// The response body of either a status endpoint or the inner service.
type Body<B> = Either<Full<Bytes>, B>;

impl<T, S, R, B> Service<Request<R>> for WithStatus<T, S>
where
    T: Status,
    S: Service<Request<R>, Response = Response<B>, Error = Infallible>,
{
    type Response = Response<Body<B>>;
    type Error = Infallible;
    type Future = OneOf<
        Ready<Result<Response<Body<B>>, Infallible>>,
        MapOk<S::Future, fn(Response<B>) -> Response<Body<B>>>,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<R>) -> Self::Future {
        match self.respond(request.method(), request.uri().path()) {
            Some(response) => OneOf::Left(ready(Ok(response.map(Either::Left)))),
            None => OneOf::Right(self.service.call(request).map_ok(|its| its.map(Either::Right))),
        }
    }
}

/// Builds a plain-text response. Panics if `status` is not a valid HTTP status code.
pub fn text(status: u16, text: impl Into<String>) -> FullResponse {
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .body(Full::new(Bytes::from(text.into())))
        .expect("status and header are valid")
}

/// Names this build. Packages set it to their commit.
pub const BUILD: &str = match option_env!("PLATBOOK_BUILD") {
    Some(build) => build,
    None if cfg!(debug_assertions) => "development",
    None => "release",
};
