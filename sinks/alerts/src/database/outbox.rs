//! The queue of emails, and the outcomes of their delivery.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::model::notification::Notification;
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
}

impl Email {
    /// Returns whether a queued email asks for a confirmation. All others are alerts.
    pub(crate) fn is_confirmation(&self) -> bool {
        self.listings.is_empty()
    }

    /// Returns the listings that are reported as opportunities, with their prices.
    pub(crate) fn opportunities(&self) -> impl Iterator<Item = (&str, u64)> {
        self.listings.iter().filter_map(|(id, event)| Some((id.as_str(), event.opportunity_price?)))
    }

    /// Returns the entry for the delivery log.
    pub(crate) fn log_entry(&self, id: u64, result: &str, now: u64) -> Value {
        let listings =
            self.listings.iter().map(|(id, reason)| json!({"id": id, "because": reason}));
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
    /// The email could not be checked, and waits until this time without using up an attempt.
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
}

/// The current state of the search that has a queued email's user and name.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) search: u64,
    pub(crate) saved: SavedSearch,
    /// Whether the email's recipient is on the suppression list.
    pub(crate) is_suppressed: bool,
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
