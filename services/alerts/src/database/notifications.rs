//! The notifications that await the next email of their search, and the schedule of that email.
//!
//! A back end only loads and stores these values. [`Rendered::settle`] decides how an email changes
//! them. A search has at most one email in the outbox, and its later matches are *held* here.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::database::digests::{Period, Sequel};
use crate::database::outbox::Email;
use crate::model::notification::Notification;
use crate::model::rule::Rule;
use crate::model::schedule::{self, Timing};
use crate::users::saved::{EventKind, SavedSearch};

/// The maximum number of listings queued for one search. Further ones are only counted, so that a
/// weekly digest of the whole country cannot exhaust memory or a statement's time limit.
pub(crate) const PENDING_MAX: u64 = 2_000;
/// The number of reported opportunities that a search remembers.
pub(crate) const REPORTED_MAX: usize = 1_000;

/// The usual upper bound of the time between a change and its valuation.
const VALUATION_MS: u64 = 2_000;
/// The time that an idle store needs to resolve the insertion of a new listing.
const RESOLVE_MS: u64 = 10_000;

/// How often held matches are offered again. The receipt of an instant alert releases them at once.
const HELD_MS: u64 = 5 * 60_000;

/// Notifications by listing ID.
pub(crate) type Pending = BTreeMap<String, Notification>;

/// The times of a search's next email and of its recent emails.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Schedule {
    /// `None` if nothing is pending, or if the search's digest will send it.
    pub(crate) due: Option<u64>,
    pub(crate) sent: Vec<u64>,
    /// The number of queued notifications. Those from before format 3 are not included.
    #[serde(default)]
    pub(crate) pending: u64,
    /// The number of notifications that exceeded [`PENDING_MAX`].
    #[serde(default)]
    pub(crate) overflow: u64,
    /// How often the search has been rendered. Only the first result of a round is stored.
    #[serde(default)]
    pub(crate) round: i64,
    /// Whether the pending notifications wait only for the search's queued email.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_held: bool,
}

impl Schedule {
    /// Counts a notification about another listing, and returns whether to store it.
    pub(crate) fn admit(&mut self) -> bool {
        let fits = self.pending < PENDING_MAX;
        self.pending += u64::from(fits);
        self.overflow += u64::from(!fits);
        fits
    }
}

/// A notification to queue.
pub(crate) struct Match {
    pub(crate) search: u64,
    pub(crate) rule: Arc<Rule>,
    pub(crate) listing: String,
    pub(crate) notification: Notification,
}

impl Match {
    /// Returns how much longer than usual the email waits for other news of the same write. A
    /// change and its valuation arrive separately, and should share one email.
    pub(crate) fn delay_ms(&self) -> u64 {
        let wants = |kind: EventKind| self.rule.events.contains(&kind);
        if self.notification.kind == EventKind::Opportunity && wants(EventKind::New) {
            return RESOLVE_MS;
        }
        if wants(EventKind::Opportunity) { VALUATION_MS } else { 0 }
    }
}

/// A search whose next email is due.
#[derive(Debug)]
pub(crate) struct DueSearch {
    pub(crate) search: u64,
    pub(crate) saved: SavedSearch,
    pub(crate) is_suppressed: bool,
    /// The [`Schedule::round`], which was read no later than the notifications.
    pub(crate) round: i64,
    /// The number of further notifications that were only counted.
    pub(crate) overflow: u64,
    /// The pending notifications, by listing ID.
    pub(crate) notifications: Vec<(String, Notification)>,
    /// Present for a digest that is matched when it is due.
    pub(crate) period: Option<Period>,
    /// The notifications that were found in that period. They are not stored.
    pub(crate) collected: Pending,
}

impl DueSearch {
    /// Returns a search that has nothing pending.
    pub(crate) fn new(search: u64, saved: SavedSearch) -> DueSearch {
        DueSearch {
            search,
            saved,
            is_suppressed: false,
            round: 0,
            overflow: 0,
            notifications: Vec::new(),
            period: None,
            collected: Pending::new(),
        }
    }

    /// Returns the stored and the collected notifications, one for each listing.
    pub(crate) fn pending(&self) -> Vec<(String, Notification)> {
        let mut collected = self.collected.clone();
        let mut all = self.notifications.clone();
        for (id, stored) in &mut all {
            collected.remove(id).into_iter().for_each(|later| stored.merge(later));
        }
        all.extend(collected);
        all
    }
}

/// The result of rendering a due search.
pub(crate) struct Rendered {
    pub(crate) due: DueSearch,
    pub(crate) email: Option<Email>,
}

/// The state of a search in the transaction that stores its email.
pub(crate) struct Current {
    pub(crate) saved: SavedSearch,
    pub(crate) schedule: Schedule,
    pub(crate) pending: Pending,
    pub(crate) period: Option<Period>,
    /// Whether an earlier alert of the search is still in the outbox.
    pub(crate) is_queued: bool,
}

/// The state that replaces a [`Current`] one.
pub(crate) struct Settled {
    pub(crate) search: u64,
    pub(crate) schedule: Schedule,
    pub(crate) pending: Pending,
    /// Present if a period was rendered.
    pub(crate) sequel: Option<Sequel>,
    pub(crate) outgoing: Option<Outgoing>,
}

/// An email for the outbox.
pub(crate) struct Outgoing {
    pub(crate) email: Email,
    pub(crate) due: u64,
}

impl Rendered {
    /// Returns `false` if another task has already stored an email for the same notifications.
    pub(crate) fn is_current(&self, schedule: &Schedule, period: Option<Period>) -> bool {
        let since = period.map(|period| period.since);
        self.due.round == schedule.round
            && self.due.period.is_none_or(|rendered| since == Some(rendered.since))
    }

