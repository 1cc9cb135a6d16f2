//! Applies new rows of `listing_changes` to the state of their ZIPs, and returns the resulting
//! changes to events and statistics. This module performs no I/O.
//!
//! New rows move the state of a listing forwards, and a correction replaces it. A ZIP is reported
//! as stale if any other row precedes the latest version of its listing, or if an earlier release
//! has dropped the offers that the inventory of an affected day needs.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use platbook_listing::Date;
use platbook_listing::statistics::quantile;
use platbook_protocol::TimeMs;

use super::closings::Closings;
use super::days::{DayChanges, day_key, month_of};
use super::events::Amendments;
use super::inventory::{DayKey, summarize};
use super::life::{Lives, Relived};
use super::settled::{Recall, SETTLING_DAYS, Settled};
use super::state::{self, ListingState, StateBuilder, ZipState};
use super::version::{self, Change, Version};
use crate::calendar::Calendar;
use crate::column::BatchBuilder;
use crate::error::WarehouseError;
use crate::keys::Keys;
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
    /// The settled listings that the closing of another has changed. The new state has them.
    pub(crate) revived: Keys,
}

/// Applies `changes` and `corrections`, which concern different listings, to the `stored` state of
/// a ZIP range. Returns the new state and the effects. `stored` must have the listings that change;
/// `recall` provides the others that it lacks.
pub(crate) fn update(
    stored: &[RecordBatch],
    recall: &Recall<'_>,
    changes: &BTreeMap<Month, Vec<RecordBatch>>,
    corrections: &Lives,
    period: &Period,
) -> Result<(RecordBatch, Update), WarehouseError> {
    let today = period.calendar.day(period.now).0;
    let mut changes = version::sorted(changes, &period.calendar, Date(today));
    for listing in changes.chunk_by_mut(|a, b| (a.zip, a.id) == (b.zip, b.id)) {
        super::slips::measure(listing.iter_mut().rev(), period.now);
    }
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
            let mut zip = Zip::load(name, records, recall, period, today)?;
            if zip.can_apply(changes)
                && zip.can_correct(&relived, period)?
                && !(zip.state.is_provisional && has_new_day)
            {
                zip.apply(changes, relived, period, &mut update)?;
                zip.finish(today, &mut state, &mut update)?;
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
    settled: Settled<'a>,
    days: DayChanges,
}

impl<'a> Zip<'a> {
    fn load(
        name: &'a str,
        records: &[Record<'a>],
        recall: &'a Recall<'a>,
        period: &Period,
        today: i32,
    ) -> Result<Zip<'a>, WarehouseError> {
        let mut zip = Zip {
            name,
            state: ZipState { observed_from: i32::MAX, horizon: i32::MIN, is_provisional: false },
            listings: BTreeMap::new(),
            settled: Settled::new(name, recall),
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

    fn can_correct(
        &mut self,
        relived: &[Relived<'_>],
        period: &Period,
    ) -> Result<bool, WarehouseError> {
        let day = |time| period.calendar.day(time).0;
        let mut times = relived.iter().filter_map(|one| one.life.differs_from);
        if times.any(|time| day(time) < self.state.horizon) {
            return Ok(false);
        }
        let first = self.state.observed_from;
        // If the ZIP's first version has lost the replay, the state cannot tell which is first now.
        let may_begin_later = relived.iter().any(|one| {
            self.listings.contains_key(one.life.id.as_str()) && day(one.life.earliest) <= first
        });
        if !may_begin_later || relived.iter().filter_map(|one| one.first_day).any(|at| at <= first)
        {
            return Ok(true);
        }
        let is_first =
            |one: &ListingState| one.offers.first_day().unwrap_or(one.arrived_on) <= first;
        let ids: BTreeSet<&str> = relived.iter().map(|one| one.life.id.as_str()).collect();
        if self.listings.iter().any(|(id, one)| !ids.contains(id) && is_first(one)) {
            return Ok(true);
        }
        self.settled.reach(i32::MIN)?;
        Ok(self.settled.listings.values().any(is_first))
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
    ) -> Result<(), WarehouseError> {
        let present = Month::of(period.now).start().0;
        let mut versions: Vec<Version> = Vec::new();
        let ids = changes.iter().map(|change| change.id);
        let ids = ids.chain(relived.iter().map(|one| one.life.id.as_str()));
        let closings = Closings::of(ids.collect(), &self.listings);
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
            self.state.is_provisional |= listing.timeline.has_doubt;
            self.amend(id, &amendments, update);
        }
        for (id, amendments) in closings.amend(&mut self.listings, &mut self.settled)? {
            self.amend(&id, &amendments, update);
        }
        Ok(())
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
    fn finish(
        mut self,
        today: i32,
        state: &mut StateBuilder,
        update: &mut Update,
    ) -> Result<(), WarehouseError> {
        let corrected = self.days.corrected.range(..self.days.inventory_from).copied();
        update.months.extend(corrected.clone().map(month_of));
        let days: Vec<i32> = corrected.chain(self.days.inventory_from..=today).collect();
        if let Some(first) = days.first().filter(|day| **day < today - SETTLING_DAYS) {
            self.settled.reach(*first)?;
        }
        // The screening has already read the closings of each day on which one has changed.
        let listings = || self.listings.values().chain(self.settled.listings.values());
        for run in days.chunk_by(|a, b| a + 1 == *b).flat_map(|run| run.chunks(SAMPLED_DAYS)) {
            let offers = listings().map(|listing| &listing.offers);
            for (key, inventory) in summarize(offers, run[0]..run[0] + run.len() as i32) {
                self.days.cells.entry(key).or_default().inventory = Some(inventory);
            }
        }
        let mut closings: BTreeMap<DayKey, Vec<f64>> = BTreeMap::new();
        for event in listings().flat_map(|listing| listing.timeline.closings()) {
            closings.entry(day_key(event)).or_default().extend(event.comparable_price());
        }
        for (key, cell) in self.days.cells.iter_mut().filter(|(_, cell)| cell.has_closing) {
            cell.median_close_price = closings.get_mut(key).and_then(|all| quantile(all, 0.5));
        }
        self.days.observed_from = self.state.observed_from;
        update.days.insert(self.name.to_string(), self.days);

        state.push(self.name, "", &self.state);
        let Settled { listings: mut settled, revived, .. } = self.settled;
        let mut listings: BTreeMap<&str, ListingState> = self.listings;
        for id in &revived {
            update.revived.insert(self.name, id);
            listings.extend(settled.remove(id).map(|listing| (id.as_str(), listing)));
        }
        for (id, listing) in listings {
            state.push_listing(self.name, id, listing);
        }
        Ok(())
    }
}
