//! Recognizes listings from which values were left out: a public view, and an update with the
//! placeholder that Debezium sends for a large value that has not changed.
//!
//! Storing such a listing would erase those values.

use super::ListingError;
use super::extract::{Fields, shown};
use super::model::display::Verdict;
use super::model::{Field, Mapping, Record, Status, value};

/// The member that marks the public view of a listing.
pub const PUBLIC_MARK: &str = "@platbook.view";

/// The placeholder as text and as bytes.
const PLACEHOLDERS: [&str; 2] =
    ["__debezium_unavailable_value", "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="];

/// Returns whether the JSON or text of a value is the placeholder, alone or in an array.
#[inline]
pub fn is_unavailable(raw: &str) -> bool {
    // Every field of every message gets here, and its length rules out most of them.
    (28..=44).contains(&raw.len()) && PLACEHOLDERS.contains(&raw.trim_matches(['[', ']', '"']))
}

/// Returns whether holding a record back would leave its listing public, or on the market.
fn is_urgent(record: &Record<'_>) -> bool {
    let restricts = |(field, raw): &(Field, &str)| match field {
        Field::MlgCanUse | Field::FeedTypes => *raw != "[]" && !raw.contains("IDX"),
        Field::IDXOptOutYN
        | Field::HideAddressYN
        | Field::IDXMustRemovePhotosYN
        | Field::IDXMustRemovePrimaryPhotoYN => value::boolean(raw) == Ok(Some(true)),
        _ => value::boolean(raw) == Ok(Some(false)),
    };
    let has_ended = |status: Status| {
        status.is_off_market() || matches!(status, Status::Closed | Status::Delete)
    };
    record.status().is_some_and(has_ended)
        || record.permissions().iter().any(restricts)
        || record.display_flags().iter().any(|flag| matches!(flag.verdict, Verdict::Denies(_)))
}

/// Rejects a public view, and a listing that has the placeholder unless it is an opt-out or ends
/// its offer.
pub(super) fn check(fields: &Fields<'_, '_>, mapping: &Mapping) -> Result<(), ListingError> {
    // A table that mixes public views with whole listings gives the latter an empty mark.
    let is_marked = |raw: &str| !matches!(raw, "null" | "\"\"");
    if fields.members().iter().any(|(name, raw)| name == PUBLIC_MARK && is_marked(raw)) {
        return Err(ListingError::PublicView);
    }
    match fields.members().iter().find(|(_, raw)| is_unavailable(raw)) {
        Some((name, _)) if !is_urgent(&fields.record(mapping)) => {
            Err(ListingError::Placeholder { field: format!("/{}", shown(name)) })
        }
        _ => Ok(()),
    }
}
