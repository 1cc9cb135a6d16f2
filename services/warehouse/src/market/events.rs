//! Derives the market events of one listing from its versions. This module performs no I/O.
//!
//! Feeds repeat, correct and purge records. Each public version is therefore compared with the
//! previous public one, even across a deletion, and can amend the events derived so far.

use bincode::{Decode, Encode};
use platbook_listing::price::is_slip;
use platbook_listing::sales::Defect;
use platbook_listing::{Date, Frequency, Market, Status};
use platbook_protocol::TimeMs;

use super::slips::Tenure;
use super::version::{Presence, Version};
use crate::calendar::Calendar;
use crate::column::{Column, Kind, Value};

/// A change within this many days of a closing corrects it instead of starting a new transaction.
const CORRECTION_DAYS: i32 = 30;

pub(super) const COLUMNS: [Column; 13] = [
    Column::new("zip", Kind::Text),
    Column::new("id", Kind::Text),
    Column::new("day", Kind::Date),
    Column::new("ordinal", Kind::Long),
    Column::new("event", Kind::Text),
    Column::new("market", Kind::Text),
    Column::new("standard_status", Kind::Text),
    Column::new("price", Kind::Long),
    Column::new("price_before", Kind::Long),
    Column::new("lease_frequency", Kind::Text),
    Column::new("comparable_price", Kind::Double),
    Column::new("area", Kind::Double),
    Column::new("days_listed", Kind::Long),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum EventKind {
    New,
    FirstSeen,
    PriceCut,
    PriceRise,
    Pending,
    Closed,
    OffMarket,
    BackOnMarket,
    Hidden,
    Shown,
    Removed,
}

impl EventKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            EventKind::New => "new",
            EventKind::FirstSeen => "first_seen",
            EventKind::PriceCut => "price_cut",
            EventKind::PriceRise => "price_rise",
            EventKind::Pending => "pending",
            EventKind::Closed => "closed",
            EventKind::OffMarket => "off_market",
            EventKind::BackOnMarket => "back_on_market",
            EventKind::Hidden => "hidden",
            EventKind::Shown => "shown",
            EventKind::Removed => "removed",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    /// The position among the listing's events. A withdrawn event leaves a gap.
    pub(super) ordinal: u32,
    pub(super) kind: EventKind,
    pub(super) day: Date,
    /// The public version that describes the event.
    pub(super) version: Version,
    pub(super) price: Option<i64>,
    pub(super) price_before: Option<i64>,
    /// The day on which the event was first reported. It cannot have happened later.
    pub(super) reported_on: Date,
    /// The result of screening a closing against the others of its ZIP.
    pub(super) defect: Option<Defect>,
}

impl Event {
    /// Returns whether a later version can correct or withdraw the event.
    pub(super) fn is_revisable(&self) -> bool {
        matches!(self.kind, EventKind::New | EventKind::Closed)
    }

    /// Returns whether another listing reports the same closing.
    pub(super) fn is_duplicate(&self) -> bool {
        self.defect == Some(Defect::Duplicate)
    }

    /// Returns the price that statistics use.
    pub(super) fn comparable_price(&self) -> Option<f64> {
        self.version.comparable(self.price).filter(|_| self.defect.is_none())
    }

    pub(super) fn row<'a>(&self, zip: &'a str, id: &'a str) -> [Value<'a>; COLUMNS.len()] {
        let version = &self.version;
        // A record that arrives after its sale also reports events from the time before it.
        let status = match self.kind {
            EventKind::New => Some(Status::Active),
            EventKind::PriceCut | EventKind::PriceRise if has_ended(version) => None,
            _ => version.status,
        };
        let days_listed = version.listed_on.map(|listed| self.day.0 - listed.0);
        [
            Value::Text(zip),
            Value::Text(id),
            Value::Date(self.day.0),
            Value::long(Some(self.ordinal)),
            Value::Text(if self.is_duplicate() { "closed_duplicate" } else { self.kind.name() }),
            Value::Text(version.market.name()),
            Value::text(status.map(Status::name)),
            Value::long(self.price),
            Value::long(self.price_before),
            Value::text(version.frequency.map(Frequency::name)),
            Value::double(self.comparable_price()),
            Value::double(version.area),
            Value::long(days_listed.filter(|days| *days >= 0)),
        ]
    }
}

