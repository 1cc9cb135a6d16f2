//! Takes a record as a whole listing, as `PUT` does, whatever its fields are called.
//!
//! A listing can have a field such as `"Removed":"Y"`, which makes it look like an operation when
//! it is read back from an export. Inside an explicit upsert, no field has such a meaning.

use bytes::Bytes;
use platbook_input::{BadRecord, RecordCode};
use platbook_parser::{Listing, Parsed, Parser};
use serde::de::IgnoredAny;

use crate::{Source, SourceArgs};

/// The flag of the commands that read the store's own exports.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct VerbatimArgs {
    /// Take every JSON record as a whole listing, even if it looks like an operation, and neither
    /// convert nor check its values; use this for the output of `platbook export`
    #[arg(long, conflicts_with = "mapping")]
    verbatim: bool,
}

impl VerbatimArgs {
    /// Passes the flag on to the options with which the files are read.
    pub fn apply_to(self, source: &mut SourceArgs) {
        source.is_verbatim = self.verbatim;
    }

    /// Returns whether the flag is given.
    pub fn is_set(self) -> bool {
        self.verbatim
    }
}

/// Returns whether a source takes every record as a whole listing.
pub fn is_verbatim(source: &Source) -> bool {
    source.is_verbatim
}

/// Returns the message that writes a record as a whole listing.
///
/// # Errors
///
/// Fails unless the record is one JSON value. Other text could add fields to the message.
pub fn as_upsert(record: &[u8]) -> Result<Bytes, BadRecord> {
    serde_json::from_slice::<IgnoredAny>(record)
        .map_err(|error| BadRecord { code: RecordCode::BadJson, detail: error.to_string() })?;
    Ok([br#"{"op":"upsert","listing":"#, record, b"}"].concat().into())
}

/// Returns the listing that `PUT` would store for a record, if there is one.
pub fn as_listing(parser: &Parser, record: &[u8]) -> Option<Listing<'static>> {
    match parser.message(&as_upsert(record).ok()?).ok()?.into_owned() {
        Parsed::Upsert(listing) => Some(listing),
        Parsed::Delete { .. } | Parsed::Pointer { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_field_makes_a_listing_an_operation() {
        for field in [r#""Removed":"Y""#, r#""op":"delete""#, r#""op":7"#, r#""action":"merge""#] {
            let record = format!(r#"{{"ListingKey":"a","PostalCode":"98103",{field}}}"#);
            let listing = as_listing(&Parser::default(), record.as_bytes()).expect(field);
            assert_eq!(&*listing.body, record.as_bytes());
        }
    }

    #[test]
    fn text_after_the_record_cannot_become_part_of_the_message() {
        let error = as_upsert(br#"{"ListingKey":"a"},"op":"delete","id":"b""#).unwrap_err();
        assert_eq!(error.code, RecordCode::BadJson);
    }
}
