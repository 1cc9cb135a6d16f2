//! Single-listing writes and their outcomes.

use std::future::IntoFuture;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_core::future::BoxFuture;
use http::header::{CONTENT_TYPE, IF_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use platbook_parser::Zone;
use platbook_protocol::planted::Bug;
use platbook_protocol::{Revision, TimeMs};
use serde::Deserialize;

use crate::answer::revision;
use crate::client::{Client, JSON, listing_path};
use crate::clock;
use crate::error::{ArgumentError, Error, WriteError};
pub use crate::single_write::Write;
use crate::transport::Call;

/// Header with the time of the first attempt.
pub(crate) const SENT: HeaderName = HeaderName::from_static("platbook-sent");

/// The header that identifies a conditional write.
const WRITE_ID: HeaderName = HeaderName::from_static("platbook-write-id");

/// The header that sets the time zone for timestamps without an offset.
pub(crate) const TIME_ZONE: HeaderName = HeaderName::from_static("platbook-time-zone");

/// The zone's name as a header.
pub(crate) fn zone_header(zone: &Zone) -> HeaderValue {
    HeaderValue::try_from(zone.to_string()).expect("time zone names are valid header values")
}

impl Write {
    pub(crate) fn call(&self) -> Call {
        let mut headers = HeaderMap::new();
        let sent = if Bug::RetryUnderNewKey.is_planted_for_test() { later() } else { self.sent.0 };
        headers.insert(SENT, HeaderValue::from(sent));
        if let Some(revision) = self.if_match {
            let tag = format!("\"{revision}\"");
            let value =
                HeaderValue::try_from(tag).expect("digits and quotes are valid in a header value");
            headers.insert(IF_MATCH, value);
            headers.extend(self.nonce.map(|nonce| (WRITE_ID, HeaderValue::from(nonce))));
        }
        if let Some(zone) = &self.zone {
            headers.insert(TIME_ZONE, zone_header(zone));
        }
        let (method, body) = match &self.body {
            Some(body) => {
                headers.insert(CONTENT_TYPE, JSON);
                (Method::PUT, body.clone())
            }
            None => (Method::DELETE, Bytes::new()),
        };
        Call { method, path: listing_path(&self.id), headers, body }
    }
}

/// A time that grows with every call.
fn later() -> u64 {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    clock::now().0 + CALLS.fetch_add(1, Ordering::Relaxed)
}

/// A write that is sent when it is awaited.
#[derive(Debug)]
#[must_use = "nothing is written before `.await`"]
pub struct WriteRequest {
    client: Client,
    write: Result<Write, ArgumentError>,
}

impl WriteRequest {
    pub(crate) fn new(client: Client, write: Result<Write, ArgumentError>) -> WriteRequest {
        WriteRequest { client, write }
    }

    /// Writes only if `revision` is the current one; otherwise the error is `precondition_failed`.
    pub fn if_match(self, revision: Revision) -> WriteRequest {
        WriteRequest { write: self.write.map(|write| write.if_match(revision)), ..self }
    }

    /// Overrides the default timestamp (now), for changes that already have one.
    pub fn at(self, sent: TimeMs) -> WriteRequest {
        WriteRequest { write: self.write.map(|write| write.at(sent)), ..self }
    }
}

impl IntoFuture for WriteRequest {
    type Output = Result<Written, WriteError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let WriteRequest { client, write } = self;
        Box::pin(async move { client.send(&write.map_err(Error::Argument)?).await })
    }
}

/// The result of a successful, durable write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// Its effect.
    pub outcome: Outcome,
    /// The listing's latest revision, if the router reported it.
    #[serde(default, deserialize_with = "revision")]
    pub revision: Option<Revision>,
}

/// The effect of a write. All of these are final and durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Outcome {
    /// The write changed the listing.
    Applied,
    /// The body was identical, and only the timestamp advanced.
    Unchanged,
    /// An earlier attempt had already applied the write.
    Duplicate,
    /// The store has a newer version.
    Stale,
    /// The write was recorded, but its modification time and send time conflict.
    Suspect,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_attempt_of_a_write_carries_the_time_of_the_first() {
        let write = Write::delete("a").expect("an id").if_match(Revision(9));
        let (first, again) = (write.call().headers, write.clone().call().headers);
        assert_eq!(first[SENT], again[SENT]);
        assert_eq!(first[SENT], write.sent().to_string().as_str());
        assert_eq!(first[IF_MATCH], "\"9\"");
        let other = Write::delete("a").expect("an id").if_match(Revision(9)).call().headers;
        assert!(first[WRITE_ID] == again[WRITE_ID] && first[WRITE_ID] != other[WRITE_ID]);
    }

    #[test]
    fn a_revision_above_two_to_the_53_survives() {
        let text = r#"{"outcome":"applied","revision":"18446744073709551615"}"#;
        let response: Written = serde_json::from_str(text).expect("parses");
        assert_eq!(response.revision, Some(Revision(u64::MAX)));
    }

    #[test]
    fn a_body_is_never_printed() {
        let write = Write::put("a", "secret").expect("an id");
        assert!(!format!("{write:?}").contains("secret"));
    }
}
