//! Decides, just before a queued email is sent, whether it may go and what it shows.
//!
//! An email can wait in the outbox for days. It is therefore stored as a draft, and rendered here
//! from its listing IDs and events, with the current search, listings, valuations and settings.
//! Every release has stored those IDs, so this also covers the emails that an earlier one queued.
//!
//! The check has two steps. [`Checker::admit`] needs only the database, which it reads once for a
//! [`Batch`]. It applies quiet hours, the hourly limit and the rules of
//! [`crate::database::recipients`]. [`Checker::render`] reads the listings when a connection is
//! free, so that a backlog does not make it read them again.
//!
//! The recipient's access is checked with the listings: a former member gets none, and a user whose
//! ZIP limit was narrowed gets those within it. Their searches stay, and resume with their access.
//!
//! The check fails closed. If anything that it needs is unavailable, the email waits.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use crate::app::App;
use crate::database::outbox::{Email, Finished, Origin, Outcome, Receipt};
use crate::database::recipients::{MailQuery, Recipient, UserMail};
use crate::database::{self, StateError};
use crate::homes;
use crate::model::notification::Notification;
use crate::model::schedule;
use crate::render::compose;
use crate::render::listings::Listings;
use crate::render::select::{Draft, Selection, select};
use crate::users::roster::Roster;
use crate::users::saved::{Frequency, SavedSearch};

/// How long a read can be used for rendering, and how long a message can wait for the relay.
const VALID_FOR: Duration = Duration::from_millis(500);
/// Rendering that takes longer has waited for a peer, and what it read first may be out of date.
const RENDER_TIME_MAX: Duration = Duration::from_secs(5);
/// How long an email waits after a check that could not be completed.
const RETRY_DELAY_MS: u64 = 5_000;
/// The maximum number of emails whose listings are in memory at once.
const CONCURRENCY: usize = 64;
/// The maximum number of emails that share their reads.
pub(crate) const SHARING_MAX: usize = 64;

/// A claimed email that its search may send now.
pub(crate) struct Admitted {
    pub(crate) id: u64,
    queued: Arc<Email>,
    origin: Origin,
    /// When the origin was read.
    started: Instant,
    /// It stays valid, because later emails about the same listings wait for this one.
    mail: Arc<UserMail>,
    receipt: Receipt,
}

/// An email as it may be sent now.
pub(crate) struct Checked {
    pub(crate) email: Arc<Email>,
    /// `None` for a confirmation.
    pub(crate) receipt: Option<Receipt>,
    expires: Instant,
}

impl Checked {
    pub(crate) fn is_outdated(&self) -> bool {
        Instant::now() > self.expires
    }
}

/// Claimed emails by ID, and the reads that they share.
pub(crate) struct Batch {
    emails: Vec<(u64, Arc<Email>)>,
    reads: OnceCell<Option<Reads>>,
    recent: Mutex<Option<(Instant, Arc<Recent>)>>,
}

/// The reads that are valid only for [`VALID_FOR`].
struct Recent {
    listings: Listings,
    /// `None` if it cannot be read.
    roster: OnceCell<Option<Roster>>,
}

impl Batch {
    pub(crate) fn new(emails: Vec<(u64, Arc<Email>)>) -> Batch {
        Batch { emails, reads: OnceCell::new(), recent: Mutex::default() }
    }

    /// Returns what other emails have just read.
    fn recent(&self, app: &Arc<App>) -> Arc<Recent> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.take_if(|(started, _)| started.elapsed() > VALID_FOR);
        let new = || {
            let listings = Listings::new(&app.client, Some(app.clone()));
            Arc::new(Recent { listings, roster: OnceCell::new() })
        };
        recent.get_or_insert_with(|| (Instant::now(), new())).1.clone()
    }
}

struct Reads {
    started: Instant,
    origins: HashMap<u64, Origin>,
    mail: HashMap<String, Arc<UserMail>>,
}

/// The reason not to send an email now.
enum Obstacle {
    /// The recipient no longer wants it.
    Unwanted,
    /// Nothing is left to send.
    Empty(Receipt),
    /// The recipient has heard of all its changes through other searches.
    Redundant(Receipt),
    /// The search may not send before this time, or an earlier email that may report one of the
    /// changes has its next attempt then.
    Early(u64),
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

