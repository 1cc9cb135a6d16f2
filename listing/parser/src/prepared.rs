//! The parsed and compressed form in which a message is sent to the store.

use std::borrow::Cow;

use bincode::{Decode, Encode};

use super::{LISTING_BYTES_MAX, Listing, ListingError, Summary, WrittenTime};
use platbook_protocol::frame::{Compressor, FrameHead};
use platbook_protocol::op::Body;
use platbook_protocol::register::{Message, Upsert, Version};
use platbook_protocol::{Digest, ListingId, TimeMs};

/// The optional ordering fields of a bulk request line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// The time at which the queue accepted the message.
    pub sent: Option<TimeMs>,
    /// The MLS provider's sequence number.
    pub sequence: Option<u64>,
    /// A modification time that overrides the one in the listing.
    pub modified: Option<TimeMs>,
}

/// The ordering metadata of a message, apart from the listing's modification time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clocks {
    /// The time at which the queue accepted the message.
    pub sent: TimeMs,
    /// The MLS provider's sequence number, in `sequenced` ordering.
    pub sequence: Option<u64>,
}

impl Clocks {
    /// Orders the message by its modification time and queue time.
    pub fn two(sent: TimeMs) -> Clocks {
        Clocks { sent, sequence: None }
    }

    /// Orders the message by its sequence number, which must be present.
    pub fn sequenced(sent: TimeMs, sequence: Option<u64>) -> Result<Clocks, ListingError> {
        Ok(Clocks { sent, sequence: Some(sequence.ok_or(ListingError::NoSequence)?) })
    }

    /// Returns the time that orders the deletes and upserts of one ID.
    fn order(&self) -> TimeMs {
        self.sequence.map_or(self.sent, TimeMs)
    }

    /// Returns the version of an upsert. Without a modification time, the send time is used.
    pub(crate) fn version(&self, modified: Option<WrittenTime>, digest: Digest) -> Version {
        let own = WrittenTime { at: self.order(), zoneless: false };
        let WrittenTime { at, zoneless } =
            modified.filter(|_| self.sequence.is_none()).unwrap_or(own);
        Version { modified: at, sent: self.order(), digest, zoneless }
    }
}

/// Returns the modification time of the envelope, or else that of the listing.
pub(crate) fn modified_of(listing: &Listing<'_>) -> Option<WrittenTime> {
    listing.order.modified.map(|at| WrittenTime { at, zoneless: false }).or(listing.modified)
}

/// A message ready for the store. It has a body if and only if it is an upsert.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Prepared {
    /// The listing ID.
    pub id: ListingId,
    /// The message to merge into the register.
    pub message: Message,
    /// The time at which the queue accepted the message, even in `sequenced` ordering.
    pub queued_at: TimeMs,
    /// The row body of an upsert.
    pub body: Option<PreparedBody>,
}

/// The bytes of a row.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PreparedBody {
    /// Encoded [`Summary`].
    pub summary: Vec<u8>,
    /// Compressed listing, see [`platbook_protocol::frame`].
    pub frame: Vec<u8>,
}

impl PreparedBody {
    /// Borrows the body for use in an operation.
    pub fn as_body(&self) -> Body<'_> {
        Body { summary: &self.summary, frame: &self.frame }
    }
}

impl Prepared {
    /// Compresses a listing and builds its version. If `modified` is unusable, the send time is
    /// used.
    pub fn upsert(
        listing: Listing<'_>,
        clocks: Clocks,
        compressor: &mut Compressor,
    ) -> Result<Prepared, ListingError> {
        let frame = compressor.compress(&listing.body)?;
        Ok(Prepared::with_frame(listing, clocks, frame).0)
    }

    /// Like [`Prepared::upsert`], but returns the listing's JSON instead of compressing it. The
    /// caller must fill in the empty frame before it sends the body to a shard.
    pub fn deferred(listing: Listing<'_>, clocks: Clocks) -> (Prepared, Cow<'_, [u8]>) {
        Prepared::with_frame(listing, clocks, Vec::new())
    }

    fn with_frame(
        listing: Listing<'_>,
        clocks: Clocks,
        frame: Vec<u8>,
    ) -> (Prepared, Cow<'_, [u8]>) {
        let version = clocks.version(modified_of(&listing), listing.digest());
        let prepared = Prepared {
            id: listing.id,
            message: Message::Upsert(Upsert { version, zip: listing.zip }),
            queued_at: clocks.sent,
            body: Some(PreparedBody { summary: listing.summary, frame }),
        };
        (prepared, listing.body)
    }

    /// Prepares a delete.
    pub fn delete(id: ListingId, clocks: Clocks) -> Prepared {
        let message = Message::Delete { sent: clocks.order() };
        Prepared { id, message, queued_at: clocks.sent, body: None }
    }

