//! What a user records about a listing or a page. Names are stored and appear in the API.

use platbook_api::ApiError;
use platbook_criteria::bad;
use serde::{Deserialize, Serialize};

/// The number of entries of one kind that a user can have.
pub(crate) const ENTRIES_MAX: usize = 2_000;
const TEXT_CHARS_MAX: usize = 4_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EntryKind {
    Notes,
    /// The text is the reason, and the price is the asking price that the user rejected.
    Dismissals,
    /// The text is the query of an edited valuation.
    Valuations,
    /// The state of the console's pages, such as the homes that the user has seen. The console
    /// defines the IDs and texts.
    Visits,
    /// The [members and keys](super::roster) of the console. No user has such an entry.
    Roster,
}

impl EntryKind {
    /// The kinds whose ID is a listing, and which apply to all listings of its home.
    pub(crate) const ABOUT_HOMES: [EntryKind; 3] =
        [EntryKind::Notes, EntryKind::Dismissals, EntryKind::Valuations];

    /// Returns whether the entry with this ID is one of the console's shared links, which works for
    /// as long as the entry exists.
    pub(crate) fn is_shared_link(self, id: &str) -> bool {
        self == EntryKind::Visits && id.starts_with("link-")
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            EntryKind::Notes => "notes",
            EntryKind::Dismissals => "dismissals",
            EntryKind::Valuations => "valuations",
            EntryKind::Visits => "visits",
            EntryKind::Roster => "roster",
        }
    }
}

/// The part of an entry that the user supplies.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Content {
    text: String,
    price: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Entry {
    pub(crate) kind: EntryKind,
    pub(crate) id: String,
    pub(crate) text: String,
    price: Option<u64>,
    /// In Unix milliseconds.
    pub(crate) updated: u64,
}

impl Entry {
    /// Returns the ID of the listing that the entry is about, if there is one.
    pub(crate) fn listing(&self) -> Option<&String> {
        EntryKind::ABOUT_HOMES.contains(&self.kind).then_some(&self.id)
    }

    pub(crate) fn roster(text: String, now: u64) -> Entry {
        let id = super::roster::ID.to_string();
        Entry { kind: EntryKind::Roster, id, text, price: None, updated: now }
    }

    pub(crate) fn new(
        kind: EntryKind,
        id: String,
        content: Content,
        now: u64,
    ) -> Result<Entry, ApiError> {
        let Content { text, price } = content;
        if kind == EntryKind::Roster {
            return Err(bad("kind: `roster` is reserved"));
        }
        if text.chars().count() > TEXT_CHARS_MAX {
            return Err(bad(format!("text: the limit is {TEXT_CHARS_MAX} characters")));
        }
        if price.is_some() != (kind == EntryKind::Dismissals) {
            return Err(bad("price: a dismissal needs one, and other entries have none"));
        }
        Ok(Entry { kind, id, text, price, updated: now })
    }
}
