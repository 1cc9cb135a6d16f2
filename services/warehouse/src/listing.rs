//! Computes the typed columns of a listing from its body, using the shared listing model.
//!
//! The store's summaries are not used, because they may predate the current model or mapping.

use std::borrow::Cow;

use platbook_listing::sales::Defect;
use platbook_listing::{Date, Field, Frequency, Listing, Visibility, mapping, states};
use platbook_protocol::TimeMs;

use crate::calendar::Calendar;
use crate::column::{BatchBuilder, Column, Kind, Value};
use crate::error::WarehouseError;
use crate::table::Table;

/// The `visibility` of a listing that the public may see with its address.
pub(crate) const PUBLIC: &str = "public";
/// The `visibility` of a listing that the public may see without its address.
pub(crate) const ADDRESS_WITHHELD: &str = "address_withheld";
/// The `visibility` of a listing that the public may not see.
pub(crate) const HIDDEN: &str = "hidden";

/// The level of the columns and of the rules that compute them. Level 2 did not record it.
const LEVEL: u32 = 3;

const LISTING_DATES: &[Field] =
    &[Field::OnMarketDate, Field::ListingContractDate, Field::OriginalEntryTimestamp];
const STATUS_DATES: &[Field] = &[
    Field::CloseDate,
    Field::ExpirationDate,
    Field::WithdrawnDate,
    Field::CancellationDate,
    Field::PurchaseContractDate,
    Field::ContingentDate,
    Field::ContractStatusChangeDate,
    Field::StatusChangeTimestamp,
    Field::OffMarketDate,
    Field::BackOnMarketDate,
    Field::OnMarketDate,
    Field::ListingContractDate,
    Field::OriginalEntryTimestamp,
];

type Derive = for<'a> fn(&'a Listing<'a>) -> Value<'a>;

/// The source of a column's values.
#[derive(Clone, Copy)]
enum Source {
    Field(Field),
    Derived(Derive),
    /// Derived text that may need an allocation.
    Text(for<'a> fn(&Listing<'a>) -> Option<Cow<'a, str>>),
    ListingDate,
    StatusDate,
}

const fn derived(name: &'static str, kind: Kind, derive: Derive) -> (Column, Source) {
    (Column::new(name, kind), Source::Derived(derive))
}

const fn field(name: &'static str, kind: Kind, field: Field) -> (Column, Source) {
    (Column::new(name, kind), Source::Field(field))
}