fn has_ended(version: &Version) -> bool {
    version.status.is_some_and(|status| status == Status::Closed || status.is_off_market())
}

/// Returns the event that entering a version's status represents, except for closings.
fn status_event(version: &Version) -> Option<EventKind> {
    match version.status? {
        status if status.is_under_contract() => Some(EventKind::Pending),
        status if status.is_off_market() => Some(EventKind::OffMarket),
        _ => None,
    }
}

/// The rows that leave and enter `listing_events`. A corrected event is in both lists.
#[derive(Debug, Default)]
pub(super) struct Amendments {
    pub(super) removed: Vec<Event>,
    pub(super) added: Vec<Event>,
}

impl Amendments {
    pub(super) fn between(before: &[Event], after: &[Event]) -> Amendments {
        let difference = |events: &[Event], others: &[Event]| -> Vec<Event> {
            let is_kept = |event: &Event| others.iter().any(|o| o.row("", "") == event.row("", ""));
            events.iter().filter(|event| !is_kept(event)).copied().collect()
        };
        Amendments { removed: difference(before, after), added: difference(after, before) }
    }
}

/// The state accumulated from the versions of a listing in one ZIP.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Between calls, only the events that later versions can amend or refer to.
    pub(super) events: Vec<Event>,
    /// Whether there has been an event that cannot be withdrawn.
    pub(super) has_final_event: bool,
    pub(super) next_ordinal: u32,
    /// The ordinal of the first event since the property was last relisted.
    pub(super) cycle_start: u32,
    pub(super) was_offered: bool,
    /// The presence of the latest version.
    pub(super) presence: Option<Presence>,
    /// The latest public version.
    pub(super) public: Option<Version>,
    /// The latest asking price.
    pub(super) priced: Option<(i64, Market, Option<Frequency>)>,
    /// Whether a price was ignored that may yet stand for a day. This is not stored.
    pub(super) has_doubt: bool,
}

impl Timeline {
    /// Applies the next versions in order. The events do not depend on how a listing's versions
    /// are divided between calls. The result omits closings, which are amended for the whole ZIP.
    pub(super) fn advance(&mut self, versions: &[Version], calendar: &Calendar) -> Amendments {
        let before = self.listing_dates();
        let first_new = self.next_ordinal;
        versions.iter().for_each(|version| self.apply_any(version, calendar));
        let Amendments { removed, mut added } = Amendments::between(&before, &self.listing_dates());
        added.extend(self.events.iter().filter(|e| e.ordinal >= first_new && !e.is_revisable()));
        let ending = self.find(EventKind::OffMarket).map(|index| self.events[index].ordinal);
        self.events.retain(|event| event.is_revisable() || Some(event.ordinal) == ending);
        Amendments { removed, added }
    }

    /// Gives the events to the ZIP to which the listing has moved.
    pub(super) fn hand_over(&mut self) -> Timeline {
        Timeline { events: std::mem::take(&mut self.events), ..*self }
    }

    /// Continues with the timeline of the ZIP from which the listing has moved here.
    pub(super) fn take_over(&mut self, mut moved: Timeline, is_public: bool) {
        moved.next_ordinal = moved.next_ordinal.max(self.next_ordinal);
        // An earlier listing with this ID was deleted here. Its events stay, and come first.
        if self.presence == Some(Presence::Deleted) {
            let earlier = moved.events.iter().filter(|event| event.ordinal < moved.cycle_start);
            moved.cycle_start = moved.next_ordinal + earlier.count() as u32;
            for event in &mut moved.events {
                event.ordinal = moved.next_ordinal;
                moved.next_ordinal += 1;
            }
            moved.events.splice(..0, self.events.drain(..));
        }
        // A listing that returns is `shown`, which balances the `removed` of its departure.
        if is_public && self.public.is_some() {
            moved.presence = self.presence;
        }
        *self = moved;
    }

