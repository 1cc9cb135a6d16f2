//! The stored form of the state that lets the statistics continue without reading earlier changes.
//!
//! A record is a row of a Parquet file: a ZIP, a listing id and an encoded value. The id is empty
//! for a value that describes the whole ZIP. Changing the encoding of any value, including those in
//! `days` and `inventory`, requires a new format level. Level 2 appends the screening of its
//! closings to the value of a listing that has any, so level 1 is continued without a rebuild.

use std::sync::Arc;

use arrow_array::builder::{BinaryBuilder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef};
use bincode::{BorrowDecode, Decode, Encode};
use platbook_listing::sales::Defect;
use platbook_listing::{Date, Frequency, HomeIdentity, Market, Status};
use platbook_protocol::{TimeMs, codec};

use super::events::{Event, EventKind, Timeline};
use super::inventory::Offers;
use super::slips::Tenure;
use super::version::{Order, Presence, SaleFacts, Version};
use crate::error::WarehouseError;

/// Returns the schema of the files.
pub(crate) fn schema() -> SchemaRef {
    let fields = [("zip", DataType::Utf8), ("id", DataType::Utf8), ("state", DataType::Binary)];
    Arc::new(Schema::new(fields.map(|(name, kind)| Field::new(name, kind, true)).to_vec()))
}

/// Iterates over the ZIP, id and encoded value of each record.
pub(crate) fn records(batches: &[RecordBatch]) -> impl Iterator<Item = (&str, &str, &[u8])> {
    batches.iter().flat_map(|rows| {
        let zips = rows["zip"].as_string::<i32>();
        let ids = rows["id"].as_string::<i32>();
        let values = rows["state"].as_binary::<i32>();
        (0..rows.num_rows()).map(move |row| (zips.value(row), ids.value(row), values.value(row)))
    })
}

pub(crate) fn decode<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Result<T, WarehouseError> {
    codec::decode_borrowed(bytes).map_err(|error| WarehouseError::State(error.to_string()))
}

/// Builds a batch of records.
#[derive(Default)]
pub(crate) struct StateBuilder {
    zips: StringBuilder,
    ids: StringBuilder,
    values: BinaryBuilder,
    buffer: Vec<u8>,
}

impl StateBuilder {
    pub(crate) fn push(&mut self, zip: &str, id: &str, value: &impl Encode) {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        codec::encode_into(value, &mut buffer);
        self.push_encoded(zip, id, &buffer);
        self.buffer = buffer;
    }

    pub(super) fn push_listing(&mut self, zip: &str, id: &str, listing: ListingState) {
        let closings = listing.timeline.events.iter().filter(|one| one.kind == EventKind::Closed);
        let closings: Vec<_> = closings.map(StoredClosing::of).collect();
        if closings.is_empty() {
            self.push(zip, id, &StoredListing::of(listing));
        } else {
            self.push(zip, id, &(StoredListing::of(listing), closings));
        }
    }

    pub(crate) fn push_encoded(&mut self, zip: &str, id: &str, value: &[u8]) {
        self.zips.append_value(zip);
        self.ids.append_value(id);
        self.values.append_value(value);
    }

    pub(crate) fn finish(mut self) -> Result<RecordBatch, ArrowError> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(self.zips.finish()),
            Arc::new(self.ids.finish()),
            Arc::new(self.values.finish()),
        ];
        RecordBatch::try_new(schema(), columns)
    }
}

/// The state of a ZIP. Days count from 1970.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct ZipState {
    /// The day on which the first row arrived.
    pub(super) observed_from: i32,
    /// The first day whose inventory can be computed from the listings' [`Offers`]. Earlier
    /// releases kept those of only one week.
    pub(super) horizon: i32,
    /// Whether a row is dated in the future, so that the results expire with the day.
    pub(super) is_provisional: bool,
}

/// The state of a listing in one ZIP.
#[derive(Debug, Default)]
pub(super) struct ListingState {
    /// The position and the arrival day of the latest version.
    pub(super) order: Order,
    pub(super) arrived_on: i32,
    pub(super) offers: Offers,
    pub(super) timeline: Timeline,
}

