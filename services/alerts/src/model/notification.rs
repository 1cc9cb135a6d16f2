//! Decides which saved searches are notified of a transition, and why.
//!
//! For every kind of event, the listing must be public and meet all criteria after the change. The
//! only exception is the status itself: a search for active homes learns that one is now pending.

use platbook_criteria::{Filter, status_key};
pub(crate) use platbook_listing::price::has_ended;
use platbook_listing::price::is_slip;
use platbook_listing::{Date, Listing, Status, is_absent};
use platbook_protocol::{TimeMs, Zip};
use serde::{Deserialize, Serialize};

use crate::model::profile::{Expanded, Profile};
use crate::users::saved::{EventKind, includes_zip};

/// An event that the provider dates more than this many days before its arrival is history.
const RECENT_DAYS: i32 = 30;

/// The reason to include a listing in an email. Field names are stored and appear in the API.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Notification {
    pub(crate) kind: EventKind,
    /// The previous asking price, if it changed.
    pub(crate) price_before: Option<u64>,
    /// The unit of `price_before`, such as `/mo`. Format 1 did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) price_unit: Option<String>,
    /// Whether the change of price looks like a slip, but has stood for a day.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) price_confirmed: bool,
    /// The previous status, if it changed.
    pub(crate) status_before: Option<String>,
    /// The asking price at which the listing was flagged as an opportunity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) opportunity_price: Option<u64>,
    /// The store's timestamp of the change.
    pub(crate) at: u64,
}

/// A listing and the ZIP under which it is stored.
type Version<'a> = (Zip, Listing<'a>);

impl Notification {
    pub(crate) fn new(kind: EventKind, at: u64) -> Notification {
        Notification {
            kind,
            price_before: None,
            price_unit: None,
            price_confirmed: false,
            status_before: None,
            opportunity_price: None,
            at,
        }
    }

    pub(crate) fn opportunity(price: u64, at: u64) -> Notification {
        let notification = Notification::new(EventKind::Opportunity, at);
        Notification { opportunity_price: Some(price), ..notification }
    }

    /// Records the previous price and status, if they differ.
    fn compare(&mut self, before: &Listing<'_>, after: &Listing<'_>) {
        if let Some((old, new)) = before.asking_price().zip(after.asking_price())
            && old.unit() == new.unit()
            && old.amount != new.amount
        {
            self.price_before = Some(old.amount);
            self.price_unit = Some(old.unit().to_string());
            self.price_confirmed = is_slip(old.amount, new.amount);
        }
        self.status_before = before.status_name().map(String::from);
        if !self.has_other_status(after) {
            self.status_before = None;
        }
    }

    /// Merges a later notification about the same listing.
    pub(crate) fn merge(&mut self, later: Notification) {
        self.kind = self.kind.min(later.kind);
        if self.price_before.is_none() {
            self.price_before = later.price_before;
            self.price_unit = later.price_unit;
        }
        self.price_confirmed |= later.price_confirmed;
        self.status_before = self.status_before.take().or(later.status_before);
        self.opportunity_price = later.opportunity_price.or(self.opportunity_price);
        // A deferred notification returns to its search after newer ones.
        self.at = self.at.max(later.at);
    }

    /// Returns the previous asking price if it has the same unit as the listing's, unless the
    /// listing's price has slipped since the event.
    pub(crate) fn comparable_price(&self, listing: &Listing<'_>) -> Option<u64> {
        let price = listing.asking_price()?;
        let has_same_unit = self.price_unit.as_ref().is_none_or(|before| before == price.unit());
        let is_credible = |before: &u64| self.price_confirmed || !is_slip(*before, price.amount);
        self.price_before.filter(|before| has_same_unit && is_credible(before))
    }

    /// Returns whether an event is true of a listing that meets all criteria but the status. This
    /// is checked again before sending, because a new listing may be sold before the digest is due.
    pub(crate) fn holds(&self, kind: EventKind, filter: &Filter, listing: &Listing<'_>) -> bool {
        match kind {
            EventKind::New => is_wanted(filter, listing),
            EventKind::Price => {
                is_wanted(filter, listing)
                    && !has_ended(listing)
                    && self.comparable_price(listing) > listing.list_price()
            }
            EventKind::Status => {
                let statuses = [self.status_before.as_deref(), listing.status_name()];
                self.has_other_status(listing)
                    && statuses.into_iter().any(|status| filter.criteria.accepts_status(status))
            }
            EventKind::Opportunity => {
                self.opportunity_price.is_some()
                    && is_wanted(filter, listing)
                    && listing.is_offer()
                    && listing.allows_valuation()
            }
        }
    }

