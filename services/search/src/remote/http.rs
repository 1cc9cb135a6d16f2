//! Sends JSON requests to the engine and interprets its errors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use platbook_http::{Client, Endpoint, Limits};
use platbook_runtime::Backoff;
use serde_json::Value;

use super::auth::Auth;

/// The timeout is far below `gc_deletes`, so a delayed request cannot revive a deleted document.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(30), response_bytes: 64 << 20 };
/// How often a throttled request is repeated before it fails and the sink replays its batch.
pub(super) const THROTTLE_RETRIES: usize = 3;
/// How Elastic Cloud Serverless refuses a setting or a route.
const SERVERLESS: &str = "not available when running in serverless mode";

/// A connection pool for one engine. Clones share it.
#[derive(Clone)]
pub(crate) struct Engine(Arc<Shared>);

struct Shared {
    client: Client,
    endpoint: Endpoint,
    auth: Auth,
}

/// An error from the external engine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoteError {
    #[error(transparent)]
    Transport(#[from] platbook_http::Error),
    #[error("the search engine rejected {call}: {status} {kind} {reason}")]
    Rejected { call: String, status: StatusCode, kind: String, reason: String },
    #[error("the search engine returned a partial or invalid response to {0}")]
    Incomplete(String),
    #[error("cannot build a request to the search engine")]
    Request(#[from] http::Error),
    #[error(transparent)]
    Aws(#[from] platbook_aws::Error),
    #[error("the index {0} has been deleted or replaced")]
    Replaced(String),
    #[error("cannot update the checkpoint of {0}: other indexers keep changing it")]
    Contended(String),
    #[error("`{0}` refers to an index that this service did not create; change --engine-index")]
    NameInUse(String),
    #[error(
        "Elastic Cloud Serverless is not supported, because it lacks the index settings that keep \
         writes and deletes safe; use a hosted deployment or OpenSearch: {0}"
    )]
    Serverless(String),
}

impl RemoteError {
    /// Builds the error for a failed response or bulk item.
    pub(super) fn rejected(call: String, status: StatusCode, body: &Value) -> RemoteError {
        let error = &body["error"];
        let kind = error["type"].as_str().unwrap_or_default().to_string();
        let reason = error["root_cause"][0]["reason"].as_str().or(error["reason"].as_str());
        // AWS explains a denied request in `Message`. Its lowercase `message` is omitted, because
        // for a wrong signature it repeats the session token.
        let reason = reason.or(body["Message"].as_str());
        let reason = reason.unwrap_or_default().to_string();
        RemoteError::Rejected { call, status, kind, reason }
    }

    /// Returns whether the service cannot work with this engine until its flags are changed.
    pub(super) fn is_fatal(&self) -> bool {
        matches!(self, RemoteError::NameInUse(_) | RemoteError::Serverless(_))
    }

    /// Returns whether the engine works but refuses this request, so that a retry is futile.
    pub(crate) fn is_refusal(&self) -> bool {
        // An index is closed while a snapshot is restored into it.
        matches!(self.status(), Some(StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE))
            && !self.is("index_closed_exception")
    }

    pub(super) fn status(&self) -> Option<StatusCode> {
        if let RemoteError::Rejected { status, .. } = self { Some(*status) } else { None }
    }

    /// Returns whether the engine reported an error of this type.
    pub(super) fn is(&self, expected: &str) -> bool {
        matches!(self, RemoteError::Rejected { kind, .. } if kind == expected)
    }

    /// Returns whether the engine reported a missing index. A bare 404 may come from a proxy.
    pub(super) fn is_index_missing(&self) -> bool {
        self.is("index_not_found_exception")
    }
}

impl Engine {
    pub(crate) fn new(endpoint: Endpoint, client: Client, auth: Auth) -> Engine {
        Engine(Arc::new(Shared { client, endpoint, auth }))
    }

    /// Sends `body`, or no body if it is null, and returns the response.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, RemoteError> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(method, path, "application/json", body.into()).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, RemoteError> {
        self.call(Method::GET, path, &Value::Null).await
    }

    /// Returns a document with its metadata, or `None` if the document or its index does not exist.
    pub(super) async fn document(&self, path: &str) -> Result<Option<Value>, RemoteError> {
        match self.get(path).await {
            Ok(document) if document["found"] == true => Ok(Some(document)),
            Ok(document) if document["found"] == false => Ok(None),
            Ok(_) => Err(RemoteError::Incomplete(format!("GET {path}"))),
            Err(error) if error.is_index_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes a document or an index if it exists.
    pub(super) async fn delete(&self, path: &str) -> Result<(), RemoteError> {
        match self.call(Method::DELETE, path, &Value::Null).await {
            Err(error) if !error.is_index_missing() => Err(error),
            _ => Ok(()),
        }
    }

    /// Sends a request, repeating it briefly while the engine responds with 429.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<Value, RemoteError> {
        let mut backoff = Backoff::default();
        let mut response = self.exchange(&method, path, content_type, &body).await?;
        for _ in 0..THROTTLE_RETRIES {
            if response.status() != StatusCode::TOO_MANY_REQUESTS {
                break;
            }
            tokio::time::sleep(backoff.next_delay()).await;
            response = self.exchange(&method, path, content_type, &body).await?;
        }
        interpret(format!("{method} {path}"), response.status(), response.body())
    }

    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        content_type: &str,
        body: &Bytes,
    ) -> Result<Response<Bytes>, RemoteError> {
        let Shared { client, endpoint, auth } = &*self.0;
        let request = endpoint.request(method.clone(), path);
        let mut request = request.header(header::CONTENT_TYPE, content_type).body(())?;
        auth.apply(&mut request, body).await?;
        let (head, ()) = request.into_parts();
        let mut request = Request::builder().method(head.method).uri(head.uri);
        if let Some(headers) = request.headers_mut() {
            *headers = head.headers;
        }
        Ok(client.send(request, body.clone(), LIMITS).await?)
    }
}

/// Returns whether a response with status 200 reports failed shards or a timeout.
pub(super) fn has_failures(body: &Value) -> bool {
    body["_shards"]["failed"].as_u64() > Some(0) || body["timed_out"] == true
}

/// Parses a response. A missing document is a valid result, although its status is 404.
fn interpret(call: String, status: StatusCode, body: &[u8]) -> Result<Value, RemoteError> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let is_missing_document = body["found"] == false || body["result"] == "not_found";
    if !status.is_success() && !is_missing_document {
        return Err(match RemoteError::rejected(call, status, &body) {
            RemoteError::Rejected { reason, .. } if reason.ends_with(SERVERLESS) => {
                RemoteError::Serverless(reason)
            }
            error => error,
        });
    }
    if !body.is_object() || has_failures(&body) {
        return Err(RemoteError::Incomplete(call));
    }
    Ok(body)
}
