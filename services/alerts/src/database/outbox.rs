//! The queue of emails, and the outcomes of their delivery.

use std::sync::Arc;

use platbook_listing::Listing;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::database::notifications::Match;
use crate::database::recent_homes::Mention;
use crate::model::notification::Notification;
use crate::model::rule::Rule;
use crate::users::saved::SavedSearch;

/// How long the delivery log keeps an entry.
pub(crate) const LOG_DAYS: u8 = 30;
/// The result of a log entry whose email the relay accepted.
pub(crate) const SENT: &str = "sent";
/// An email shows this many of its listings, which come first. The rest are only counted.
pub(crate) const SHOWN_MAX: usize = 20;
/// How long an email stays unclaimed after [`Outcome::Yielded`].
pub(crate) const YIELD_MS: u64 = 200;

/// An email. A queued alert is only a draft, which the check before sending completes. Field
/// names are part of the stored format.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Email {
    pub(crate) user: String,
    /// The name of the search. It is cleared if the email is cancelled while it is claimed.
    pub(crate) search: String,
    pub(crate) to: String,
    /// In a draft, it starts with the number of listings and has no other meaning.
    pub(crate) subject: String,
    /// The included listings, each with the reason.
    pub(crate) listings: Vec<(String, Notification)>,
    pub(crate) message_id: String,
    /// The plain-text body, for the delivery log. In a draft, only the unsubscribe link.
    pub(crate) text: String,
    /// The complete MIME message, which is empty in a draft.
    pub(crate) message: String,
    /// The number of failed attempts so far.
    pub(crate) attempts: u32,
    #[serde(rename = "is_under_way")]
    pub(crate) is_claimed: bool,
    /// The time of the next attempt.
    pub(crate) next: u64,
    /// Whether the search has yet to count this alert and remember its listings. Earlier formats
    /// did that when they queued it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unrecorded: bool,
    /// What the message says about each of the first listings. A draft has none.
    #[serde(skip)]
    pub(crate) shown: Vec<Shown>,
}

/// The state in which an email showed a listing. Field names are stored and appear in the API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Shown {
    pub(crate) status: Option<String>,
    pub(crate) price: Option<u64>,
}

impl Shown {
    pub(crate) fn of(listing: &Listing<'_>) -> Shown {
        let price = listing.price().map(|price| price.amount);
        Shown { status: listing.status_name().map(String::from), price }
    }
}

impl Email {
    /// Returns whether a queued email asks for a confirmation. All others are alerts.
    pub(crate) fn is_confirmation(&self) -> bool {
        self.listings.is_empty()
    }

    /// Returns the entry for the delivery log.
    pub(crate) fn log_entry(&self, id: u64, result: &str, now: u64) -> Value {
        let listings = self.listings.iter().enumerate().map(
            |(at, (id, reason))| json!({"id": id, "because": reason, "shown": self.shown.get(at)}),
        );
        json!({
            "number": id,
            "at": now,
            "search": self.search,
            "to": self.to,
            "subject": self.subject,
            "result": result,
            "message_id": self.message_id,
            "listings": listings.collect::<Vec<_>>(),
            "text": self.text,
        })
    }

    /// Attributes the email to a saved search.
    pub(crate) fn sent_by(self, saved: &SavedSearch) -> Email {
        Email { user: saved.user.clone(), search: saved.name.clone(), ..self }
    }
}

/// The result of a delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Sent,
    /// The recipient does not exist, so the address is suppressed.
    Suppress(String),
    /// The last permitted attempt failed.
    Expired(String),
    /// The attempt failed and is repeated at this time.
    RetryAt(u64),
    /// The service shut down, or its claim expired, before the attempt started.
    Released,
    /// The email cannot be checked or may not be sent before this time. That uses up no attempt.
    PostponedTo(u64),
    /// The email waits for another one to the same recipient. It keeps its due time, so an instant
    /// alert stays ahead of the digests.
    Yielded,
    /// The check found that the email must not be sent.
    Cancelled,
}

impl Outcome {
    /// Returns the result for the delivery log, or `None` if the email is not logged.
    pub(crate) fn result(&self) -> Option<&str> {
        match self {
            Outcome::Sent => Some(SENT),
            Outcome::Suppress(reason) | Outcome::Expired(reason) => Some(reason),
            Outcome::RetryAt(_) | Outcome::PostponedTo(_) => None,
            Outcome::Released | Outcome::Yielded => None,
            // Users can read the log, and the text may show what has since been withheld.
            Outcome::Cancelled => None,
        }
    }
}

/// A claimed email and the outcome of its attempt.
#[derive(Clone)]
pub(crate) struct Finished {
    pub(crate) id: u64,
    /// The email as it was attempted, which may differ from the queued one.
    pub(crate) email: Arc<Email>,
    pub(crate) outcome: Outcome,
    /// Present for an alert whose search still wants it. It applies if the outcome is final.
    pub(crate) receipt: Option<Receipt>,
}

/// What the end of an alert changes in its search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Receipt {
    pub(crate) search: u64,
    /// Whether matches that were held behind the email are due at once.
    pub(crate) is_instant: bool,
    /// The homes that the recipient was shown. Empty unless the email was sent.
    pub(crate) mentions: Vec<Mention>,
    /// The opportunities that the recipient has heard of, with their prices.
    pub(crate) opportunities: Vec<(String, u64)>,
    /// The notifications that return to the search, because the comps service is unavailable.
    pub(crate) deferred: Vec<(String, Notification)>,
}

impl Receipt {
    pub(crate) fn was_sent(&self) -> bool {
        !self.mentions.is_empty()
    }

    pub(crate) fn deferred_matches(&self) -> impl Iterator<Item = Match> {
        self.deferred.iter().cloned().map(|(listing, notification)| {
            // An empty rule adds no delay.
            Match { search: self.search, rule: Arc::new(Rule::parse("")), listing, notification }
        })
    }
}

/// The current state of the search that has a queued email's user and name.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) search: u64,
    pub(crate) saved: SavedSearch,
    /// Whether the email's recipient is on the suppression list.
    pub(crate) is_suppressed: bool,
    /// The times of the search's recent emails.
    pub(crate) sent: Vec<u64>,
}

/// One round of the sender: outcomes to record, and a request for more emails.
pub(crate) struct Exchange {
    pub(crate) finished: Vec<Finished>,
    /// The claimed emails whose attempts have not finished.
    pub(crate) held: Vec<u64>,
    /// Whether to extend the claims on `held`.
    pub(crate) renew: bool,
    /// The maximum number of emails to claim.
    pub(crate) free: usize,
    pub(crate) now: u64,
}

/// The result of an [`Exchange`].
pub(crate) struct Claims {
    /// The newly claimed emails. `is_claimed` is set if an earlier claim ended without an outcome.
    pub(crate) claimed: Vec<(u64, Email)>,
    /// The held emails whose claims were extended.
    pub(crate) renewed: Vec<u64>,
}