    fn has_other_status(&self, listing: &Listing<'_>) -> bool {
        match (&self.status_before, listing.status_name()) {
            (Some(before), Some(now)) => status_key(before) != status_key(now),
            (None, Some(_)) => !listing.is_offer(),
            (_, None) => false,
        }
    }
}

/// Returns whether a listing has left the market without a known transaction.
pub(crate) fn is_off_market(listing: &Listing<'_>) -> bool {
    listing.status().is_some_and(Status::is_off_market) || is_absent(listing)
}

/// Applies the status criterion. A search without one asks for listings that are on the market.
pub(crate) fn is_wanted(filter: &Filter, listing: &Listing<'_>) -> bool {
    filter.criteria.accepts_status(listing.status_name())
        && (!filter.criteria.statuses.is_empty() || listing.is_offer())
}

/// Returns whether an event on `date` was already history when it arrived at time `at`.
pub(crate) fn is_history(date: Option<Date>, at: u64) -> bool {
    date.is_some_and(|date| Date::of(TimeMs(at)).0 - date.0 > RECENT_DAYS)
}

/// Returns whether a listing that first appears at time `at` is too old to be news to any search.
pub(crate) fn is_backfill(listing: &Listing<'_>, at: u64) -> bool {
    !listing.is_offer() && is_history(listing.status_on(), at)
}

/// Returns the events that describe a change for one search, most specific first.
fn events(
    filter: &Filter,
    before: Option<&Version<'_>>,
    after: &Listing<'_>,
    at: u64,
) -> Vec<Notification> {
    // The values of a hidden version, or of one outside the permitted ZIPs, must not be disclosed.
    let before = before.filter(|(zip, old)| old.is_public() && includes_zip(filter, *zip));
    let mut change = Notification::new(EventKind::New, at);
    if let Some((_, old)) = before {
        change.compare(old, after);
    }
    // A home for sale that is now for rent is a new offer.
    let is_lease = |listing: &Listing<'_>| listing.market() == platbook_listing::Market::Lease;
    let known = before.filter(|(_, old)| is_lease(old) == is_lease(after));
    let known = known.filter(|(zip, old)| filter.matches_ignoring_status(*zip, old));
    let known = known.map(|(_, old)| old);
    // A listing that was last known to be open is reported however late its outcome arrives.
    let is_open = |old: &Listing<'_>| old.status().is_some() && !has_ended(old);
    // So is an absent one, whose outcome is still unknown.
    let was_open = known.is_some_and(|old| is_open(old) || is_absent(old));
    if !was_open && is_backfill(after, at) {
        return Vec::new();
    }
    let is_new = !known.is_some_and(|old| is_wanted(filter, old));
    let is_status = known.is_some_and(|old| {
        let stays_off_market = has_ended(old) && has_ended(after) && !after.is_closed();
        old.status_name().map(status_key) != after.status_name().map(status_key)
            && !stays_off_market
    });
    let mut kinds =
        [(EventKind::New, is_new), (EventKind::Status, is_status), (EventKind::Price, true)];
    if filter.criteria.statuses.is_empty() {
        // The listing already met the criteria, so its return is primarily a change of status.
        kinds.swap(0, 1);
    }
    kinds
        .into_iter()
        .filter(|(kind, applies)| *applies && change.holds(*kind, filter, after))
        .map(|(kind, _)| Notification { kind, ..change.clone() })
        .collect()
}

/// The two versions of a listing that a transition connects.
pub(crate) struct Versions {
    previous: Option<Expanded>,
    current: Expanded,
    at: u64,
}

/// Parsed [`Versions`], which can be tested against many searches.
pub(crate) struct Comparison<'a> {
    before: Option<Version<'a>>,
    pub(crate) after: Version<'a>,
    at: u64,
}

impl Versions {
    pub(crate) fn new(previous: Option<&Profile>, current: &Profile, at: u64) -> Versions {
        Versions { previous: previous.map(Profile::expand), current: current.expand(), at }
    }

    pub(crate) fn compare(&self) -> Comparison<'_> {
        Comparison {
            before: self.previous.as_ref().map(|previous| (previous.zip, previous.listing())),
            after: (self.current.zip, self.current.listing()),
            at: self.at,
        }
    }
}

impl Comparison<'_> {
    pub(crate) fn is_backfill(&self) -> bool {
        self.before.is_none() && is_backfill(&self.after.1, self.at)
    }

    pub(crate) fn has_moved(&self) -> bool {
        self.before.as_ref().is_some_and(|(zip, _)| *zip != self.after.0)
    }

    /// Returns the events that describe the change for one search. The search receives the first
    /// event to which it subscribes.
    pub(crate) fn events(&self, filter: &Filter) -> Vec<Notification> {
        let (zip, after) = &self.after;
        if !filter.matches_ignoring_status(*zip, after) {
            return Vec::new();
        }
        events(filter, self.before.as_ref(), after, self.at)
    }
}

