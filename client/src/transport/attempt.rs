//! Makes a single attempt and determines whether a failed one may have taken effect.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderMap, LOCATION, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use platbook_protocol::problem::Code;
use tokio::time::{Instant, timeout_at};

use super::call::Call;
use super::connect::{Connections, HttpClient, start};
use super::credentials::Credentials;
use super::endpoints::Endpoints;
use super::retry::Failure;
use crate::error::{ArgumentError, AttemptError, Error, Source, source};
use crate::limits;
use crate::problem::Problem;

/// A fully read response with a status below 400.
#[derive(Clone, Debug)]
pub(crate) struct RawResponse {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// Makes attempts; shared by all clones of a client.
#[derive(Debug)]
pub(crate) struct Attempts {
    http: HttpClient,
    connections: Connections,
    endpoints: Arc<Endpoints>,
    credentials: Arc<Credentials>,
}

impl Attempts {
    pub(crate) fn new(
        connections: Connections,
        endpoints: Endpoints,
        credentials: Credentials,
    ) -> Attempts {
        let (endpoints, credentials) = (Arc::new(endpoints), Arc::new(credentials));
        Attempts { http: connections.pool(), connections, endpoints, credentials }
    }

    /// Returns a copy with its own connection pool. Streams on one connection share a flow-control
    /// window, so unread streams could otherwise block other calls.
    pub(crate) fn apart(&self) -> Attempts {
        let Attempts { connections, endpoints, credentials, .. } = self;
        let (endpoints, credentials) = (endpoints.clone(), credentials.clone());
        let (http, connections) = (connections.pool(), connections.clone());
        Attempts { http, connections, endpoints, credentials }
    }

    /// The router in use.
    pub(crate) fn endpoint(&self) -> &str {
        self.endpoints.current()
    }

    /// Makes one attempt and reads the entire response.
    pub(crate) async fn whole(&self, call: &Call, until: Instant) -> Result<RawResponse, Failure> {
        let endpoint = self.endpoints.current().to_string();
        let (parts, body) = self.send(&endpoint, call, until).await?.into_parts();
        let last = match timeout_at(until, collect(body, limits::RESPONSE_BYTES_MAX)).await {
            Ok(Ok(body)) => return Ok(RawResponse { headers: parts.headers, body }),
            Ok(Err(source)) => AttemptError::Broken { endpoint: endpoint.clone(), source },
            Err(_) => AttemptError::Late { endpoint: endpoint.clone() },
        };
        self.endpoints.leave(&endpoint);
        Err(Failure::in_doubt(last))
    }

    /// Makes one attempt and returns once the response headers arrive.
    pub(crate) async fn open(
        &self,
        call: &Call,
        until: Instant,
    ) -> Result<Response<Incoming>, Failure> {
        let endpoint = self.endpoints.current().to_string();
        self.send(&endpoint, call, until).await
    }