    /// Returns the outcome to record, unless the email may be sent now.
    #[expect(clippy::result_large_err, reason = "it is moved once for each email")]
    pub(crate) async fn admit(
        &self,
        batch: &Batch,
        id: u64,
        queued: &Arc<Email>,
    ) -> Result<Admitted, Finished> {
        let read = || async { self.read(batch).await.map_err(|it| self.database_failed(it)).ok() };
        let reads = batch.reads.get_or_init(read).await.as_ref().ok_or(Obstacle::Unavailable);
        let admitted = reads.and_then(|reads| admit(reads, id, queued, self.app.clock.wall().0));
        admitted.map_err(|obstacle| self.finish(id, queued, obstacle))
    }

    /// Returns the current form of an email, or else the outcome to record for it.
    #[expect(clippy::result_large_err, reason = "it is moved once for each email")]
    pub(crate) async fn render(
        &self,
        batch: &Batch,
        email: &Admitted,
    ) -> Result<Checked, Finished> {
        let _permit = self.reads.acquire().await;
        let deadline = Instant::now() + RENDER_TIME_MAX;
        let revised = self.revise(batch, email).await;
        let (email, receipt) = revised.map_err(|it| self.finish(email.id, &email.queued, it))?;
        Ok(Checked { email, receipt, expires: deadline.min(Instant::now() + VALID_FOR) })
    }

    fn finish(&self, id: u64, queued: &Arc<Email>, obstacle: Obstacle) -> Finished {
        let metrics = &self.app.delivery;
        let now = self.app.clock.wall().0;
        match &obstacle {
            Obstacle::Empty(receipt) if !receipt.deferred.is_empty() => metrics.postponed(),
            Obstacle::Unavailable => metrics.postponed(),
            Obstacle::Unwanted | Obstacle::Empty(_) => metrics.cancelled(),
            Obstacle::Redundant(_) => metrics.redundant(),
            Obstacle::Early(_) => {}
        }
        let (outcome, receipt) = match obstacle {
            Obstacle::Unwanted => (Outcome::Cancelled, None),
            Obstacle::Empty(it) | Obstacle::Redundant(it) => (Outcome::Cancelled, Some(it)),
            Obstacle::Early(next) if next > now => (Outcome::PostponedTo(next), None),
            Obstacle::Early(_) => (Outcome::Yielded, None),
            Obstacle::Unavailable => (Outcome::PostponedTo(now + RETRY_DELAY_MS), None),
        };
        Finished { id, email: queued.clone(), outcome, receipt }
    }

    async fn read(&self, batch: &Batch) -> database::Result<Reads> {
        let mut query = MailQuery::default();
        for (_, email) in &batch.emails {
            let events = email.listings.iter().map(|(_, event)| event);
            query.add(&email.user, events, self.app.clock.wall().0);
        }
        let mail = self.app.database.user_mail(query).await?;
        let mail = mail.into_iter().map(|(user, mail)| (user, Arc::new(mail))).collect();
        let started = Instant::now();
        let addressed = batch.emails.iter().map(|(id, email)| (*id, email.to.clone())).collect();
        Ok(Reads { started, origins: self.app.database.origins(addressed).await?, mail })
    }

