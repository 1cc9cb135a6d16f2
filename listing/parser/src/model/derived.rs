//! Values that combine several fields, and the summary built from them.

use std::borrow::Cow;

use super::absence::OFF_THE_MARKET;
use super::names::is_any;
use super::{Field, Frequency, Market, PropertyType, Record, Status, Summary, json, number, value};
use crate::postal::zip_of;
use crate::scan::Value;
use platbook_protocol::Zip;
use platbook_protocol::summary::{mentions_lease, sub_type};

const STATUS_FIELDS: [Field; 3] = [Field::StandardStatus, Field::Status, Field::MlsStatus];

/// The classification of a listing, computed once because most other values depend on it.
#[derive(Clone, Debug, Default)]
pub(super) struct Class {
    status: Option<Status>,
    /// Whether the record is active only because it has an asking price and nothing says otherwise.
    is_assumed_active: bool,
    /// The provider's text, if the status is not recognized.
    local_status: Option<String>,
    property_type: Option<PropertyType>,
    /// The provider's text, if it differs from the standard name.
    local_type: Option<String>,
}

impl Class {
    pub(super) fn of(record: &Record<'_>) -> Class {
        let label = |field| {
            let is_text = record.raw(field)?.starts_with(['"', '[']);
            record.text(field).filter(|_| is_text)
        };
        let statuses = || STATUS_FIELDS.into_iter().filter_map(label);
        let mut status = statuses().find_map(|text| status_of(record, &text));
        let mut local_status = if status.is_none() { statuses().next() } else { None };
        if status.is_none() && local_status.is_none() {
            status = implied_status(record);
        }
        let mut is_assumed_active = status.is_none() && is_unlabelled_offer(record);
        // A copy of the body that has since been given an outcome keeps that outcome.
        if record.is_marked_absent && status.map_or(is_assumed_active, Status::is_on_market) {
            (status, is_assumed_active) = (None, false);
            local_status = Some(OFF_THE_MARKET.into());
        }
        let type_text = label(Field::PropertyType);
        let stated = type_text.as_deref().and_then(PropertyType::parse);
        let stated = stated.or_else(|| PropertyType::parse(&label(Field::PropertySubType)?));
        let property_type = match stated {
            _ if !implies_lease(record, type_text.is_some()) => stated,
            Some(stated) if stated.is_commercial() => Some(PropertyType::CommercialLease),
            Some(PropertyType::Land | PropertyType::Farm) => Some(PropertyType::CommercialLease),
            _ => Some(PropertyType::ResidentialLease),
        };
        let is_local = |text: &Cow<'_, str>| match property_type {
            Some(standard) => standard.name() != text && property_type == stated,
            None => true,
        };
        Class {
            status: if is_assumed_active { Some(Status::Active) } else { status },
            is_assumed_active,
            local_status: local_status.map(Cow::into_owned),
            property_type,
            local_type: type_text.filter(is_local).map(Cow::into_owned),
        }
    }
}

/// Parses a status. `CS` is Coming Soon in some systems and Closed Sale in others.
fn status_of(record: &Record<'_>, text: &str) -> Option<Status> {
    let status = Status::parse(text)?;
    let is_sold = status == Status::ComingSoon
        && is_any(text, "cs|c/s")
        && (record.money(Field::ClosePrice).is_some() || record.date(Field::CloseDate).is_some());
    Some(if is_sold { Status::Closed } else { status })
}

/// Infers the status of a record without one, such as a sale from public records.
fn implied_status(record: &Record<'_>) -> Option<Status> {
    let stated = record.text(Field::TransactionType).and_then(|text| Status::parse(&text));
    let has_closed = record.date(Field::CloseDate).is_some()
        && record.money(Field::ClosePrice).or_else(|| record.money(Field::CurrentPrice)).is_some();
    (has_closed || stated == Some(Status::Closed)).then_some(Status::Closed)
}

/// Returns whether a record has no status, an asking price and no sign that it left the market.
fn is_unlabelled_offer(record: &Record<'_>) -> bool {
    let prices = [Field::ListPrice, Field::CurrentPrice, Field::LeaseAmount];
    let endings = [
        Field::CloseDate,
        Field::PurchaseContractDate,
        Field::OffMarketDate,
        Field::WithdrawnDate,
        Field::CancellationDate,
    ];
    // A value that cannot be read could mean anything, so it counts against the offer.
    let has_date = |field| record.date(field).is_some() || record.is_unreadable(field);
    record.stated_status().is_none()
        && prices.into_iter().any(|field| record.money(field).is_some())
        && record.money(Field::ClosePrice).is_none()
        && !record.is_unreadable(Field::ClosePrice)
        && !endings.into_iter().any(has_date)
}

