//! Sends polls and deletes without the SDK, whose work per call exceeds that of ten messages.
//!
//! The SDK still finds the credentials and the endpoint, and explains every failure. A direct call
//! that fails is repeated through it, which is safe because delivery is at least once. The SDK then
//! makes all calls for a while, so a queue that is struggling does not get each request twice.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use aws_config::SdkConfig;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::interceptors::{Intercept, context};
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::ConfigBag;
use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use platbook_aws::{Identity, Scope};
use platbook_http::{Client, StreamingBody};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::receive::PollResponse;
use super::sdk::{CALL_TIMEOUT, POLL_TIMEOUT};
use super::{BATCH_ENTRIES_MAX, FailedEntry, QueueError};

/// How long the SDK makes all calls after a direct one has failed.
const PAUSE: Duration = Duration::from_secs(30);
/// How long equal polls share a signature. Its timestamp has no finer resolution.
const SIGNATURE_AGE_MAX: Duration = Duration::from_secs(1);
const DELETE_RESPONSE_BYTES_MAX: usize = 64 << 10;
const USER_AGENT: &str = concat!("platbook/", env!("CARGO_PKG_VERSION"));

/// An interceptor that notes where the SDK sends its requests.
#[derive(Clone, Debug, Default)]
pub(super) struct SeenEndpoint(Arc<OnceLock<Uri>>);

impl Intercept for SeenEndpoint {
    fn name(&self) -> &'static str {
        "SeenEndpoint"
    }

    fn read_before_transmit(
        &self,
        context: &context::BeforeTransmitInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if let Ok(uri) = context.request().uri().parse() {
            self.0.get_or_init(|| uri);
        }
        Ok(())
    }
}

/// The direct calls to one queue. Each returns `Ok(None)` if the SDK must make it instead.
pub(super) struct Direct {
    queue_url: String,
    endpoint: SeenEndpoint,
    identity: Identity,
    region: String,
    /// Created on first use, because it loads the system's certificates.
    http: OnceLock<Client>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    paused_until: Option<Instant>,
    polls: Vec<SignedPoll>,
}

struct SignedPoll {
    wait_seconds: i32,
    visibility_seconds: u32,
    signed_at: Instant,
    request: Request<Full<Bytes>>,
}

impl std::fmt::Debug for Direct {
    /// Omits the signed requests.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Direct").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl Direct {
    /// Returns `None` without a region or a source of credentials, which the SDK reports.
    pub(super) fn new(shared: &SdkConfig, url: &str, endpoint: SeenEndpoint) -> Option<Direct> {
        Some(Direct {
            queue_url: url.to_string(),
            endpoint,
            identity: Identity::with_provider(shared.credentials_provider()?),
            region: shared.region()?.to_string(),
            http: OnceLock::new(),
            state: Mutex::default(),
        })
    }

    pub(super) async fn poll(
        &self,
        wait_seconds: i32,
        visibility_seconds: u32,
    ) -> Result<Option<PollResponse>, QueueError> {
        let call = async {
            let request = self.poll_request(wait_seconds, visibility_seconds).await?;
            let response = self.send(request).await?;
            let length = response.headers().get(header::CONTENT_LENGTH);
            let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
            Some(PollResponse::new(SdkBody::from_body_1_x(response.into_body()), length))
        };
        self.attempt("ReceiveMessage", POLL_TIMEOUT, call).await
    }

    pub(super) async fn delete(
        &self,
        handles: &[&str],
    ) -> Result<Option<Vec<FailedEntry>>, QueueError> {
        const ACTION: &str = "DeleteMessageBatch";
        let call = async {
            let request = self.sign(ACTION, encode_delete(&self.queue_url, handles)).await?;
            let body = self.send(request).await?.into_body();
            let body = Limited::new(body, DELETE_RESPONSE_BYTES_MAX).collect().await.ok()?;
            decode_delete(&body.to_bytes())
        };
        self.attempt(ACTION, CALL_TIMEOUT, call).await
    }