#[cfg(test)]
mod tests {
    use platbook_listing::read;
    use serde_json::json;

    use super::*;
    use crate::model::history::Event;
    use crate::model::home::HomeListing;
    use crate::model::profile::Profile;
    use crate::model::transition::{ListingState, Transition};

    /// 2026-06-01.
    const NOW: u64 = 1_780_272_000_000;
    /// Criteria, the listing before and after the change, and the events. `-` is no listing.
    const CHANGES: &str = "
        |-||new
        ||-|
        ||Remarks=edited|
        ||Price=300|price
        ||Price=450|
        ||Price=0|
        max_price=500|Price=600||new price
        max_price=500||Price=900 Status=Pending|
        max_price=500||Status=Sold ClosePrice=900|status
        zip=98103|Zip=98004 Price=600||new
        zip=98103||Zip=10001 Status=Pending|
        zip=98103 zip=98115||Zip=98115|
        city=Kent||Status=Pending|
        city=Saint_Paul|City=Kent|City=St._Paul|new
        min_year=2000|YearBuilt=1950|YearBuilt=1950 Status=Closed|
        feature=pool||Price=300|
        feature=pool||PoolYN=Y|new
        |MlgCanView=false Price=900||new
        |Status=Incomplete||new
        ||InternetEntireListingDisplayYn=N Price=300|
        |MlgCanView=false|Status=Closed|
        |ShowAddress=N||
        ||PropertyType=ResidentialLease Price=2|new
        |Price=900/mo|Price=300/wk|
        |Price=900/mo|Price=800/mo|price
        |-|Status=ComingSoon|new
        |-|Status=Pending|
        |-|Status=S|
        |-|Status= Price=0|
        |-|Status= SoldPrice=390|
        |-|Status=|new
        |-|Status=Expired|
        |-|Status=Closed CloseDate=2026-06-01|
        |Status=ComingSoon|Price=300|status price
        ||Status=Contingent|status
        |Status=Contingent|Status=ActiveUnderContract|
        |Status=Pending||status new
        |Status=Pending|Status=Pending Price=300|
        |Status=Pending|Status=Closed CloseDate=2026-03-01|status
        ||Status=Withdrawn|status
        ||@platbook.absent_since=2026-06-01|status
        status=Active||@platbook.absent_since=2026-06-01|status
        |Status=|Status= @platbook.absent_since=2026-06-01|status
        |-|@platbook.absent_since=2026-06-01|
        |@platbook.absent_since=2026-06-01||status new
        |@platbook.absent_since=2026-06-01|Status=Withdrawn|
        |@platbook.absent_since=2026-05-01|Status=Closed CloseDate=2026-05-20|status
        ||Status=Delete|
        ||Status=|
        |Status=||
        |Status=Withdrawn|Status=Expired|
        |Status=Expired|Status=Closed CloseDate=2009-06-15|
        status=Active||Status=Pending|status
        status=Active|Status=Pending|Status=Closed|
        status=Active|Status=Hold||new status
        status=Sold|-|Status=Closed CloseDate=2026-05-20|new
        status=Sold|-|Status=Closed CloseDate=2009-06-15|
        status=Sold|Status=Closed|Status=Closed Price=300|";

    fn pairs(text: &str) -> Vec<(String, String)> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn version(fields: &str) -> Option<(ListingState, Profile)> {
        let mut body = json!({"Zip": "98103", "ListPrice": 400, "Status": "Active"});
        for (name, value) in pairs(Some(fields).filter(|fields| *fields != "-")?) {
            body[if name == "Price" { "ListPrice" } else { &name }] = value.into();
        }
        let body = body.to_string();
        let listing = read(body.as_bytes());
        let state = ListingState { zip: listing.zip(), facts: listing.summary().into() };
        Some((state, Profile::new(listing.zip(), &listing)))
    }

    fn transition(before: &str, after: &str) -> Transition {
        let (before, previous) = version(before).unzip();
        let (after, current) = version(after).unzip();
        let previous = previous.map(|profile| (1, profile));
        Transition {
            before: (2, before),
            after: (5, after),
            at: NOW,
            previous,
            current,
            held_since: None,
        }
    }

