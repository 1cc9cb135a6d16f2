//! States what one record says for or against the way it is read. This module performs no I/O.

use std::ops::Range;

use platbook_listing::names::{contains_any, is_any};
use platbook_listing::sales::PRICE_MIN;
use platbook_listing::{Field, Frequency, Kind, Listing, Market, PropertyType, Record, Status};
use xxhash_rust::xxh3::xxh3_64;

use super::Check;
use crate::SourceMapping;
use crate::object::Pointer;

/// Prices that are rents or thousands. A smaller one is a placeholder.
const LOW_PRICES: Range<u64> = 20..PRICE_MIN;
/// Monthly rents from which a sale price is far more likely.
pub(crate) const HIGH_RENT_MIN: u64 = 50_000;
const HIGH_COMMERCIAL_RENT_MIN: u64 = 250_000;

/// The records whose claims are weighed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) check: Check,
    /// Whether a misreading does enough harm to stop a command.
    pub(crate) is_harmful: bool,
    /// The hash of the status or type that the records share.
    label: u64,
}

/// The result of one check for one record.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) group: Group,
    /// What is wrong, if the record fails the check.
    pub(crate) objection: Option<String>,
}

impl Claim {
    pub(crate) fn is_suspect(&self) -> bool {
        self.group.is_harmful && self.objection.is_some()
    }
}

/// What the checks need to know about a source.
#[derive(Clone, Debug, Default)]
pub(crate) struct Context {
    accepted: Vec<Check>,
    is_mapped: bool,
    /// A part of the key that changes while a listing is on the market.
    changing_part: Option<Pointer>,
}

/// Returns whether a field changes during the life of a listing.
pub(crate) fn changes(field: Field) -> bool {
    use Field::*;
    match field.kind() {
        Kind::Date | Kind::Time => {
            !matches!(field, OnMarketDate | ListingContractDate | OriginalEntryTimestamp)
        }
        Kind::Money => field != OriginalListPrice,
        Kind::Media | Kind::Permission => true,
        _ => matches!(
            field,
            StandardStatus | MlsStatus | Status | DaysOnMarket | PhotosCount | PublicRemarks
        ),
    }
}

fn is_changing(mapping: &SourceMapping, part: &Pointer) -> bool {
    const NAMES: &str = "price|status|dayson|modif|updated|lastseen|scrape|crawl|capture|snapshot";
    let mapped = mapping.rules.iter().find(|(_, rule)| rule.parts.contains(part));
    let name = part.name().to_lowercase();
    match mapped.map(|(field, _)| *field).or(part.builtin().map(|(field, _)| field)) {
        Some(field) => changes(field),
        None if name.ends_with("id") || name.ends_with("key") => false,
        None => contains_any(&name, NAMES) || is_any(&name, "cdom|adom"),
    }
}

/// Interprets the listing in a record, which may be a queue message or have a wrapper.
pub(crate) fn listing_in(json: &[u8]) -> Option<Listing<'_>> {
    const WRAPPERS: [&str; 7] =
        ["listing", "Listing", "Property", "property", "data", "record", "value"];
    let mut inner = None;
    let outer = Record::read_with(platbook_listing::mapping(), json, &mut |name, raw| {
        if raw.starts_with('{') && WRAPPERS.contains(&name) {
            inner = Some(raw);
        }
    })?;
    Some(match inner {
        Some(inner) if outer.status().is_none() => platbook_listing::read(inner.as_bytes()),
        _ => outer.into(),
    })
}

impl Context {
    pub(crate) fn new(mapping: Option<&SourceMapping>, accepted: &[Check]) -> Context {
        let Some(mapping) = mapping else {
            return Context { accepted: accepted.to_vec(), ..Context::default() };
        };
        let mut parts = mapping.key.iter().chain(&mapping.fallback_key).flat_map(|key| &key.parts);
        Context {
            accepted: [accepted, &mapping.accepted].concat(),
            is_mapped: true,
            changing_part: parts.find(|part| is_changing(mapping, part)).cloned(),
        }
    }

