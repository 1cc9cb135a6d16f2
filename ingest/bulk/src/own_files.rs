//! Recognizes the files that Platbook itself writes: exports and undo files.

use bytes::Bytes;
use platbook_parser::Parser;
use platbook_program::screen::counted;
use platbook_protocol::ListingId;
use platbook_source::verbatim::as_listing;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The advice for a record that looks like an operation, or has an unclear display flag.
pub(crate) const VERBATIM_HINT: &str =
    "if the file is an export or an undo file of Platbook, pass --verbatim instead of a mapping";

/// The fields of a line of an undo file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UndoLine {
    op: String,
    id: Option<String>,
    sent: Option<u64>,
    modified: Option<u64>,
    listing: Option<IgnoredAny>,
}

/// Returns the original record of an upsert that `--verbatim` has made, if that record has exactly
/// the fields of a line of an undo file.
pub(crate) fn undo_message(upsert: &Bytes) -> Option<Bytes> {
    let record = upsert.strip_prefix(br#"{"op":"upsert","listing":"#)?.strip_suffix(b"}")?;
    let UndoLine { op, id, sent, modified, listing } = serde_json::from_slice(record).ok()?;
    let is_undo = matches!(
        (op.as_str(), id, sent, modified, listing),
        ("upsert", None, Some(_), Some(_), Some(_)) | ("delete", Some(_), Some(_), None, None)
    );
    is_undo.then(|| upsert.slice_ref(record))
}

/// The deletes that may be exported listings with the field `"op":"delete"`.
#[derive(Debug, Default)]
pub(crate) struct DoubtfulDeletes {
    count: u64,
    /// The listing that the first one deletes.
    example: Option<ListingId>,
}

impl DoubtfulDeletes {
    /// Counts a `record` that deletes `id`, if it also has a key, and a price or a ZIP.
    pub(crate) fn add(&mut self, parser: &Parser, record: &[u8], id: &ListingId) {
        let Some(whole) = as_listing(parser, record) else { return };
        let listing = platbook_listing::read(&whole.body);
        if listing.price().is_some() || listing.address().postal_code.is_some() {
            self.count += 1;
            self.example.get_or_insert_with(|| id.clone());
        }
    }

    /// Returns the warning about them, if there are any.
    pub(crate) fn advice(&self) -> Option<String> {
        let id = self.example.as_ref()?.as_str();
        Some(format!(
            "{} the fields of a whole listing, such as the delete of {id:?}; if the file is an \
             export of Platbook, pass --verbatim to read such lines as listings",
            counted(self.count, "delete also has", "deletes also have")
        ))
    }
}