    async fn send(
        &self,
        endpoint: &str,
        call: &Call,
        until: Instant,
    ) -> Result<Response<Incoming>, Failure> {
        let token = self.credentials.header().await.map_err(Failure::again)?;
        let request = request(endpoint, call, token.clone(), until)?;
        let sent = timeout_at(until, start(&self.http, request)).await;
        let endpoint = endpoint.to_string();
        let response = match sent {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => {
                self.endpoints.leave(&endpoint);
                let source = source(error);
                return Err(Failure::again(AttemptError::Connect { endpoint, source }));
            }
            Ok(Err(error)) => {
                self.endpoints.leave(&endpoint);
                let source = source(error);
                return Err(Failure::in_doubt(AttemptError::Broken { endpoint, source }));
            }
            Err(_) => {
                // The connection may be hung, so the next call must not reuse it.
                self.endpoints.leave(&endpoint);
                return Err(Failure::in_doubt(AttemptError::Late { endpoint }));
            }
        };
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        let failure = refusal(response, until).await;
        if status == StatusCode::UNAUTHORIZED && self.credentials.is_renewed(token.as_ref()).await {
            if let Failure::Final { error: Error::Refused(problem), .. } = failure {
                return Err(Failure::again(AttemptError::Answered(problem)));
            }
            return Err(failure);
        }
        if status.is_server_error() || is_behind(&failure) {
            // Fail over, because this router may be draining or partitioned.
            self.endpoints.leave(&endpoint);
        }
        Err(failure)
    }
}

fn request(
    endpoint: &str,
    call: &Call,
    token: Option<HeaderValue>,
    until: Instant,
) -> Result<Request<Full<Bytes>>, Failure> {
    let left = until.saturating_duration_since(Instant::now() + limits::RESPONSE_GRACE);
    let mut request = Request::builder()
        .method(call.method.clone())
        .uri(format!("{endpoint}{}", call.path))
        .header("x-deadline-ms", left.as_millis().max(1).to_string())
        .body(Full::new(call.body.clone()))
        .map_err(|e| {
            let (url, reason) = (format!("{endpoint}{}", call.path), e.to_string());
            let error = Error::Argument(ArgumentError::Url { url, reason });
            Failure::Final { error, may_have_applied: false }
        })?;
    request.headers_mut().extend(call.headers.clone());
    if let Some(token) = token {
        request.headers_mut().insert(AUTHORIZATION, token);
    }
    Ok(request)
}

/// Returns whether the failure suggests that the router's clock is behind.
fn is_behind(failure: &Failure) -> bool {
    let Failure::Final { error: Error::Refused(problem), .. } = failure else { return false };
    problem.is(Code::SentInFuture)
}

/// Classifies an error response. Routers never redirect, so a redirect comes from a proxy.
async fn refusal(response: Response<Incoming>, until: Instant) -> Failure {
    let (parts, body) = response.into_parts();
    let read = timeout_at(until, collect(body, limits::PROBLEM_BYTES_MAX)).await;
    let text = read.ok().and_then(Result::ok).unwrap_or_default();
    sort(parts.status, &parts.headers, &text)
}

fn sort(status: StatusCode, headers: &HeaderMap, text: &[u8]) -> Failure {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let mut problem: Problem = serde_json::from_slice(text).unwrap_or_default();
    problem.status = status.as_u16();
    problem.request_id = header("x-request-id").map(ToString::to_string);
    let after = header(RETRY_AFTER.as_str()).and_then(|seconds| seconds.parse().ok());
    let after = after.map(Duration::from_secs);
    // A failed bulk request reports the lines that completed before the error.
    problem.lines = serde_json::from_slice(text).unwrap_or_default();
    if let (true, Some(place)) = (status.is_redirection(), header(LOCATION.as_str())) {
        problem.detail = format!("the response is not from a router; it redirects to {place}");
    } else if let Some(detail) = describe_foreign(text) {
        problem.detail = detail;
    }
    let may_have_applied = problem.lines.may_have_applied();
    // A router's errors always have a code. An error without one comes from a proxy, and the router
    // behind it may have applied the request before failing.
    let is_from_proxy = problem.known_code().is_none();
    let (is_final, may_have_applied) = match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            (false, may_have_applied || is_from_proxy)
        }
        StatusCode::INSUFFICIENT_STORAGE => (true, may_have_applied || is_from_proxy),
        // The router may have carried out the part of the body that arrived.
        StatusCode::REQUEST_TIMEOUT => (false, true),
        status if status.is_server_error() => (false, true),
        _ => (true, may_have_applied),
    };
    let problem = Box::new(problem);
    match is_final {
        true => Failure::Final { error: Error::Refused(problem), may_have_applied },
        false => Failure::Retry { last: AttemptError::Answered(problem), may_have_applied, after },
    }
}

