//! Validation errors for messages and listings, each with a stable code.

use super::minify::JsonError;
use super::operation::advice_for_op;
use platbook_protocol::frame::FrameError;
use platbook_protocol::id::BadListingId;
use platbook_protocol::problem::Code;
use platbook_protocol::summary::SummaryError;

/// The reason a message or listing was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListingError {
    /// The message is not valid JSON.
    #[error("message is {0}")]
    Json(#[from] JsonError),
    /// The JSON is base64-encoded, as some task queues send it.
    #[error("message is base64; send the JSON text itself")]
    Base64,
    /// A listing or the message around it is too large.
    #[error("{what} has {bytes} bytes, the limit is {limit}")]
    TooLarge {
        /// `listing` or `message`.
        what: &'static str,
        /// The actual size, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The ID field is missing or null.
    #[error("field {field} with the listing id is missing{}", instead_of(instead))]
    NoId {
        /// JSON pointer of the field.
        field: String,
        /// Another field that may hold the ID.
        instead: Option<&'static str>,
    },
    /// The listing contains only its key, so storing it would discard all existing data.
    #[error(
        "the listing contains only its key and was not stored; to delete it, send \
         {{\"op\":\"delete\",\"id\":...}}"
    )]
    KeyOnly,
    /// The message is a RESO event, which references a record without including it.
    #[error(
        "a RESO event names record {key} but does not contain it; send the record itself, fetched \
         from the MLS provider's API"
    )]
    Event {
        /// The record's key.
        key: String,
    },
    /// The ID is invalid.
    #[error("field {field}: {source}")]
    BadId {
        /// JSON pointer of the field.
        field: String,
        /// The validation error.
        source: BadListingId,
    },
    /// The ID in the body differs from the ID in the request.
    #[error("field {field} is {found:?}, but the request is for listing {expected:?}")]
    IdMismatch {
        /// JSON pointer of the field.
        field: String,
        /// The id of the request.
        expected: String,
        /// The id in the body.
        found: String,
    },
    /// An upsert without a listing.
    #[error("message with op \"upsert\" has no field /listing")]
    NoListing,
    /// A field of the wrong type.
    #[error("field {field} is {found}, {expected} was expected")]
    BadField {
        /// JSON pointer of the field.
        field: String,
        /// The actual value, truncated if it is long.
        found: String,
        /// The type that it should have.
        expected: &'static str,
    },
    /// An operation that does not exist.
    #[error(
        "field /op is {found:?}, \"upsert\" or \"delete\" was expected; {}",
        advice_for_op(found)
    )]
    UnknownOp {
        /// The requested operation, truncated if it is long.
        found: String,
    },
    /// A field that marks the operation of an event, with a value that does not name one.
    #[error("field {field} is {found}, a listing or a known operation was expected")]
    UnknownMarker {
        /// JSON pointer of the field.
        field: String,
        /// The actual value, with any advice.
        found: String,
    },
    /// A field has the placeholder that Debezium sends for a value that has not changed.
    #[error(
        "field {field} is Debezium's placeholder, the unchanged value (set REPLICA IDENTITY FULL \
         on the source's table) was expected"
    )]
    Placeholder {
        /// JSON pointer of the field.
        field: String,
    },
    /// The listing is marked as a public view.
    #[error(
        "this is the public view of a listing, and storing it would erase its private fields and \
         display flags; read the listing with the `private` grant or `view=full` instead"
    )]
    PublicView,
    /// The message has no sequence number, which `sequenced` ordering requires.
    #[error("message has no sequence, which sequenced ordering requires")]
    NoSequence,
    /// Compression failed, or the supplied frame is invalid.
    #[error("invalid listing body: {0}")]
    Frame(#[from] FrameError),
    /// The supplied summary is invalid.
    #[error("invalid listing summary: {0}")]
    Summary(#[from] SummaryError),
}

impl ListingError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            ListingError::Json(e) => e.code(),
            ListingError::Base64 => Code::BadJson,
            ListingError::TooLarge { .. } => Code::ListingTooLarge,
            ListingError::NoId { .. } => Code::NoId,
            ListingError::BadId { source, .. } => match source {
                BadListingId::TooLong { .. } => Code::IdTooLong,
                BadListingId::Empty | BadListingId::Control { .. } => Code::BadId,
            },
            ListingError::IdMismatch { .. } => Code::IdMismatch,
            ListingError::NoListing | ListingError::Event { .. } | ListingError::KeyOnly => {
                Code::NoListing
            }
            ListingError::BadField { .. }
            | ListingError::Placeholder { .. }
            | ListingError::PublicView => Code::BadField,
            ListingError::UnknownOp { .. } | ListingError::UnknownMarker { .. } => Code::UnknownOp,
            ListingError::NoSequence => Code::NoSequence,
            ListingError::Frame(e) => match e {
                FrameError::TooLarge { .. } => Code::ListingTooLarge,
                FrameError::Zstd { .. } | FrameError::DictionaryId => Code::Internal,
                FrameError::Truncated { .. }
                | FrameError::Format { .. }
                | FrameError::MissingDictionary { .. }
                | FrameError::Damaged { .. } => Code::BadField,
            },
            ListingError::Summary(_) => Code::BadField,
        }
    }

    /// Returns a human-readable description with the field, value or size, and limit.
    pub fn detail(&self) -> String {
        self.to_string()
    }
}

fn instead_of(member: &Option<&'static str>) -> String {
    member.map_or_else(String::new, |member| {
        format!("; found {member}: to use it as the ID, set `router.fields` and `ingest.fields`")
    })
}
