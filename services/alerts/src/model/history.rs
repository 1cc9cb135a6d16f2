//! What has happened to a listing, in a form that any search can be compared with later.

use platbook_client::changes::ListingSummary;
use platbook_listing::{Listing, Status};
use serde::{Deserialize, Serialize};

use crate::comps::Valuation;
use crate::model::home::{HomeListing, Standing};
use crate::model::index::{self, Bucket};
use crate::model::notification::{Comparison, Notification, Versions, is_backfill};
use crate::model::profile::Profile;
use crate::model::rule::Rule;
use crate::model::transition::{ListingState, Transition};
use crate::users::saved::EventKind;

/// Beyond this many changes, the closest two are combined, as `--wait` combines them. The size of
/// all histories therefore depends on the number of listings, not on the rate of changes.
const CHANGES_MAX: usize = 16;

/// Names are part of the stored format.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Changed { previous: Option<Profile>, current: Profile, at: u64 },
    Flagged { current: Profile, valuation: Box<Valuation>, at: u64 },
}

impl Event {
    /// Returns `None` if the transition cannot affect any search.
    pub(crate) fn of(transition: &Transition) -> Option<Event> {
        let current = transition.current.clone()?;
        let previous = transition.previous_profile();
        let differs = previous.as_ref() != Some(&current);
        differs.then_some(Event::Changed { previous, current, at: transition.at })
    }

    /// Returns the event as it appears to a user who follows the home under an `earlier` listing.
    /// To that user, a relisting is a change of the home's status or price.
    pub(crate) fn continuing(&self, earlier: &HomeListing) -> Event {
        let mut event = self.clone();
        if let Event::Changed { previous, current, at } = &mut event
            && previous.as_ref().is_none_or(|it| !it.expand().listing().is_public())
            && is_relisting(earlier, &current.expand().listing(), *at)
        {
            let mut facts = ListingSummary::default();
            if earlier.standing == Standing::Gone {
                // The values of a hidden or deleted listing must not be disclosed.
                facts.status = Some("Withdrawn".to_string());
            } else {
                facts.status.clone_from(&earlier.status);
                facts.price = earlier.price;
            }
            *previous = Some(current.rewind(&ListingState { zip: current.zip(), facts }));
        }
        event
    }

    pub(crate) fn versions(&self) -> Versions {
        match self {
            Event::Changed { previous, current, at } => {
                Versions::new(previous.as_ref(), current, *at)
            }
            Event::Flagged { current, at, .. } => Versions::new(None, current, *at),
        }
    }

    /// Returns the notification for a search, given the parsed [`Event::versions`].
    pub(crate) fn notify(&self, parsed: &Comparison<'_>, rule: &Rule) -> Option<Notification> {
        let Rule { filter, events, saved, .. } = rule;
        let Event::Flagged { valuation, at, .. } = self else {
            return parsed.events(filter).into_iter().find(|one| events.contains(&one.kind));
        };
        let is_wanted = events.contains(&EventKind::Opportunity)
            && valuation.qualifies_for(saved.as_ref()?)
            && valuation.is_news_for(saved.as_ref()?)
            && filter.matches_ignoring_status(parsed.after.0, &parsed.after.1);
        is_wanted.then_some(Notification::opportunity(valuation.asking_price?, *at))
    }

    fn is_change(&self) -> bool {
        matches!(self, Event::Changed { .. })
    }
}

/// Returns whether a listing that first appears at time `at` is its home's present state, rather
/// than a record of its past. Close changes are combined, so it may already be pending or sold.
fn is_relisting(earlier: &HomeListing, listing: &Listing<'_>, at: u64) -> bool {
    let is_pending = listing.status().is_some_and(Status::is_under_contract);
    let is_taken = (is_pending || listing.closed_on().is_some()) && !is_backfill(listing, at);
    // Beside an open listing, a recent sale may be the purchase before a quick resale.
    listing.is_offer() || (is_taken && earlier.standing != Standing::Open)
}

/// An event to store for the digests in `buckets`.
pub(crate) struct News {
    pub(crate) listing: String,
    pub(crate) buckets: Vec<Bucket>,
    pub(crate) event: Event,
}

impl News {
    pub(crate) fn new(listing: &str, event: Event, parsed: &Comparison<'_>) -> News {
        let mut buckets = index::buckets(parsed.after.0, &parsed.after.1);
        buckets.retain(|bucket| index::is_local(*bucket) && !parsed.is_backfill());
        News { listing: listing.to_string(), buckets, event }
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Stamped {
    pub(crate) stamp: i64,
    /// In Unix seconds, by the database's clock.
    pub(crate) written: i64,
    pub(crate) event: Event,
}

/// When a batch of news is stored. Times are Unix seconds by the database's clock.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) stamp: i64,
    pub(crate) written: i64,
    /// The time of the oldest event that a digest may still need.
    pub(crate) needed_from: i64,
}

/// The events of one listing that a digest may still need, oldest first.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct History {
    /// The buckets under which the listing can be found.
    pub(crate) buckets: Vec<Bucket>,
    pub(crate) entries: Vec<Stamped>,
}

impl History {
    /// Appends news. Returns the buckets under which the listing must also be found from now on.
    pub(crate) fn add(&mut self, news: News, moment: Moment) -> Vec<Bucket> {
        let News { mut buckets, event, .. } = news;
        let Moment { stamp, written, needed_from } = moment;
        buckets.retain(|bucket| !self.buckets.contains(bucket));
        self.buckets.extend(&buckets);
        self.push(Stamped { stamp, written, event }, needed_from);
        buckets
    }

    /// Appends an event, and drops those written before `needed_from`.
    fn push(&mut self, new: Stamped, needed_from: i64) {
        // An email checks the current valuation, so only the latest flag matters.
        let is_superseded = |old: &Stamped| !old.event.is_change() && !new.event.is_change();
        self.entries.retain(|old| old.written >= needed_from && !is_superseded(old));
        self.entries.push(new);
        let changes: Vec<usize> =
            (0..self.entries.len()).filter(|at| self.entries[*at].event.is_change()).collect();
        let gap = |pair: &&[usize]| self.entries[pair[1]].written - self.entries[pair[0]].written;
        if changes.len() > CHANGES_MAX
            && let Some(&[first, second]) = changes.windows(2).min_by_key(gap)
            && let Event::Changed { previous: earliest, .. } = self.entries.remove(first).event
            // Keeping the later stamp shows the change to every digest that had missed either part.
            && let Event::Changed { previous, .. } = &mut self.entries[second - 1].event
        {
            *previous = earliest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_history_combines_its_closest_changes_and_stays_connected() {
        let profile = |number: i64| Profile(number.to_string());
        let mut history = History::default();
        for stamp in 1..=100 {
            let previous = Some(profile(stamp - 1));
            let event = Event::Changed { previous, current: profile(stamp), at: 0 };
            // Ten bursts of ten changes, of which the first has expired.
            let written = (stamp - 1) / 10 * 1_000 + stamp;
            history.push(Stamped { stamp, written, event }, 1_000);
        }
        assert_eq!(history.entries.len(), CHANGES_MAX);
        let mut reached = 10;
        for Stamped { stamp, event, .. } in history.entries {
            let Event::Changed { previous, current, .. } = event else { unreachable!() };
            assert_eq!((previous, current), (Some(profile(reached)), profile(stamp)));
            assert_eq!(reached / 10, (stamp - 1) / 10, "two bursts were combined");
            reached = stamp;
        }
        assert_eq!(reached, 100);
    }
}