    fn kinds(criteria: &str, transition: &Transition) -> String {
        let filter = Filter::take(&mut pairs(criteria)).unwrap();
        let events = Event::of(transition).map(|event| event.versions().compare().events(&filter));
        let events = events.into_iter().flatten();
        events.map(|event| format!("{:?}", event.kind).to_lowercase()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_change_causes_the_expected_events() {
        for row in CHANGES.trim().lines() {
            let columns: Vec<_> = row.split('|').collect();
            assert_eq!(kinds(columns[0], &transition(columns[1], columns[2])), columns[3], "{row}");
        }
    }

    #[test]
    fn a_relisting_changes_the_status_of_its_home_even_if_it_is_no_longer_an_offer() {
        for (earlier, first_version, is_news) in [
            ("Canceled", "", true),
            ("Canceled", "Status=Pending", true),
            ("Canceled", "Status=Pending PurchaseContractDate=2026-05-30", true),
            ("Canceled", "Status=Closed CloseDate=2026-05-30", true),
            ("Canceled", "Status=Pending PurchaseContractDate=2009-06-15", false),
            ("Canceled", "Status=Closed CloseDate=2009-06-15", false),
            ("Canceled", "Status=Closed", false),
            ("Canceled", "Status=Expired", false),
            ("Active", "Status=Closed CloseDate=2026-05-30", false),
        ] {
            let body = json!({"Zip": "98103", "ListPrice": 400, "Status": earlier}).to_string();
            let earlier = read(body.as_bytes());
            let earlier = HomeListing::new("earlier", 1, earlier.zip(), &earlier);
            let event = Event::of(&transition("-", first_version)).unwrap().continuing(&earlier);
            let events = event.versions().compare().events(&Filter::default());
            let is_reported = events.iter().any(|event| event.kind == EventKind::Status);
            assert_eq!(is_reported, is_news, "{first_version}");
        }
    }

    #[test]
    fn without_a_profile_only_the_values_in_the_summary_count_as_changed() {
        for (before, expected) in [("Price= Status=", ""), ("Price=450", "price"), ("-", "new")] {
            let transition = Transition { previous: None, ..transition(before, "Baths=2") };
            assert_eq!(kinds("max_price=500 min_baths=2 status=Active", &transition), expected);
        }
    }

    #[test]
    fn a_slip_is_announced_only_if_it_stands_for_a_day() {
        use platbook_listing::price::SLIP_WAIT_MS;

        use crate::model::slip::hold;

        let mut due = transition("Status=ComingSoon", "Price=39");
        let (_, held) = hold(&mut due, NOW).unwrap();
        assert_eq!(kinds("", &due), "status");
        let merged = |fields: &str| {
            let mut later = transition("Price=39", fields);
            later.before.0 = 3;
            later.after.0 = 7;
            later.previous.as_mut().unwrap().0 = 2;
            later.at = NOW + SLIP_WAIT_MS / 2;
            later.merge(held.clone());
            later
        };
        for (fields, waited, is_held, expected) in [
            ("Price=390", 1, false, "price"),
            ("Price=400", 1, false, ""),
            ("Price=39 Beds=2", SLIP_WAIT_MS - 1, true, ""),
            ("Price=39 Beds=2", SLIP_WAIT_MS, false, "price"),
            // A second slip arrived after half a day.
            ("Price=4", SLIP_WAIT_MS, true, ""),
            ("Price=4", SLIP_WAIT_MS * 3 / 2, false, "price"),
        ] {
            let mut due = merged(fields);
            assert_eq!(hold(&mut due, NOW + waited).is_some(), is_held, "{fields}");
            assert_eq!(kinds("", &due), expected, "{fields}");
        }
        for fields in ["Price=200", "Price=40 PropertyType=ResidentialLease"] {
            assert!(hold(&mut transition("", fields), NOW).is_none(), "{fields}");
        }
        assert!(hold(&mut transition("", "Price=4000"), NOW).is_some());
    }

    #[test]
    fn a_mistyped_price_makes_no_search_match_when_the_status_changes() {
        for (criteria, after, expected) in [
            ("min_price=300", "Status=Pending Price=1", "status"),
            ("max_price=300", "Status=Pending Price=1", ""),
            ("min_price=300", "Status=Sold Price= ClosePrice=40", "status"),
            ("status=Sold max_price=300", "Status=Sold Price= ClosePrice=40", ""),
        ] {
            let mut due = transition("", after);
            let (_, held) = crate::model::slip::hold(&mut due, NOW).unwrap();
            assert_eq!(kinds(criteria, &due), expected, "{criteria}: {after}");
            assert!(held.at > due.at);
        }
    }

    #[test]
    fn a_move_is_not_new_even_if_its_removal_is_delayed() {
        let transition = Transition { before: (2, None), ..transition("", "Zip=98115") };
        assert_eq!(kinds("zip=98103 zip=98115", &transition), "");
    }

    #[test]
    fn merging_keeps_the_most_significant_kind_and_the_first_price() {
        let event =
            |kind, price_before| Notification { price_before, ..Notification::new(kind, 1) };
        let mut merged = event(EventKind::New, None);
        merged.merge(event(EventKind::Price, Some(9)));
        merged.merge(event(EventKind::Price, Some(8)));
        assert_eq!(merged, event(EventKind::New, Some(9)));
    }
}