    /// Validates a decoded message: only an upsert has a body, and its summary and frame header
    /// must be well formed. The digest is trusted and never verified by the store.
    pub fn check(&self) -> Result<(), ListingError> {
        match (&self.message, &self.body) {
            (Message::Delete { .. }, None) => Ok(()),
            (Message::Upsert(_), Some(body)) => {
                Summary::decode(&body.summary)?;
                FrameHead::parse(&body.frame)?;
                match body.frame.len() > LISTING_BYTES_MAX + (64 << 10) {
                    true => Err(bad_part("frame", "larger than any compressed listing")),
                    false => Ok(()),
                }
            }
            (Message::Upsert(_), None) => Err(ListingError::NoListing),
            (Message::Delete { .. }, Some(_)) => Err(bad_part("body", "present")),
        }
    }
}

fn bad_part(field: &str, found: &str) -> ListingError {
    ListingError::BadField {
        field: field.to_string(),
        found: found.to_string(),
        expected: "a valid prepared message",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Parsed, Parser};
    use platbook_protocol::codec;
    use platbook_protocol::frame::Decompressor;
    use platbook_protocol::problem::Code;

    const SENT: TimeMs = TimeMs(1_714_980_000_000);

    fn prepare(json: &str, clocks: Clocks) -> Prepared {
        let mut compressor = Compressor::try_new(None).unwrap();
        match Parser::default().message(json.as_bytes()).unwrap() {
            Parsed::Upsert(listing) => Prepared::upsert(listing, clocks, &mut compressor).unwrap(),
            Parsed::Delete { id, .. } => Prepared::delete(id, clocks),
            Parsed::Pointer { .. } => panic!("a pointer is no message"),
        }
    }

    fn version(prepared: &Prepared) -> (u64, u64) {
        match prepared.message {
            Message::Upsert(upsert) => (upsert.version.modified.0, upsert.version.sent.0),
            Message::Delete { sent } => (0, sent.0),
        }
    }

    #[test]
    fn the_two_clocks_or_the_sequence_give_the_order() {
        let timed =
            r#"{"ListingKey":"1","a":1,"ModificationTimestamp":"2024-05-06T07:08:09.123Z"}"#;
        let clocks = Clocks::two(SENT);
        assert_eq!(version(&prepare(timed, clocks)), (1_714_979_289_123, SENT.0));
        assert_eq!(version(&prepare(r#"{"ListingKey":"1"}"#, clocks)), (0, SENT.0));
        let untimed = r#"{"ListingKey":"1","a":1,"ModificationTimestamp":"soon"}"#;
        assert_eq!(version(&prepare(untimed, clocks)), (SENT.0, SENT.0));
        let raised = format!(r#"{{"op":"upsert","modified":{},"listing":{timed}}}"#, SENT.0 + 1);
        assert_eq!(version(&prepare(&raised, clocks)), (SENT.0 + 1, SENT.0));
        let sequenced = Clocks::sequenced(SENT, Some(77)).unwrap();
        assert_eq!(version(&prepare(timed, sequenced)), (77, 77));
        assert_eq!(version(&prepare(r#"{"id":"1"}"#, sequenced)), (0, 77));
        assert_eq!(prepare(timed, sequenced).queued_at, SENT);
        let found = Clocks::sequenced(SENT, None).map_err(|e| e.code());
        assert_eq!(found, Err(Code::NoSequence));
    }

    #[test]
    fn prepared_messages_round_trip() {
        let json = r#"{ "ListingKey" : "1", "PostalCode": "98101", "PublicRemarks": "a  b" }"#;
        let prepared = prepare(json, Clocks::two(SENT));
        let read: Prepared = codec::decode(&codec::encode(&prepared)).unwrap();
        assert_eq!(read, prepared);
        assert_eq!(read.check(), Ok(()));
        let frame = &read.body.as_ref().expect("an upsert").frame;
        let raw = Decompressor::new().decompress(frame).unwrap();
        assert_eq!(raw, br#"{"ListingKey":"1","PostalCode":"98101","PublicRemarks":"a  b"}"#);
    }

    #[test]
    fn malformed_prepared_messages_are_rejected() {
        let good = prepare(r#"{"ListingKey":"1","PostalCode":"98101"}"#, Clocks::two(SENT));
        let body = good.body.clone().expect("an upsert");
        let no_frame = PreparedBody { frame: b"{}".to_vec(), ..body.clone() };
        let no_summary = PreparedBody { summary: Vec::new(), ..body.clone() };
        let delete = Prepared::delete(good.id.clone(), Clocks::two(SENT));
        assert_eq!(delete.check(), Ok(()));
        for bad in [
            Prepared { body: None, ..good.clone() },
            Prepared { body: Some(no_frame), ..good.clone() },
            Prepared { body: Some(no_summary), ..good },
            Prepared { body: Some(body), ..delete },
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
    }
}
