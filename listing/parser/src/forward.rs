//! The batches in which an ingester forwards messages to a router, so that each is parsed once.
//!
//! ```text
//! [version u8 = 1][parser fingerprint u64 LE], then for each message [length u32 LE][Forwarded]
//! ```
//! The lengths keep a malformed message from affecting the others. The router may reject a
//! [`Forwarded::Body`] or a [`Forwarded::Digest`] for any reason, and the ingester then sends the
//! message as a [`Forwarded::Line`]. A line's verdict is therefore the only final rejection.

use bincode::{BorrowDecode, Decode, Encode};

use crate::{Clocks, Listing, Order, Parsed, Parser, Prepared, WrittenTime, Zone, prepared};
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::register::{Message, Upsert};
use platbook_protocol::{Digest, ListingId, TimeMs, Zip};

/// The route that accepts a batch.
pub const FORWARD_PATH: &str = "/v1/ingest";
/// Maximum number of messages in a batch.
pub const FORWARDED_MAX: usize = 1_024;

const VERSION: u8 = 1;
const LENGTH_BYTES: usize = size_of::<u32>();

/// One message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Forwarded<'a> {
    /// A line of a bulk request.
    Line(&'a [u8]),
    /// A body as the queue delivered it. It is accepted only if it is an upsert outside an SNS
    /// envelope.
    Body(QueueOrder, &'a [u8]),
    /// An upsert without its listing. It is accepted only if the store already has the listing.
    Digest(QueueOrder, ListingDigest),
}

/// The place of a message in the feed. It overrides any such fields in the message's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct QueueOrder {
    /// The time at which the queue accepted the message.
    pub sent: TimeMs,
    /// The MLS provider's sequence number.
    pub sequence: Option<u64>,
}

impl From<QueueOrder> for Order {
    fn from(order: QueueOrder) -> Order {
        Order { sent: Some(order.sent), sequence: order.sequence, modified: None }
    }
}

/// Everything that a register records about a listing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ListingDigest {
    id: ListingId,
    zip: Zip,
    /// The modification time, and whether it lacks a time zone.
    modified: Option<(TimeMs, bool)>,
    digest: Digest,
}

impl ListingDigest {
    /// Hashes a listing.
    pub fn of(listing: &Listing<'_>) -> ListingDigest {
        let modified = prepared::modified_of(listing).map(|time| (time.at, time.zoneless));
        ListingDigest {
            id: listing.id.clone(),
            zip: listing.zip,
            modified,
            digest: listing.digest(),
        }
    }

    /// Hashes the listing in a message, or returns `None` if the message is not an upsert.
    ///
    /// Most of the JSON is not validated. A router has validated every stored listing, so a digest
    /// that the store accepts is always the one that parsing the message would give.
    pub fn of_message(parser: &Parser, message: &str) -> Option<ListingDigest> {
        match parser.unvalidated_message(message) {
            Ok(Parsed::Upsert(listing)) => Some(ListingDigest::of(&listing)),
            Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) | Err(_) => None,
        }
    }

    /// Returns the message that the whole listing would produce, without a body.
    pub fn prepare(self, clocks: Clocks, zone: Option<&Zone>) -> Prepared {
        let modified =
            self.modified.map(|(at, zoneless)| WrittenTime { at, zoneless }.in_zone(zone));
        let version = clocks.version(modified, self.digest);
        let message = Message::Upsert(Upsert { version, zip: self.zip });
        Prepared { id: self.id, message, queued_at: clocks.sent, body: None }
    }
}

/// Encodes a batch. `parser` is the sender's [fingerprint](Parser::fingerprint), and
/// `bytes` estimates the size of the result.
pub fn encode_forwarded<'a>(
    parser: u64,
    messages: impl IntoIterator<Item = Forwarded<'a>>,
    bytes: usize,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes);
    out.push(VERSION);
    out.extend(parser.to_le_bytes());
    for message in messages {
        let at = out.len();
        out.extend([0; LENGTH_BYTES]);
        codec::encode_into(&message, &mut out);
        let length = (out.len() - at - LENGTH_BYTES) as u32;
        out[at..at + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    }
    out
}