    pub(super) fn listing_dates(&self) -> Vec<Event> {
        self.revisable_of(EventKind::New).copied().collect()
    }

    pub(super) fn closings(&self) -> impl Iterator<Item = &Event> {
        self.revisable_of(EventKind::Closed)
    }

    /// Returns revisable events. After a move, the listing's new ZIP reports them instead.
    fn revisable_of(&self, kind: EventKind) -> impl Iterator<Item = &Event> {
        let is_moved = self.presence == Some(Presence::Moved);
        self.events.iter().filter(move |event| event.kind == kind && !is_moved)
    }

    fn apply_any(&mut self, version: &Version, calendar: &Calendar) {
        let preceding = self.presence.replace(version.presence);
        let was_public = preceding == Some(Presence::Public);
        if version.presence == Presence::Public {
            if !was_public && self.public.is_some() && version.is_offered() {
                self.push(EventKind::Shown, version.arrived_on, version);
            }
            self.apply(version, version.is_from_feed || preceding.is_some(), calendar);
        } else if let Some(before) = self.public.filter(|before| was_public && before.is_offered())
        {
            let is_hidden = version.presence == Presence::Hidden;
            let kind = if is_hidden { EventKind::Hidden } else { EventKind::Removed };
            let event = self.push(kind, version.arrived_on, &before);
            event.day = version.arrived_on;
            event.price = None;
        }
    }

    fn push(&mut self, kind: EventKind, day: Date, version: &Version) -> &mut Event {
        let event = Event {
            ordinal: self.next_ordinal,
            kind,
            day: day.min(version.arrived_on),
            version: *version,
            price: version.list_price,
            price_before: None,
            reported_on: version.arrived_on,
            defect: None,
        };
        self.next_ordinal += 1;
        self.has_final_event |= !event.is_revisable();
        self.events.push(event);
        self.events.last_mut().expect("an event was just added")
    }

    /// Returns the index of the latest event of a kind since the property was last relisted.
    fn find(&self, kind: EventKind) -> Option<usize> {
        self.events
            .iter()
            .rposition(|event| event.ordinal >= self.cycle_start && event.kind == kind)
    }

    /// Adds a public version. `is_change` is false if a snapshot introduced the listing.
    fn apply(&mut self, version: &Version, is_change: bool, calendar: &Calendar) {
        // A timestamp dates this change only if the provider has updated it.
        let updated = |time: fn(&Version) -> Option<TimeMs>| {
            let is_updated = time(version) > self.public.as_ref().and_then(time);
            time(version).filter(|_| is_updated).map(|time| calendar.day(time))
        };
        let changed_on = updated(|version| version.modified_at).unwrap_or(version.arrived_on);
        let repriced_on = updated(|version| version.price_changed_at);
        self.apply_relisting(version, changed_on);
        self.apply_listing_date(version, is_change.then_some(changed_on));
        self.apply_price(version, repriced_on, changed_on);
        if version.status == Some(Status::Closed) {
            self.apply_closing(version, changed_on);
        } else {
            self.apply_status(version, changed_on);
        }
        if self.events.is_empty() && !self.has_final_event {
            self.push(EventKind::FirstSeen, version.arrived_on, version);
        }
        self.was_offered |= version.is_offered();
        self.public = Some(*version);
    }

    /// Handles an ended listing that is offered again: a new listing, or a reversed closing.
    fn apply_relisting(&mut self, version: &Version, changed_on: Date) {
        if !version.is_offered() || self.public.as_ref().is_none_or(Version::is_offered) {
            return;
        }
        let ending = self.find(EventKind::Closed).or_else(|| self.find(EventKind::OffMarket));
        let Some(index) = ending else { return };
        let ending = self.events[index];
        let is_closing = ending.kind == EventKind::Closed;
        let is_relisted =
            version.listed_on >= Some(ending.day) && version.listed_on > ending.version.listed_on;
        if is_relisted || (is_closing && changed_on.0 - ending.day.0 > CORRECTION_DAYS) {
            self.cycle_start = self.next_ordinal;
            self.was_offered = false;
            self.priced = None;
        } else if is_closing {
            self.events.remove(index);
        }
    }

