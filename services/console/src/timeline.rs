//! Derives a listing's market events from its versions, dated by the provider's own fields.

use platbook_listing::history::History;
use platbook_listing::{Date, Field, Listing, OFF_THE_MARKET, Price, PriceKind, Status, is_absent};
use serde::Serialize;

use crate::card::ShownPrice;

/// The part of a public version that a price history needs.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) modified_on: Option<Date>,
    pub(crate) stored_on: Option<Date>,
    listed_on: Option<Date>,
    repriced_on: Option<Date>,
    status_on: Option<Date>,
    closed_on: Option<Date>,
    status: Option<Status>,
    is_absent: bool,
    original: Option<u64>,
    /// The first price that a load has seen, if the provider states none.
    first_seen: Option<u64>,
    asking: Option<Price>,
    pub(crate) price: Option<Price>,
}

impl Snapshot {
    /// Returns the first day on which the listing is known to have existed.
    pub(crate) fn first_day(&self) -> Option<Date> {
        self.listed_on.into_iter().chain(self.modified_on).min()
    }

    /// Returns `None` for a hidden version. `stored_on` dates one that has no modification time.
    pub(crate) fn of(listing: &Listing<'_>, stored_on: Option<Date>) -> Option<Snapshot> {
        let History { first_price, repriced_at, .. } = History::of(listing);
        let original = listing.money(Field::OriginalListPrice);
        listing.is_public().then(|| Snapshot {
            modified_on: listing.date(Field::ModificationTimestamp).or(stored_on),
            stored_on,
            listed_on: listing.listed_on(),
            repriced_on: listing.date(Field::PriceChangeTimestamp),
            status_on: listing.status_on(),
            closed_on: listing.date(Field::CloseDate),
            status: listing.status(),
            is_absent: is_absent(listing),
            original,
            first_seen: first_price.filter(|_| original.is_none() && repriced_at.is_some()),
            asking: listing.asking_price().map(|price| Price { kind: PriceKind::Asking, ..price }),
            price: listing.price(),
        })
    }

    /// Describes the earlier version that a load has seen, which the warehouse may not have.
    fn observed(&self) -> Option<Snapshot> {
        let asking = Some(Price { amount: self.first_seen?, ..self.asking? });
        let undated = Snapshot { modified_on: None, stored_on: None, ..self.first() };
        let status = Some(Status::Active);
        Some(Snapshot { asking, price: asking, first_seen: None, status, ..undated })
    }

    /// Describes the listing on its first day, as far as this version reveals it.
    fn first(&self) -> Snapshot {
        let amount = |price: Price| self.original.unwrap_or(price.amount);
        let asking = self.asking.map(|price| Price { amount: amount(price), ..price });
        let first = Snapshot { asking, repriced_on: None, status_on: None, ..self.clone() };
        Snapshot { status: None, is_absent: false, ..first }
    }
}

#[derive(Serialize)]
pub(crate) struct Event {
    day: Option<String>,
    event: &'static str,
    price: Option<ShownPrice>,
}

fn event(day: Option<Date>, name: &'static str, price: Option<Price>) -> Event {
    Event { day: day.map(|day| day.to_string()), event: name, price: price.map(Into::into) }
}

/// Returns the events of `versions`, oldest first. An event whose date is unknown has no `day`.
pub(crate) fn events(versions: &[Snapshot]) -> Vec<Event> {
    if let Some(earlier) = versions.first().and_then(Snapshot::observed) {
        return events(&[&[earlier], versions].concat());
    }
    let Some(oldest) = versions.first() else { return Vec::new() };
    let first = oldest.first();
    let mut events = opening(oldest);
    for (before, after) in std::iter::once(&first).chain(versions).zip(versions) {
        // A date that did not change with the value belongs to an earlier event.
        let fresh = |old, new: Option<Date>| new.filter(|_| new > old).or(after.modified_on);
        let status = status_event(before, after);
        let mut status_on = fresh(before.status_on, after.status_on);
        // Leaving an export does not change the provider's dates, and neither need returning to it.
        let is_undated = after.modified_on == before.modified_on && status_on == after.modified_on;
        if after.is_absent || before.is_absent && is_undated {
            status_on = after.stored_on;
        }
        if let Some(name) = price_event(before.asking, after.asking) {
            let day = fresh(before.repriced_on, after.repriced_on);
            let day = if after.status == Some(Status::Closed) { day.min(status_on) } else { day };
            events.push(event(day, name, after.asking));
        }
        // A closing is often reported after a later change, and still has its own date.
        let is_closing = after.status == Some(Status::Closed) && before.status != after.status;
        let day = after.closed_on.filter(|_| is_closing).or(status_on);
        events.extend(status.map(|(name, price)| event(day, name, price)));
    }
    events
}