    async fn attempt<T>(
        &self,
        action: &'static str,
        limit: Duration,
        call: impl Future<Output = Option<T>>,
    ) -> Result<Option<T>, QueueError> {
        let is_paused = self.state().paused_until.is_some_and(|until| Instant::now() < until);
        if is_paused || self.endpoint.0.get().is_none() {
            return Ok(None);
        }
        let outcome = timeout(limit, call).await;
        if !matches!(outcome, Ok(Some(_))) {
            debug!(action, "a direct call failed; using the AWS SDK for now");
            self.state().paused_until = Some(Instant::now() + PAUSE);
            // Credentials without an expiry time may have been replaced.
            self.identity.invalidate().await;
        }
        // Repeating a call that has timed out would double the caller's wait.
        outcome.map_err(|_| QueueError::Call {
            action,
            code: "timeout".to_string(),
            reason: format!("no response within {limit:?}"),
            is_transient: true,
        })
    }

    async fn poll_request(
        &self,
        wait_seconds: i32,
        visibility_seconds: u32,
    ) -> Option<Request<Full<Bytes>>> {
        let signed_at = Instant::now();
        {
            let mut state = self.state();
            state.polls.retain(|poll| signed_at < poll.signed_at + SIGNATURE_AGE_MAX);
            let is_equal = |poll: &&SignedPoll| {
                poll.wait_seconds == wait_seconds && poll.visibility_seconds == visibility_seconds
            };
            if let Some(poll) = state.polls.iter().find(is_equal) {
                return Some(poll.request.clone());
            }
        }
        let body = json!({
            "QueueUrl": self.queue_url,
            "MaxNumberOfMessages": BATCH_ENTRIES_MAX,
            "WaitTimeSeconds": wait_seconds,
            "VisibilityTimeout": visibility_seconds,
            "MessageSystemAttributeNames": ["SentTimestamp", "ApproximateReceiveCount"],
            "MessageAttributeNames": ["All"],
        });
        let request = self.sign("ReceiveMessage", body.to_string().into()).await?;
        let poll =
            SignedPoll { wait_seconds, visibility_seconds, signed_at, request: request.clone() };
        self.state().polls.push(poll);
        Some(request)
    }

