//! The listings of one ZIP in their encoded form, which is the same in memory and in a file.
//!
//! An encoded row takes a quarter of the memory of a decoded one, and a page has to visit all rows
//! anyway. Hidden listings have a record without a row, so that they are not read again either.

use std::collections::BTreeMap;

use bincode::{BorrowDecode, Decode, Encode};
use platbook_listing::sales::{Closing, Defect};
use platbook_listing::{Date, HomeIdentity, Market, TimeOnMarket};
use platbook_protocol::{Revision, codec};
use platbook_valuation::{HomeType, Sale};

use super::MARKETS;
use super::statistics::{Row, Stage};

/// The new state of some listings by their IDs, or `None` for those that have left the ZIP.
pub(super) type Updates = BTreeMap<String, Option<Encoded>>;

/// One revision of a listing.
pub(super) struct Encoded {
    revision: Revision,
    row: Option<Vec<u8>>,
}

impl Encoded {
    pub(super) fn of(body: &[u8], revision: Revision) -> Encoded {
        let row = Row::of(platbook_listing::read(body), revision.time().0);
        let encode = |row: Row| {
            let mut bytes = Vec::new();
            codec::encode_into(&StoredRow::of(&row), &mut bytes);
            bytes
        };
        Encoded { revision, row: row.map(encode) }
    }
}

#[derive(BorrowDecode, Encode)]
struct Record<'a> {
    id: &'a str,
    revision: Revision,
    /// A [`StoredRow`], unless the listing is hidden.
    row: Option<&'a [u8]>,
}

/// Appends a value after its length. IDs and cities are limited, so every value is short.
pub(super) fn push_frame(value: &impl Encode, bytes: &mut Vec<u8>) {
    let start = bytes.len();
    bytes.extend([0; 2]);
    codec::encode_into(value, bytes);
    let length = u16::try_from(bytes.len() - start - 2).expect("a frame is shorter than 64 KiB");
    bytes[start..start + 2].copy_from_slice(&length.to_le_bytes());
}

/// Removes the first value from `bytes`, or returns `None` if they do not start with one.
pub(super) fn pop_frame<'a, T: BorrowDecode<'a, ()>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (frame, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
    *bytes = rest;
    codec::decode_borrowed(frame).ok()
}

/// A valid frame for each listing, in the order of their IDs.
#[derive(Default)]
pub(super) struct Records {
    bytes: Vec<u8>,
    count: usize,
}

impl Records {
    /// Returns `None` unless every record and row can be decoded.
    pub(super) fn parse(bytes: &[u8]) -> Option<Records> {
        let mut rest = bytes;
        let mut count = 0;
        while !rest.is_empty() {
            if let Some(row) = pop_frame::<Record<'_>>(&mut rest)?.row {
                decode(row)?;
            }
            count += 1;
        }
        Some(Records { bytes: bytes.to_vec(), count })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the number of listings, including hidden ones.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || pop_frame(&mut rest))
    }

    pub(super) fn revisions(&self) -> BTreeMap<&str, Revision> {
        self.iter().map(|record| (record.id, record.revision)).collect()
    }

    /// Returns the public listings by their IDs.
    pub(super) fn rows(&self) -> BTreeMap<String, Row> {
        let row = |record: Record<'_>| {
            let row = decode(record.row?).expect("the row was encoded here, or has been checked");
            Some((record.id.to_string(), row))
        };
        self.iter().filter_map(row).collect()
    }

    pub(super) fn with(&self, updates: &Updates) -> Records {
        let mut records = BTreeMap::from_iter(self.iter().map(|record| (record.id, record)));
        for (id, update) in updates {
            match update {
                Some(Encoded { revision, row }) => {
                    records.insert(id, Record { id, revision: *revision, row: row.as_deref() })
                }
                None => records.remove(id.as_str()),
            };
        }
        let mut bytes = Vec::with_capacity(self.bytes.len());
        records.values().for_each(|record| push_frame(record, &mut bytes));
        bytes.shrink_to_fit();
        Records { bytes, count: records.len() }
    }
}

fn decode(row: &[u8]) -> Option<Row> {
    codec::decode_borrowed::<StoredRow>(row).ok()?.into_row()
}

/// A [`Row`]. Markets and defects are positions in [`MARKETS`] and [`Defect::ALL`].
#[derive(Decode, Encode)]
struct StoredRow {
    market: usize,
    stage: Stage,
    price: Option<u64>,
    price_per_sqft: Option<u64>,
    day: Option<i32>,
    cut_at: Option<u64>,
    area: Option<u32>,
    closing: Option<StoredClosing>,
    sale: Option<Sale>,
    home_type: Option<HomeType>,
    home: [u32; 3],
    asking_price: Option<u64>,
    time_on_market: Option<StoredTime>,
    city: Option<Box<str>>,
}

#[derive(Decode, Encode)]
struct StoredClosing {
    home: [u32; 3],
    locality: u32,
    position: Option<(f64, f64)>,
    market: usize,
    day: i32,
    price: Option<u64>,
    defect: Option<usize>,
}

#[derive(Decode, Encode)]
enum StoredTime {
    Days(u32),
    Since(i32),
}

fn market_position(market: Market) -> usize {
    MARKETS.iter().position(|one| *one == market).expect("every market is listed")
}

fn home_parts(HomeIdentity { parcel, address, area }: HomeIdentity) -> [u32; 3] {
    [parcel, address, area]
}

