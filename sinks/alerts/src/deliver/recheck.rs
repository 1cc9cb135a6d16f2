//! Checks a queued email against the present, just before it is sent.
//!
//! An email can wait in the outbox for days. It is therefore stored as a draft, and rendered here
//! from its listing IDs and events, with the current search, listings, valuations and settings.
//! Every release has stored those IDs, so this also covers the emails that an earlier one queued.
//!
//! Emails that were claimed together form a [`Batch`], which reads their searches in one query and
//! each of their listings once. A check is as old as the start of those reads.
//!
//! The check also applies the rules of [`crate::database::recipients`], by which the searches of
//! one recipient report a change once.
//!
//! The check fails closed. If anything that it needs is unavailable, the email waits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use crate::app::App;
use crate::database::StateError;
use crate::database::notifications::DueSearch;
use crate::database::outbox::{Email, Origin, Outcome};
use crate::database::recipients::{MailQuery, Recipient, UserMail};
use crate::render::compose;
use crate::render::listings::{Listings, READ_MAX};
use crate::render::select::{Purpose, Selection, select};
use crate::users::saved::SavedSearch;

/// A check is repeated if the email then waits longer than this for its turn or for the relay.
const VALID_FOR: Duration = Duration::from_millis(500);
/// How long an email waits after a check that could not be completed.
const RETRY_DELAY_MS: u64 = 5_000;
/// The maximum number of emails whose listings are in memory at once.
const CONCURRENCY: usize = 64;
/// The maximum number of emails that share their reads.
pub(crate) const SHARING_MAX: usize = 64;

/// An email as it may be sent now.
pub(crate) struct Checked {
    pub(crate) email: Arc<Email>,
    started: Instant,
    /// Identifies what an alert was rendered from.
    content: Option<blake3::Hash>,
    /// What the first check read. A repeated one reuses it, because later emails wait for this one.
    mail: Arc<UserMail>,
}

impl Checked {
    pub(crate) fn is_outdated(&self) -> bool {
        self.started.elapsed() > VALID_FOR
    }
}

/// Claimed emails by ID, and the reads that the first of their checks makes for all.
pub(crate) struct Batch {
    emails: Vec<(u64, Arc<Email>)>,
    reads: OnceCell<Option<Reads>>,
}

impl Batch {
    pub(crate) fn new(emails: Vec<(u64, Arc<Email>)>) -> Batch {
        Batch { emails, reads: OnceCell::new() }
    }
}

struct Reads {
    started: Instant,
    origins: HashMap<u64, Origin>,
    /// Empty in a repeated check.
    mail: HashMap<String, Arc<UserMail>>,
    listings: Listings,
}

/// The reason not to send an email now.
enum Obstacle {
    /// Nothing is left to send, or the recipient no longer wants it.
    Obsolete,
    /// The recipient has heard of all its changes through other searches.
    Redundant,
    /// An earlier email may report one of its changes. That email's next attempt is at this time.
    Preceded(u64),
    /// The database, the store or the comps service is unavailable. The cause has been logged.
    Unavailable,
}

pub(crate) struct Checker {
    app: Arc<App>,
    reads: Semaphore,
}

impl Checker {
    pub(crate) fn new(app: Arc<App>) -> Checker {
        Checker { app, reads: Semaphore::new(CONCURRENCY) }
    }

    /// Returns the current form of an email in a batch, or else the outcome to record for it. The
    /// message of an `earlier` check is reused if nothing in it has changed. Such a repeated check
    /// must have a batch of its own.
    pub(crate) async fn check(
        &self,
        batch: &Batch,
        id: u64,
        queued: &Arc<Email>,
        earlier: Option<&Checked>,
    ) -> Result<Checked, Outcome> {
        let _permit = self.reads.acquire().await;
        let result = match batch.reads.get_or_init(|| self.read(&batch.emails, earlier)).await {
            Some(reads) => self.revise(reads, id, queued, earlier).await,
            None => Err(Obstacle::Unavailable),
        };
        result.map_err(|obstacle| match obstacle {
            Obstacle::Obsolete => {
                self.app.delivery.cancelled();
                Outcome::Cancelled
            }
            Obstacle::Redundant => {
                self.app.delivery.redundant();
                Outcome::Cancelled
            }
            Obstacle::Preceded(next) if next > self.app.clock.wall().0 => {
                Outcome::PostponedTo(next)
            }
            Obstacle::Preceded(_) => Outcome::Yielded,
            Obstacle::Unavailable => {
                self.app.delivery.postponed();
                Outcome::PostponedTo(self.app.clock.wall().0 + RETRY_DELAY_MS)
            }
        })
    }