/// Returns the events that establish the first known price of a listing.
fn opening(oldest: &Snapshot) -> Vec<Event> {
    let Snapshot { listed_on, modified_on, asking, .. } = *oldest;
    let first_price = oldest.first().asking;
    let is_on_offer = oldest.status.is_none_or(|status| status == Status::Active);
    let is_from_first_day = modified_on.is_some() && modified_on <= listed_on;
    let is_dated_or_changed = listed_on.is_some() || first_price != asking || !is_on_offer;
    if is_from_first_day || oldest.original.is_some() && is_dated_or_changed {
        return vec![event(listed_on, "Listed", first_price)];
    }
    // The price may have changed at any time before this version, so it is not that of the listing.
    let seen = match oldest.repriced_on {
        Some(day) if asking.is_some() && Some(day) > listed_on => {
            event(Some(day), "New price", asking)
        }
        _ if is_on_offer => event(modified_on.or(oldest.stored_on), "First seen", asking),
        _ => event(None, "Asking price", asking),
    };
    let listed = listed_on.map(|day| event(Some(day), "Listed", None));
    let is_informative = asking.is_some() || is_on_offer && listed.is_none();
    listed.into_iter().chain(is_informative.then_some(seen)).collect()
}

fn price_event(before: Option<Price>, after: Option<Price>) -> Option<&'static str> {
    let after = after.filter(|_| before != after)?;
    Some(match before.filter(|before| before.unit() == after.unit()) {
        Some(before) if after.amount < before.amount => "Price cut",
        Some(_) => "Price increase",
        None => "New price",
    })
}

