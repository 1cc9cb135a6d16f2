//! Posts NDJSON messages in a single request, for callers that do their own batching.

use std::future::IntoFuture;

use bytes::Bytes;
use futures_core::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use platbook_parser::Zone;
use platbook_parser::forward::FORWARD_PATH;
use platbook_protocol::TimeMs;

use crate::answer::{BulkAnswer, BulkResponseWithWarnings};
use crate::client::{Client, NDJSON};
use crate::clock;
use crate::error::WriteError;
use crate::transport::Call;
use crate::write::{SENT, TIME_ZONE, zone_header};

/// A batch of messages that is posted when awaited.
///
/// Retries are idempotent, because a line without `sent` is given the request's creation time or
/// the time set with [`PostRequest::at`]. A line that the response lists as neither `busy` nor
/// `rejected` is complete. The caller must resend busy lines and those rejected with a service
/// error.
#[derive(Debug)]
#[must_use = "nothing is posted before `.await`"]
pub struct PostRequest {
    client: Client,
    lines: Bytes,
    sent: TimeMs,
    is_resent: bool,
    /// Whether `lines` is a batch in the ingester's binary format.
    is_forwarded: bool,
    zone: Option<Zone>,
    trace: HeaderMap,
}

impl PostRequest {
    pub(crate) fn new(client: Client, lines: Bytes) -> PostRequest {
        let (sent, trace) = (clock::now(), HeaderMap::new());
        PostRequest {
            client,
            lines,
            sent,
            is_resent: false,
            is_forwarded: false,
            zone: None,
            trace,
        }
    }

    pub(crate) fn forwarded(self) -> PostRequest {
        PostRequest { is_forwarded: true, ..self }
    }

    /// Sets the timestamp for lines without `sent`. It is the same for every attempt.
    pub fn at(self, sent: TimeMs) -> PostRequest {
        PostRequest { sent, ..self }
    }

    /// Promises that the caller resends each line until it succeeds, even after a crash. The store
    /// then does not hold the bodies of unfinished writes.
    pub fn will_resend(self) -> PostRequest {
        PostRequest { is_resent: true, ..self }
    }

    /// Overrides the router's time zone for listing timestamps without an offset.
    pub fn in_zone(self, zone: Option<Zone>) -> PostRequest {
        PostRequest { zone, ..self }
    }

    /// Adds trace context headers, such as `traceparent`.
    pub fn traced(self, trace: impl IntoIterator<Item = (HeaderName, HeaderValue)>) -> PostRequest {
        PostRequest { trace: trace.into_iter().collect(), ..self }
    }

    /// Posts the messages and also returns warnings about fields that could not be interpreted.
    pub async fn explained(self) -> Result<BulkResponseWithWarnings, WriteError> {
        let (client, call) = self.into_call();
        client.write_json(&call).await
    }

    fn into_call(self) -> (Client, Call) {
        let PostRequest { client, lines, sent, is_resent, is_forwarded, zone, trace } = self;
        let mut call = client.with_preference(call(lines, Some(sent), is_resent));
        if is_forwarded {
            call.path = FORWARD_PATH.to_string();
            call.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        }
        call.headers.extend(trace);
        if let Some(zone) = zone {
            call.headers.insert(TIME_ZONE, zone_header(&zone));
        }
        (client, call)
    }
}

impl IntoFuture for PostRequest {
    type Output = Result<BulkAnswer, WriteError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let (client, call) = self.into_call();
        Box::pin(async move { client.write_json(&call).await })
    }
}

/// The request for these lines.
pub(crate) fn call(body: Bytes, sent: Option<TimeMs>, is_resent: bool) -> Call {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, NDJSON);
    if let Some(sent) = sent {
        headers.insert(SENT, HeaderValue::from(sent.0));
    }
    if is_resent {
        let promised = HeaderValue::from_static("promised");
        headers.insert(HeaderName::from_static("platbook-resend"), promised);
    }
    Call { method: Method::POST, path: "/v1/listings".to_string(), headers, body }
}
