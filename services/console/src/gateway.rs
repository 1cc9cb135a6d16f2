//! Forwards requests to the other services, so that the console's address is the only public one.
//!
//! `/v1` is for programs. The members' guard has checked their key against the method and the path,
//! and the console calls the back end with its own credentials. The links in emails carry their own
//! secret, which the alerts service checks. Bodies are streamed in both directions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{any, get, post};
use http::HeaderMap;
use platbook_api::ApiError;
use platbook_http::ErrorKind;
use platbook_protocol::problem::Code;

use crate::app::App;
use crate::members::KeyHolder;
use crate::reply::{ApiResult, configured, not_found};
use crate::service::Service;

/// The time for uploading a batch and applying it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// An idle change stream sends heartbeats well within this time.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// Headers that describe one connection, or that are meant for the console alone.
const OWN_HEADERS: [&str; 13] = [
    "authorization",
    "connection",
    "cookie",
    "expect",
    "host",
    "keep-alive",
    "origin",
    "proxy-authorization",
    "sec-fetch-site",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The routers of `--router`. One of them is used until it fails.
pub(crate) struct Routers {
    all: Vec<Service>,
    failures: AtomicUsize,
}

impl Routers {
    pub(crate) fn new(all: Vec<Service>) -> Routers {
        assert!(!all.is_empty(), "--router has at least one address");
        Routers { all, failures: AtomicUsize::new(0) }
    }

    /// A streamed body cannot be sent twice, so it is the client's retry that reaches the next one.
    async fn forward(&self, request: Request) -> ApiResult<Response> {
        let turn = self.failures.load(Ordering::Relaxed);
        forward(&self.all[turn % self.all.len()], request).await.inspect_err(|_| {
            self.failures.fetch_max(turn + 1, Ordering::Relaxed);
        })
    }
}

pub(crate) fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/v1/{*path}", any(api))
        .route("/u/{link}", get(link).post(link))
        .route("/c/{link}", get(link).post(link))
        .route("/b/{secret}", post(link))
}

async fn api(State(app): State<Arc<App>>, request: Request) -> ApiResult<Response> {
    request.extensions().get::<KeyHolder>().ok_or_else(not_found)?;
    let service = match request.uri().path().split('/').nth(2) {
        Some("search" | "suggest" | "clusters") => configured(app.search.as_ref(), "search")?,
        Some("estimates" | "opportunities" | "offers") => configured(app.comps.as_ref(), "comps")?,
        _ => return app.routers.forward(request).await,
    };
    forward(service, request).await
}

/// Serves the links that unsubscribe, confirm an address and report a bounce.
async fn link(State(app): State<Arc<App>>, request: Request) -> ApiResult<Response> {
    forward(app.alerts.as_ref().ok_or_else(not_found)?, request).await
}

fn strip(headers: &mut HeaderMap) {
    for name in OWN_HEADERS {
        headers.remove(name);
    }
}

async fn forward(service: &Service, request: Request) -> ApiResult<Response> {
    let (mut head, body) = request.into_parts();
    strip(&mut head.headers);
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = service.endpoint.request(head.method.clone(), path);
    for (name, value) in &head.headers {
        request = request.header(name, value);
    }
    let request = service.authorize(request).await.and_then(|request| Ok(request.body(body)?));
    let request = request.map_err(|error| service.unavailable(Code::NotReady, &error))?;
    let response = service.http.stream(request, RESPONSE_TIMEOUT, SILENCE_MAX).await;
    let mut response = response.map_err(|error| {
        if head.method.is_safe() || error.kind() == ErrorKind::Connect {
            // The error's text has the path, which can be a secret.
            return service.unavailable(Code::NotReady, &format!("{:?}", error.kind()));
        }
        ApiError::new(Code::OutcomeUnknown, "no response: the request may have taken effect")
    })?;
    strip(response.headers_mut());
    Ok(response.map(Body::new))
}