/// Existing tables have these columns, so only append.
static COLUMNS: [(Column, Source); 41] = [
    derived("list_price", Kind::Long, |listing| Value::long(listing.list_price())),
    derived("standard_status", Kind::Text, |listing| Value::text(listing.status_name())),
    derived("property_type", Kind::Text, |listing| Value::text(listing.type_name())),
    derived("bedrooms_total", Kind::Long, |listing| Value::long(listing.beds())),
    derived("bathrooms_total", Kind::Double, |listing| Value::double(listing.baths())),
    derived("living_area", Kind::Long, |listing| Value::long(listing.living_area())),
    derived("latitude", Kind::Double, |listing| Value::double(listing.coordinates().unzip().0)),
    derived("longitude", Kind::Double, |listing| Value::double(listing.coordinates().unzip().1)),
    (Column::new("property_sub_type", Kind::Text), Source::Text(|listing| listing.sub_type())),
    field("mls_status", Kind::Text, Field::MlsStatus),
    field("original_list_price", Kind::Long, Field::OriginalListPrice),
    field("previous_list_price", Kind::Long, Field::PreviousListPrice),
    derived("close_price", Kind::Long, |listing| {
        Value::long(listing.money(Field::ClosePrice).or_else(|| listing.close_price()))
    }),
    field("listing_contract_date", Kind::Date, Field::ListingContractDate),
    field("on_market_date", Kind::Date, Field::OnMarketDate),
    field("purchase_contract_date", Kind::Date, Field::PurchaseContractDate),
    field("close_date", Kind::Date, Field::CloseDate),
    field("year_built", Kind::Long, Field::YearBuilt),
    derived("lot_size_square_feet", Kind::Double, |listing| {
        Value::double(listing.lot_square_feet())
    }),
    derived("lot_size_acres", Kind::Double, |listing| Value::double(listing.lot_acres())),
    (Column::new("unparsed_address", Kind::Text), Source::Text(street_address)),
    field("city", Kind::Text, Field::City),
    field("county_or_parish", Kind::Text, Field::CountyOrParish),
    (Column::new("state_or_province", Kind::Text), Source::Text(state)),
    field("subdivision_name", Kind::Text, Field::SubdivisionName),
    field("list_agent_key", Kind::Text, Field::ListAgentKey),
    field("list_office_key", Kind::Text, Field::ListOfficeKey),
    field("list_office_name", Kind::Text, Field::ListOfficeName),
    field("photos_count", Kind::Long, Field::PhotosCount),
    field("original_entry_timestamp", Kind::Time, Field::OriginalEntryTimestamp),
    field("status_change_timestamp", Kind::Time, Field::StatusChangeTimestamp),
    field("modification_timestamp", Kind::Time, Field::ModificationTimestamp),
    derived("market", Kind::Text, |listing| Value::Text(listing.market().name())),
    derived("visibility", Kind::Text, |listing| Value::Text(visibility(listing))),
    derived("lease_frequency", Kind::Text, |listing| {
        Value::text(listing.lease_frequency().map(Frequency::name))
    }),
    (Column::new("listed_on", Kind::Date), Source::ListingDate),
    (Column::new("status_on", Kind::Date), Source::StatusDate),
    field("price_change_timestamp", Kind::Time, Field::PriceChangeTimestamp),
    field("parcel_number", Kind::Text, Field::ParcelNumber),
    (
        Column::new("home_address", Kind::Text),
        Source::Text(|listing| listing.home_address().map(Cow::Owned)),
    ),
    derived("sale_defect", Kind::Text, |listing| {
        Value::text(listing.sale_defect().map(Defect::name))
    }),
];

/// Returns the columns in schema order.
pub(crate) fn columns() -> impl Iterator<Item = Column> {
    COLUMNS.iter().map(|(column, _)| *column)
}

pub(crate) fn visibility(listing: &Listing<'_>) -> &'static str {
    match listing.visibility() {
        Visibility::Public => PUBLIC,
        Visibility::AddressWithheld => ADDRESS_WITHHELD,
        Visibility::Hidden(_) => HIDDEN,
    }
}

pub(crate) fn street_address<'a>(listing: &Listing<'a>) -> Option<Cow<'a, str>> {
    listing.text(Field::UnparsedAddress).or_else(|| {
        listing.raw(Field::StreetName)?;
        listing.address().street_line().map(Cow::Owned)
    })
}

fn state<'a>(listing: &Listing<'a>) -> Option<Cow<'a, str>> {
    let text = listing.text(Field::StateOrProvince)?;
    if matches!(text.as_bytes(), [b'A'..=b'Z', b'A'..=b'Z']) {
        return Some(text);
    }
    Some(states::find(&text).map_or(text, |(code, _)| Cow::Borrowed(code)))
}

/// Returns the fingerprint of the field mapping in a value of the column `model`.
pub fn mapping_of_model(model: &str) -> Option<u64> {
    u64::from_str_radix(model.split(' ').next()?, 16).ok()
}

/// Interprets bodies with the process's field mapping and a table's time zone.
#[derive(Clone, Debug)]
pub(crate) struct Interpreter {
    calendar: Calendar,
    model: String,
}

impl Interpreter {
    pub(crate) fn of(changes: &Table) -> Result<Interpreter, WarehouseError> {
        Calendar::of(changes).map(Interpreter::new)
    }