    /// Replaces the rendered notifications with their email, and schedules those that remain.
    pub(crate) fn settle(self, current: Current, now: u64, timing: Timing) -> Settled {
        let Rendered { due, email } = self;
        let Current { saved, mut schedule, mut pending, period, is_queued } = current;
        // The recipient may have unsubscribed while the email was being drafted.
        let mut email = email.filter(|_| saved.is_active());
        // The search may have reached its limit or its quiet hours since it was scheduled. A draft
        // would wait too, but later matches could not join it.
        let permitted = schedule::permitted(&saved, &schedule.sent, now);
        let must_wait = email.take_if(|_| is_queued || permitted > now).is_some();
        schedule.is_held = must_wait && is_queued;
        if must_wait {
            // The period ends all the same, so its matches must be stored.
            schedule.overflow = schedule.overflow.max(due.overflow);
            schedule.pending = pending.len() as u64;
            for (listing, later) in due.collected {
                if let Some(known) = pending.get_mut(&listing) {
                    known.merge(later);
                } else if schedule.admit() {
                    pending.insert(listing, later);
                }
            }
        } else {
            // Notifications that were added or updated meanwhile remain queued.
            for (listing, notification) in &due.notifications {
                if pending.get(listing) == Some(notification) {
                    pending.remove(listing);
                }
            }
            schedule.overflow = schedule.overflow.saturating_sub(due.overflow);
        }
        let sequel = due.period.zip(period).map(|(rendered, stored)| {
            if stored.until <= rendered.until {
                return Sequel::Ended;
            }
            Sequel::Next { due: schedule::due(&saved, &[now], now, timing), since: rendered.until }
        });
        let needs_email = !pending.is_empty() && !matches!(sequel, Some(Sequel::Next { .. }));
        schedule.due = if schedule.is_held {
            Some(now + HELD_MS)
        } else if must_wait {
            Some(permitted)
        } else {
            needs_email.then(|| schedule::due(&saved, &schedule.sent, now + 1, timing))
        };
        schedule.pending = pending.len() as u64;
        schedule.round += 1;
        let send_at = schedule::send_at(&saved, now);
        let outgoing = email.map(|email| Outgoing { email, due: send_at });
        Settled { search: due.search, schedule, pending, sequel, outgoing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(rendered: Option<Period>, stored: Option<Period>, is_queued: bool) -> Settled {
        let saved = SavedSearch::parse("ada", "home", br#"{"zip":"98103","email":"a@b.c"}"#);
        let saved = SavedSearch { is_confirmed: true, ..saved.unwrap() };
        let event = |id: &str, at| (id.to_string(), Notification::new(EventKind::New, at));
        let notifications = vec![event("sent", 1), event("updated", 1)];
        let collected = [event("collected", 1)].into();
        let due = DueSearch {
            notifications,
            collected,
            period: rendered,
            ..DueSearch::new(1, saved.clone())
        };
        let rendered = Rendered { due, email: Some(Email::default()) };
        let pending = [event("sent", 1), event("updated", 2), event("added", 2)].into();
        let current =
            Current { saved, schedule: Schedule::default(), pending, period: stored, is_queued };
        assert!(rendered.is_current(&current.schedule, stored));
        assert!(!rendered.is_current(&Schedule { round: 1, ..Schedule::default() }, stored));
        rendered.settle(current, 1_000, Timing::Punctual)
    }

    #[test]
    fn only_a_search_that_reports_opportunities_waits_for_other_news_of_a_write() {
        use EventKind::{New, Opportunity, Price};
        for (events, kind, delay_ms) in [
            (vec![New, Price], Price, 0),
            (vec![New, Price, Opportunity], Price, VALUATION_MS),
            (vec![Price, Opportunity], Opportunity, VALUATION_MS),
            (vec![New, Opportunity], Opportunity, RESOLVE_MS),
        ] {
            let rule = Arc::new(Rule { events, ..Rule::parse("") });
            let notification = Notification::new(kind, 1);
            let one = Match { search: 1, rule, listing: String::new(), notification };
            assert_eq!(one.delay_ms(), delay_ms, "{kind:?} in {:?}", one.rule.events);
        }
    }

    #[test]
    fn a_search_with_a_queued_email_keeps_all_its_matches_and_queues_no_other() {
        let held = settle(Some(Period::new(3, Some(7))), Some(Period::new(3, None)), true);
        assert!(held.outgoing.is_none() && matches!(held.sequel, Some(Sequel::Next { .. })));
        assert_eq!(Vec::from_iter(held.pending.keys()), ["added", "collected", "sent", "updated"]);
        assert_eq!(held.schedule.due, Some(1_000 + HELD_MS));
    }

    #[test]
    fn what_arrives_during_rendering_waits_for_the_next_email_or_digest() {
        let instant = settle(None, None, false);
        assert_eq!(Vec::from_iter(instant.pending.keys()), ["added", "updated"]);
        assert_eq!((instant.schedule.due, instant.sequel), (Some(1_001), None));

        let rendered = Some(Period::new(3, Some(7)));
        let digest = settle(rendered, Some(Period::new(3, None)), false);
        assert!(matches!(digest.sequel, Some(Sequel::Next { since: 7, .. })));
        assert_eq!((digest.schedule.due, digest.pending.len()), (None, 2));

        let last = settle(rendered, rendered, false);
        assert_eq!((last.schedule.due, last.sequel), (Some(1_001), Some(Sequel::Ended)));
    }
}