impl ListingState {
    pub(super) fn decode(bytes: &[u8]) -> Result<ListingState, WarehouseError> {
        // Decoding rejects trailing bytes, which tells the two forms apart.
        if let Ok(stored) = codec::decode_borrowed::<StoredListing>(bytes) {
            return stored.parse();
        }
        let (stored, closings): (StoredListing, Vec<StoredClosing>) = decode(bytes)?;
        let mut listing = stored.parse()?;
        let events = listing.timeline.events.iter_mut().filter(|one| one.kind == EventKind::Closed);
        for (event, closing) in events.zip(closings) {
            closing.restore(event)?;
        }
        Ok(listing)
    }
}

#[derive(Encode, Decode)]
struct StoredClosing {
    /// The parcel, the address and the area.
    home: [u32; 3],
    locality: u32,
    position: Option<(f64, f64)>,
    own_defect: Option<u8>,
    defect: Option<u8>,
}

impl StoredClosing {
    fn of(event: &Event) -> StoredClosing {
        let SaleFacts { home, locality, position, defect } = event.version.sale;
        let [own_defect, defect] = [defect, event.defect].map(|one| Some(code(Defect::ALL, one?)));
        StoredClosing {
            home: [home.parcel, home.address, home.area],
            locality,
            position,
            own_defect,
            defect,
        }
    }

    fn restore(self, event: &mut Event) -> Result<(), WarehouseError> {
        let parse = |code: Option<u8>| code.map(|code| value(Defect::ALL, code)).transpose();
        let [parcel, address, area] = self.home;
        let home = HomeIdentity { parcel, address, area };
        event.version.sale = SaleFacts {
            home,
            locality: self.locality,
            position: self.position,
            defect: parse(self.own_defect)?,
        };
        event.defect = parse(self.defect)?;
        Ok(())
    }
}

#[derive(Encode, Decode)]
struct StoredListing {
    order: Order,
    arrived_on: i32,
    offers: Offers,
    events: Vec<StoredEvent>,
    has_final_event: bool,
    next_ordinal: u32,
    cycle_start: u32,
    was_offered: bool,
    presence: Option<Presence>,
    public: Option<StoredVersion>,
    priced: Option<(i64, u8, Option<u8>)>,
}

impl StoredListing {
    fn of(listing: ListingState) -> StoredListing {
        let ListingState { order, arrived_on, offers, timeline } = listing;
        StoredListing {
            order,
            arrived_on,
            offers,
            events: timeline.events.iter().map(StoredEvent::of).collect(),
            has_final_event: timeline.has_final_event,
            next_ordinal: timeline.next_ordinal,
            cycle_start: timeline.cycle_start,
            was_offered: timeline.was_offered,
            presence: timeline.presence,
            public: timeline.public.as_ref().map(StoredVersion::of),
            priced: timeline.priced.map(|(price, market, frequency)| {
                (price, market_code(market), frequency.map(|found| code(&FREQUENCIES, found)))
            }),
        }
    }

    fn parse(self) -> Result<ListingState, WarehouseError> {
        let priced = match self.priced {
            Some((price, code, period)) => Some((price, market(code)?, frequency(period)?)),
            None => None,
        };
        let timeline = Timeline {
            events: self.events.iter().map(StoredEvent::parse).collect::<Result<_, _>>()?,
            has_final_event: self.has_final_event,
            next_ordinal: self.next_ordinal,
            cycle_start: self.cycle_start,
            was_offered: self.was_offered,
            presence: self.presence,
            public: self.public.as_ref().map(StoredVersion::parse).transpose()?,
            priced,
            has_doubt: false,
        };
        let StoredListing { order, arrived_on, offers, .. } = self;
        Ok(ListingState { order, arrived_on, offers, timeline })
    }
}

#[derive(Encode, Decode)]
struct StoredEvent {
    ordinal: u32,
    kind: EventKind,
    day: i32,
    version: StoredVersion,
    price: Option<i64>,
    price_before: Option<i64>,
    reported_on: i32,
}

impl StoredEvent {
    fn of(event: &Event) -> StoredEvent {
        StoredEvent {
            ordinal: event.ordinal,
            kind: event.kind,
            day: event.day.0,
            version: StoredVersion::of(&event.version),
            price: event.price,
            price_before: event.price_before,
            reported_on: event.reported_on.0,
        }
    }