    async fn revise(
        &self,
        batch: &Batch,
        admitted: &Admitted,
    ) -> Result<(Arc<Email>, Option<Receipt>), Obstacle> {
        let app = &self.app;
        let Admitted { id, queued, .. } = admitted;
        let current;
        let mut origin = &admitted.origin;
        if admitted.started.elapsed() > VALID_FOR {
            let origins = app.database.origins(vec![(*id, queued.to.clone())]).await;
            current = origins.map_err(|error| self.database_failed(error))?;
            origin = permit(queued, current.get(id), app.clock.wall().0)?;
        }
        if queued.is_confirmation() {
            return Ok((queued.clone(), None));
        }
        let recent = batch.recent(app);
        if !self.may_receive(&recent, queued).await? {
            return Err(Obstacle::Empty(admitted.receipt.clone()));
        }
        let recipient = admitted.mail.recipient(&origin.saved, app.clock.wall().0);
        let mut selection = self.select(&recent.listings, queued, origin, &recipient).await?;
        let deferred = std::mem::take(&mut selection.deferred);
        let mut receipt = Receipt { deferred, ..admitted.receipt.clone() };
        // A digest would keep the deferred part for a day or a week, so all of it waits.
        if !(receipt.deferred.is_empty() || (receipt.is_instant && queued.is_unrecorded)) {
            return Err(Obstacle::Unavailable);
        }
        if selection.cards.is_empty() {
            return Err(Obstacle::Empty(receipt));
        }
        let mentions = std::mem::take(&mut selection.mentions);
        // An opportunity that was only counted may be reported later.
        let read = selection.listed.len();
        match app.composer.alert(&origin.saved, selection, &queued.message_id) {
            Ok(email) => {
                receipt.opportunities.extend(email.listings[..read].iter().filter_map(opportunity));
                let email = Arc::new(Email { attempts: queued.attempts, ..email });
                Ok((email, Some(Receipt { mentions, ..receipt })))
            }
            // Rendering is deterministic, so a retry would fail again.
            Err(error) => {
                tracing::error!(%error, user = queued.user, "cannot render an email; dropping it");
                Err(Obstacle::Empty(receipt))
            }
        }
    }

    /// Returns whether the site's present members include the recipient of an alert.
    async fn may_receive(&self, recent: &Recent, alert: &Email) -> Result<bool, Obstacle> {
        let database = &self.app.database;
        let read = || async {
            let roster = database.roster().await.and_then(|text| Ok(Roster::parse(&text)?));
            roster.map_err(|error| self.database_failed(error)).ok()
        };
        let roster = recent.roster.get_or_init(read).await.as_ref().ok_or(Obstacle::Unavailable)?;
        // A public site may have millions of users, and is spared a read for each email.
        if !roster.is_private() {
            return Ok(true);
        }
        let account = database.account(alert.user.clone()).await;
        let account = account.map_err(|error| self.database_failed(error))?;
        Ok(roster.may_receive(&alert.to, account.as_ref().map(|account| account.email.as_deref())))
    }

    async fn select(
        &self,
        listings: &Listings,
        queued: &Email,
        Origin { search, saved, .. }: &Origin,
        recipient: &Recipient<'_>,
    ) -> Result<Selection, Obstacle> {
        let filter = saved.filter().map_err(|_| Obstacle::Unwanted)?;
        let failed = |error| self.database_failed(error);
        let draft = Draft {
            saved,
            reach: &self.app.security.reach(&saved.user),
            pending: self.pending(saved, queued).await.map_err(failed)?,
            overflow: overflow(queued),
            reported: &self.reported(*search, queued).await.map_err(failed)?,
        };
        let selection = select(listings, self.app.comps.as_ref(), &draft, &filter, recipient).await;
        selection.map_err(|error| {
            tracing::warn!(%error, "cannot check the listings of an email; it stays queued");
            Obstacle::Unavailable
        })
    }