    /// Returns `None` if the database is unavailable.
    async fn read(&self, emails: &[(u64, Arc<Email>)], earlier: Option<&Checked>) -> Option<Reads> {
        let started = Instant::now();
        let addressed = emails.iter().map(|(id, email)| (*id, email.to.clone())).collect();
        let origins = self.app.database.origins(addressed).await;
        let origins = origins.map_err(|error| self.database_failed(error)).ok()?;
        let mail = if earlier.is_some() { HashMap::new() } else { self.read_mail(emails).await? };
        let listings = Listings::new(&self.app.client);
        // A single email reads its listings in as few requests without a prefetch.
        if emails.len() > 1 {
            let events = emails.iter().flat_map(|(_, email)| email.listings.iter().take(READ_MAX));
            let ids = events.map(|(id, _)| id.as_str()).collect();
            listings.prefetch(ids).await;
        }
        Some(Reads { started, origins, mail, listings })
    }

    async fn read_mail(
        &self,
        emails: &[(u64, Arc<Email>)],
    ) -> Option<HashMap<String, Arc<UserMail>>> {
        let mut query = MailQuery::default();
        for (_, email) in emails {
            let events = email.listings.iter().map(|(_, event)| event);
            query.add(&email.user, events, self.app.clock.wall().0);
        }
        let found = self.app.database.user_mail(query).await;
        let found = found.map_err(|error| self.database_failed(error)).ok()?;
        Some(found.into_iter().map(|(user, mail)| (user, Arc::new(mail))).collect())
    }

    async fn revise(
        &self,
        reads: &Reads,
        id: u64,
        queued: &Arc<Email>,
        earlier: Option<&Checked>,
    ) -> Result<Checked, Obstacle> {
        let app = &self.app;
        let started = reads.started;
        let origin = reads.origins.get(&id).filter(|origin| is_wanted(queued, origin));
        let Origin { search, saved, .. } = origin.cloned().ok_or(Obstacle::Obsolete)?;
        let mail = earlier.map(|it| &it.mail).or(reads.mail.get(&saved.user));
        let mail = mail.cloned().unwrap_or_default();
        if queued.is_confirmation() {
            return Ok(Checked { email: queued.clone(), started, content: None, mail });
        }
        let recipient = mail.recipient(&saved, app.clock.wall().0);
        if queued.listings.iter().all(|(id, event)| recipient.has_heard_of(id, event)) {
            return Err(Obstacle::Redundant);
        }
        if let Some(next) = recipient.awaited(id, queued) {
            return Err(Obstacle::Preceded(next));
        }
        let due = reopen(search, saved, queued);
        let selection = self.select(&reads.listings, &due, &recipient).await?;
        let omitted = omitted(queued, &selection, &recipient);
        if !omitted.is_empty() {
            // The recipient never sees these listings, so they must not silence later alerts.
            let retracted = app.database.retract(search, omitted).await;
            retracted.map_err(|error| self.database_failed(error))?;
        }
        if selection.cards.is_empty() {
            return Err(Obstacle::Obsolete);
        }
        let content = content(&selection);
        if let Some(same) = earlier.filter(|it| content.is_some() && it.content == content) {
            return Ok(Checked { email: same.email.clone(), started, content, mail });
        }
        match app.composer.alert(&due.saved, selection, &queued.message_id) {
            Ok(email) => {
                let email = Arc::new(Email { attempts: queued.attempts, ..email });
                Ok(Checked { email, started, content, mail })
            }
            // Rendering is deterministic, so a retry would fail again.
            Err(error) => {
                tracing::error!(%error, user = queued.user, "cannot render an email; dropping it");
                Err(Obstacle::Obsolete)
            }
        }
    }

    async fn select(
        &self,
        listings: &Listings,
        due: &DueSearch,
        recipient: &Recipient<'_>,
    ) -> Result<Selection, Obstacle> {
        let filter = due.saved.filter().map_err(|_| Obstacle::Obsolete)?;
        let comps = self.app.comps.as_ref();
        match select(listings, comps, due, &filter, recipient, Purpose::Message).await {
            Ok(selection) if selection.deferred.is_empty() => Ok(selection),
            Ok(_) => Err(Obstacle::Unavailable),
            Err(error) => {
                tracing::warn!(%error, "cannot check the listings of an email; it stays queued");
                Err(Obstacle::Unavailable)
            }
        }
    }

