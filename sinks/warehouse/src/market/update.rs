//! Applies new rows of `listing_changes` to the state of their ZIPs, and returns the resulting
//! changes to events and statistics. This module performs no I/O.
//!
//! New rows move the state of a listing forwards, and a correction replaces it. A ZIP is reported
//! as stale if any other row precedes the latest version of its listing, or if an earlier release
//! has dropped the offers that the inventory of an affected day needs.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use platbook_listing::statistics::quantile;
use platbook_listing::{Date, Status};
use platbook_protocol::TimeMs;

use super::closings::Closings;
use super::days::{DayChanges, day_key, month_of};
use super::events::{Amendments, EventKind};
use super::inventory::{DayKey, summarize};
use super::life::{Lives, Relived};
use super::state::{self, ListingState, StateBuilder, ZipState};
use super::version::{self, Change, Version};
use crate::calendar::Calendar;
use crate::column::BatchBuilder;
use crate::error::WarehouseError;
use crate::month::Month;

/// The number of days whose prices are in memory at a time.
const SAMPLED_DAYS: usize = 32;

/// The time between two updates.
#[derive(Clone, Debug)]
pub(crate) struct Period {
    pub(crate) calendar: Calendar,
    /// The time of the previous update, or `None` if the ZIPs are derived from scratch.
    pub(crate) since: Option<TimeMs>,
    pub(crate) now: TimeMs,
}

impl Period {
    /// Returns whether a day or a partition has begun, which affects ZIPs without new rows too.
    pub(crate) fn has_new_day(&self) -> bool {
        let date = |time: TimeMs| (self.calendar.day(time), Month::of(time));
        self.since.is_some_and(|since| date(since) != date(self.now))
    }
}

/// The changes to one month of `listing_events`.
pub(crate) struct EventChanges {
    /// The ZIP, id and ordinal of each revisable event that is withdrawn or replaced.
    pub(crate) removed: BTreeSet<(String, String, i64)>,
    pub(crate) revisable: BatchBuilder,
    pub(crate) immutable: BatchBuilder,
    /// All events of the corrected listings that are not revisable. They are counted as new.
    pub(crate) corrected: BatchBuilder,
}

impl Default for EventChanges {
    fn default() -> EventChanges {
        let rows = || BatchBuilder::new(super::event_columns(), 0);
        EventChanges {
            removed: BTreeSet::new(),
            revisable: rows(),
            immutable: rows(),
            corrected: rows(),
        }
    }
}

/// The effects of new rows on a ZIP range.
#[derive(Default)]
pub(crate) struct Update {
    /// The ZIPs that must be derived again from all their changes.
    pub(crate) stale: Vec<String>,
    pub(crate) events: BTreeMap<Month, EventChanges>,
    pub(crate) days: BTreeMap<String, DayChanges>,
    /// The months that `days` can affect.
    pub(crate) months: BTreeSet<Month>,
}

/// Applies `changes` and `corrections`, which concern different listings, to the `stored` state of
/// a ZIP range. Returns the new state and the effects.
pub(crate) fn update(
    stored: &[RecordBatch],
    changes: &BTreeMap<Month, Vec<RecordBatch>>,
    corrections: &Lives,
    period: &Period,
) -> Result<(RecordBatch, Update), WarehouseError> {
    let today = period.calendar.day(period.now).0;
    let changes = version::sorted(changes, &period.calendar, Date(today));
    let records: Vec<Record<'_>> = state::records(stored).collect();
    let mut zips: BTreeMap<&str, (&[Record<'_>], &[Change<'_>])> = BTreeMap::new();
    for records in records.chunk_by(|a, b| a.0 == b.0) {
        zips.entry(records[0].0).or_default().0 = records;
    }
    for changes in changes.chunk_by(|a, b| a.zip == b.zip) {
        zips.entry(changes[0].zip).or_default().1 = changes;
    }
    let mut relived: BTreeMap<&str, Vec<Relived<'_>>> = BTreeMap::new();
    for one in corrections.relive(period) {
        zips.entry(&one.life.zip).or_default();
        relived.entry(&one.life.zip).or_default().push(one);
    }
    let has_new_day = period.has_new_day();
    let mut update = Update::default();
    let mut state = StateBuilder::default();
    for (name, (records, changes)) in zips {
        let relived = relived.remove(name).unwrap_or_default();
        if has_new_day || !changes.is_empty() || !relived.is_empty() {
            let mut zip = Zip::load(name, records, period, today)?;
            if zip.can_apply(changes)
                && zip.can_correct(&relived, period)
                && !(zip.state.is_provisional && has_new_day)
            {
                zip.apply(changes, relived, period, &mut update);
                zip.finish(today, &mut state, &mut update);
                continue;
            }
            update.stale.push(name.to_string());
        }
        records.iter().for_each(|(zip, id, value)| state.push_encoded(zip, id, value));
    }
    update.months.extend(update.events.keys().copied());
    if let Some(first) = update.days.values().map(|days| days.inventory_from).min() {
        update.months.extend((first..=today).map(month_of));
    }
    Ok((state.finish()?, update))
}