    async fn sign(&self, action: &str, body: Bytes) -> Option<Request<Full<Bytes>>> {
        let mut request = Request::post(self.endpoint.0.get()?)
            .header(header::CONTENT_TYPE, "application/x-amz-json-1.0")
            .header(header::USER_AGENT, USER_AGENT)
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .header("x-amzn-query-mode", "true")
            .body(Full::new(body.clone()))
            .ok()?;
        let scope = Scope { service: "sqs", region: &self.region };
        // The future is large, because it can load the AWS configuration.
        Box::pin(self.identity.sign(scope, &mut request, &body)).await.ok()?;
        Some(request)
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> Option<Response<StreamingBody>> {
        // The callers' own timeouts must expire first.
        let limit = 2 * POLL_TIMEOUT;
        let http = self.http.get_or_init(Client::with_system_proxy);
        let response = http.stream(request, limit, limit).await.ok()?;
        response.status().is_success().then_some(response)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteRequest<'a> {
    queue_url: &'a str,
    entries: Vec<DeleteEntry<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteEntry<'a> {
    id: String,
    receipt_handle: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteResponse {
    successful: Option<IgnoredAny>,
    failed: Option<Vec<DeleteFailure>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteFailure {
    id: String,
    code: String,
    message: Option<String>,
    sender_fault: bool,
}

fn encode_delete(queue_url: &str, handles: &[&str]) -> Bytes {
    let entries = handles.iter().enumerate();
    let entries = entries
        .map(|(index, receipt_handle)| DeleteEntry { id: index.to_string(), receipt_handle })
        .collect();
    let request = DeleteRequest { queue_url, entries };
    serde_json::to_vec(&request).expect("serializing strings cannot fail").into()
}

/// Returns the failed entries, or `None` if the response is not that of a batch.
fn decode_delete(json: &[u8]) -> Option<Vec<FailedEntry>> {
    let DeleteResponse { successful, failed } = serde_json::from_slice(json).ok()?;
    let convert = |failure: DeleteFailure| {
        Some(FailedEntry {
            index: failure.id.parse().ok()?,
            code: failure.code,
            message: failure.message.unwrap_or_default(),
            is_senders_fault: failure.sender_fault,
        })
    };
    failed.or(successful.map(|_| Vec::new()))?.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;

    use super::*;
    use crate::config::QueueConfig;
    use crate::queue::QueueClient;

    const RESPONSE: &str = r#"{"Successful":[{"Id":"0"}],
        "Failed":[{"Id":"1","Code":"c","Message":"m","SenderFault":true}],
        "Messages":[{"MessageId":"m","ReceiptHandle":"h","Attributes":{"SentTimestamp":"7"}}]}"#;
    const DENIAL: &str = r#"{"__type":"AccessDenied","message":"no"}"#;

    /// Whether a request was direct, and what it asked for.
    type Seen = (bool, serde_json::Value);

    /// Denies a delete of the handle `denied`.
    async fn respond(
        request: Request<Incoming>,
        seen: mpsc::Sender<Seen>,
    ) -> Result<Response<String>, Infallible> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let text = |name: &str| head.headers[name].to_str().unwrap();
        assert!(text("authorization").contains("/us-east-1/sqs/aws4_request"));
        let headers = ["host", "content-type", "x-amz-target", "x-amzn-query-mode"].map(text);
        let asked = json!([head.method.as_str(), head.uri.to_string(), headers, body]);
        seen.try_send((text("user-agent") == USER_AGENT, asked)).unwrap();
        let is_denied = body["Entries"][0]["ReceiptHandle"] == "denied";
        let (status, body) = if is_denied { (403, DENIAL) } else { (200, RESPONSE) };
        Ok(Response::builder().status(status).body(body.to_string()).unwrap())
    }

    async fn queue() -> (QueueClient, mpsc::Receiver<Seen>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let queue_url = format!("http://{}/0/q", listener.local_addr().unwrap());
        let (sender, seen) = mpsc::channel(16);
        tokio::spawn(async move {
            loop {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                let sender = sender.clone();
                let service = service_fn(move |request| respond(request, sender.clone()));
                tokio::spawn(http1::Builder::new().serve_connection(stream, service));
            }
        });
        let config = QueueConfig { queue_url, endpoint_url: None, no_sign_request: true };
        (QueueClient::connect(&config).await, seen)
    }

    #[tokio::test]
    async fn direct_calls_have_the_requests_and_results_of_the_sdk() {
        let (queue, mut seen) = queue().await;
        let mut rounds = Vec::new();
        // The first poll reveals the endpoint, and the third can reuse a signature.
        for is_direct in [false, true, true] {
            let failed = queue.delete(&["a\"/", "b"]).await.unwrap();
            let response = queue.poll(3, 60).await.unwrap();
            assert_eq!(response.length(), Some(RESPONSE.len()));
            let requests = [(); 2].map(|()| seen.try_recv().unwrap());
            assert!(requests.iter().all(|request| request.0 == is_direct));
            rounds.push((failed, response.read().await.unwrap(), requests.map(|one| one.1)));
        }
        assert_eq!([&rounds[1], &rounds[2]], [&rounds[0]; 2]);
        queue.receive(4, 60).await.unwrap();
        assert_eq!(seen.try_recv().unwrap().1[3]["WaitTimeSeconds"], 4);
    }

    #[tokio::test]
    async fn the_sdk_explains_a_failure_and_takes_over_for_a_while() {
        let (queue, mut seen) = queue().await;
        queue.receive(0, 60).await.unwrap();
        let error = queue.delete(&["denied"]).await.unwrap_err();
        assert!(error.to_string().contains("sqs:DeleteMessage"), "{error}");
        queue.receive(0, 60).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(PAUSE).await;
        tokio::time::resume();
        queue.receive(0, 60).await.unwrap();
        assert_eq!([(); 5].map(|()| seen.try_recv().unwrap().0), [false, true, false, false, true]);
    }
}