    /// A fatal error also fails the transaction that records the outcome, which stops the service.
    fn database_failed(&self, error: StateError) -> Obstacle {
        if let Err(error) = self.app.tolerate(error) {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::error!(error, "cannot check the search of an email; it stays queued");
        }
        Obstacle::Unavailable
    }
}

/// Returns whether the search that queued an email still sends it, and to the same recipient.
fn is_wanted(email: &Email, Origin { saved, is_suppressed, .. }: &Origin) -> bool {
    // A name can be reused. The secret of the links changes with the search and with its address.
    email.text.contains(&saved.link)
        && !is_suppressed
        && (email.is_confirmation() || saved.is_active())
}

/// Turns an alert back into the notifications that it was drafted from.
fn reopen(search: u64, saved: SavedSearch, alert: &Email) -> DueSearch {
    DueSearch {
        overflow: compose::total(alert).saturating_sub(alert.listings.len()) as u64,
        notifications: alert.listings.clone(),
        // The stored history already includes this email, and would reject it as a repetition.
        ..DueSearch::new(search, saved)
    }
}

/// Hashes all that can differ between two messages of one email in one process.
fn content(selection: &Selection) -> Option<blake3::Hash> {
    let Selection { cards, listed, more, also_matching, .. } = selection;
    serde_json::to_vec(&(cards, listed, more, also_matching)).ok().map(|json| blake3::hash(&json))
}

/// Returns the listings of an alert that have left it, or are no longer opportunities in it,
/// unless the recipient has seen them in another email.
fn omitted(alert: &Email, selection: &Selection, recipient: &Recipient<'_>) -> Vec<String> {
    let kept: HashMap<&String, bool> = selection
        .listed
        .iter()
        .map(|(id, event)| (id, event.opportunity_price.is_some()))
        .collect();
    let listings = alert.listings.iter().filter(|(id, event)| !recipient.has_heard_of(id, event));
    let omitted = listings.filter(|(id, event)| {
        kept.get(id).is_none_or(|is_flagged| event.opportunity_price.is_some() && !is_flagged)
    });
    omitted.map(|(id, _)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::notification::Notification;
    use crate::users::saved::EventKind;

    fn saved() -> SavedSearch {
        let saved = SavedSearch::parse("ada", "home", br#"{"zip":"98103","email":"a@b.c"}"#);
        SavedSearch { link: "secret".to_string(), is_confirmed: true, ..saved.unwrap() }
    }

    fn email(subject: &str, ids: &[&str]) -> Email {
        let listings = ids.iter().map(|id| (id.to_string(), Notification::new(EventKind::New, 1)));
        let text = "Unsubscribe: https://alerts.example/u/secret".to_string();
        Email { subject: subject.into(), text, listings: listings.collect(), ..Email::default() }
    }

    #[test]
    fn an_email_needs_the_search_that_queued_it() {
        type Change = fn(&mut Origin);
        let changes: [(Change, [bool; 2]); 6] = [
            (|_| {}, [true, true]),
            (|origin| origin.saved.is_confirmed = false, [false, true]),
            (|origin| origin.saved.refinements.paused = true, [false, true]),
            (|origin| origin.saved.is_ended = true, [false, true]),
            (|origin| origin.saved.link = "another".to_string(), [false, false]),
            (|origin| origin.is_suppressed = true, [false, false]),
        ];
        for (at, (change, expected)) in changes.into_iter().enumerate() {
            let mut origin = Origin { search: 1, saved: saved(), is_suppressed: false };
            change(&mut origin);
            let alert_and_confirmation = [email("", &["a"]), email("", &[])];
            assert_eq!(alert_and_confirmation.map(|it| is_wanted(&it, &origin)), expected, "{at}");
        }
    }

    #[test]
    fn the_listings_that_were_only_counted_survive_in_the_subjects_of_every_release() {
        for (subject, overflow) in [
            ("New: $5, 12 Main St", 0),
            ("2100 updates for your search: 7 homes", 2_099),
            ("3 opportunities for your search: home", 2),
            ("40 homes: home", 39),
            ("7 listings", 6),
        ] {
            assert_eq!(reopen(1, saved(), &email(subject, &["a"])).overflow, overflow, "{subject}");
        }
    }

    #[test]
    fn a_listing_that_lost_its_valuation_counts_as_omitted() {
        let mut alert = email("", &["kept", "hidden", "revalued"]);
        alert.listings[2].1.opportunity_price = Some(5);
        let listed = email("", &["kept", "revalued"]).listings;
        let selection = Selection { listed, ..Selection::default() };
        assert_eq!(omitted(&alert, &selection, &Recipient::default()), ["hidden", "revalued"]);
    }
}
