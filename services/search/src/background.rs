//! Indexes and selects listings by their sources, office, closing date and history.
//!
//! Days on the market grow while a listing is active, so its tags name the date on which they were
//! 0. A count that has stopped is tagged as the date that many days after 1970 began, and a range
//! of either then takes as few terms as a period of [`closing`] dates.

use std::ops::RangeInclusive;

use platbook_client::TimeMs;
use platbook_criteria::background::{Background, DAYS_MAX};
use platbook_listing::history::History;
use platbook_listing::provenance::origin_key;
use platbook_listing::{Date, Field, Listing, TimeOnMarket};

use crate::closing;
use crate::condition::{Condition, Tag, TermField};

/// The value of [`Tag::History`] for a listing that is back on the market.
pub(crate) const RETURNED: &str = "returned";

/// What is known about a listing besides its body.
#[derive(Default)]
pub(crate) struct Arrival {
    pub(crate) sources: Vec<String>,
    pub(crate) stored_at: Option<TimeMs>,
}

fn bounded(days: u32) -> i32 {
    days.min(DAYS_MAX) as i32
}

/// Visits the tags of a public listing.
pub(crate) fn tags(listing: &Listing<'_>, arrival: &Arrival, add: &mut impl FnMut(Tag, &str)) {
    arrival.sources.iter().for_each(|name| add(Tag::Source, &origin_key(name)));
    if let Some(name) = listing.text(Field::ListOfficeName) {
        add(Tag::Office, &origin_key(&name));
    }
    let days = listing.time_on_market(arrival.stored_at).map(|time| match time {
        TimeOnMarket::Since(date) => (Tag::OfferedSince, date.max(Date(0))),
        TimeOnMarket::Days(days) => (Tag::OfferedFor, Date(bounded(days))),
    });
    for (tag, date) in listing.closed_on().map(|date| (Tag::ClosedIn, date)).into_iter().chain(days)
    {
        closing::periods(date).iter().for_each(|period| add(tag, period));
    }
    let history = History::of(listing);
    (1..=history.cuts).for_each(|count| add(Tag::History, &count.to_string()));
    if history.has_returned {
        add(Tag::History, RETURNED);
    }
}

/// Returns the name and the condition of `source` and `office`, if they are given.
pub(crate) fn origins(filter: &Background) -> impl Iterator<Item = (&'static str, Condition)> {
    [("source", Tag::Source, &filter.sources), ("office", Tag::Office, &filter.offices)]
        .into_iter()
        .filter(|(_, _, keys)| !keys.is_empty())
        .map(|(name, tag, keys)| (name, tag.any_of(keys)))
}

/// Returns all conditions of a filter at the time `now_ms`.
pub(crate) fn conditions(filter: &Background, now_ms: u64) -> impl Iterator<Item = Condition> {
    let activity = filter.activity;
    let others = [
        filter.sold_within_days.map(|days| closing::within(days.into(), now_ms)),
        activity.days().map(|days| on_market(days, Date::of(TimeMs(now_ms)))),
        (activity.cuts_min > 0).then(|| Tag::History.is(&activity.cuts_min.to_string())),
        activity.must_be_back.then(|| Tag::History.is(RETURNED)),
    ];
    origins(filter).map(|(_, condition)| condition).chain(others.into_iter().flatten())
}

fn on_market(days: RangeInclusive<u32>, today: Date) -> Condition {
    let [least, most] = [*days.start(), *days.end()].map(bounded);
    let since = closing::cover(Date((today.0 - most).max(0)), Date(today.0 - least));
    let stopped = closing::cover(Date(least), Date(most));
    let terms = since.iter().map(|period| Tag::OfferedSince.term(period));
    let terms = terms.chain(stopped.iter().map(|period| Tag::OfferedFor.term(period)));
    Condition::OneOf(TermField::Tags, terms.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_select_the_same_listings_as_the_filter_itself() {
        let now = TimeMs(20_000 * 86_400_000);
        let arrival = Arrival { stored_at: Some(TimeMs(now.0 - 86_400_000)), sources: Vec::new() };
        let bodies = [
            r#"{"Status":"Active","DaysOnMarket":14,"@platbook.history":{"cuts":2,"returns":1}}"#,
            r#"{"Status":"Active","ListDate":"2023-01-01","ListPrice":8,"OriginalListPrice":9}"#,
            r#"{"Status":"Active","ListDate":"2030-01-01"}"#,
            r#"{"Status":"Sold","DaysOnMarket":400,"CloseDate":"2024-09-24"}"#,
            r#"{"Status":"Pending","DaysOnMarket":0}"#,
            r#"{"Status":"Active"}"#,
        ];
        let counts = "min_days_on_market max_days_on_market min_cuts sold_within_days".split(' ');
        let values = [0, 1, 2, 3, 9, 10, 14, 15, 16, 399, 400, 401, 642, 643, 36_500];
        let pairs = counts.flat_map(|name| values.map(|value| (name, value.to_string())));
        for (name, value) in pairs.chain([("back_on_market", "true".to_string())]) {
            let filter = Background::take(&mut vec![(name.into(), value.clone())]).unwrap();
            for body in bodies {
                let listing = platbook_listing::read(body.as_bytes());
                let mut own = Vec::new();
                tags(&listing, &arrival, &mut |tag, value| own.push(tag.term(value)));
                let found = conditions(&filter, now.0).all(|condition| {
                    let Condition::OneOf(_, terms) = condition else { return false };
                    terms.iter().any(|term| own.contains(term))
                });
                let expected = filter.matches("a", &listing, arrival.stored_at, Date::of(now));
                assert_eq!(found, expected, "{name}={value}: {body}");
            }
        }
    }
}