/// Returns whether fields other than the property type identify a rental.
fn implies_lease(record: &Record<'_>, has_type: bool) -> bool {
    let has = |field| record.text(field).is_some();
    let labels = STATUS_FIELDS.into_iter().chain([Field::TransactionType]);
    let has_only_rent = record.money(Field::LeaseAmount).is_some()
        && ![Field::ListPrice, Field::CurrentPrice, Field::ClosePrice].into_iter().any(has);
    labels.filter_map(|field| record.text(field)).any(|text| mentions_lease(&text))
        || record.price_period().is_some()
        || has_only_rent
        || !has_type && has(Field::LeaseAmountFrequency)
}

impl Record<'_> {
    /// Returns whether the property is offered for sale or rent. A status that is not recognized is
    /// never an offer.
    pub fn is_offer(&self) -> bool {
        self.status().is_some_and(Status::is_on_market)
    }

    /// Returns the status as the provider wrote it, even if it is a number or a placeholder.
    pub fn stated_status(&self) -> Option<Cow<'_, str>> {
        let mut values = STATUS_FIELDS.into_iter().filter_map(|field| self.raw(field));
        values.find_map(|raw| value::scalar(raw).unwrap_or(Some(raw.into())))
    }

    /// Returns the status, from `StandardStatus` or a recognized local status. A record that states
    /// none is closed if it has a closing date and price, and active if it has an asking price and
    /// no sign of a sale.
    pub fn status(&self) -> Option<Status> {
        self.class.status
    }

    /// Returns the RESO name of the status, or the provider's text if it is not recognized.
    pub fn status_name(&self) -> Option<&str> {
        self.status().map(Status::name).or(self.class.local_status.as_deref())
    }

    /// Returns whether the property has been sold or leased.
    pub fn is_closed(&self) -> bool {
        self.status() == Some(Status::Closed)
    }

    /// Returns the property type. Every rental has one of the two lease types.
    pub fn property_type(&self) -> Option<PropertyType> {
        self.class.property_type
    }

    /// Returns the RESO name of the type, or the provider's text if it is not recognized.
    pub fn type_name(&self) -> Option<&str> {
        self.type_names().next()
    }

    /// Returns the names that a type filter matches: the RESO name and the provider's own.
    pub fn type_names(&self) -> impl Iterator<Item = &str> {
        let standard: Option<&str> = self.property_type().map(PropertyType::name);
        standard.into_iter().chain(self.class.local_type.as_deref())
    }

    /// Returns the subtype in words, such as `Single Family Residence`.
    pub fn sub_type(&self) -> Option<Cow<'static, str>> {
        let Some(text) = self.text(Field::PropertySubType) else {
            return sub_type(&self.text(Field::PropertyType)?).map(Cow::Borrowed);
        };
        Some(sub_type(&text).map_or_else(|| value::words(&text).into_owned().into(), Cow::Borrowed))
    }

    /// Returns the market. A listing of unknown type is a sale.
    pub fn market(&self) -> Market {
        self.property_type().map_or(Market::Sale, PropertyType::market)
    }

    /// Returns the period of a rent. Residential rents are monthly unless stated otherwise.
    pub fn lease_frequency(&self) -> Option<Frequency> {
        if self.market() != Market::Lease {
            return None;
        }
        let is_residential = self.property_type() == Some(PropertyType::ResidentialLease);
        self.price_period().or_else(|| match self.text(Field::LeaseAmountFrequency) {
            Some(text) => Frequency::parse(&text),
            None => is_residential.then_some(Frequency::Monthly),
        })
    }

    fn price_period(&self) -> Option<Frequency> {
        let raw = self.raw(Field::ListPrice).or(self.raw(Field::CurrentPrice));
        number::period(&json::string(raw.or(self.raw(Field::LeaseAmount))?)?)
    }

    /// Returns the asking price or rent.
    pub fn list_price(&self) -> Option<u64> {
        self.money(Field::ListPrice)
            .or_else(|| self.money(Field::CurrentPrice).filter(|_| !self.is_closed()))
            .or_else(|| self.money(Field::LeaseAmount).filter(|_| self.market() == Market::Lease))
    }

    /// Returns the agreed price or rent of a closed listing.
    pub fn close_price(&self) -> Option<u64> {
        // Where sale prices are not disclosed, `CurrentPrice` merely repeats `ListPrice`.
        let differs = |price: &u64| self.money(Field::ListPrice) != Some(*price);
        let current = || self.money(Field::CurrentPrice).filter(differs);
        if self.is_closed() { self.money(Field::ClosePrice).or_else(current) } else { None }
    }

    /// Returns the number of bedrooms. Zero is a studio, except on land and commercial property.
    pub fn beds(&self) -> Option<u16> {
        let beds = self.number(Field::BedroomsTotal)? as u16;
        let is_home = |kind: PropertyType| kind != PropertyType::Land && !kind.is_commercial();
        (beds > 0 || self.property_type().is_none_or(is_home)).then_some(beds)
    }

    /// Returns the number of bathrooms, in which a half bath counts as 0.5.
    pub fn baths(&self) -> Option<f64> {
        let positive = |field| self.number(field).filter(|count| *count > 0.0);
        let integer = positive(Field::BathroomsTotalInteger);
        let total = positive(Field::BathroomsTotalDecimal).or(integer);
        if let Some(total) = total.filter(|total| total.fract() > 0.0) {
            // Some systems write two full baths and one half bath as 2.1.
            return Some(match (total.fract() * 100.0).round() {
                10.0 => total.trunc() + 0.5,
                20.0 => total.trunc() + 1.0,
                _ => total,
            });
        }
        let (rooms, weight) = self.partial_baths();
        // RESO's integer total counts every partial bath as one.
        let remainder = || integer.map(|total| total - rooms).filter(|full| *full > 0.0);
        let full = positive(Field::BathroomsFull).or_else(remainder);
        match (total, full) {
            (Some(total), Some(full)) if (full..=full + rooms).contains(&total) => {
                Some(full + weight)
            }
            (Some(total), _) => Some(total),
            (None, _) => Some(full.unwrap_or(0.0) + weight).filter(|total| *total > 0.0),
        }
    }

    /// Returns the number of partial baths and their weighted sum.
    fn partial_baths(&self) -> (f64, f64) {
        let count = |field| self.number(field).unwrap_or(0.0);
        let [large, half, small] =
            [Field::BathroomsThreeQuarter, Field::BathroomsHalf, Field::BathroomsOneQuarter]
                .map(count);
        if large + half + small > 0.0 {
            return (large + half + small, 0.75 * large + 0.5 * half + 0.25 * small);
        }
        let rooms = count(Field::BathroomsPartial);
        (rooms, 0.5 * rooms)
    }

    /// Returns the living area in square feet, falling back to the finished or total area.
    pub fn living_area(&self) -> Option<u32> {
        let finished = || {
            let above = self.number(Field::AboveGradeFinishedArea)?;
            Some(above + self.number(Field::BelowGradeFinishedArea).unwrap_or(0.0))
        };
        let area = self.number(Field::LivingArea).or_else(finished);
        let area = area.or_else(|| self.number(Field::BuildingAreaTotal))?.round();
        (1.0..4e9).contains(&area).then_some(area as u32)
    }

    /// Returns the lot size in square feet.
    pub fn lot_square_feet(&self) -> Option<f64> {
        let fields = [Field::LotSizeSquareFeet, Field::LotSizeAcres, Field::LotSizeArea];
        let area = fields.into_iter().find_map(|field| self.number(field))?;
        Some((area * 100.0).round() / 100.0)
    }

    /// Returns the lot size in acres.
    pub fn lot_acres(&self) -> Option<f64> {
        let area = self.number(Field::LotSizeAcres).or_else(|| self.lot_square_feet())?;
        Some((area / number::SQUARE_FEET_PER_ACRE * 1e6).round() / 1e6)
    }

    /// Returns the ZIP, restoring a leading zero that a spreadsheet has dropped.
    pub fn zip(&self) -> Zip {
        let value = |field| self.raw(field).map(Value::detached);
        zip_of(value(Field::PostalCode), value(Field::StateOrProvince))
    }

    /// Returns the year of construction.
    pub fn year_built(&self) -> Option<u16> {
        self.number(Field::YearBuilt).map(|year| year as u16)
    }

    /// Returns the latitude and longitude. A zero in either is a placeholder.
    pub fn coordinates(&self) -> Option<(f64, f64)> {
        let point = self.number(Field::Latitude).zip(self.number(Field::Longitude));
        point.filter(|(latitude, longitude)| *latitude != 0.0 && *longitude != 0.0)
    }

    /// Returns the summary to store. It keeps a local type such as `Townhouse` if filters can
    /// derive the standard type from it, so that both names match.
    pub(crate) fn stored_summary(&self) -> Summary<'_> {
        let local = self.class.local_type.as_deref();
        let local = local.filter(|name| PropertyType::parse(name) == self.property_type());
        // Stored summaries outlive the rules. Rewriting a listing must not look like a change of
        // status to the consumers of the stream.
        let status = self.status_name().filter(|_| !self.class.is_assumed_active);
        Summary { property_type: local.or(self.type_name()), status, ..self.summary() }
    }

    /// Returns the values that filters compare. The price is the asking price, or the closing price
    /// of a closed listing that has no asking price.
    pub fn summary(&self) -> Summary<'_> {
        let hundredths = self.baths().map(|baths| (baths * 100.0).round() as u64);
        let scaled = |degrees: f64| (degrees * 1e7).round() as i32;
        let (latitude, longitude) = self.coordinates().unzip();
        Summary {
            price: self.list_price().or_else(|| self.close_price()),
            status: self.status_name(),
            property_type: self.type_name(),
            beds: self.beds(),
            baths_hundredths: hundredths.and_then(|hundredths| hundredths.try_into().ok()),
            area: self.living_area(),
            latitude_e7: latitude.map(scaled),
            longitude_e7: longitude.map(scaled),
        }
    }
}
