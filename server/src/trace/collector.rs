//! Posts export requests to an OTLP collector, and retries them as the protocol specifies.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use percent_encoding::percent_decode_str;
use platbook_http::{Client, Endpoint, Limits};
use platbook_protocol::backoff::Backoff;

use crate::connection::BoxError;

/// The standard variables for request headers, in order of precedence.
pub(super) const HEADER_VARIABLES: [&str; 2] =
    ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];
/// Bounds of one request to the collector.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 64 << 10 };
/// The response statuses after which OTLP allows a retry.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];
/// The delay before the first retry. It doubles after each attempt.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// The maximum total delay for one batch. New spans wait in the bounded queue meanwhile.
const DELAY_TOTAL_MAX: Duration = Duration::from_secs(30);

/// The connection settings for one collector.
pub(super) struct Destination {
    pub(super) client: Client,
    pub(super) endpoint: Endpoint,
    pub(super) headers: HeaderMap,
}

impl Destination {
    /// Posts `body`, retrying after connection failures and retryable statuses.
    pub(super) async fn post(&self, body: Bytes) -> Result<(), BoxError> {
        let mut backoff = Backoff::new(BACKOFF_FIRST, DELAY_TOTAL_MAX);
        let mut waited = Duration::ZERO;
        loop {
            let (error, retry_after) = match self.attempt(body.clone()).await {
                Ok(response) if response.status().is_success() => return Ok(()),
                Ok(response) => {
                    let status = response.status();
                    let error = format!("{status} {}", String::from_utf8_lossy(response.body()));
                    if !RETRYABLE.contains(&status.as_u16()) {
                        return Err(error.into());
                    }
                    (BoxError::from(error), retry_after(response.headers()))
                }
                Err(error) => (error.into(), Duration::ZERO),
            };
            let delay = backoff.next_delay(rand::random()).max(retry_after);
            waited = waited.saturating_add(delay);
            if waited > DELAY_TOTAL_MAX {
                return Err(error);
            }
            tokio::time::sleep(delay).await;
        }
    }

    async fn attempt(&self, body: Bytes) -> Result<http::Response<Bytes>, platbook_http::Error> {
        // The runtime is suspended between batches, so it would not notice the collector closing
        // an idle connection.
        let mut request = self
            .endpoint
            .request(Method::POST, "/v1/traces")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONNECTION, "close");
        if let Some(headers) = request.headers_mut() {
            headers.extend(self.headers.clone());
        }
        self.client.send(request, body, LIMITS).await
    }
}

fn retry_after(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
    Duration::from_secs(seconds.and_then(|text| text.parse().ok()).unwrap_or(0))
}

/// Parses `name=value,name=value` with percent-encoded values. Returns `None` if a pair is invalid.
pub(super) fn parse_headers(text: &str) -> Option<HeaderMap> {
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    pairs
        .map(|pair| {
            let (name, value) = pair.split_once('=')?;
            let value: Vec<u8> = percent_decode_str(value.trim()).collect();
            let mut value = HeaderValue::from_bytes(&value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::try_from(name.trim()).ok()?, value))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Posts to a server that sends `replies` in order. Returns the result and the request headers.
    async fn post(replies: &[&str]) -> (Result<(), BoxError>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::parse(&format!("http://{}", listener.local_addr().unwrap()));
        let headers = parse_headers("api-key = a%20b==, x-team=c").unwrap();
        let to = Destination { client: Client::new(), endpoint: endpoint.unwrap(), headers };
        let serve = async {
            let mut requests = Vec::new();
            for reply in replies {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
                }
                let reply = format!("HTTP/1.1 {reply}\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(reply.as_bytes()).await.unwrap();
                requests.push(head);
            }
            requests
        };
        let both = async { tokio::join!(to.post(Bytes::new()), serve) };
        tokio::time::timeout(Duration::from_secs(20), both).await.expect("one request per reply")
    }

    #[tokio::test]
    async fn a_throttled_batch_is_sent_again_with_the_configured_headers() {
        let (result, requests) = post(&["503 Unavailable", "429 Slow", "200 OK"]).await;
        assert!(result.is_ok());
        assert!(requests.iter().all(|head| head.contains("api-key: a b==\r\n")), "{requests:?}");
    }

    #[tokio::test]
    async fn a_rejected_batch_or_a_long_retry_after_is_not_retried() {
        assert!(post(&["400 Invalid"]).await.0.is_err());
        assert!(post(&["429 Slow\r\nretry-after: 3600"]).await.0.is_err());
    }

    #[test]
    fn invalid_headers_are_rejected() {
        for text in ["key", "a b=c", "a=b%0Ac"] {
            assert!(parse_headers(text).is_none(), "{text}");
        }
    }
}