    pub(crate) fn new(calendar: Calendar) -> Interpreter {
        let model = format!("{:016x} {} {LEVEL}", mapping().fingerprint(), calendar.name());
        Interpreter { calendar, model }
    }

    /// Returns the `model` column: the mapping's fingerprint, the time zone and the level.
    pub(crate) fn model(&self) -> &str {
        &self.model
    }

    pub(crate) fn has_mapping_of(&self, model: &str) -> bool {
        mapping_of_model(model) == mapping_of_model(&self.model)
    }

    pub(crate) fn has_time_zone_of(&self, model: &str) -> bool {
        model.split(' ').nth(1) == self.model.split(' ').nth(1)
    }

    /// Returns the `modification_timestamp` of a body.
    pub(crate) fn modified_at(&self, body: &[u8]) -> Option<TimeMs> {
        self.calendar.time(&platbook_listing::read(body), Field::ModificationTimestamp)
    }

    /// Appends one value per column. All are null for a row without a body.
    pub(crate) fn append(&self, body: Option<&str>, changed_at: TimeMs, row: &mut BatchBuilder) {
        let Some(body) = body else { return row.extend(columns().map(|_| Value::Null)) };
        let listing = platbook_listing::read(body.as_bytes());
        listing.count_warnings();
        let date = |day: Option<Date>| day.map_or(Value::Null, |day| Value::Date(day.0));
        let localized =
            |day: Option<Date>, fields| Some(self.calendar.localize(&listing, day?, fields));
        for (column, source) in &COLUMNS {
            match *source {
                Source::Field(field) => self.append_field(&listing, field, column.kind, row),
                Source::Derived(derive) => row.push(derive(&listing)),
                Source::Text(derive) => row.push(Value::text(derive(&listing).as_deref())),
                Source::ListingDate => {
                    let stated = localized(listing.listed_on(), LISTING_DATES);
                    row.push(date(stated.or_else(|| self.counted_back(&listing, changed_at))));
                }
                Source::StatusDate => row.push(date(localized(listing.status_on(), STATUS_DATES))),
            }
        }
    }

    /// Derives the listing date from `DaysOnMarket`, in the table's time zone.
    fn counted_back(&self, listing: &Listing<'_>, changed_at: TimeMs) -> Option<Date> {
        let counted_at = self.calendar.time(listing, Field::ModificationTimestamp);
        listing.counted_back_from(self.calendar.day(counted_at.unwrap_or(changed_at)))
    }

    fn append_field(
        &self,
        listing: &Listing<'_>,
        field: Field,
        kind: Kind,
        row: &mut BatchBuilder,
    ) {
        let value = match kind {
            Kind::Text => return row.push(Value::text(listing.text(field).as_deref())),
            Kind::Long => listing.number(field).map(|number| Value::Long(number as i64)),
            Kind::Double => listing.number(field).map(Value::Double),
            Kind::Date => listing.date(field).map(|day| Value::Date(day.0)),
            Kind::Time => self.calendar.time(listing, field).map(|time| Value::Time(time.0)),
        };
        row.push(value.unwrap_or(Value::Null));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use platbook_listing::spellings::Sample;

    use super::*;
    use crate::fixtures::cell;

    /// Noon on 2026-05-06.
    const ARRIVAL: TimeMs = TimeMs(1_778_068_800_000);

    fn read(body: &str) -> BTreeMap<&'static str, String> {
        let mut row = BatchBuilder::new(columns(), 1);
        Interpreter::new(Calendar::default()).append(Some(body), ARRIVAL, &mut row);
        let row = row.finish().unwrap();
        let cells = columns().map(|column| (column.name, cell(&row[column.name], 0)));
        cells.filter(|(_, value)| !value.is_empty()).collect()
    }

