//! Tracks when each listing was on offer, and summarizes the inventory of a ZIP by day. This module
//! performs no I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use bincode::{Decode, Encode};
use platbook_listing::Status;
use platbook_listing::statistics::quantile;

use super::state::market_code;
use super::version::Version;

/// A day, in days since 1970, and a [`market_code`].
pub(super) type DayKey = (i32, u8);

/// The values that a version contributes to the inventory.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
struct Offer {
    market: u8,
    is_active: bool,
    price: Option<f64>,
    area: Option<f64>,
    listed_on: i32,
}

/// The days at whose end an offer was part of the inventory.
#[derive(Clone, Debug, Encode, Decode)]
struct Span {
    offer: Offer,
    start: i32,
    /// Exclusive, and `i32::MAX` while the offer lasts.
    end: i32,
}

/// The offers of one listing, at most one per day. A late message can affect any past day, whose
/// quantiles then need the offers of all listings in the ZIP.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Offers {
    pub(super) first_offered: Option<i32>,
    spans: Vec<Span>,
}

impl Offers {
    /// Adds the next version, which must not have arrived on an earlier day than the previous one.
    pub(super) fn apply(&mut self, version: &Version) {
        let day = version.arrived_on.0;
        if let Some(last) = self.spans.last_mut() {
            last.end = last.end.min(day);
        }
        self.spans.pop_if(|last| last.start == last.end);
        if version.status == Some(Status::Closed) {
            self.first_offered = None;
        }
        if !version.is_inventory() {
            return;
        }
        let first_offered = *self.first_offered.get_or_insert(day);
        let offer = Offer {
            market: market_code(version.market),
            is_active: version.status == Some(Status::Active),
            price: version.comparable(version.list_price),
            area: version.area,
            listed_on: version.listed_on.map_or(first_offered, |day| day.0),
        };
        match self.spans.last_mut() {
            Some(last) if last.end == day && last.offer == offer => last.end = i32::MAX,
            _ => self.spans.push(Span { offer, start: day, end: i32::MAX }),
        }
    }

    pub(super) fn first_day(&self) -> Option<i32> {
        self.spans.first().map(|span| span.start)
    }

    /// Returns the day on which the last offer ended, which is `i32::MAX` while it lasts.
    pub(super) fn end(&self) -> Option<i32> {
        self.spans.last().map(|span| span.end)
    }

    /// Returns the offer at the end of a day, or else the market that the listing left on that day.
    fn on(&self, day: i32) -> (Option<Offer>, Option<u8>) {
        let next = self.spans.partition_point(|span| span.end <= day);
        let offer = self.spans.get(next).filter(|span| span.start <= day).map(|span| span.offer);
        let ended = self.spans[..next].last().filter(|span| span.end == day);
        let left = ended.map(|span| span.offer.market);
        (offer, left.filter(|left| offer.is_none_or(|offer| offer.market != *left)))
    }

    /// Returns those of the `days` on which the two contribute differently to the inventory.
    pub(super) fn differences(&self, other: &Offers, days: Range<i32>) -> Vec<i32> {
        let spans = self.spans.iter().chain(&other.spans);
        let edges = spans.flat_map(|span| [span.start, span.end, span.end.saturating_add(1)]);
        let mut edges: Vec<i32> = edges.map(|day| day.max(days.start).min(days.end)).collect();
        edges.sort_unstable();
        let different = edges.windows(2).filter(|pair| self.on(pair[0]) != other.on(pair[0]));
        different.flat_map(|pair| pair[0]..pair[1]).collect()
    }
}

/// The inventory of one ZIP and market at the end of a day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
pub(super) struct Inventory {
    pub(super) active: i64,
    pub(super) pending: i64,
    /// The quartiles of the asking prices.
    pub(super) prices: [Option<f64>; 3],
    pub(super) median_per_area: Option<f64>,
    pub(super) median_days_listed: Option<f64>,
}

#[derive(Default)]
struct Samples {
    pending: i64,
    prices: Vec<f64>,
    per_area: Vec<f64>,
    days_listed: Vec<f64>,
}

impl Samples {
    fn add(&mut self, offer: &Offer, day: i32) {
        if !offer.is_active {
            self.pending += 1;
            return;
        }
        self.days_listed.push(f64::from((day - offer.listed_on).max(0)));
        if let Some(price) = offer.price {
            self.prices.push(price);
            self.per_area.extend(offer.area.map(|area| price / area));
        }
    }

    fn summary(mut self) -> Inventory {
        Inventory {
            active: self.days_listed.len() as i64,
            pending: self.pending,
            prices: [0.25, 0.5, 0.75].map(|part| quantile(&mut self.prices, part)),
            median_per_area: quantile(&mut self.per_area, 0.5),
            median_days_listed: quantile(&mut self.days_listed, 0.5),
        }
    }
}

/// Returns the inventory of a ZIP's listings on each of `days` that has any.
pub(super) fn summarize<'a>(
    listings: impl Iterator<Item = &'a Offers>,
    days: Range<i32>,
) -> Vec<(DayKey, Inventory)> {
    let mut samples: BTreeMap<DayKey, Samples> = BTreeMap::new();
    for Span { offer, start, end } in listings.flat_map(|offers| &offers.spans) {
        for day in days.start.max(*start)..days.end.min(*end) {
            samples.entry((day, offer.market)).or_default().add(offer, day);
        }
        // The day on which the last listing leaves has a row, which reports an empty inventory.
        if days.contains(end) {
            samples.entry((*end, offer.market)).or_default();
        }
    }
    samples.into_iter().map(|(key, samples)| (key, samples.summary())).collect()
}
