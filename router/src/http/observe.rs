//! Request ids, metrics and admission, for every request.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue, Method};
use platbook_protocol::problem::Code;
use platbook_server::DrainedBody;
use platbook_server::trace::{self, Span};
use rand::RngExt;
use tokio::time::Instant;
use tracing::debug;

use super::holding::holding;
use super::response_length::with_length;
use crate::app::App;
use crate::metrics::Route;
use crate::problem::ApiError;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Maximum length of a client-supplied request ID.
const REQUEST_ID_BYTES_MAX: usize = 128;
/// `Retry-After` when there are too many requests.
const RETRY_AFTER_MS: u32 = 1_000;

/// Assigns a request ID unless the client supplied one, and records metrics.
pub(crate) async fn observe(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let request = DrainedBody::of(request).map(Body::new);
    let id = request_id(request.headers().get(&REQUEST_ID));
    let route = route_of(&request);
    let (method, version) = (request.method().clone(), request.version());
    let span = Span::of_request(span_name(route), request.headers());
    let traces = span.as_ref().map(Span::traces);
    let (bytes, most) = (header_bytes(&request), app.limits.header_bytes_max as usize);
    let response = if bytes > most {
        let detail = format!("the request's header has {bytes} bytes, the limit is {most}");
        ApiError::new(Code::HeaderTooLarge, detail).into_response()
    } else {
        trace::within(traces.clone(), next.run(request)).await
    };
    let mut response = with_length(&app, &method, version, response).await;
    let status = response.status().as_u16();
    let took = started.elapsed();
    app.metrics.on_response(route, status, took);
    debug!(id = ?id, %method, ?route, status, ?took, trace = traces.map(|own| own.id()), "request");
    if let Some(mut span) = span {
        span.note("http.response.status_code", status);
        span.finish(response.status().is_server_error());
    }
    response.headers_mut().insert(REQUEST_ID, id);
    response
}

/// Admits the request if there is a permit, which it holds until its response is sent.
pub(crate) async fn limit_in_flight(
    State(app): State<Arc<App>>,
    request: Request,
    next: Next,
) -> Response {
    let Ok(place) = app.requests.clone().try_acquire_owned() else {
        app.metrics.shed.add(1);
        let detail = format!("{} requests are in flight", app.limits.requests_max);
        return ApiError::new(Code::Overloaded, detail)
            .with_retry_after_ms(RETRY_AFTER_MS)
            .into_response();
    };
    let timeout = Duration::from_millis(app.limits.stalled_reader_ms);
    let in_flight = InFlight::new(app);
    let response = next.run(request).await;
    holding(response, (place, in_flight), timeout)
}

/// Returns the combined size of the request target and all header names and values.
fn header_bytes(request: &Request) -> usize {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let headers = request.headers().iter();
    target + headers.map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
}

fn request_id(sent: Option<&HeaderValue>) -> HeaderValue {
    let is_usable = |id: &&HeaderValue| {
        !id.is_empty() && id.len() <= REQUEST_ID_BYTES_MAX && id.to_str().is_ok()
    };
    match sent.filter(is_usable) {
        Some(id) => id.clone(),
        None => {
            let id = format!("{:016x}", rand::rng().random::<u64>());
            HeaderValue::from_str(&id).expect("hexadecimal digits are a valid header value")
        }
    }
}

fn route_of(request: &Request) -> Route {
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    match (path, request.method()) {
        (Some("/v1/zips/{zip}/listings"), _) => Route::Zip,
        (Some("/v1/listings" | "/v1/ingest"), &Method::POST) => Route::Bulk,
        (Some("/v1/listings/{id}"), &Method::PUT | &Method::DELETE) => Route::Write,
        (Some("/v1/listings" | "/v1/listings/{id}"), _) => Route::Listing,
        (Some(_) | None, _) => Route::Other,
    }
}

fn span_name(route: Route) -> &'static str {
    match route {
        Route::Zip => "read a ZIP",
        Route::Listing => "read listings",
        Route::Write => "write a listing",
        Route::Bulk => "write listings",
        Route::Other => "other request",
    }
}

/// Counts a request as in flight until dropped.
struct InFlight(Arc<App>);

impl InFlight {
    fn new(app: Arc<App>) -> InFlight {
        app.metrics.requests.add(1);
        InFlight(app)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.metrics.requests.add(-1);
    }
}