fn home_of([parcel, address, area]: [u32; 3]) -> HomeIdentity {
    HomeIdentity { parcel, address, area }
}

impl StoredRow {
    fn of(row: &Row) -> StoredRow {
        StoredRow {
            market: market_position(row.market),
            stage: row.stage,
            price: row.price,
            price_per_sqft: row.price_per_sqft,
            day: row.day.map(|day| day.0),
            cut_at: row.cut_at,
            area: row.area,
            closing: row.closing.as_deref().map(StoredClosing::of),
            sale: row.sale.as_deref().copied(),
            home_type: row.home_type,
            home: home_parts(row.home),
            asking_price: row.asking_price,
            time_on_market: row.time_on_market.map(|time| match time {
                TimeOnMarket::Days(days) => StoredTime::Days(days),
                TimeOnMarket::Since(day) => StoredTime::Since(day.0),
            }),
            city: row.city.clone(),
        }
    }

    fn into_row(self) -> Option<Row> {
        Some(Row {
            market: *MARKETS.get(self.market)?,
            stage: self.stage,
            price: self.price,
            price_per_sqft: self.price_per_sqft,
            day: self.day.map(Date),
            cut_at: self.cut_at,
            area: self.area,
            closing: match self.closing {
                Some(closing) => Some(Box::new(closing.into_closing()?)),
                None => None,
            },
            sale: self.sale.map(Box::new),
            home_type: self.home_type,
            home: home_of(self.home),
            asking_price: self.asking_price,
            time_on_market: self.time_on_market.map(|time| match time {
                StoredTime::Days(days) => TimeOnMarket::Days(days),
                StoredTime::Since(day) => TimeOnMarket::Since(Date(day)),
            }),
            city: self.city,
        })
    }
}

impl StoredClosing {
    fn of(closing: &Closing) -> StoredClosing {
        let position = |defect| Defect::ALL.iter().position(|one| *one == defect);
        StoredClosing {
            home: home_parts(closing.home),
            locality: closing.locality,
            position: closing.position,
            market: market_position(closing.market),
            day: closing.day.0,
            price: closing.price,
            defect: closing.defect.map(|defect| position(defect).expect("every defect is listed")),
        }
    }

    fn into_closing(self) -> Option<Closing> {
        Some(Closing {
            home: home_of(self.home),
            locality: self.locality,
            position: self.position,
            market: *MARKETS.get(self.market)?,
            day: Date(self.day),
            price: self.price,
            defect: match self.defect {
                Some(position) => Some(*Defect::ALL.get(position)?),
                None => None,
            },
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use platbook_listing::spellings::Sample;

    use super::*;

    const REVISION: Revision = Revision(1_778_068_800_000 << 16);
    /// Together, these set every field of a row.
    const BODIES: [&str; 5] = [
        r#"{"Status":"Active","ListPrice":450000,"OriginalListPrice":500000,"SqFt":1500,
            "DaysOnMarket":12,"City":"Seattle","UnparsedAddress":"1 Elm St","APN":"123-45"}"#,
        r#"{"Status":"Sold","Zip":"98103","ClosePrice":660000,"ListPrice":699000,"SqFt":2000,
            "CloseDate":"2026-03-04","DaysOnMarket":9,"Latitude":47.67,"Longitude":-122.34,
            "City":"Seattle","UnparsedAddress":"2 Elm St","BedroomsTotal":3,"YearBuilt":1950}"#,
        r#"{"PropertyType":"Land","ClosePrice":10,"CloseDate":"2020-05-06"}"#,
        r#"{"Status":"Pending","PropertyType":"Residential Lease","ListPrice":2400}"#,
        r#"{"Status":"Active","ListPrice":5,"MlgCanView":false}"#,
    ];

    fn records_of<'a>(bodies: impl Iterator<Item = &'a str>) -> Records {
        let encode = |(id, body): (usize, &str)| {
            (id.to_string(), Some(Encoded::of(body.as_bytes(), REVISION)))
        };
        Records::default().with(&bodies.enumerate().map(encode).collect())
    }

    pub(in crate::market) fn sample() -> Records {
        records_of(BODIES.into_iter())
    }

    #[test]
    fn encoding_loses_nothing_of_a_row() {
        let generated =
            Vec::from_iter((0..50).map(|seed| Sample::new(seed).spell("a", "98103", 0)));
        let bodies = Vec::from_iter(BODIES.into_iter().chain(generated.iter().map(|it| &**it)));
        let rows = Records::parse(records_of(bodies.iter().copied()).bytes()).unwrap().rows();
        for (id, body) in bodies.iter().enumerate() {
            let row = Row::of(platbook_listing::read(body.as_bytes()), REVISION.time().0);
            assert_eq!(format!("{:?}", rows.get(&id.to_string())), format!("{row:?}"), "{body}");
        }
    }

    #[test]
    fn a_hidden_listing_keeps_only_its_revision() {
        let hidden = Some(Encoded::of(BODIES[4].as_bytes(), Revision(7)));
        let updates = [("0".to_string(), hidden), ("1".to_string(), None), ("9".to_string(), None)];
        let records = sample().with(&updates.into());
        assert_eq!(Vec::from_iter(records.rows().into_keys()), ["2", "3"]);
        assert_eq!((records.count(), records.revisions()["0"]), (4, Revision(7)));
    }

    #[test]
    fn a_truncated_record_is_rejected() {
        let records = sample();
        assert!(Records::parse(&records.bytes()[..records.bytes().len() - 1]).is_none());
    }
}
