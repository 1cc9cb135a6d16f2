//! Decides what a recipient has already heard of, so that one change sends one email.
//!
//! A *recipient* is a user together with an address. Each search queues its own emails, and the
//! check before sending applies two rules across the searches of a recipient:
//!
//! 1. An email leaves out the changes that the delivery log shows as sent by another search.
//! 2. An email waits while another search has an earlier queued email with one of its listings,
//!    unless that one is postponed for longer than an attempt takes.
//!
//! A change is thus left out only after the relay has accepted it, and a cancelled or failed email
//! loses nothing that another search has matched. An email waits only for lower IDs, so the first
//! one never waits.
//!
//! The rules need two guarantees from a back end: a user's emails become visible in the order of
//! their IDs, and a [`UserMail`] is read from one snapshot, in which an email is either queued or
//! logged.

use std::collections::{BTreeSet, HashMap, HashSet};

use platbook_protocol::correction::FUTURE_MS;
use serde::Deserialize;

use crate::database::outbox::{Email, SENT, SHOWN_MAX, Shown};
use crate::database::recent_homes::{Mention, RecentHomes};
use crate::model::notification::Notification;
use crate::model::rule::Rule;
use crate::users::address::canonical;
use crate::users::saved::{EventKind, SavedSearch};

/// The number of a user's oldest queued emails that are read. Later ones wait for these.
pub(crate) const QUEUED_MAX: usize = 256;
/// The number of a user's latest log entries that are read. Older changes can be repeated.
pub(crate) const LOGGED_MAX: usize = 1_000;
/// The number of other searches that an email names.
const NAMED_MAX: usize = 10;
/// An email does not wait for one whose next attempt is further away, as in quiet hours.
const AWAITED_MS_MAX: u64 = 10 * 60_000;
/// The longest time for which the matches of a search are merged: a week, and its quiet hours.
const MERGED_MS_MAX: u64 = 8 * 24 * 3_600_000;

/// For each user, the earliest time of the log entries to read.
#[derive(Default)]
pub(crate) struct MailQuery(pub(crate) HashMap<String, u64>);

impl MailQuery {
    /// Adds the entries that may have reported these events to a user.
    pub(crate) fn add<'a>(
        &mut self,
        user: &str,
        events: impl Iterator<Item = &'a Notification>,
        now: u64,
    ) {
        // A merged event has the time of its last change. Another search may have announced the
        // listing long before its status changed.
        let start = |event: &Notification| {
            let may_be_merged = event.kind == EventKind::New && event.status_before.is_some();
            event.at.saturating_sub(if may_be_merged { MERGED_MS_MAX } else { 0 })
        };
        let Some(earliest) = events.map(start).min() else { return };
        // Events have the store's time, and log entries that of a replica.
        let since = earliest.min(now).saturating_sub(FUTURE_MS);
        let known = self.0.entry(user.to_string()).or_insert(since);
        *known = since.min(*known);
    }
}

