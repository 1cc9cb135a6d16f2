//! Derives the state and the events of a listing from its whole history, in all its ZIPs. This
//! module performs no I/O.
//!
//! A move hands the listing's timeline to the new ZIP, so the next version is compared with the
//! last one in the old ZIP. Listing dates and closings move along; other events stay where they
//! happened. The same applies if the listing is deleted, and returns in another ZIP.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use platbook_listing::Date;
use platbook_protocol::TimeMs;

use super::days::month_of;
use super::events::{Event, Timeline};
use super::state::ListingState;
use super::update::Period;
use super::version::{self, Change, Presence, Version};
use crate::calendar::Calendar;
use crate::changes::CHANGED_AT;
use crate::month::Month;

/// A listing whose derived rows in one ZIP are replaced.
#[derive(Debug)]
pub(crate) struct Life {
    pub(crate) zip: String,
    pub(crate) id: String,
    /// Its steps in all ZIPs, as rows of [`Lives::steps`].
    pub(crate) steps: Range<usize>,
    /// The time before which its versions are known to be as they were.
    pub(crate) differs_from: Option<TimeMs>,
    /// The earliest time at which it may have been counted in this ZIP so far.
    pub(crate) earliest: TimeMs,
}

#[derive(Debug)]
pub(crate) struct Lives {
    /// Rows in the form of `listing_changes`, whose `changed_at` is when they take effect.
    pub(crate) steps: RecordBatch,
    /// The steps that only follow a restored store. They change the inventory, but are no events.
    pub(crate) astray: BTreeSet<usize>,
    pub(crate) lives: Vec<Life>,
}

/// The result of a [`Life`].
pub(super) struct Relived<'a> {
    pub(super) life: &'a Life,
    /// `None` if the listing has never been in the ZIP.
    pub(super) state: Option<ListingState>,
    pub(super) first_day: Option<i32>,
    /// The events that are not part of the state.
    pub(super) immutable: Vec<Event>,
    pub(super) is_provisional: bool,
}

/// A row of [`Lives::steps`].
struct Step<'a> {
    change: Change<'a>,
    moved_to: Option<&'a str>,
    address: Option<&'a str>,
    is_astray: bool,
}

impl Step<'_> {
    fn is_version(&self) -> bool {
        matches!(self.change.version.presence, Presence::Public | Presence::Hidden)
    }

    /// Returns whether the provider has evidently given the ID of `earlier` to another home.
    fn is_other_home(&self, earlier: &Step<'_>) -> bool {
        let [own, other] = [self, earlier].map(|step| &step.change.version);
        let sale = |version: &Version| version.close_price.zip(version.status_on);
        self.address.zip(earlier.address).is_some_and(|(own, other)| own != other)
            && (own.listed_on.is_none() || own.listed_on != other.listed_on)
            && (sale(own).is_none() || sale(own) != sale(other))
    }
}

impl Lives {
    pub(super) fn relive(&self, period: &Period) -> Vec<Relived<'_>> {
        let times = self.steps[CHANGED_AT].as_primitive::<TimestampMicrosecondType>().values();
        let [targets, addresses] =
            ["moved_to", "home_address"].map(|name| self.steps[name].as_string::<i32>());
        let rows = read(&self.steps, period).zip(targets.iter().zip(addresses)).enumerate();
        let steps = rows.map(|(row, (mut change, (moved_to, address)))| {
            change.order.0 = Month::of(TimeMs(times[row] as u64 / 1_000)).start().0;
            Step { change, moved_to, address, is_astray: self.astray.contains(&row) }
        });
        let mut steps: Vec<Step<'_>> = steps.collect();
        for life in &self.lives {
            // A step that is astray is no event, but it ends the price that a restore has undone.
            let changes = steps[life.steps.clone()].iter_mut().map(|step| &mut step.change);
            super::slips::measure(changes.rev(), period.now);
        }
        self.lives.iter().map(|life| relive(life, &steps[life.steps.clone()], period)).collect()
    }
}

fn read<'a>(rows: &'a RecordBatch, period: &Period) -> impl Iterator<Item = Change<'a>> {
    version::read(Month::of(TimeMs(0)), rows, &period.calendar, period.calendar.day(period.now))
}

