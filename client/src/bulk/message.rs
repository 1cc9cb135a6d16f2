//! A single message in a bulk write.

use std::fmt;

use bytes::Bytes;
use platbook_parser::minify;
use platbook_protocol::{ListingId, TimeMs};

use crate::clock;
use crate::error::ArgumentError;

/// An upsert or delete in a bulk write.
///
/// A message carries the time at which it was created, which makes resending it idempotent, and it
/// is cheap to clone for that purpose. The failure of a resend does not resolve an earlier attempt
/// whose outcome is unknown.
#[derive(Clone, PartialEq, Eq)]
pub struct Message {
    what: Operation,
    sent: TimeMs,
}

#[derive(Clone, PartialEq, Eq)]
enum Operation {
    Upsert(Bytes),
    Delete(ListingId),
}

impl Message {
    /// Creates or updates the listing with this JSON. The router reads the id from the configured
    /// field (`/ListingKey` by default).
    pub fn upsert(listing: impl Into<Bytes>) -> Result<Message, ArgumentError> {
        let listing = listing.into();
        // The listing is embedded in a line, so validate it to prevent injection of other fields.
        let what = Operation::Upsert(match minify(&listing)? {
            minified if minified.len() == listing.len() => listing.clone(),
            minified => Bytes::from(minified.into_owned()),
        });
        Ok(Message { what, sent: clock::now() })
    }

    /// Deletes the listing.
    pub fn delete<I>(id: I) -> Result<Message, ArgumentError>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        let what = Operation::Delete(id.try_into().map_err(Into::into)?);
        Ok(Message { what, sent: clock::now() })
    }

    /// Overrides the default timestamp (now), for changes that already have one.
    #[must_use]
    pub fn at(self, sent: TimeMs) -> Message {
        Message { sent, ..self }
    }

    /// Returns the message's timestamp.
    pub fn sent(&self) -> TimeMs {
        self.sent
    }

    /// Encodes the message as an NDJSON line, including the line feed.
    pub(super) fn line(&self) -> Bytes {
        let sent = self.sent;
        let mut line = Vec::with_capacity(self.bytes());
        match &self.what {
            Operation::Upsert(listing) => {
                line.extend_from_slice(br#"{"op":"upsert","listing":"#);
                line.extend_from_slice(listing);
            }
            Operation::Delete(id) => {
                line.extend_from_slice(br#"{"op":"delete","id":"#);
                serde_json::to_writer(&mut line, id.as_str())
                    .expect("writing a string to memory cannot fail");
            }
        }
        line.extend_from_slice(format!(",\"sent\":{sent}}}\n").as_bytes());
        line.into()
    }

    /// Returns the approximate length of the encoded line.
    fn bytes(&self) -> usize {
        let body = match &self.what {
            Operation::Upsert(listing) => listing.len(),
            Operation::Delete(id) => id.as_str().len(),
        };
        body + 64
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Listing bodies are never printed.
        let mut shown = f.debug_struct("Message");
        match &self.what {
            Operation::Upsert(listing) => shown.field("upsert_bytes", &listing.len()),
            Operation::Delete(id) => shown.field("delete", id),
        };
        shown.field("sent", &self.sent).finish()
    }
}

#[cfg(test)]
mod tests {
    use platbook_parser::{Parsed, Parser};

    use super::*;

    #[test]
    fn an_encoded_line_is_parsed_by_the_router() {
        let parser = Parser::default();
        let listing = "{\n  \"ListingKey\": \"a\\\"b\",\n  \"x\": 1\n}\n";
        let line = Message::upsert(listing).expect("JSON").at(TimeMs(7)).line();
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        let Ok(Parsed::Upsert(read)) = parser.message(&line) else { panic!("{line:?}") };
        assert_eq!((read.id.as_str(), read.order.sent), ("a\"b", Some(TimeMs(7))));
        let line = Message::delete("a\"b").expect("an id").at(TimeMs(8)).line();
        let Ok(Parsed::Delete { id, order }) = parser.message(&line) else { panic!("{line:?}") };
        assert_eq!((id.as_str(), order.sent), ("a\"b", Some(TimeMs(8))));
    }

    #[test]
    fn a_listing_cannot_inject_message_fields() {
        for sly in ["{},\"op\":\"delete\",\"id\":\"a\"", "{}}\n{\"id\":\"a\"}", "{", ""] {
            assert!(Message::upsert(sly).is_err(), "{sly:?}");
        }
    }
}
