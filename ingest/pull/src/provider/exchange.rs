//! One request to the provider, within the budget and the limits on time and size.

use std::io::Read;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use flate2::read::MultiGzDecoder;
use http::response::Parts;
use http::{HeaderMap, HeaderName, Request, StatusCode, header};
use http_body_util::BodyExt;
use platbook_http::{Client, ErrorKind};
use platbook_protocol::TimeMs;

use crate::budget::{BLOCKED_MS_MAX, RESPONSE_BYTES_MAX};
use crate::journal::{Journal, Priority};
use crate::record::Timing;

/// A complete response, decompressed.
pub(super) struct Reply {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) body: Vec<u8>,
    pub(super) timing: Timing,
}

pub(super) enum Outcome {
    Reply(Box<Reply>),
    /// The connection failed or delivered a damaged body.
    Broken(String),
    TimedOut,
    /// The response was abandoned, and would be again.
    TooLarge,
}

impl Reply {
    pub(super) fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the target of a redirect.
    pub(super) fn location(&self) -> Option<&str> {
        self.header(header::LOCATION).filter(|_| self.status.is_redirection())
    }

    /// Returns the next link of a server that sends it in a header.
    pub(super) fn next_link(&self) -> Option<String> {
        let links = self.header(header::LINK).into_iter().flat_map(|links| links.split('<'));
        let mut links = links.filter_map(|link| link.split_once('>'));
        let next = links.find(|(_, rest)| rest.replace('"', "").contains("rel=next"));
        next.map(|(url, _)| url).or(self.header(HeaderName::from_static("next"))).map(String::from)
    }

    /// Returns the time that `Retry-After` asks for. A date is by the provider's clock.
    pub(super) fn retry_after_ms(&self) -> Option<u64> {
        let text = self.header(header::RETRY_AFTER)?.trim();
        let seconds = text.parse::<f64>().ok().map(|seconds| (seconds * 1e3) as u64);
        let until = || Some(http_date(text)?.0.saturating_sub(self.timing.date.0));
        seconds.or_else(until).map(|ms| ms.min(BLOCKED_MS_MAX))
    }
}

fn http_date(text: &str) -> Option<TimeMs> {
    let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(TimeMs(since.as_millis() as u64))
}

/// Sends a request once the budget allows it. An error is one of the journal.
pub(super) async fn exchange(
    http: &Client,
    journal: &mut Journal,
    priority: Priority,
    request: Request<String>,
    timeout: Duration,
) -> Result<Outcome> {
    let grant = journal.acquire(priority).await?;
    let headroom = grant.headroom;
    let requested = journal.now();
    let mut received = None;
    let mut bytes = 0;
    let transfer = async {
        let (head, mut stream) = http.stream(request, timeout, timeout).await?.into_parts();
        received = Some(journal.now());
        let declared = head.headers.get(header::CONTENT_LENGTH);
        let declared = declared.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        // The provider may count all that it has begun to send.
        bytes = declared.unwrap_or(0).min(RESPONSE_BYTES_MAX + 1);
        let mut body = Vec::new();
        while bytes <= headroom
            && let Some(frame) = stream.frame().await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
            bytes = bytes.max(body.len() as u64);
        }
        Ok::<_, platbook_http::Error>((head, body))
    };
    let result = tokio::time::timeout(timeout, transfer).await;
    let received = received.unwrap_or_else(|| journal.now());
    journal.spend(&grant, received, bytes).await;
    let (head, body) = match result {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if error.kind() != ErrorKind::Timeout => {
            return Ok(Outcome::Broken(error.to_string()));
        }
        Ok(Err(_)) | Err(_) => return Ok(Outcome::TimedOut),
    };
    if bytes > headroom {
        // The headroom grows with the largest response, up to a limit.
        let has_grown = journal.headroom(&grant) >= bytes;
        let reason = "the response is larger than the room that was kept in the budget";
        return Ok(if has_grown { Outcome::Broken(reason.to_string()) } else { Outcome::TooLarge });
    }
    let date = head.headers.get(header::DATE).and_then(|date| http_date(date.to_str().ok()?));
    let timing = Timing { requested, received, date: date.unwrap_or(received) };
    Ok(match decompress(&head, body) {
        Ok(body) if body.len() as u64 > RESPONSE_BYTES_MAX => Outcome::TooLarge,
        Ok(body) => Outcome::Reply(Box::new(Reply {
            status: head.status,
            headers: head.headers,
            body,
            timing,
        })),
        Err(error) => Outcome::Broken(format!("the response is not valid gzip: {error}")),
    })
}

/// Reverses the `Content-Encoding` of a response. Requests accept only gzip.
fn decompress(head: &Parts, body: Vec<u8>) -> std::io::Result<Vec<u8>> {
    let coding = head.headers.get(header::CONTENT_ENCODING).map_or(&[][..], |one| one.as_bytes());
    if !coding.eq_ignore_ascii_case(b"gzip") && !coding.eq_ignore_ascii_case(b"x-gzip") {
        return Ok(body);
    }
    let mut plain = Vec::new();
    match MultiGzDecoder::new(&body[..]).take(RESPONSE_BYTES_MAX + 1).read_to_end(&mut plain) {
        Ok(_) => Ok(plain),
        // A redirect or a 429 must be obeyed even if its body is missing.
        Err(_) if !head.status.is_success() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;

    #[test]
    fn a_body_is_decompressed_only_as_its_header_says() {
        let read = |status: u16, coding: &str, body: &[u8]| {
            let head = http::Response::builder().status(status);
            let head = head.header(header::CONTENT_ENCODING, coding).body(()).unwrap();
            decompress(&head.into_parts().0, body.to_vec()).ok()
        };
        let mut packed = Vec::new();
        GzEncoder::new(&b"{}"[..], Compression::fast()).read_to_end(&mut packed).unwrap();
        for coding in ["gzip", "GZIP", "x-gzip"] {
            assert_eq!(read(200, coding, &packed), Some(b"{}".to_vec()));
        }
        assert_eq!(read(200, "identity", &packed), Some(packed.clone()));
        assert_eq!(read(200, "gzip", &packed[..packed.len() - 1]), None);
        assert_eq!(read(429, "gzip", b""), Some(Vec::new()));
    }
}