/// The part of a log entry that shows what was reported.
#[derive(Debug, Deserialize)]
pub(crate) struct Logged {
    pub(crate) at: u64,
    pub(crate) search: String,
    pub(crate) to: String,
    pub(crate) result: String,
    pub(crate) listings: Vec<LoggedListing>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct LoggedListing {
    pub(crate) id: String,
    pub(crate) because: Notification,
    /// Earlier formats did not record it.
    pub(crate) shown: Option<Shown>,
}

/// The emails and searches of one user, for all addresses.
#[derive(Debug, Default)]
pub(crate) struct UserMail {
    /// Up to [`QUEUED_MAX`] emails by ID, in any order. A single email may be left out.
    pub(crate) queued: Vec<(u64, Email)>,
    pub(crate) logged: Vec<Logged>,
    /// At least the searches that report opportunities.
    pub(crate) searches: Vec<SavedSearch>,
    /// The recent homes of each search that has any.
    pub(crate) homes: Vec<(Addressed, RecentHomes)>,
}

/// The part of a stored search that names its recipient.
#[derive(Debug, Deserialize)]
pub(crate) struct Addressed {
    email: String,
}

/// The times of the latest changes of a listing that a recipient has been shown.
#[derive(Clone, Copy, Default)]
struct Heard<'a> {
    at: Option<u64>,
    as_opportunity_at: Option<u64>,
    /// When any search last sent the listing, and in which state.
    last: Option<(u64, &'a Shown)>,
}

/// What a search must know about the other searches of its recipient.
#[derive(Default)]
pub(crate) struct Recipient<'a> {
    shown: HashMap<&'a str, Heard<'a>>,
    homes: Vec<&'a RecentHomes>,
    queued: Vec<(u64, &'a Email)>,
    now: u64,
    /// The highest ID that was read, if the user has further emails.
    truncated_at: Option<u64>,
    /// The active searches that report opportunities.
    pub(crate) opportunity_rules: Vec<Rule>,
}

impl UserMail {
    /// Returns the part that concerns the address of `saved`.
    pub(crate) fn recipient(&self, saved: &SavedSearch, now: u64) -> Recipient<'_> {
        let has_address = |to: &str| to == saved.email || canonical(to) == canonical(&saved.email);
        let is_other = |name: &str, to: &str| name != saved.name && has_address(to);
        let mut shown: HashMap<&str, Heard<'_>> = HashMap::new();
        for entry in self.logged.iter().filter(|it| it.result == SENT && has_address(&it.to)) {
            // The listings after the first ones were only counted.
            for LoggedListing { id, because, shown: state } in entry.listings.iter().take(SHOWN_MAX)
            {
                // A time from a clock that has since been corrected would silence later changes.
                if because.at > now.saturating_add(FUTURE_MS) {
                    continue;
                }
                let known = shown.entry(id).or_default();
                if known.last.is_none_or(|(at, _)| at < entry.at) {
                    known.last = state.as_ref().map(|state| (entry.at, state)).or(known.last);
                }
                // A search never queues a change twice, but its email may have had the valuation
                // before its own flag arrived.
                if entry.search != saved.name {
                    known.at = known.at.max(Some(because.at));
                }
                if because.opportunity_price.is_some() {
                    known.as_opportunity_at = known.as_opportunity_at.max(Some(because.at));
                }
            }
        }
        let queued = self.queued.iter().map(|(id, email)| (*id, email));
        let searches = self.searches.iter().filter(|other| {
            other.events.contains(&EventKind::Opportunity) && is_other(&other.name, &other.email)
        });
        let last = self.queued.iter().map(|(id, _)| *id).max();
        let homes = self.homes.iter().filter(|(search, _)| has_address(&search.email));
        Recipient {
            shown,
            now,
            homes: homes.map(|(_, homes)| homes).collect(),
            queued: queued.filter(|(_, email)| is_other(&email.search, &email.to)).collect(),
            truncated_at: last.filter(|_| self.queued.len() >= QUEUED_MAX),
            opportunity_rules: searches.cloned().filter_map(Rule::of).collect(),
        }
    }
}

impl Recipient<'_> {
    /// Returns whether another search has reported an event. An email shows a listing as it is, so
    /// it also covers earlier changes. Only an email with the valuation covers an opportunity.
    pub(crate) fn has_heard_of(&self, listing: &str, event: &Notification) -> bool {
        self.shown.get(listing).is_some_and(|shown| match event.opportunity_price {
            Some(_) => shown.as_opportunity_at >= Some(event.at),
            None => shown.at >= Some(event.at),
        })
    }

    /// Returns the state in which a recent email last showed a listing.
    pub(crate) fn last_shown(&self, listing: &str) -> Option<&Shown> {
        self.shown.get(listing)?.last.map(|(_, state)| state)
    }

    /// Returns whether an email that went out after a change has shown the listing as it still is.
    /// The two times are from different clocks, so they alone would not prove that.
    pub(crate) fn has_seen(&self, listing: &str, changed: u64, state: &Shown) -> bool {
        let last = self.shown.get(listing).and_then(|heard| heard.last);
        last.is_some_and(|(sent, shown)| sent >= changed && shown == state)
    }

    /// Returns whether the recipient knows as much from another listing of the home.
    pub(crate) fn knows_home(&self, mention: &Mention) -> bool {
        RecentHomes::cover(&self.homes, mention)
    }

    /// If an email must wait for others, returns the latest time of their next attempts.
    pub(crate) fn awaited(&self, id: u64, email: &Email) -> Option<u64> {
        let news = email.listings.iter().filter(|(id, event)| !self.has_heard_of(id, event));
        let news: HashSet<&str> = news.map(|(id, _)| id.as_str()).collect();
        if news.is_empty() || self.queued.is_empty() {
            return None;
        }
        // An email that was not read may have any listing.
        if self.truncated_at.is_some_and(|last| last < id) {
            return self.queued.iter().map(|(_, other)| other.next).min();
        }
        let earlier = self.queued.iter().filter(|(other, it)| *other < id && has_any(it, &news));
        earlier.map(|(_, other)| other.next).filter(|next| *next <= self.now + AWAITED_MS_MAX).max()
    }

    /// Returns the names of the other searches that have queued one of the `shown` listings or are
    /// among `flagging`.
    pub(crate) fn also_matching<'a>(
        &'a self,
        shown: impl Iterator<Item = &'a str>,
        flagging: &'a [String],
    ) -> Vec<String> {
        let shown: HashSet<&str> = shown.collect();
        // A cancelled email has no search name.
        let emails = self.queued.iter().filter(|(_, it)| !it.search.is_empty());
        let emails = emails.filter(|(_, email)| has_any(email, &shown));
        let names: BTreeSet<&String> = emails.map(|(_, it)| &it.search).chain(flagging).collect();
        names.into_iter().take(NAMED_MAX).cloned().collect()
    }
}

