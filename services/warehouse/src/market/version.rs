//! Reads the columns of `listing_changes` from which events and statistics are derived.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrowPrimitiveType, RecordBatch};
use bincode::{Decode, Encode};
use platbook_listing::home::with_partial_address;
use platbook_listing::sales::{Defect, locality};
use platbook_listing::{
    Date, Frequency, HomeIdentity, Market, OFF_THE_MARKET, PropertyType, Status,
};
use platbook_protocol::TimeMs;

use super::slips::Tenure;
use crate::calendar::Calendar;
use crate::changes::{CHANGED_AT, EFFECTIVE_AT, REASON, Reason};
use crate::listing::HIDDEN;
use crate::month::Month;

/// The state of a listing in one ZIP after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Presence {
    Public,
    Hidden,
    Deleted,
    Moved,
}

/// The order of a listing's versions, as in `listing_history`: by the start of the partition,
/// imports before other rows, by revision, and a change before a snapshot row that repeats it.
pub(super) type Order = (u64, bool, i64, bool);

/// One row of `listing_changes`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    pub(super) zip: &'a str,
    pub(super) id: &'a str,
    pub(super) order: Order,
    /// When the version became current.
    pub(super) at: TimeMs,
    /// Whether the row is dated after today, and counted as of today for now.
    pub(super) is_early: bool,
    pub(super) version: Version,
}

/// The values of a listing after a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    /// The day on which the version became current: when it was sent, or else when it arrived.
    pub(super) arrived_on: Date,
    pub(super) is_from_feed: bool,
    pub(super) presence: Presence,
    pub(super) status: Option<Status>,
    /// Whether it has no status because it has left its export. The state does not keep this.
    pub(super) is_absent: bool,
    pub(super) market: Market,
    pub(super) frequency: Option<Frequency>,
    pub(super) is_commercial_lease: bool,
    pub(super) list_price: Option<i64>,
    pub(super) tenure: Tenure,
    pub(super) original_price: Option<i64>,
    pub(super) previous_price: Option<i64>,
    pub(super) close_price: Option<i64>,
    /// The lot size for land, and otherwise the living area.
    pub(super) area: Option<f64>,
    pub(super) listed_on: Option<Date>,
    pub(super) status_on: Option<Date>,
    pub(super) price_changed_at: Option<TimeMs>,
    pub(super) modified_at: Option<TimeMs>,
    pub(super) sale: SaleFacts,
}

/// What the screening of a closed listing needs. It is empty for rows of level 2.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct SaleFacts {
    pub(super) home: HomeIdentity,
    pub(super) locality: u32,
    pub(super) position: Option<(f64, f64)>,
    pub(super) defect: Option<Defect>,
}

impl Version {
    /// Converts a rent to a monthly amount. Commercial rents are not comparable, because feeds
    /// quote some in total and others per square foot.
    pub(super) fn comparable(&self, price: Option<i64>) -> Option<f64> {
        let price = price.filter(|_| !self.is_commercial_lease)? as f64;
        if self.market != Market::Lease {
            return Some(price);
        }
        Some(price * f64::from(self.frequency?.per_year()?) / 12.0)
    }

    /// Returns whether the status is active or under contract.
    pub(super) fn is_offered(&self) -> bool {
        self.status.is_some_and(|status| status == Status::Active || status.is_under_contract())
    }

    pub(super) fn is_inventory(&self) -> bool {
        self.presence == Presence::Public && self.is_offered()
    }
}

/// Returns the rows sorted by ZIP and id, with the versions of each listing in order.
pub(super) fn sorted<'a>(
    batches: &'a BTreeMap<Month, Vec<RecordBatch>>,
    calendar: &Calendar,
    today: Date,
) -> Vec<Change<'a>> {
    let count = batches.values().flatten().map(RecordBatch::num_rows).sum();
    let mut changes = Vec::with_capacity(count);
    for (month, batches) in batches {
        changes.extend(batches.iter().flat_map(|rows| read(*month, rows, calendar, today)));
    }
    changes.sort_by_cached_key(|change| (change.zip, change.id, change.order));
    changes
}

fn primitive<T: ArrowPrimitiveType>(
    rows: &RecordBatch,
    name: &'static str,
) -> impl Fn(usize) -> Option<T::Native> {
    let values = rows[name].as_primitive::<T>();
    move |row| values.is_valid(row).then(|| values.value(row))
}

fn text<'a>(rows: &'a RecordBatch, name: &'static str) -> impl Fn(usize) -> Option<&'a str> {
    let values = rows[name].as_string::<i32>();
    move |row| values.is_valid(row).then(|| values.value(row))
}

fn time(rows: &RecordBatch, name: &'static str) -> impl Fn(usize) -> Option<TimeMs> {
    let micros = primitive::<TimestampMicrosecondType>(rows, name);
    move |row| u64::try_from(micros(row)? / 1_000).ok().map(TimeMs)
}

