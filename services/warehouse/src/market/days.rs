//! Applies changes to the daily statistics of one month. This module performs no I/O.
//!
//! The statistics are stored twice: as [`Cell`]s, which have what is needed to correct them, and as
//! the rows of the public tables.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::Date32Type;
use bincode::{Decode, Encode};
use platbook_listing::{Date, Market};

use super::events::{Event, EventKind};
use super::inventory::{DayKey, Inventory};
use super::state::{self, StateBuilder, market_code};
use super::{COLUMNS, all_markets_columns, columns};
use crate::column::{BatchBuilder, Value};
use crate::error::WarehouseError;
use crate::month::Month;

/// Numbers of events, or changes to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
struct Counts {
    all: i64,
    new: i64,
    closed: i64,
    cuts: i64,
    rises: i64,
}

impl Counts {
    fn add(&mut self, other: Counts) {
        self.all += other.all;
        self.new += other.new;
        self.closed += other.closed;
        self.cuts += other.cuts;
        self.rises += other.rises;
    }
}

/// The statistics of one ZIP, day and market.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
struct Cell {
    /// Whether the warehouse had seen the ZIP by this day. Otherwise its inventory is unknown.
    is_observed: bool,
    inventory: Option<Inventory>,
    counts: Counts,
    median_close_price: Option<f64>,
}

type Cells = BTreeMap<DayKey, Cell>;

/// A change to a [`Cell`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CellChange {
    pub(super) inventory: Option<Inventory>,
    counts: Counts,
    /// Whether a closing was added or removed, so that `median_close_price` replaces the old one.
    pub(super) has_closing: bool,
    pub(super) median_close_price: Option<f64>,
}

/// The changes to the statistics of one ZIP.
#[derive(Debug, Default)]
pub(crate) struct DayChanges {
    pub(super) observed_from: i32,
    /// The inventory of this and all later days is replaced.
    pub(super) inventory_from: i32,
    /// Other days whose inventory is replaced.
    pub(super) corrected: BTreeSet<i32>,
    pub(super) cells: BTreeMap<DayKey, CellChange>,
}

impl DayChanges {
    /// Counts an event: `sign` is 1 if it is added and -1 if it is removed.
    pub(super) fn count(&mut self, event: &Event, sign: i64) {
        let count = |kind: EventKind| sign * i64::from(event.kind == kind && !event.is_duplicate());
        let cell = self.cells.entry(day_key(event)).or_default();
        cell.has_closing |= event.kind == EventKind::Closed;
        cell.counts.add(Counts {
            all: sign,
            new: count(EventKind::New),
            closed: count(EventKind::Closed),
            cuts: count(EventKind::PriceCut),
            rises: count(EventKind::PriceRise),
        });
    }

    fn apply(&self, month: Month, cells: &mut Cells) {
        let first = Date::of(month.start()).0;
        // The partition of 1970-01 also holds earlier days.
        let first = if first == 0 { i32::MIN } else { first };
        let end = Date::of(month.next().start()).0;
        for ((day, _), cell) in cells.iter_mut() {
            if *day >= self.inventory_from || self.corrected.contains(day) {
                cell.inventory = None;
            }
        }
        for (key, change) in self.cells.range((first, 0)..(end, 0)) {
            let cell = cells.entry(*key).or_default();
            cell.inventory = change.inventory.or(cell.inventory);
            cell.counts.add(change.counts);
            if change.has_closing {
                cell.median_close_price = change.median_close_price;
            }
        }
        cells.retain(|(day, _), cell| {
            cell.is_observed = *day >= self.observed_from;
            cell.inventory.is_some() || cell.counts.all > 0
        });
    }
}

/// Subtracts stored rows of `listing_events`, none of which is revisable, from the counts.
pub(crate) fn discount(events: &RecordBatch, changes: &mut BTreeMap<String, DayChanges>) {
    let [zips, kinds, markets] =
        ["zip", "event", "market"].map(|name| events[name].as_string::<i32>());
    for (row, day) in events["day"].as_primitive::<Date32Type>().values().iter().enumerate() {
        // A stale ZIP has no changes, because it is about to be rebuilt.
        let Some(changes) = changes.get_mut(zips.value(row)) else { continue };
        let market = state::MARKETS.into_iter().find(|market| market.name() == markets.value(row));
        let count = |kind: EventKind| -i64::from(kind.name() == kinds.value(row));
        let cell = changes.cells.entry((*day, market.map_or(0, market_code))).or_default();
        cell.counts.add(Counts {
            all: -1,
            cuts: count(EventKind::PriceCut),
            rises: count(EventKind::PriceRise),
            ..Counts::default()
        });
    }
}

pub(super) fn day_key(event: &Event) -> DayKey {
    (event.day.0, market_code(event.version.market))
}

/// Returns the partition of a day.
pub(super) fn month_of(day: i32) -> Month {
    Month::of(Date(day.max(0)).start())
}

/// The statistics of one month and ZIP range.
pub(crate) struct MonthOfDays {
    pub(crate) cells: RecordBatch,
    /// The rows of `market_days`.
    pub(crate) markets: RecordBatch,
    /// The rows of `zip_days`.
    pub(crate) sales: RecordBatch,
}

/// Applies `changes` to the `stored` cells of a month. Returns `None` if they stay the same.
pub(crate) fn apply_days(
    month: Month,
    stored: &[RecordBatch],
    changes: &BTreeMap<String, DayChanges>,
) -> Result<Option<MonthOfDays>, WarehouseError> {
    let mut zips: BTreeMap<&str, Option<&[u8]>> =
        changes.keys().map(|zip| (zip.as_str(), None)).collect();
    zips.extend(state::records(stored).map(|(zip, _, bytes)| (zip, Some(bytes))));
    let mut state = StateBuilder::default();
    let mut markets = BatchBuilder::new(all_markets_columns(), 0);
    let mut sales = BatchBuilder::new(columns(), 0);
    let mut is_changed = false;
    for (zip, bytes) in zips {
        let mut cells = bytes.map(state::decode::<Cells>).transpose()?.unwrap_or_default();
        if let Some(changes) = changes.get(zip) {
            let before = cells.clone();
            changes.apply(month, &mut cells);
            is_changed |= cells != before;
        }
        if !cells.is_empty() {
            state.push(zip, "", &cells);
        }
        for ((day, market), cell) in cells {
            let row = cell.row(zip, day);
            let market = state::market(market)?;
            markets.extend(row.into_iter().chain([Value::Text(market.name())]));
            if market == Market::Sale {
                sales.extend(row);
            }
        }
    }
    if !is_changed {
        return Ok(None);
    }
    let cells = state.finish()?;
    Ok(Some(MonthOfDays { cells, markets: markets.finish()?, sales: sales.finish()? }))
}

impl Cell {
    fn row<'a>(&self, zip: &'a str, day: i32) -> [Value<'a>; COLUMNS.len()] {
        let inventory = self.inventory.unwrap_or_default();
        [
            Value::Text(zip),
            Value::Date(day),
            Value::long(self.is_observed.then_some(inventory.active)),
            Value::long(self.is_observed.then_some(inventory.pending)),
            Value::Long(self.counts.new),
            Value::Long(self.counts.closed),
            Value::Long(self.counts.cuts),
            Value::Long(self.counts.rises),
            Value::double(inventory.prices[0]),
            Value::double(inventory.prices[1]),
            Value::double(inventory.prices[2]),
            Value::double(inventory.median_per_area),
            Value::double(inventory.median_days_listed),
            Value::double(self.median_close_price),
        ]
    }
}
