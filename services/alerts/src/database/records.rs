//! The forms in which backups and migrations carry data between back ends.

use crate::database::digests::Digest;
use crate::model::history::History;
use serde::{Deserialize, Serialize};

use crate::database::accounts::{Account, SignInLink};
use crate::database::notifications::Schedule;
use crate::database::outbox::Email;
use crate::model::home::HomeListing;
use crate::model::transition::Transition;
use crate::users::entry::Entry;
use crate::users::saved::SavedSearch;

/// One line of a backup. Variant and field names are part of its format.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Record {
    Search(Box<SavedSearch>),
    /// An opportunity that the preceding search has reported.
    Reported {
        id: String,
        price: u64,
    },
    /// The generation is omitted, so that a restore cannot revive revoked sessions.
    Account {
        user: String,
        email: Option<String>,
        created: u64,
    },
    Favourite {
        user: String,
        id: String,
        created: u64,
    },
    Entry {
        user: String,
        entry: Entry,
    },
    Home(HomeListing),
    Suppression {
        address: String,
        reason: String,
    },
}

/// One row of any table, in a form that both back ends share. `json` fields are already encoded.
pub(crate) enum Row<'a> {
    Metadata { key: &'a str, json: &'a str },
    Search { id: u64, saved: &'a SavedSearch, schedule: Schedule, digest: Option<Digest> },
    Reported { search: u64, listing: &'a str, price: u64 },
    Notification { search: u64, listing: &'a str, json: &'a str },
    Transition { listing: &'a str, due: u64, transition: Transition },
    Profile { listing: &'a str, revision: u64, profile: &'a str },
    History { listing: &'a str, history: History },
    Email { id: u64, email: Email },
    Delivery { user: &'a str, id: u64, at: u64, json: &'a str },
    Suppression { address: &'a str, reason: &'a str },
    Account(Account),
    Home(HomeListing),
    Entry { user: &'a str, entry: Entry },
    Favourite { user: &'a str, listing: &'a str, created: u64 },
    SignInLink { user: &'a str, hash: &'a str, link: SignInLink },
}