    #[test]
    fn every_spelling_of_a_listing_has_the_same_columns() {
        for seed in 0..400 {
            let sample = Sample::new(seed / 8);
            let body = sample.spell("a", "97031", seed);
            let found = read(&body);
            for (name, expected) in [
                ("list_price", sample.list_price.to_string()),
                ("standard_status", sample.status.name().to_string()),
                ("market", sample.market.name().to_string()),
                ("bathrooms_total", format!("{:?}", sample.baths)),
                ("living_area", sample.living_area.to_string()),
                ("year_built", sample.year_built.to_string()),
                ("listed_on", sample.listed_on.to_string()),
                ("state_or_province", "OR".to_string()),
                ("visibility", "public".to_string()),
            ] {
                assert_eq!(found.get(name), Some(&expected), "seed {seed}, {name}: {body}");
            }
        }
    }

    #[test]
    fn days_on_market_date_an_active_listing_without_a_listing_date() {
        for (fields, expected) in [
            (r#""Status":"Active""#, Some("2026-03-22")),
            (r#""Status":"Active","ModificationTimestamp":"2026-04-06""#, Some("2026-02-20")),
            (r#""Status":"Active","OnMarketDate":"2026-01-02""#, Some("2026-01-02")),
            (r#""Status":"Pending""#, None),
        ] {
            let found = read(&format!(r#"{{"DAYS ON MARKET":45,{fields}}}"#));
            assert_eq!(found.get("listed_on").map(String::as_str), expected, "{fields}");
        }
    }

    #[test]
    fn bathrooms_are_totalled_from_any_fields() {
        for (body, total) in [
            (r#"{"BathroomsTotalDecimal":2.5}"#, "2.5"),
            (r#"{"BathroomsTotalInteger":3,"BathroomsFull":2,"BathroomsHalf":1}"#, "2.5"),
            (r#"{"BathroomsFull":2,"BathroomsHalf":1}"#, "2.5"),
            (r#"{"BathroomsTotalInteger":1}"#, "1.0"),
        ] {
            assert_eq!(read(body)["bathrooms_total"], total);
        }
    }

    #[test]
    fn fields_are_parsed_leniently() {
        let found = read(
            r#"{"City":"Caf\u00e9 \"Noir\"","ClosePrice":"$1,250,000","OriginalListPrice":450000.75,
            "YearBuilt":"1998","LotSizeAcres":".5","CloseDate":"2026-05-06T23:30:00-08:00",
            "ModificationTimestamp":"2026-05-06T23:30:00-08:00","ListAgentKey":17,
            "Rooms":[{"City":1}],
            "OnMarketDate":"5/6/2026","PhotosCount":null,"MlsStatus":"","StateOrProvince":"WA"}"#,
        );
        let expected = [
            ("city", r#"Café "Noir""#),
            ("close_date", "2026-05-06"),
            ("close_price", "1250000"),
            ("list_agent_key", "17"),
            ("listed_on", "2026-05-06"),
            ("lot_size_acres", "0.5"),
            ("lot_size_square_feet", "21780.0"),
            ("market", "sale"),
            ("modification_timestamp", "1778139000000000"),
            ("on_market_date", "2026-05-06"),
            ("original_list_price", "450000"),
            ("standard_status", "Closed"),
            ("state_or_province", "WA"),
            ("status_on", "2026-05-06"),
            ("visibility", "public"),
            ("year_built", "1998"),
        ];
        let expected = expected.map(|(name, value)| (name, value.to_string()));
        assert_eq!(found, BTreeMap::from(expected));
    }

    #[test]
    fn invalid_values_become_null() {
        let found = read(
            r#"{"YearBuilt":"about 1900","ClosePrice":"450.000","CloseDate":"soon",
            "LotSizeAcres":{},
            "PhotosCount":1e300,"ModificationTimestamp":false}"#,
        );
        assert_eq!(Vec::from_iter(found.into_keys()), ["market", "visibility"]);
        assert_eq!(read("[1]")["visibility"], HIDDEN);
    }
}