/// Describes the body of an error that no router can have sent, because it is not a JSON object.
fn describe_foreign(body: &[u8]) -> Option<String> {
    const QUOTE_BYTES_MAX: usize = 200;
    let body = body.trim_ascii();
    if body.is_empty() || body.starts_with(b"{") {
        return None;
    }
    // The text goes to terminals and logs, where markup and control characters do not belong.
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && *byte != b'<';
    let mut detail = "the response is not from a router".to_string();
    if body.len() <= QUOTE_BYTES_MAX && body.iter().all(is_plain) {
        detail += &format!("; it says {:?}", String::from_utf8_lossy(body));
    }
    Some(detail)
}

async fn collect(body: Incoming, bytes_max: usize) -> Result<Bytes, Source> {
    let collected = Limited::new(body, bytes_max).collect().await.map_err(source)?;
    Ok(collected.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(status: u16, text: &str) -> (bool, bool) {
        let status = StatusCode::from_u16(status).expect("a status");
        match sort(status, &HeaderMap::new(), text.as_bytes()) {
            Failure::Final { may_have_applied, .. } => (true, may_have_applied),
            Failure::Retry { may_have_applied, .. } => (false, may_have_applied),
        }
    }

    #[test]
    fn proxy_unavailability_errors_leave_the_outcome_in_doubt() {
        for status in [429, 502, 503, 504] {
            assert_eq!(sorted(status, "upstream connect error"), (false, true), "{status}");
        }
        for status in [301, 401, 403, 404, 413] {
            assert_eq!(
                sorted(status, "<html>"),
                (true, false),
                "{status}: the request was not forwarded"
            );
        }
    }

    #[test]
    fn an_error_of_another_server_is_quoted_only_if_it_is_one_short_line() {
        let detail = |text: &str| {
            let failure = sort(StatusCode::NOT_FOUND, &HeaderMap::new(), text.as_bytes());
            let Failure::Final { error: Error::Refused(problem), .. } = failure else { panic!() };
            problem.detail
        };
        assert_eq!(
            detail("this is a storage node\n"),
            "the response is not from a router; it says \"this is a storage node\""
        );
        for text in ["<html>Not found</html>", "two\nlines", "\u{1b}[2J", &"long ".repeat(100)] {
            assert_eq!(detail(text), "the response is not from a router", "{text}");
        }
        assert_eq!(detail(r#"{"code":"not_found","detail":"no listing"}"#), "no listing");
        assert_eq!(detail(""), "", "a router's body may have been cut off");
    }

    #[test]
    fn only_definite_rejections_count_as_having_no_effect() {
        for (status, is_final, may_have_applied) in [
            (301, true, false),
            (400, true, false),
            (401, true, false),
            (408, false, true),
            (412, true, false),
            (429, false, false),
            (500, false, true),
            (502, false, true),
            (503, false, false),
            (504, false, true),
            (507, true, false),
        ] {
            let said = r#"{"code":"unauthorized"}"#;
            assert_eq!(sorted(status, said), (is_final, may_have_applied), "{status}");
        }
    }

    #[test]
    fn a_rejection_after_completed_lines_is_in_doubt() {
        assert_eq!(sorted(413, r#"{"code":"body_too_large","applied":3}"#), (true, true));
        assert_eq!(sorted(413, r#"{"code":"body_too_large","applied":0}"#), (true, false));
        assert_eq!(sorted(503, r#"{"code":"shard_unavailable","stale":1}"#), (false, true));
        let busy = r#"{"code":"shard_unavailable","busy":[1]}"#;
        assert_eq!(sorted(503, busy), (false, true), "it is recorded, and may be seen");
        let unknown = r#"{"code":"overloaded","rejected":[{"line":1,"code":"outcome_unknown"}]}"#;
        assert_eq!(sorted(429, unknown), (false, true));
        let refused = r#"{"code":"overloaded","rejected":[{"line":1,"code":"shard_unavailable"}]}"#;
        assert_eq!(sorted(429, refused), (false, false));
    }
}