    fn apply_listing_date(&mut self, version: &Version, changed_on: Option<Date>) {
        // After a relisting, the record may still have the date of the previous listing.
        let listed_on = version.listed_on.filter(|day| {
            let mut earlier = self.events.iter().filter(|event| event.ordinal < self.cycle_start);
            earlier.all(|event| event.kind != EventKind::New || event.day < *day)
        });
        let price = version.original_price.or(version.list_price);
        if let Some(index) = self.find(EventKind::New) {
            let event = &mut self.events[index];
            if event.price.is_none() || event.version.market != version.market {
                event.price = price;
                event.version = *version;
            }
            if let Some(day) = listed_on.filter(|day| *day <= event.reported_on) {
                event.day = day;
            }
        } else if version.status != Some(Status::ComingSoon) {
            let is_debut = version.status == Some(Status::Active) && !self.was_offered;
            if let Some(day) = listed_on.or(changed_on.filter(|_| is_debut)) {
                self.push(EventKind::New, day, version).price = price;
            }
        }
    }

    fn apply_price(&mut self, version: &Version, stated: Option<Date>, changed_on: Date) {
        let Some(price) = version.list_price else { return };
        let last = self.priced;
        let before = match self.priced.replace((price, version.market, version.frequency)) {
            None => stated.and(version.previous_price),
            // Some feeds overwrite the asking price with the closing price.
            Some(_) if has_ended(version) && stated.is_none() => None,
            Some((before, market, frequency)) => {
                ((market, frequency) == (version.market, version.frequency)).then_some(before)
            }
        };
        let has_slipped = |before: i64| is_slip(before.unsigned_abs(), price.unsigned_abs());
        if version.tenure != Tenure::Lasting && before.is_some_and(has_slipped) {
            self.priced = last;
            self.has_doubt |= version.tenure == Tenure::Open;
        } else if let Some(before) = before.filter(|before| *before != price) {
            let kind = if price < before { EventKind::PriceCut } else { EventKind::PriceRise };
            self.push(kind, stated.unwrap_or(changed_on), version).price_before = Some(before);
        }
    }

    fn apply_closing(&mut self, version: &Version, changed_on: Date) {
        if let Some(index) = self.find(EventKind::Closed) {
            let event = &mut self.events[index];
            let day = version.status_on.unwrap_or(event.day);
            let is_resale = day.0 - event.day.0 > CORRECTION_DAYS
                && version.status_on != event.version.status_on
                && version.close_price.zip(event.price).is_some_and(|(new, old)| new != old);
            if !is_resale {
                if version.status_on != event.version.status_on {
                    event.day = day.min(version.arrived_on);
                }
                event.price = version.close_price.or(event.price);
                event.version = *version;
                return;
            }
        }
        let is_observed = self.public.is_some_and(|before| before.status != version.status);
        if let Some(day) = version.status_on.or(is_observed.then_some(changed_on)) {
            self.push(EventKind::Closed, day, version).price = version.close_price;
        }
    }

    fn apply_status(&mut self, version: &Version, changed_on: Date) {
        let Some(before) = &self.public else {
            if let Some((kind, day)) = status_event(version).zip(version.status_on) {
                self.push(kind, day, version);
            }
            return;
        };
        // Only an absent listing leaves the market without a status, so its event identifies it.
        let ending = self.find(EventKind::OffMarket).map(|index| self.events[index].version);
        let was_absent = before.status.is_none() && ending.is_some_and(|it| it.status.is_none());
        let left = if was_absent { Some(EventKind::OffMarket) } else { status_event(before) };
        let is_back = version.status == Some(Status::Active)
            && self.was_offered
            && (has_ended(before) || left.is_some());
        let leaves = version.is_absent && before.status.is_some();
        let entered = status_event(version).or(leaves.then_some(EventKind::OffMarket));
        let entered = entered.filter(|kind| Some(*kind) != left);
        if let Some(kind) = entered.or(is_back.then_some(EventKind::BackOnMarket)) {
            let stated = version.status_on.filter(|day| Some(*day) > before.status_on);
            self.push(kind, stated.unwrap_or(changed_on), version);
        }
    }
}
