//! Parsed records and detected formats.

use std::fmt;

use bytes::Bytes;

use crate::foreign::NAME_ENCODING;
use crate::options::{Encoding, Layout, Options};

/// The format of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One record per line (NDJSON).
    Lines,
    /// Concatenated JSON objects, with arbitrary line breaks.
    Objects,
    /// A JSON array.
    List,
    /// One or more API pages, each an object that wraps an array.
    Page,
    /// A table with a header.
    Table {
        /// The cell delimiter.
        separator: char,
    },
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shape::Lines => f.write_str("lines"),
            Shape::Objects => f.write_str("JSON objects"),
            Shape::List => f.write_str("a JSON list"),
            Shape::Page => f.write_str("a page of an API"),
            Shape::Table { separator: '\t' } => f.write_str("a table with tabs"),
            Shape::Table { separator } => write!(f, "a table with `{separator}`"),
        }
    }
}

/// One listing or message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The 1-based line on which the record starts.
    pub line: u64,
    /// The record as single-line JSON, or the reason it could not be read. The JSON has not been
    /// fully validated.
    pub content: Result<Bytes, BadRecord>,
}

/// An error in one record, which does not affect the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct BadRecord {
    /// The kind of problem.
    pub code: RecordCode,
    /// A description of the problem, including the value and a remedy.
    pub detail: String,
}

/// The kind of a [`BadRecord`]. Only a mapping reports the last three.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordCode {
    /// The record is not valid in its encoding.
    BadUtf8,
    /// The record is not valid JSON.
    BadJson,
    /// The record exceeds the size limit.
    TooLarge,
    /// A field or a row is malformed.
    BadField,
    /// An event has an unknown operation.
    UnknownOp,
    /// The record contains no listing, or only its key.
    NoListing,
    /// The record contains only a part of its listing.
    PartialRecord,
}

impl RecordCode {
    /// Returns the stable code that rejections and the quarantine show.
    pub fn as_str(self) -> &'static str {
        match self {
            RecordCode::BadUtf8 => "bad_utf8",
            RecordCode::BadJson => "bad_json",
            RecordCode::TooLarge => "listing_too_large",
            RecordCode::BadField => "bad_field",
            RecordCode::UnknownOp => "unknown_op",
            RecordCode::NoListing => "no_listing",
            RecordCode::PartialRecord => "partial_record",
        }
    }
}

impl BadRecord {
    pub(crate) fn json(detail: impl Into<String>) -> BadRecord {
        BadRecord { code: RecordCode::BadJson, detail: detail.into() }
    }

    pub(crate) fn field(detail: impl Into<String>) -> BadRecord {
        BadRecord { code: RecordCode::BadField, detail: detail.into() }
    }

    pub(crate) fn too_large(limit: usize) -> BadRecord {
        let detail = format!("the record exceeds the limit of {limit} bytes");
        BadRecord { code: RecordCode::TooLarge, detail }
    }
}

/// The constraints that every record must satisfy.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) options: Options,
    pub(crate) layout: Layout,
    /// The input's original encoding, if a byte order mark or the options state it.
    pub(crate) encoding: Option<Encoding>,
}

impl Limits {
    /// Checks a record's size and UTF-8 validity. `unit` names the record in error messages.
    pub(crate) fn check(&self, bytes: Bytes, unit: &str) -> Result<Bytes, BadRecord> {
        if bytes.len() > self.options.record_bytes_max {
            return Err(BadRecord::too_large(self.options.record_bytes_max));
        }
        match std::str::from_utf8(&bytes) {
            Ok(_) => Ok(bytes),
            Err(error) => Err(self.bad_utf8(&bytes, error.valid_up_to(), unit)),
        }
    }

    fn bad_utf8(&self, bytes: &[u8], at: usize, unit: &str) -> BadRecord {
        let place = at + 1;
        let detail = match self.encoding.filter(|stated| stated.0 != encoding_rs::UTF_8) {
            None => format!(
                "byte 0x{:02X} at byte {place} of the {unit} is not UTF-8; {NAME_ENCODING}",
                bytes[at]
            ),
            Some(encoding) => format!(
                "the {unit} has an incomplete character at byte {place} and is not valid {encoding}"
            ),
        };
        BadRecord { code: RecordCode::BadUtf8, detail }
    }
}