    /// Returns the notifications of an alert, without the homes that have left the favourites.
    async fn pending<'a>(
        &self,
        saved: &SavedSearch,
        alert: &'a Email,
    ) -> database::Result<Vec<&'a (String, Notification)>> {
        let is_named = |id: &String| !saved.refinements.favourites || saved.listings.contains(id);
        let others = alert.listings.iter().map(|(id, _)| id).filter(|id| !is_named(id));
        let others = others.cloned().collect();
        let homes = homes::of(&self.app.database, others).await?;
        let is_kept =
            |id: &String| is_named(id) || homes.relatives(id).iter().any(|it| is_named(&it.id));
        Ok(alert.listings.iter().filter(|(id, _)| is_kept(id)).collect())
    }

    /// Returns the prices at which the search last reported the opportunities of an alert.
    async fn reported(&self, search: u64, alert: &Email) -> database::Result<HashMap<String, u64>> {
        let pairs: Vec<_> =
            alert.listings.iter().filter_map(opportunity).map(|(id, _)| (search, id)).collect();
        // An email that is already recorded would be taken for a repetition of itself.
        if pairs.is_empty() || !alert.is_unrecorded {
            return Ok(HashMap::new());
        }
        let prices = self.app.database.reported(pairs.clone()).await?;
        Ok(pairs
            .into_iter()
            .zip(prices)
            .filter_map(|((_, id), price)| Some((id, price?)))
            .collect())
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

fn admit(reads: &Reads, id: u64, queued: &Arc<Email>, now: u64) -> Result<Admitted, Obstacle> {
    let origin = permit(queued, reads.origins.get(&id), now)?.clone();
    let mail = reads.mail.get(&origin.saved.user).cloned().unwrap_or_default();
    let recipient = mail.recipient(&origin.saved, now);
    let heard = || queued.listings.iter().filter(|(id, event)| recipient.has_heard_of(id, event));
    let receipt = Receipt {
        search: origin.search,
        is_instant: origin.saved.when == Frequency::Instant,
        opportunities: heard().filter_map(opportunity).collect(),
        ..Receipt::default()
    };
    if !queued.is_confirmation() && heard().count() == queued.listings.len() {
        return Err(Obstacle::Redundant(receipt));
    }
    if let Some(next) = recipient.awaited(id, queued) {
        return Err(Obstacle::Early(next));
    }
    Ok(Admitted { id, queued: queued.clone(), origin, started: reads.started, mail, receipt })
}

/// Returns the search of an email if it still wants that email, and may send it at `now`.
fn permit<'a>(email: &Email, origin: Option<&'a Origin>, now: u64) -> Result<&'a Origin, Obstacle> {
    let origin = origin.filter(|origin| is_wanted(email, origin)).ok_or(Obstacle::Unwanted)?;
    // An email that is already recorded must not count against itself.
    let sent = if email.is_unrecorded { &origin.sent[..] } else { &[] };
    let earliest = schedule::permitted(&origin.saved, sent, now);
    if earliest > now && !email.is_confirmation() {
        return Err(Obstacle::Early(earliest));
    }
    Ok(origin)
}

/// Returns whether the search that queued an email still sends it, and to the same recipient.
fn is_wanted(email: &Email, Origin { saved, is_suppressed, .. }: &Origin) -> bool {
    // A name can be reused. The secret of the links changes with the search and with its address.
    email.text.contains(&saved.link)
        && !is_suppressed
        && (email.is_confirmation() || saved.is_active())
}

/// Returns the number of matches that a draft only counts.
fn overflow(alert: &Email) -> usize {
    compose::total(alert).saturating_sub(alert.listings.len())
}

fn opportunity((id, event): &(String, Notification)) -> Option<(String, u64)> {
    event.opportunity_price.map(|price| (id.clone(), price))
}

#[cfg(test)]
mod tests {
    use super::*;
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
            let mut origin =
                Origin { search: 1, saved: saved(), is_suppressed: false, sent: Vec::new() };
            change(&mut origin);
            let alert_and_confirmation = [email("", &["a"]), email("", &[])];
            assert_eq!(alert_and_confirmation.map(|it| is_wanted(&it, &origin)), expected, "{at}");
        }
    }

    #[test]
    fn the_listings_that_were_only_counted_survive_in_the_subjects_of_every_release() {
        for (subject, expected) in [
            ("New: $5, 12 Main St", 0),
            ("2100 updates for your search: 7 homes", 2_099),
            ("3 opportunities for your search: home", 2),
            ("40 homes: home", 39),
            ("7 listings", 6),
        ] {
            assert_eq!(overflow(&email(subject, &["a"])), expected, "{subject}");
        }
    }

    #[test]
    fn the_limit_applies_when_an_alert_is_sent_but_not_to_a_confirmation() {
        let origin = Origin { search: 1, saved: saved(), is_suppressed: false, sent: vec![5; 6] };
        let draft = |ids| Email { is_unrecorded: true, ..email("", ids) };
        assert!(matches!(
            permit(&draft(&["a"]), Some(&origin), 9),
            Err(Obstacle::Early(3_600_005))
        ));
        assert!(permit(&draft(&[]), Some(&origin), 9).is_ok());
        assert!(permit(&email("", &["a"]), Some(&origin), 9).is_ok(), "it is one of the six");
    }
}