/// Decodes a batch into its sender's parser fingerprint and its messages.
pub fn decode_forwarded(bytes: &[u8]) -> Result<(u64, Vec<Forwarded<'_>>), CodecError> {
    let truncated = || CodecError::Truncated { bytes: bytes.len() };
    let (parser, mut rest) = match bytes.split_first().ok_or_else(truncated)? {
        (&VERSION, rest) => rest.split_first_chunk().ok_or_else(truncated)?,
        (&found, _) => return Err(CodecError::Version { found }),
    };
    let mut messages = Vec::new();
    while !rest.is_empty() {
        if messages.len() == FORWARDED_MAX {
            let reason = format!("a batch holds at most {FORWARDED_MAX} messages");
            return Err(CodecError::Malformed { reason });
        }
        let (length, tail) = rest.split_first_chunk().ok_or_else(truncated)?;
        let length = u32::from_le_bytes(*length) as usize;
        let (message, tail) = tail.split_at_checked(length).ok_or_else(truncated)?;
        messages.push(codec::decode_borrowed(message)?);
        rest = tail;
    }
    Ok((u64::from_le_bytes(*parser), messages))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::{FieldMap, minify};

    const ORDER: QueueOrder = QueueOrder { sent: TimeMs(1_714_980_000_000), sequence: Some(7) };

    fn listing(json: &str) -> Listing<'_> {
        match Parser::default().message(json.as_bytes()) {
            Ok(Parsed::Upsert(listing)) => listing,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_digest_produces_the_message_of_the_whole_listing() {
        let zone: Zone = "America/Chicago".parse().unwrap();
        let timed = |time: &str| {
            format!(r#"{{"ListingKey":"1","PostalCode":"98103","ModificationTimestamp":{time}}}"#)
        };
        let local = timed(r#""2024-05-06T01:08:09""#);
        let overridden = format!(r#"{{"op":"upsert","modified":9,"listing":{local}}}"#);
        for json in [timed(r#""2024-05-06T07:08:09Z""#), timed("null"), local, overridden] {
            for (zone, sequence) in [(None, None), (Some(&zone), None), (None, Some(7))] {
                let clocks = Clocks { sent: ORDER.sent, sequence };
                let mut whole = listing(&json);
                let from_digest = ListingDigest::of(&whole).prepare(clocks, zone);
                whole.modified = whole.modified.map(|time| time.in_zone(zone));
                let expected = Prepared { body: None, ..Prepared::deferred(whole, clocks).0 };
                assert_eq!(from_digest, expected, "{json}");
            }
        }
    }

    /// Returns a listing with some of the fields that decide its digest or its rejection.
    fn random_listing(random: &mut StdRng) -> String {
        const FIELDS: [&str; 18] = [
            r#""ListingKey":"a""#,
            r#""listing_key":7"#,
            r#""PostalCode":"98103""#,
            r#""PostalCode":2134,"StateOrProvince":"MA""#,
            r#""Address":{"PostalCode":"10001"}"#,
            r#""ListPrice":450000"#,
            r#""ListPrice":"$450,000""#,
            r#""\u004cistPrice":"450.000""#,
            r#""ModificationTimestamp":"2024-05-06T07:08:09Z""#,
            r#""Media":[{"ListingKey":"b","ListPrice":1,"ModificationTimestamp":5}]"#,
            r#""Remarks":"é }, \"ListPrice\":\\""#,
            r#""Rooms":[1, 2]"#,
            r#""action":"delete""#,
            r#""meta":{"deleted":true}"#,
            r#""OpenHouseKey":"1""#,
            r#""op":"upsert","listing":{"ListingKey":"c"}"#,
            r#""data":{"ListingKey":"d","ListPrice":1}"#,
            r#""Type":"Notification","Message":"{\"id\":\"e\"}""#,
        ];
        let mut fields: Vec<String> = (0..12).map(|number| format!(r#""F{number}":[1]"#)).collect();
        for (at, field) in FIELDS.iter().enumerate() {
            if random.random_bool(if at < 11 { 0.6 } else { 0.08 }) {
                fields.insert(random.random_range(0..=fields.len()), (*field).to_string());
            }
        }
        format!("{{{}}}{}", fields.join(","), ["", "\r\n"][random.random_range(0..2)])
    }

    #[test]
    fn a_digest_without_validation_is_that_of_the_parsed_message_or_of_an_invalid_body() {
        let nested = FieldMap { zip: "/Address/PostalCode".to_string(), ..FieldMap::default() };
        let parsers = [Parser::default(), Parser::try_new(nested).unwrap().without_summaries()];
        let (mut random, mut valid, mut unnoticed) = (StdRng::seed_from_u64(1), 0, 0);
        for round in 0..20_000 {
            let mut bytes = random_listing(&mut random).into_bytes();
            for _ in 0..round % 3 {
                let at = random.random_range(0..bytes.len());
                bytes[at] = *b"{}[],:\"\\ \n\0u1".choose(&mut random).unwrap();
            }
            let (text, parser) = (String::from_utf8_lossy(&bytes), &parsers[round % 2]);
            let found = ListingDigest::of_message(parser, &text);
            match (parser.message(text.as_bytes()), found) {
                (Ok(Parsed::Upsert(listing)), found) => {
                    assert_eq!(found, Some(ListingDigest::of(&listing)), "{text}");
                    valid += 1;
                }
                (_, None) => {}
                (_, Some(_)) => {
                    let Ok(Parsed::Upsert(listing)) = parser.unvalidated_message(&text) else {
                        unreachable!()
                    };
                    assert!(minify(&listing.body).is_err(), "{text}");
                    unnoticed += 1;
                }
            }
        }
        assert!(valid > 4_000 && unnoticed > 100, "{valid} valid, {unnoticed} unnoticed");
    }

    #[test]
    fn batches_round_trip_and_damage_never_panics() {
        let digest = ListingDigest::of(&listing(r#"{"ListingKey":"1","ListPrice":1}"#));
        let messages = vec![
            Forwarded::Line(b"{}\n"),
            Forwarded::Body(ORDER, b"{\n\xff"),
            Forwarded::Digest(ORDER, digest),
        ];
        let bytes = encode_forwarded(5, messages.clone(), 0);
        assert_eq!(decode_forwarded(&bytes), Ok((5, messages.clone())));
        for cut in 0..bytes.len() {
            let decoded = decode_forwarded(&bytes[..cut]).map(|(_, found)| found);
            assert!(decoded.ok().is_none_or(|found| messages[..2].starts_with(&found)));
        }
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let mut damaged = bytes.clone();
            damaged[random.random_range(0..bytes.len())] = random.random();
            assert!(decode_forwarded(&damaged).map_or(true, |(_, found)| found.len() <= 3));
        }
        let many = encode_forwarded(5, vec![Forwarded::Line(b""); FORWARDED_MAX + 1], 0);
        assert!(matches!(decode_forwarded(&many), Err(CodecError::Malformed { .. })));
    }
}