    fn parse(&self) -> Result<Event, WarehouseError> {
        Ok(Event {
            ordinal: self.ordinal,
            kind: self.kind,
            day: Date(self.day),
            version: self.version.parse()?,
            price: self.price,
            price_before: self.price_before,
            reported_on: Date(self.reported_on),
            defect: None,
        })
    }
}

#[derive(Encode, Decode)]
struct StoredVersion {
    arrived_on: i32,
    is_from_feed: bool,
    presence: Presence,
    status: Option<u8>,
    market: u8,
    frequency: Option<u8>,
    is_commercial_lease: bool,
    list_price: Option<i64>,
    original_price: Option<i64>,
    previous_price: Option<i64>,
    close_price: Option<i64>,
    area: Option<f64>,
    listed_on: Option<i32>,
    status_on: Option<i32>,
    price_changed_at: Option<u64>,
    modified_at: Option<u64>,
}

impl StoredVersion {
    fn of(version: &Version) -> StoredVersion {
        StoredVersion {
            arrived_on: version.arrived_on.0,
            is_from_feed: version.is_from_feed,
            presence: version.presence,
            status: version.status.map(|status| code(&STATUSES, status)),
            market: market_code(version.market),
            frequency: version.frequency.map(|frequency| code(&FREQUENCIES, frequency)),
            is_commercial_lease: version.is_commercial_lease,
            list_price: version.list_price,
            original_price: version.original_price,
            previous_price: version.previous_price,
            close_price: version.close_price,
            area: version.area,
            listed_on: version.listed_on.map(|day| day.0),
            status_on: version.status_on.map(|day| day.0),
            price_changed_at: version.price_changed_at.map(|time| time.0),
            modified_at: version.modified_at.map(|time| time.0),
        }
    }

    fn parse(&self) -> Result<Version, WarehouseError> {
        Ok(Version {
            arrived_on: Date(self.arrived_on),
            is_from_feed: self.is_from_feed,
            presence: self.presence,
            status: self.status.map(|code| value(&STATUSES, code)).transpose()?,
            is_absent: false,
            market: market(self.market)?,
            frequency: frequency(self.frequency)?,
            is_commercial_lease: self.is_commercial_lease,
            list_price: self.list_price,
            tenure: Tenure::Lasting,
            original_price: self.original_price,
            previous_price: self.previous_price,
            close_price: self.close_price,
            area: self.area,
            listed_on: self.listed_on.map(Date),
            status_on: self.status_on.map(Date),
            price_changed_at: self.price_changed_at.map(TimeMs),
            modified_at: self.modified_at.map(TimeMs),
            sale: SaleFacts::default(),
        })
    }
}

// A value is stored as its index in these lists, so only append to them.
pub(super) const MARKETS: [Market; 3] = [Market::Sale, Market::Lease, Market::Land];
const STATUSES: [Status; 11] = [
    Status::Active,
    Status::ActiveUnderContract,
    Status::Canceled,
    Status::Closed,
    Status::ComingSoon,
    Status::Delete,
    Status::Expired,
    Status::Hold,
    Status::Incomplete,
    Status::Pending,
    Status::Withdrawn,
];
const FREQUENCIES: [Frequency; 11] = [
    Frequency::Monthly,
    Frequency::Annually,
    Frequency::Daily,
    Frequency::Weekly,
    Frequency::BiWeekly,
    Frequency::SemiMonthly,
    Frequency::BiMonthly,
    Frequency::Quarterly,
    Frequency::SemiAnnually,
    Frequency::Seasonal,
    Frequency::OneTime,
];

fn code<T: Copy + PartialEq>(values: &[T], value: T) -> u8 {
    values.iter().position(|known| *known == value).expect("every value is listed") as u8
}

fn value<T: Copy>(values: &[T], code: u8) -> Result<T, WarehouseError> {
    let unknown = || WarehouseError::State(format!("unknown code {code}"));
    values.get(usize::from(code)).copied().ok_or_else(unknown)
}

pub(super) fn market_code(market: Market) -> u8 {
    code(&MARKETS, market)
}

pub(super) fn market(code: u8) -> Result<Market, WarehouseError> {
    value(&MARKETS, code)
}

fn frequency(code: Option<u8>) -> Result<Option<Frequency>, WarehouseError> {
    code.map(|code| value(&FREQUENCIES, code)).transpose()
}