fn has_any(email: &Email, listings: &HashSet<&str>) -> bool {
    email.listings.iter().any(|(id, _)| listings.contains(id.as_str()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const NOW: u64 = 1_000_000;

    fn saved(name: &str) -> SavedSearch {
        SavedSearch::parse("ada", name, br#"{"zip":"98103","email":"a@b.c"}"#).unwrap()
    }

    fn cut(at: u64) -> Notification {
        Notification::new(EventKind::Price, at)
    }

    fn email(search: &str, ids: &[&str]) -> Email {
        let listings = ids.iter().map(|id| (id.to_string(), cut(5))).collect();
        Email { search: search.into(), to: "a@b.c".into(), listings, ..Email::default() }
    }

    fn logged(email: &Email, result: &str) -> Logged {
        serde_json::from_value(email.log_entry(1, result, NOW)).unwrap()
    }

    #[test]
    fn only_what_another_search_showed_to_the_same_address_has_been_heard_of() {
        type Change = fn(&mut Logged);
        let flag = Notification::opportunity(9, 5);
        let cases: [(Change, &Notification, bool); 12] = [
            (|_| {}, &cut(5), true),
            (|_| {}, &cut(4), true),
            (|_| {}, &cut(6), false),
            (|_| {}, &flag, false),
            (|it| it.listings[0].because.opportunity_price = Some(9), &flag, true),
            (|it| it.listings[0].because.opportunity_price = Some(9), &cut(5), true),
            (|it| it.listings[0].because.at = 2 * NOW, &cut(5), false),
            (|it| it.to = "a@B.C".into(), &cut(5), true),
            (|it| it.to = "b@b.c".into(), &cut(5), false),
            (|it| it.search = "two".into(), &cut(5), false),
            (
                |it| {
                    it.search = "two".into();
                    it.listings[0].because.opportunity_price = Some(9);
                },
                &flag,
                true,
            ),
            (|it| it.result = "451 try again later".into(), &cut(5), false),
        ];
        for (at, (change, event, expected)) in cases.into_iter().enumerate() {
            let mut mail = UserMail::default();
            mail.logged.push(logged(&email("one", &["A"]), SENT));
            change(&mut mail.logged[0]);
            let recipient = mail.recipient(&saved("two"), NOW);
            assert_eq!(recipient.has_heard_of("A", event), expected, "{at}");
            assert!(!recipient.has_heard_of("B", event));
        }
    }

    #[test]
    fn a_late_email_covers_the_later_changes_whose_result_it_showed() {
        let state = |price| Shown { status: None, price: Some(price) };
        let sent = Email { shown: vec![state(430)], ..email("own", &["A"]) };
        let mail = UserMail { logged: vec![logged(&sent, SENT)], ..UserMail::default() };
        let recipient = mail.recipient(&saved("own"), NOW);
        let changes = [(NOW - 1, 430), (NOW - 1, 420), (NOW + 1, 430)];
        let seen = changes.map(|(at, price)| recipient.has_seen("A", at, &state(price)));
        assert_eq!(seen, [true, false, false]);
    }

    #[test]
    fn a_listing_that_was_only_counted_is_still_news() {
        let ids = [&["shown"; SHOWN_MAX][..], &["counted"]].concat();
        let logged = vec![logged(&email("one", &ids), SENT)];
        let mail = UserMail { logged, ..UserMail::default() };
        let recipient = mail.recipient(&saved("two"), NOW);
        let heard = ["shown", "counted"].map(|id| recipient.has_heard_of(id, &cut(5)));
        assert_eq!(heard, [true, false]);
    }

    #[test]
    fn an_email_waits_for_earlier_ones_with_its_listings_and_names_their_searches() {
        let queued = vec![
            (1, Email { next: 7, ..email("", &["cancelled"]) }),
            (2, Email { to: "b@b.c".into(), ..email("elsewhere", &["A"]) }),
            (0, Email { next: NOW + 2 * AWAITED_MS_MAX, ..email("quiet", &["B"]) }),
            (3, email("own", &["A"])),
            (5, Email { next: 8, ..email("later", &["A"]) }),
        ];
        let mail = UserMail { queued, ..UserMail::default() };
        let recipient = mail.recipient(&saved("own"), NOW);
        let awaited = |id, listing| recipient.awaited(id, &email("own", &[listing]));
        assert_eq!([awaited(4, "A"), awaited(6, "A"), awaited(6, "B")], [None, Some(8), None]);
        assert_eq!(awaited(4, "cancelled"), Some(7), "the relay may be receiving that email");
        assert_eq!(recipient.also_matching(["A", "cancelled"].into_iter(), &[]), ["later"]);
    }

    #[test]
    fn an_email_beyond_those_that_were_read_waits_for_them() {
        let last = QUEUED_MAX as u64;
        let queued = (1..=last).map(|id| (id, email("one", &["A"]))).collect();
        let mail = UserMail { queued, ..UserMail::default() };
        let recipient = mail.recipient(&saved("two"), NOW);
        let waits = [last, last + 1].map(|id| recipient.awaited(id, &email("two", &["B"])));
        assert_eq!(waits, [None, Some(0)]);
    }

    /// Queues, checks, cancels, fails and sends the emails of six searches in a random order.
    /// Returns the listings of the emails that were not cancelled, and those that were shown.
    fn simulate(random: &mut StdRng) -> (BTreeSet<String>, Vec<String>) {
        let mut drafts = 0..6_u64;
        let mut mail = UserMail::default();
        let mut checked: HashMap<u64, Email> = HashMap::new();
        let mut owed = BTreeSet::new();
        for _ in 0..1_000 {
            if (mail.queued.is_empty() || random.random_bool(0.3))
                && let Some(id) = drafts.next()
            {
                let ids = ["A", "B", "C", "D"].into_iter().filter(|_| random.random_bool(0.5));
                mail.queued.push((id, email(&id.to_string(), &Vec::from_iter(ids))));
            }
            if mail.queued.is_empty() {
                break;
            }
            let at = random.random_range(0..mail.queued.len());
            let (id, mut draft) = mail.queued[at].clone();
            match (checked.remove(&id), random.random_range(0..8)) {
                (None, 0) => drop(mail.queued.remove(at)),
                (None, _) => {
                    let recipient = mail.recipient(&saved(&draft.search), NOW);
                    if recipient.awaited(id, &draft).is_none() {
                        draft.listings.retain(|(id, event)| !recipient.has_heard_of(id, event));
                        checked.insert(id, draft);
                    }
                }
                // The attempt failed, or its process died.
                (Some(_), 0..3) => {}
                (Some(sent), _) => {
                    owed.extend(draft.listings.into_iter().map(|(id, _)| id));
                    mail.logged.push(logged(&sent, SENT));
                    mail.queued.remove(at);
                }
            }
        }
        assert!(mail.queued.is_empty(), "the emails wait for each other");
        (owed, mail.logged.into_iter().flat_map(|it| it.listings).map(|it| it.id).collect())
    }

    #[test]
    fn in_any_order_each_change_of_a_remaining_search_is_shown_once() {
        for seed in 0..200 {
            let (owed, mut shown) = simulate(&mut StdRng::seed_from_u64(seed));
            shown.sort();
            assert_eq!(shown, Vec::from_iter(owed), "seed {seed}");
        }
    }
}