    /// Applies all checks. `status` is the source's own text, if a mapping has replaced it.
    pub(crate) fn claims(&self, listing: &Listing<'_>, status: Option<&str>) -> Vec<Claim> {
        let key = self.changing_part.as_ref().filter(|_| listing.is_offer()).map(|part| Claim {
            group: group(Check::ChangingKey, ""),
            objection: Some(format!("the key includes \"{part}\"")),
        });
        let claims =
            [sold_offer(listing, status), self.low_price(listing), high_rent(listing), key];
        let claims = claims.into_iter().flatten();
        claims.filter(|claim| !self.accepted.contains(&claim.group.check)).collect()
    }

    fn low_price(&self, listing: &Listing<'_>) -> Option<Claim> {
        let price = listing.price().filter(|_| listing.market() == Market::Sale)?.amount;
        let objection = LOW_PRICES.contains(&price).then(|| {
            let facts = [Field::BedroomsTotal, Field::LivingArea, Field::UnparsedAddress];
            let is_home = self.is_mapped
                || listing.property_type().is_some()
                || facts.into_iter().any(|field| listing.raw(field).is_some());
            let types = listing.type_names().map(String::from);
            let is_cheap_type = types
                .chain(listing.sub_type().map(String::from))
                .any(|name| contains_any(&name, "mobile|manufactured|timeshare|parking|boatslip"));
            (is_home && !is_cheap_type).then(|| format!("one is {price}"))
        });
        // Registers are full of nominal prices, which the statistics leave out anyway.
        let group = Group { is_harmful: listing.is_offer(), ..group(Check::LowPrices, "") };
        Some(Claim { group, objection: objection.flatten() })
    }
}

fn group(check: Check, label: &str) -> Group {
    Group { check, is_harmful: true, label: xxh3_64(label.as_bytes()) }
}

fn sold_offer(listing: &Listing<'_>, status: Option<&str>) -> Option<Claim> {
    // Under contract, a closing is an expectation.
    if !matches!(listing.status()?, Status::Active | Status::ComingSoon) {
        return None;
    }
    let read = listing.stated_status().unwrap_or_default();
    let status = status.unwrap_or(&read);
    let closed_on = listing.date(Field::CloseDate);
    let listed_on = closed_on.and_then(|_| listing.listed_on());
    // Some sources repeat the asking price in every price column.
    let price = listing.money(Field::ClosePrice);
    let price = price.filter(|price| closed_on.is_some() || listing.list_price() != Some(*price));
    let sign = match (price, closed_on) {
        // Portals give the previous sale of a home, and call the home "for sale".
        _ if closed_on < listed_on => None,
        _ if contains_any(status, "forsale|forrent") && listing.list_price().is_some() => None,
        (Some(price), _) => Some(format!("the closing price {price}")),
        (None, Some(day)) => Some(format!("the closing date {day}")),
        _ if is_any(&read, "CS|C/S") && listing.raw(Field::ListPrice).is_none() => {
            Some("no asking price, so it may mean Closed Sale and not Coming Soon".to_string())
        }
        _ => None,
    };
    let objection = sign.map(|sign| format!("one has the status {:?} and {sign}", shown(status)));
    Some(Claim { group: group(Check::SoldOffers, status), objection })
}

fn high_rent(listing: &Listing<'_>) -> Option<Claim> {
    let rent = listing.price().filter(|_| listing.market() == Market::Lease)?.amount;
    let is_monthly = listing.lease_frequency().is_none_or(|period| period == Frequency::Monthly);
    let is_commercial = listing.property_type() == Some(PropertyType::CommercialLease);
    let rent_min = if is_commercial { HIGH_COMMERCIAL_RENT_MIN } else { HIGH_RENT_MIN };
    let kind = listing.type_names().last().unwrap_or_default();
    let objection = (is_monthly && rent >= rent_min)
        .then(|| format!("one is {rent} and has the type {:?}", shown(kind)));
    Some(Claim { group: group(Check::HighRents, kind), objection })
}

fn shown(text: &str) -> String {
    format!("{text:.40}")
}
