//! Converts changes to versioned operations on an index.

use platbook_client::changes::{Change, ChangeOp, FilterTransition};
use platbook_listing::provenance::read_with_sources;
use platbook_protocol::Revision;

use crate::background::Arrival;
use crate::content::Content;

/// An operation on the index.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Entry {
    /// Inserts or replaces a listing.
    Put(Box<Document>),
    /// Deletes a listing.
    Remove { id: String, version: u64 },
}

/// A listing in the index.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Document {
    pub(crate) id: String,
    pub(crate) version: u64,
    pub(crate) zip: String,
    /// The searchable content, or `None` if the listing must not be displayed.
    pub(crate) content: Option<Content>,
}

/// Returns the document version of a change. Changes from different shards arrive in any order, and
/// the highest version wins. A move is a delete and an upsert with the same revision, so the upsert
/// ranks higher.
pub(crate) fn version(revision: Revision, exists: bool) -> u64 {
    2 * revision.0 + u64::from(exists)
}

/// Returns the revision that a document version encodes.
pub(crate) fn revision(version: u64) -> Revision {
    Revision(version / 2)
}

impl Entry {
    /// Converts a change to an index operation. Returns `None` for an upsert without a body.
    pub(crate) fn of(change: &Change, counts_warnings: bool) -> Option<Entry> {
        let Change { id, zip, revision, passage: transition, .. } = change;
        match &change.what {
            ChangeOp::Upsert(Some(listing)) if *transition != Some(FilterTransition::Leave) => {
                let (listing, sources) = read_with_sources(id.as_str(), listing.body());
                let arrival = Arrival { sources, stored_at: Some(revision.time()) };
                if counts_warnings {
                    listing.count_warnings();
                }
                let document = Document {
                    id: id.to_string(),
                    version: version(*revision, true),
                    zip: zip.to_string(),
                    content: Content::new(listing, &arrival),
                };
                Some(Entry::Put(Box::new(document)))
            }
            ChangeOp::Upsert(_) => None,
            _ => Some(Entry::Remove { id: id.to_string(), version: version(*revision, false) }),
        }
    }

    pub(crate) fn id(&self) -> &str {
        match self {
            Entry::Put(document) => &document.id,
            Entry::Remove { id, .. } => id,
        }
    }

    pub(crate) fn version(&self) -> u64 {
        match self {
            Entry::Put(document) => document.version,
            Entry::Remove { version, .. } => *version,
        }
    }
}