type Record<'a> = (&'a str, &'a str, &'a [u8]);

struct Zip<'a> {
    name: &'a str,
    state: ZipState,
    listings: BTreeMap<&'a str, ListingState>,
    days: DayChanges,
}

impl<'a> Zip<'a> {
    fn load(
        name: &'a str,
        records: &[Record<'a>],
        period: &Period,
        today: i32,
    ) -> Result<Zip<'a>, WarehouseError> {
        let mut zip = Zip {
            name,
            state: ZipState { observed_from: i32::MAX, horizon: i32::MIN, is_provisional: false },
            listings: BTreeMap::new(),
            days: DayChanges::default(),
        };
        zip.days.inventory_from = period.since.map_or(today, |at| period.calendar.day(at).0) + 1;
        if let Some(((_, _, header), listings)) = records.split_first() {
            zip.state = state::decode(header)?;
            for (_, id, value) in listings {
                zip.listings.insert(id, ListingState::decode(value)?);
            }
        }
        Ok(zip)
    }

    fn can_apply(&self, changes: &[Change<'_>]) -> bool {
        changes.chunk_by(|a, b| a.id == b.id).all(|changes| {
            let first = &changes[0];
            let known = self.listings.get(first.id);
            let day = first.version.arrived_on.0.max(known.map_or(0, |known| known.arrived_on));
            day >= self.state.horizon && known.is_none_or(|known| known.order <= first.order)
        })
    }

    fn can_correct(&self, relived: &[Relived<'_>], period: &Period) -> bool {
        let day = |time| period.calendar.day(time).0;
        let first = self.state.observed_from;
        // If the ZIP's first version has lost the replay, the state cannot tell which is first now.
        let may_begin_later = relived.iter().any(|one| {
            self.listings.contains_key(one.life.id.as_str()) && day(one.life.earliest) <= first
        });
        let has_first_version = || {
            let ids: BTreeSet<&str> = relived.iter().map(|one| one.life.id.as_str()).collect();
            let others = self.listings.iter().filter(|(id, _)| !ids.contains(*id));
            let others = others.map(|(_, one)| one.offers.first_day().unwrap_or(one.arrived_on));
            relived.iter().filter_map(|one| one.first_day).chain(others).any(|day| day <= first)
        };
        let mut times = relived.iter().filter_map(|one| one.life.differs_from);
        times.all(|time| day(time) >= self.state.horizon)
            && (!may_begin_later || has_first_version())
    }

    /// Replaces the state of a listing.
    fn correct(&mut self, relived: Relived<'a>, period: &Period, update: &mut Update) {
        let Relived { life, state, first_day, immutable, is_provisional } = relived;
        let today = period.calendar.day(period.now).0;
        let old = self.listings.remove(life.id.as_str()).unwrap_or_default();
        let new = state.unwrap_or_default();
        self.days
            .corrected
            .extend(old.offers.differences(&new.offers, self.state.horizon..today + 1));
        let dates = [&old, &new].map(|state| state.timeline.listing_dates());
        self.amend(&life.id, &Amendments::between(&dates[0], &dates[1]), update);
        for event in immutable {
            self.days.count(&event, 1);
            let month = update.events.entry(month_of(event.day.0)).or_default();
            month.corrected.extend(event.row(self.name, &life.id));
        }
        self.state.is_provisional |= is_provisional;
        if let Some(day) = first_day {
            // The inventory of these days is no longer unknown.
            self.days.corrected.extend(day..self.state.observed_from.min(today + 1));
            self.state.observed_from = self.state.observed_from.min(day);
            self.listings.insert(&life.id, new);
        }
    }

    fn apply(
        &mut self,
        changes: &[Change<'a>],
        relived: Vec<Relived<'a>>,
        period: &Period,
        update: &mut Update,
    ) {
        let present = Month::of(period.now).start().0;
        let mut versions: Vec<Version> = Vec::new();
        // Most updates concern listings that are still offered, and need no screening.
        let affects_closings = changes.iter().any(|change| {
            let mut events =
                self.listings.get(change.id).into_iter().flat_map(|one| &one.timeline.events);
            change.version.status == Some(Status::Closed)
                || events.any(|event| event.kind == EventKind::Closed)
        });
        let corrects_closings = relived.iter().any(|one| {
            let mut states = one.state.iter().chain(self.listings.get(one.life.id.as_str()));
            states.any(|state| state.timeline.closings().next().is_some())
        });
        let closings =
            (affects_closings || corrects_closings).then(|| Closings::of(&self.listings));
        relived.into_iter().for_each(|one| self.correct(one, period, update));
        for changes in changes.chunk_by(|a, b| a.id == b.id) {
            let id = changes[0].id;
            let listing = self.listings.entry(id).or_default();
            versions.clear();
            for change in changes {
                // A row in the partition of a future month is left until that month begins.
                let is_deferred = change.order.0 > present;
                self.state.is_provisional |= change.is_early || is_deferred;
                if is_deferred {
                    continue;
                }
                // Clocks can move backwards.
                let day = listing.arrived_on.max(change.version.arrived_on.0);
                let version = Version { arrived_on: Date(day), ..change.version };
                listing.order = change.order;
                listing.arrived_on = day;
                listing.offers.apply(&version);
                versions.push(version);
                self.state.observed_from = self.state.observed_from.min(day);
                self.days.inventory_from = self.days.inventory_from.min(day);
            }
            let amendments = listing.timeline.advance(&versions, &period.calendar);
            self.amend(id, &amendments, update);
        }
        if let Some(closings) = closings {
            for (id, amendments) in closings.amend(&mut self.listings) {
                self.amend(id, &amendments, update);
            }
        }
    }

    fn amend(&mut self, id: &str, amendments: &Amendments, update: &mut Update) {
        for event in &amendments.removed {
            self.days.count(event, -1);
            let key = (self.name.to_string(), id.to_string(), i64::from(event.ordinal));
            update.events.entry(month_of(event.day.0)).or_default().removed.insert(key);
        }
        for event in &amendments.added {
            self.days.count(event, 1);
            let month = update.events.entry(month_of(event.day.0)).or_default();
            let rows =
                if event.is_revisable() { &mut month.revisable } else { &mut month.immutable };
            rows.extend(event.row(self.name, id));
        }
    }

    /// Recomputes the figures that cannot be corrected by addition, and stores the state.
    fn finish(mut self, today: i32, state: &mut StateBuilder, update: &mut Update) {
        let corrected = self.days.corrected.range(..self.days.inventory_from).copied();
        update.months.extend(corrected.clone().map(month_of));
        let days: Vec<i32> = corrected.chain(self.days.inventory_from..=today).collect();
        for run in days.chunk_by(|a, b| a + 1 == *b).flat_map(|run| run.chunks(SAMPLED_DAYS)) {
            let offers = self.listings.values().map(|listing| &listing.offers);
            for (key, inventory) in summarize(offers, run[0]..run[0] + run.len() as i32) {
                self.days.cells.entry(key).or_default().inventory = Some(inventory);
            }
        }
        let mut closings: BTreeMap<DayKey, Vec<f64>> = BTreeMap::new();
        for event in self.listings.values().flat_map(|listing| listing.timeline.closings()) {
            closings.entry(day_key(event)).or_default().extend(event.comparable_price());
        }
        for (key, cell) in self.days.cells.iter_mut().filter(|(_, cell)| cell.has_closing) {
            cell.median_close_price = closings.get_mut(key).and_then(|all| quantile(all, 0.5));
        }
        self.days.observed_from = self.state.observed_from;
        update.days.insert(self.name.to_string(), self.days);

        state.push(self.name, "", &self.state);
        for (id, listing) in self.listings {
            state.push_listing(self.name, id, listing);
        }
    }
}
