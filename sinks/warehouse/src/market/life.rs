//! Derives the state and the events of a listing from its whole history, in all its ZIPs. This
//! module performs no I/O.
//!
//! A move hands the listing's timeline to the new ZIP, so the next version is compared with the
//! last one in the old ZIP. Listing dates and closings move along; other events stay where they
//! happened.

use std::collections::BTreeMap;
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

impl Lives {
    pub(super) fn relive(&self, period: &Period) -> Vec<Relived<'_>> {
        let times = self.steps[CHANGED_AT].as_primitive::<TimestampMicrosecondType>().values();
        let targets = self.steps["moved_to"].as_string::<i32>();
        let mut steps: Vec<_> = read(&self.steps, period).zip(targets).collect();
        for ((change, _), time) in steps.iter_mut().zip(times) {
            change.order.0 = Month::of(TimeMs(*time as u64 / 1_000)).start().0;
        }
        for life in &self.lives {
            let changes = steps[life.steps.clone()].iter_mut().map(|step| &mut step.0);
            super::slips::measure(changes.rev(), period.now);
        }
        self.lives.iter().map(|life| relive(life, &steps[life.steps.clone()], period)).collect()
    }
}

fn read<'a>(rows: &'a RecordBatch, period: &Period) -> impl Iterator<Item = Change<'a>> {
    version::read(Month::of(TimeMs(0)), rows, &period.calendar, period.calendar.day(period.now))
}

fn relive<'a>(
    life: &'a Life,
    steps: &[(Change<'_>, Option<&str>)],
    period: &Period,
) -> Relived<'a> {
    let present = Month::of(period.now).start().0;
    let mut result =
        Relived { life, state: None, first_day: None, immutable: vec![], is_provisional: false };
    let mut states: BTreeMap<&str, ListingState> = BTreeMap::new();
    let mut moving: BTreeMap<&str, (Timeline, Option<i32>)> = BTreeMap::new();
    for (change, target) in steps {
        let is_deferred = change.order.0 > present;
        result.is_provisional |= change.is_early || is_deferred;
        if is_deferred {
            continue;
        }
        let state = states.entry(change.zip).or_default();
        if let Some((timeline, first_offered)) = moving.remove(change.zip) {
            state.timeline.take_over(timeline, change.version.presence == Presence::Public);
            state.offers.first_offered = first_offered;
        }
        state.order = state.order.max(change.order);
        state.arrived_on = state.arrived_on.max(change.version.arrived_on.0);
        let version = Version { arrived_on: Date(state.arrived_on), ..change.version };
        let presence = state.timeline.presence;
        state.offers.apply(&version);
        let events = state.timeline.advance(&[version], &period.calendar).added;
        result.is_provisional |= state.timeline.has_doubt;
        if change.zip == life.zip {
            result.first_day.get_or_insert(state.arrived_on);
            result.immutable.extend(events.into_iter().filter(|event| !event.is_revisable()));
        }
        // A catch-up can report a move of a listing that was never seen here, or report it again.
        let was_here = matches!(presence, Some(Presence::Public | Presence::Hidden));
        if let Some(target) = target.filter(|_| was_here) {
            let timeline = Timeline { presence, ..state.timeline.hand_over() };
            moving.insert(target, (timeline, state.offers.first_offered));
        }
    }
    Relived { state: states.remove(life.zip.as_str()), ..result }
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
