//! Recognizes the fields of a record that do not describe the listing.

use super::model::names;

/// Fields that name the system from which a listing comes.
const SYSTEMS: &str = "OriginatingSystemName|OriginatingSystemID|OriginatingSystemKey|\
    SourceSystemName|SourceSystemID|SourceSystemKey";

/// Returns whether a field says when a record changed or where it comes from, and nothing about
/// the home. Providers add such fields to their lists of keys. `raw` is the JSON of the value.
pub fn is_bookkeeping(name: &str, raw: &str) -> bool {
    let ending = name.as_bytes().last_chunk::<9>();
    let is_time = ending.is_some_and(|ending| ending.eq_ignore_ascii_case(b"timestamp"));
    // `MlgCanView: false` withdraws the listing, so it must take effect.
    let is_viewable = raw == "true" && names::same(name, "MlgCanView");
    !raw.starts_with(['{', '[']) && (is_time || is_viewable || names::is_any(name, SYSTEMS))
}
