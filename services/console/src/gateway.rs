//! Forwards requests to the other services, so that the console's address is the only public one.
//!
//! `/v1` is for programs. The members' guard has checked their key against the method and the path,
//! and the console calls the back end with its own credentials. The links in emails carry their own
//! secret, which the alerts service checks. Bodies are streamed in both directions.
//!
//! The console's credentials see whole listings. For a key without the grant `private`, it asks the
//! back end for the public view, and passes on only a response that confirms that view.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{any, get, post};
use http::{HeaderMap, Method, StatusCode};
use platbook_api::ApiError;
use platbook_http::ErrorKind;
use platbook_protocol::problem::Code;
use platbook_server::{VIEW_HEADER, View};

use crate::app::App;
use crate::members::KeyHolder;
use crate::reply::{ApiResult, configured, not_found};
use crate::service::{Refusal, Service};

/// The time for uploading a batch and applying it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// An idle change stream sends heartbeats well within this time.
const SILENCE_MAX: Duration = Duration::from_secs(90);
const REFUSAL_BYTES_MAX: usize = 16 << 10;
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

async fn api(State(app): State<Arc<App>>, mut request: Request) -> ApiResult<Response> {
    let key = request.extensions_mut().remove::<KeyHolder>().ok_or_else(not_found)?;
    if key.view != View::Public || !returns_listings(request.method(), request.uri().path()) {
        return dispatch(&app, request).await;
    }
    // This replaces any value that the caller has sent.
    View::Public.confirm(request.headers_mut());
    check_public(dispatch(&app, request).await?, &key.name).await
}

/// Writes return only outcomes and revisions, and must not be reported as failed once applied.
fn returns_listings(method: &Method, path: &str) -> bool {
    !matches!(
        (method.as_str(), path),
        ("GET", "/v1/version" | "/v1/cluster")
            | ("POST", "/v1/listings" | "/v1/ingest")
            | ("PUT" | "DELETE", _)
    )
}

/// Returns the response to a request for the public view, unless it may contain more.
async fn check_public(response: Response, key: &str) -> ApiResult<Response> {
    let status = response.status();
    if status == StatusCode::FORBIDDEN {
        let body = axum::body::to_bytes(response.into_body(), REFUSAL_BYTES_MAX).await;
        let refusal = body.ok().and_then(|body| serde_json::from_slice::<Refusal>(&body).ok());
        let mut detail = refusal.map_or_else(|| "not allowed".into(), |refusal| refusal.detail);
        // The back end knows nothing of keys, so only the console can name the remedy.
        if detail.contains("`private`") {
            detail = format!(
                "this request needs the grant `private`, which the key `{key}` lacks: ask an \
                 administrator for a key with \"Include private data\" from the Members page"
            );
        }
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    let is_confirmed = response.headers().get(VIEW_HEADER).is_some_and(|view| view == "public");
    if is_confirmed || status.is_client_error() || status.is_server_error() {
        return Ok(response);
    }
    let detail = "a service did not confirm the public view, which a key without the grant \
                  `private` needs: upgrade the routers, search and comps";
    Err(ApiError::new(Code::NotReady, detail))
}

async fn dispatch(app: &App, request: Request) -> ApiResult<Response> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_error_or_a_confirmed_public_view_reaches_a_key_without_the_grant() {
        for (status, view, is_passed_on) in [
            (200, Some("public"), true),
            (404, None, true),
            (200, None, false),
            (304, None, false),
            (200, Some("full"), false),
        ] {
            let mut response = Response::builder().status(status);
            if let Some(view) = view {
                response = response.header(VIEW_HEADER, view);
            }
            let result = check_public(response.body(Body::empty()).unwrap(), "BI").await;
            assert_eq!(result.is_ok(), is_passed_on, "{status} {view:?}");
        }
    }
}
