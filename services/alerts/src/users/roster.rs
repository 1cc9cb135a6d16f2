//! The console's members and keys, as one document that the console defines. This service
//! reads only the firm's table of rents from it.
//!
//! It is stored as an entry of a reserved user, so backups and migrations carry it.

use serde::Deserialize;

/// No request can name this user.
pub(crate) const HOLDER: &str = "platbook:members";
pub(crate) const ID: &str = "roster";
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// Returns the firm's table of rents, as the value of the term `rent_table`.
pub(crate) fn rent_table(text: &str) -> String {
    #[derive(Deserialize)]
    struct Roster {
        rent_table: String,
    }
    serde_json::from_str(text).map(|roster: Roster| roster.rent_table).unwrap_or_default()
}

/// Identifies a text. A counter could repeat after a restore, and match a different text.
pub(crate) fn version(text: &str) -> String {
    if text.is_empty() { String::new() } else { blake3::hash(text.as_bytes()).to_string() }
}