fn relive<'a>(life: &'a Life, steps: &[Step<'_>], period: &Period) -> Relived<'a> {
    let present = Month::of(period.now).start().0;
    let mut result =
        Relived { life, state: None, first_day: None, immutable: vec![], is_provisional: false };
    let mut journey = Journey::default();
    for step in steps {
        let is_deferred = step.change.order.0 > present;
        result.is_provisional |= step.change.is_early || is_deferred;
        if is_deferred {
            continue;
        }
        let day = journey.take(step, &period.calendar);
        result.is_provisional |= journey.states[step.change.zip].timeline.has_doubt;
        if step.change.zip == life.zip {
            result.first_day.get_or_insert(day);
        }
    }
    let own = journey.immutable.into_iter().filter(|(zip, _)| *zip == life.zip);
    result.immutable.extend(own.map(|(_, event)| event));
    Relived { state: journey.states.remove(life.zip.as_str()), ..result }
}

/// A listing's state in all its ZIPs, after some of its steps.
#[derive(Default)]
struct Journey<'a> {
    states: BTreeMap<&'a str, ListingState>,
    /// The timelines that wait for the listing's arrival in a ZIP, and its first day on offer.
    moving: BTreeMap<&'a str, (Timeline, Option<i32>)>,
    /// The last version that was not astray. Its ZIP has the timeline.
    last: Option<&'a Step<'a>>,
    /// Whether a step since then was astray.
    has_strayed: bool,
    /// The events that are not part of a state, with their ZIPs.
    immutable: Vec<(&'a str, Event)>,
}

impl<'a> Journey<'a> {
    /// Applies a step, and returns the day on which it takes effect.
    fn take(&mut self, step: &'a Step<'a>, calendar: &Calendar) -> i32 {
        let Change { zip, order, version, .. } = step.change;
        if !step.is_astray && step.moved_to.is_none() {
            self.follow(step, calendar);
        }
        let state = self.states.entry(zip).or_default();
        if !step.is_astray
            && let Some((timeline, first_offered)) = self.moving.remove(zip)
        {
            state.timeline.take_over(timeline, version.presence == Presence::Public);
            state.offers.first_offered = first_offered;
        }
        state.order = state.order.max(order);
        state.arrived_on = state.arrived_on.max(version.arrived_on.0);
        let version = Version { arrived_on: Date(state.arrived_on), ..version };
        state.offers.apply(&version);
        // A move out of the ZIP to which a listing has only strayed is no event either.
        let was_here = matches!(state.timeline.presence, Some(Presence::Public | Presence::Hidden));
        if step.is_astray || (self.has_strayed && !was_here) {
            self.has_strayed = true;
            return version.arrived_on.0;
        }
        let presence = self.advance(zip, version, calendar);
        // A catch-up can report a move of a listing that was never seen here, or report it again.
        if let Some(target) = step.moved_to.filter(|_| was_here) {
            self.hand_over(zip, target, presence);
        }
        if step.is_version() {
            self.last = Some(step);
        }
        version.arrived_on.0
    }

    /// Applies a version to the timeline of a ZIP, and returns the presence that it has replaced.
    fn advance(&mut self, zip: &'a str, version: Version, calendar: &Calendar) -> Option<Presence> {
        let timeline = &mut self.states.entry(zip).or_default().timeline;
        let presence = timeline.presence;
        let events = timeline.advance(&[version], calendar).added.into_iter();
        self.immutable.extend(events.filter(|it| !it.is_revisable()).map(|event| (zip, event)));
        presence
    }

    fn hand_over(&mut self, zip: &'a str, target: &'a str, presence: Option<Presence>) {
        let state = self.states.entry(zip).or_default();
        let timeline = Timeline { presence, ..state.timeline.hand_over() };
        state.timeline.presence = Some(Presence::Moved);
        self.moving.insert(target, (timeline, state.offers.first_offered));
    }

    /// Brings the timeline to the ZIP of a step that no move has announced.
    fn follow(&mut self, step: &'a Step<'a>, calendar: &Calendar) {
        let has_strayed = std::mem::take(&mut self.has_strayed);
        let Change { zip: target, version, .. } = step.change;
        let Some(last) = self.last.filter(|last| last.change.zip != target) else { return };
        let zip = last.change.zip;
        let presence = self.states[zip].timeline.presence;
        let has_left = match presence {
            Some(Presence::Public | Presence::Hidden) if has_strayed => {
                self.advance(zip, Version { presence: Presence::Deleted, ..version }, calendar);
                true
            }
            Some(Presence::Deleted) => !step.is_other_home(last),
            _ => false,
        };
        if has_left && step.is_version() && !self.moving.contains_key(target) {
            self.hand_over(zip, target, presence);
        }
    }
}

/// Returns the ZIP and ID of each row with the months in which the provider's dates can place an
/// event that is not revisable.
pub(crate) fn stated_months<'a>(
    rows: &'a RecordBatch,
    period: &Period,
) -> impl Iterator<Item = (&'a str, &'a str, Month)> {
    read(rows, period).flat_map(move |Change { zip, id, version, .. }| {
        let times = [version.modified_at, version.price_changed_at].into_iter().flatten();
        let days = times.map(|time| period.calendar.day(time)).chain(version.status_on);
        days.map(move |day| (zip, id, month_of(day.0)))
    })
}