fn status_event(before: &Snapshot, after: &Snapshot) -> Option<(&'static str, Option<Price>)> {
    let closing = after.price.filter(|price| price.kind == PriceKind::Closing);
    if after.is_absent {
        return (!before.is_absent).then_some((OFF_THE_MARKET, None));
    }
    if before.status == after.status {
        let is_corrected = closing.is_some() && closing != before.price;
        return is_corrected.then_some(("Closing price reported", closing));
    }
    Some(match after.status? {
        Status::Closed if after.price.is_some_and(|price| price.is_rent) => ("Leased", closing),
        Status::Closed => ("Sold", closing),
        Status::Active if !before.is_absent && before.status? == Status::ComingSoon => {
            ("Active", after.asking)
        }
        Status::Active => ("Back on market", after.asking),
        status => (status.name(), None),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Applies each patch to the previous version.
    fn timeline(patches: &[Value]) -> Vec<String> {
        let mut body = serde_json::Map::new();
        let versions = patches.iter().filter_map(|patch| {
            body.extend(patch.as_object().unwrap().clone());
            let body = serde_json::to_vec(&body).unwrap();
            Snapshot::of(&platbook_listing::read(&body), Some(Date(20_000)))
        });
        events(&versions.collect::<Vec<_>>()).iter().map(line).collect()
    }

    fn line(Event { day, event, price }: &Event) -> String {
        let price = price.as_ref().map_or("null", |price| &price.text);
        format!("{} {event} {price}", day.as_deref().unwrap_or("null"))
    }

    #[test]
    fn a_cut_that_a_load_has_seen_appears_once_with_or_without_the_earlier_version() {
        let before = json!({"Status": "Active", "ListPrice": 500_000});
        let history = json!({"first_price": 500_000, "cuts": 1, "repriced_at": 1});
        let cut = json!({"Status": "Active", "ListPrice": 470_000, "@platbook.history": history});
        for versions in [vec![before, cut.clone()], vec![cut]] {
            let found = timeline(&versions);
            assert!(found[0].ends_with(" $500,000"), "{found:?}");
            assert_eq!(found[1..], ["2024-10-04 Price cut $470,000"]);
        }
    }

    #[test]
    fn events_have_the_dates_of_the_provider_and_a_sale_has_its_closing_price() {
        let found = timeline(&[
            json!({"StandardStatus": "Active", "ListPrice": 750_000, "OnMarketDate": "2023-08-01",
                "ModificationTimestamp": "2023-08-01"}),
            json!({"ListPrice": 720_000, "PriceChangeTimestamp": "2023-09-01T10:00:00Z"}),
            json!({"ListPrice": 1, "MlgCanView": false, "ModificationTimestamp": "2023-10-05"}),
            json!({"ListPrice": 699_000, "MlgCanView": true}),
            json!({"StandardStatus": "Closed", "ClosePrice": 660_000, "CloseDate": "2023-12-01"}),
            json!({"PublicRemarks": "Corrected"}),
        ]);
        let expected = [
            "2023-08-01 Listed $750,000",
            "2023-09-01 Price cut $720,000",
            "2023-10-05 Price cut $699,000",
            "2023-12-01 Sold $660,000",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_sale_reported_late_keeps_its_closing_date() {
        let found = timeline(&[
            json!({"StandardStatus": "Active", "StatusChangeTimestamp": "2023-08-01T10:00:00Z"}),
            json!({"StandardStatus": "Closed", "ClosePrice": 660_000, "CloseDate": "2014-06-13"}),
        ]);
        assert_eq!(found.last().unwrap(), "2014-06-13 Sold $660,000");
    }

    #[test]
    fn an_absence_and_a_return_are_dated_when_they_were_stored() {
        let fields = r#""Status":"Active","ListPrice":500000,"ModificationTimestamp":"2024-10-01""#;
        let mark = r#","@platbook.absent_since":"2024-10-11T00:00:00Z""#;
        let versions = [("", 20_000), (mark, 20_007), (mark, 20_008), ("", 20_014)];
        let versions = versions.map(|(mark, day)| {
            let body = format!("{{{fields}{mark}}}");
            Snapshot::of(&platbook_listing::read(body.as_bytes()), Some(Date(day))).unwrap()
        });
        let expected = [
            "2024-10-01 First seen $500,000",
            "2024-10-11 Off the market null",
            "2024-10-18 Back on market $500,000",
        ];
        assert_eq!(Vec::from_iter(events(&versions).iter().map(line)), expected);
    }

    #[test]
    fn a_price_is_that_of_the_listing_day_only_if_that_is_stated_or_was_seen() {
        let first = |more: Value| {
            let mut body =
                json!({"Status": "Active", "ListPrice": 400_000, "OnMarketDate": "2023-08-01"});
            body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            timeline(&[body]).join(", ")
        };
        // The version was stored on 4 October 2024.
        assert_eq!(first(json!({})), "2023-08-01 Listed null, 2024-10-04 First seen $400,000");
        assert_eq!(
            first(json!({"PriceChangeTimestamp": "2023-09-01T10:00:00Z"})),
            "2023-08-01 Listed null, 2023-09-01 New price $400,000"
        );
        for known in [
            json!({"OriginalListPrice": 400_000}),
            json!({"ModificationTimestamp": "2023-08-01T10:00:00Z"}),
        ] {
            assert_eq!(first(known), "2023-08-01 Listed $400,000");
        }
    }

    #[test]
    fn an_old_sale_gets_no_invented_date_or_price() {
        let sale = json!({"Status": "Sold", "ListPrice": 300_000, "CloseDate": "2009-05-01"});
        assert_eq!(timeline(&[sale]), ["null Asking price $300,000", "2009-05-01 Sold null"]);
    }
}