fn sale_facts(rows: &RecordBatch) -> impl Fn(usize) -> SaleFacts {
    let [status, parcel, address, defect] =
        ["standard_status", "parcel_number", "home_address", "sale_defect"]
            .map(|name| text(rows, name));
    let [latitude, longitude] =
        ["latitude", "longitude"].map(|name| primitive::<Float64Type>(rows, name));
    let area = primitive::<Int64Type>(rows, "living_area");
    let city = text(rows, "city");
    let line = text(rows, "unparsed_address");
    move |row| {
        if status(row) != Some(Status::Closed.name()) {
            return SaleFacts::default();
        }
        let defect = Defect::ALL.iter().copied().find(|known| Some(known.name()) == defect(row));
        // State of level 1 has no areas, and must give the same result as a rebuild from its rows.
        let area = parcel(row).or(address(row)).and_then(|_| area(row)?.try_into().ok());
        let home = HomeIdentity::new(parcel(row), address(row), area);
        let street = line(row).and_then(|line| line.split(',').next());
        let home = street.map_or(home, |street| with_partial_address(home, street));
        SaleFacts {
            home,
            locality: locality(city(row)),
            position: latitude(row).zip(longitude(row)),
            defect,
        }
    }
}

fn presence(op: Option<&str>, visibility: Option<&str>) -> Presence {
    match op {
        Some("upsert") if visibility.is_none_or(|v| v == HIDDEN) => Presence::Hidden,
        Some("upsert") => Presence::Public,
        Some("moved") => Presence::Moved,
        _ => Presence::Deleted,
    }
}

pub(super) fn read<'a>(
    month: Month,
    rows: &'a RecordBatch,
    calendar: &Calendar,
    today: Date,
) -> impl Iterator<Item = Change<'a>> {
    let [zip, id, op, reason] = ["zip", "id", "op", REASON].map(|name| text(rows, name));
    let status = text(rows, "standard_status");
    let property_type = text(rows, "property_type");
    let market = text(rows, "market");
    let visibility = text(rows, "visibility");
    let frequency = text(rows, "lease_frequency");
    let revision = primitive::<Int64Type>(rows, "revision");
    let list_price = primitive::<Int64Type>(rows, "list_price");
    let original_price = primitive::<Int64Type>(rows, "original_list_price");
    let previous_price = primitive::<Int64Type>(rows, "previous_list_price");
    let close_price = primitive::<Int64Type>(rows, "close_price");
    let living_area = primitive::<Int64Type>(rows, "living_area");
    let lot_size = primitive::<Float64Type>(rows, "lot_size_square_feet");
    let listed_on = primitive::<Date32Type>(rows, "listed_on");
    let status_on = primitive::<Date32Type>(rows, "status_on");
    let changed_at = time(rows, CHANGED_AT);
    let price_changed_at = time(rows, "price_change_timestamp");
    let modified_at = time(rows, "modification_timestamp");
    let sale = sale_facts(rows);
    let sent = rows.column_by_name(EFFECTIVE_AT);
    let start = month.start();
    (0..rows.num_rows()).map(move |row| {
        let is_imported = reason(row) == Some(Reason::Import.name());
        let (market, area) = match market(row) {
            Some("land") => (Market::Land, lot_size(row)),
            Some("lease") => (Market::Lease, living_area(row).map(|area| area as f64)),
            _ => (Market::Sale, living_area(row).map(|area| area as f64)),
        };
        // A snapshot row can predate its partition.
        let arrived_on = calendar.day(changed_at(row).unwrap_or(start).max(start));
        let version = Version {
            arrived_on: arrived_on.min(today),
            // An archive has the messages of a feed, and dates them as such.
            is_from_feed: (is_imported && sent.is_some_and(|times| times.is_valid(row)))
                || matches!(reason(row).map(Reason::parse), Some(Reason::Feed | Reason::Late)),
            presence: presence(op(row), visibility(row)),
            status: status(row).and_then(Status::parse),
            is_absent: status(row) == Some(OFF_THE_MARKET),
            market,
            frequency: frequency(row).and_then(Frequency::parse),
            is_commercial_lease: property_type(row) == Some(PropertyType::CommercialLease.name()),
            list_price: list_price(row),
            tenure: Tenure::Lasting,
            original_price: original_price(row),
            previous_price: previous_price(row),
            close_price: close_price(row),
            area: area.filter(|area| *area > 0.0),
            listed_on: listed_on(row).map(Date),
            status_on: status_on(row).map(Date),
            price_changed_at: price_changed_at(row),
            modified_at: modified_at(row),
            sale: sale(row),
        };
        Change {
            zip: zip(row).unwrap_or_default(),
            id: id(row).unwrap_or_default(),
            order: (start.0, !is_imported, revision(row).unwrap_or(0), !version.is_from_feed),
            at: changed_at(row).unwrap_or(start),
            is_early: arrived_on > today,
            version,
        }
    })
}
