//! Assigns columns to fields by their names, and checks each assignment against the values.

use std::collections::BTreeMap;

use platbook_input::{Decimal, number_in};
use platbook_listing::names::{contains_any, is_any};
use platbook_listing::statistics::upper_median;
use platbook_listing::{Field, Kind, PropertyType, Status, value};

use super::codes::{self, Meaning};
use super::profile::{Column, Profile};
use super::words::Words;
use crate::convert::{alone, is_readable, zip_in};
use crate::dates::{NumericDate, to_iso};
use crate::object::quoted;

/// The phrases that name each field, in the order of the draft. See [`Words::distance`].
pub(super) const PHRASES: &[(Field, &str)] = &[
    (Field::PostalCode, "zip|post code"),
    (Field::StandardStatus, "=status|=status type|=current status|=sale status"),
    (Field::ListPrice, "list price|=lp"),
    (Field::ClosePrice, "sale price|sale amount|=sp|consideration|price paid|=sale value"),
    (Field::CurrentPrice, "current price|price"),
    (Field::OriginalListPrice, "original price"),
    (Field::LeaseAmount, "=rent|=monthly rent|=lease rent"),
    (Field::LeaseAmountFrequency, "=price type|=price period|=payment period|=rent period"),
    (Field::CloseDate, "sale date|=sale|recorded date|recording date|document date"),
    (Field::OnMarketDate, "=list date|market date|posted date|=entry date|=added date"),
    (Field::PurchaseContractDate, "pending date|=under contract date"),
    (
        Field::ModificationTimestamp,
        "=modified|=last modified|=modified timestamp|=last change timestamp|=modified date|\
        =last modified date|=capture date|=snapshot date|=scrape date|=scraped date|=scraped|\
        =last scraped|=crawl date|=crawled|=last seen date|=last seen",
    ),
    (Field::DaysOnMarket, "=dom|days market|=adom"),
    (
        Field::PropertyType,
        "=property type|=type|=house type|=dwelling type|=building type|=property class|\
        =lot use|=property use|=use|=building class category|=category|=class",
    ),
    (Field::PropertySubType, "=sub type|=subtype|=sub"),
    (Field::BedroomsTotal, "beds"),
    (Field::BathroomsFull, "full baths|=fb|=f baths"),
    (Field::BathroomsHalf, "half baths|=hb|=h baths"),
    (Field::BathroomsThreeQuarter, "=threequarter baths"),
    (Field::BathroomsTotalDecimal, "=baths"),
    (
        Field::LivingArea,
        "living area|living sqft|=gla|=sfla|=sqft|building sqft|floor area|building area|\
        house size|building size|=sqm|gross sqft|=area|=size|above grade sqft|sqft",
    ),
    (Field::LotSizeArea, "lot sqft|lot acres|=acres|lot size|lot area"),
    (Field::LivingAreaUnits, "=living area unit|=area unit"),
    (Field::LotSizeUnits, "=lot unit|=lot area unit|=lot area units"),
    (Field::WaterfrontYN, "=waterfront"),
    (Field::YearBuilt, "year built|=built"),
    (Field::Stories, "=stories"),
    (Field::GarageSpaces, "garage spaces|=garage"),
    (Field::AssociationFee, "=hoa fee"),
    (Field::UnparsedAddress, "=street address|=address line|=address|=address 1|=street|=location"),
    (Field::StreetNumber, "=street number|=house number|=st number"),
    (Field::StreetName, "=street name|=st name"),
    (Field::StreetSuffix, "=street suffix"),
    (Field::UnitNumber, "=unit"),
    (Field::City, "=city|=city per|=municipality|=locality"),
    (Field::StateOrProvince, "=state|=province"),
    (Field::Latitude, "latitude"),
    (Field::Longitude, "longitude"),
    (Field::ParcelNumber, "=parcel|=parcel id|=tax id|=tax parcel|=tax key"),
    (Field::ParcelsSold, "=parcels|=parcels sale"),
    (Field::PublicRemarks, "=public remarks|=marketing remarks|=public description"),
    (Field::Media, "=photo|=photo url|=carousel photo"),
    (Field::PrimaryPhoto, "=primary photo url|=main photo|=main photo url|=cover photo|=photo url"),
];
/// Objects that describe something other than the home.
const OTHER_OBJECTS: &str =
    "school schools nearby history estimate zestimate mortgage open builder community";
/// The distance of a column that only its values identify.
const BY_VALUES: usize = 500;

/// The source of one field.
#[derive(Clone)]
pub(super) struct Choice<'a> {
    pub(super) column: &'a Column,
    /// Further columns that complete the value.
    pub(super) rest: Vec<&'a Column>,
    pub(super) is_guess: bool,
}

pub(super) type Choices<'a> = BTreeMap<Field, Choice<'a>>;

pub(super) fn guess(column: &Column) -> Choice<'_> {
    Choice { column, rest: Vec::new(), is_guess: true }
}

/// Returns the columns that describe the home and have values, with the words of their names.
pub(super) fn candidates(profile: &Profile) -> Vec<(&Column, Words)> {
    let columns = profile.columns.iter().filter(|column| {
        let parents = Words::of(&column.pointer.parents().join(" "));
        column.filled > 0
            && !profile.flags.contains(&column.pointer)
            && !parents.is_private()
            && !parents.has_any(OTHER_OBJECTS)
    });
    let named = columns.map(|column| (column, Words::of(column.pointer.name())));
    named.filter(|(_, words)| !words.is_private()).collect()
}

pub(super) fn choose(profile: &Profile) -> Choices<'_> {
    let candidates = candidates(profile);
    let mut matches = Vec::new();
    for (at, (column, words)) in candidates.iter().enumerate() {
        // Shallow and well-filled columns win among equal names.
        let penalty = 2 * column.pointer.0.len() + 12
            - (12 * column.filled / profile.records).min(12) as usize;
        for (distance, field, is_guess) in meanings(column, words) {
            if fits(field, column, is_guess) {
                let doubt = if is_guess { doubt(field, column) } else { 0 };
                matches.push((distance + penalty + doubt, at, field, is_guess));
            }
        }
    }
    matches.sort_unstable();
    let mut choices = Choices::new();
    let mut taken = Vec::new();
    for (_, at, field, is_guess) in matches {
        if !taken.contains(&at) && !choices.contains_key(&field) {
            taken.push(at);
            choices.insert(field, Choice { is_guess, ..guess(candidates[at].0) });
        }
    }
    complete(&mut choices, &candidates);
    complete_range(&mut choices, &candidates, profile);
    discard(&mut choices, profile);
    super::place::find_coordinates(&mut choices, &candidates);
    choices
}

/// Returns the distance to add for a column whose values do not sound like those of its field.
fn doubt(field: Field, column: &Column) -> usize {
    let is_unknown = |one: &(&str, u64)| matches!(codes::property_type(one.0), Meaning::Unknown);
    match field {
        Field::PropertyType if column.values().iter().all(is_unknown) => BY_VALUES,
        // Local codes are common, so this only decides between similar names.
        Field::StandardStatus if column.share(|text| Status::parse(text).is_some()) < 0.5 => 20,
        _ => 0,
    }
}

/// Removes the columns whose names are right, but which describe something else.
fn discard(choices: &mut Choices<'_>, profile: &Profile) {
    // A GIS exports the area and perimeter of each parcel's outline.
    let has_outline = profile.columns.iter().any(|one| is_any(one.pointer.name(), "perimeter"));
    choices.retain(|_, one| !(has_outline && is_any(one.column.pointer.name(), "area")));
    // In a register of sales, a status such as `OK` is that of the entry or of its geocoding.
    let is_usual = |field| choices.get(&field).is_some_and(|one| profile.is_usual(one.column));
    let is_register = is_usual(Field::ClosePrice)
        && is_usual(Field::CloseDate)
        && !choices.contains_key(&Field::ListPrice);
    let is_unrelated = choices.get(&Field::StandardStatus).is_some_and(|status| {
        let meaning = |value| codes::status(value, status.column, choices);
        status.column.values().iter().all(|one| matches!(meaning(one.0), Meaning::Unknown))
    });
    if is_register && is_unrelated {
        choices.remove(&Field::StandardStatus);
    }
}

/// Returns the fields that a column could supply: how loosely, which, and whether it is a guess.
fn meanings(column: &Column, words: &Words) -> Vec<(usize, Field, bool)> {
    let path = &column.pointer.0;
    // In `price/amount` and `lot/sqft`, the parent is part of the name.
    let qualified = Words::of(&path[path.len().saturating_sub(2)..].join(" "));
    let is_qualified =
        Words::of(&column.pointer.parents().join(" ")).has_any("lot tax sale rent hoa garage");
    let mut found = Vec::new();
    if let Some((field, rank)) = column.pointer.builtin().filter(|_| !is_qualified) {
        let (field, rank) = match field {
            Field::Status | Field::MlsStatus => (Field::StandardStatus, rank + 13),
            field => (field, rank),
        };
        return vec![(rank, field, false)];
    }
    for (field, phrases) in PHRASES {
        let own = words.distance(phrases).filter(|_| !is_qualified);
        let distance = own.or_else(|| qualified.distance(phrases));
        // `Price Sq Ft` is a ratio, although a unit is neutral in the name of an area.
        let is_ratio = field.kind() != Kind::Area && qualified.has_any("sqft sqm acres");
        found.extend(distance.filter(|_| !is_ratio).map(|distance| (40 + distance, *field, true)));
    }
    // Missing the date of a sale would turn it into an offer, so any such name is enough.
    if words.has_any("sale")
        && !words.has_any("previous prev prior list estimated expected projected approx")
    {
        found.push((BY_VALUES, Field::CloseDate, true));
    }
    if words.distance("=lot").is_some() && column.share(|text| contains_any(text, "sq|ac")) > 0.5 {
        found.push((BY_VALUES, Field::LotSizeArea, true));
    }
    // Short codes and words such as `New` occur in too many other columns.
    let is_status = |text: &str| {
        text.len() < 30
            && contains_any(text, "act|sold|sld|closed|pend|forsale|forrent|contract")
            && Status::parse(text).is_some()
    };
    let is_short_status = words.has_any("status st s column")
        && column.share(|text| Status::parse(text).is_some() || text == "S") > 0.5;
    if column.share(is_status) > 0.6 || is_short_status || codes::is_sold_flag(column) {
        found.push((BY_VALUES, Field::StandardStatus, true));
    }
    if column.share(|text| {
        contains_any(text, "single|condo|town|resid") && PropertyType::parse(text).is_some()
    }) > 0.6
    {
        found.push((BY_VALUES, Field::PropertyType, true));
    }
    found
}

/// Returns the median of the positive numbers in a column, ignoring any unit.
pub(super) fn median(column: &Column) -> Option<f64> {
    median_in(column, Decimal::Point)
}

/// Like [`median`], but an ambiguous number such as `1.285` has this decimal separator.
pub(super) fn median_in(column: &Column, decimal: Decimal) -> Option<f64> {
    let number = |text: &String| {
        let digits = text.split(|sign: char| sign.is_alphabetic() || sign == '/').next()?;
        let signs = [decimal, Decimal::Point, Decimal::Comma];
        let number = signs.into_iter().find_map(|sign| number_in(digits, sign));
        number?.parse::<f64>().ok().filter(|number| *number > 0.0)
    };
    let mut numbers: Vec<f64> = column.examples.iter().filter_map(number).collect();
    upper_median(&mut numbers)
}

/// Returns whether many records all have the same value.
pub(super) fn is_constant(column: &Column) -> bool {
    matches!(column.values()[..], [(_, 20..)])
}

/// Returns whether a value is a number of days since 1970, and too small for a spreadsheet's date.
pub(super) fn is_day_count(text: &str) -> bool {
    matches!(text.parse(), Ok(5_000..25_569))
}

fn is_date(text: &str) -> bool {
    // Prices and counts would pass as spreadsheet serial numbers, so those need a name with `date`.
    NumericDate::parse(text).is_some()
        || matches!(to_iso(text, None), Ok(Some(_)))
        || alone(Field::CloseDate, &quoted(text)).date(Field::CloseDate).is_some()
}

/// Returns whether the values of a column are plausible for a field.
fn fits(field: Field, column: &Column, is_guess: bool) -> bool {
    let mostly = |test: &dyn Fn(&str) -> bool| column.share(test) > 0.5;
    let is_number = |field| {
        mostly(&|text| {
            is_readable(field, &quoted(text)) || number_in(text, Decimal::Comma).is_some()
        })
    };
    let is_within =
        |low, high| !is_guess || median(column).is_some_and(|median| (low..high).contains(&median));
    let is_flag = column.share(|text| value::boolean(&quoted(text)).is_ok()) == 1.0;
    let has_letters = |text: &str| {
        text.contains(char::is_alphabetic)
            && !text.starts_with(['{', '['])
            && !text.starts_with("http")
    };
    match (field, field.kind()) {
        _ if is_guess && super::kinds::is_other_kind(field, column) => false,
        (Field::StandardStatus, _) => !is_guess || !column.values().is_empty(),
        (Field::PropertyType | Field::PropertySubType, _) => {
            !is_guess || !is_flag && !column.values().is_empty() && mostly(&has_letters)
        }
        (Field::UnparsedAddress, _) => {
            mostly(&|text| has_letters(text) && (!is_guess || text.contains(char::is_numeric)))
        }
        (Field::City | Field::StateOrProvince | Field::StreetName, _) => mostly(&has_letters),
        (Field::PostalCode, _) => mostly(&|text| (3..=10).contains(&text.len())),
        (Field::LivingArea, _) => is_number(field) && is_within(20.0, 20_000.0),
        (Field::UnitNumber, _) => !is_guess || !is_constant(column),
        (Field::DaysOnMarket, _) => is_number(field),
        (_, Kind::Area) => is_number(Field::LivingArea),
        (_, Kind::Money) => is_number(field) && !(is_guess && is_flag),
        (_, Kind::Count) => is_number(field) && is_within(0.0, 12.0),
        (_, Kind::Date | Kind::Time) => {
            let is_named = Words::of(column.pointer.name()).has_any("date");
            column.share(|text| {
                is_named && !is_guess && is_day_count(text)
                    || is_date(text)
                        && (is_named
                            || text.parse::<f64>().is_err()
                            || median(column).is_some_and(|n| n > 1.9e7))
            }) > 0.2
        }
        (_, Kind::Permission) => true,
        (_, Kind::Media) if is_guess => mostly(&|text| text.starts_with("https://")),
        _ => mostly(&|text| is_readable(field, &quoted(text))),
    }
}

/// Returns whether the values alone suggest a core field, so that a person may consider the column.
pub(super) fn resembles(field: Field, column: &Column) -> bool {
    let is_within = |low, high| median(column).is_some_and(|median| (low..high).contains(&median));
    let is_zip = column.share(|text| text.len() == 5 && text.parse::<u32>().is_ok()) > 0.9;
    let is_year = column.share(|text| matches!(text.parse(), Ok(1800..2100))) > 0.9;
    fits(field, column, true)
        && match field {
            Field::PostalCode => is_zip,
            Field::ListPrice => is_within(20_000.0, 1e7) && !is_zip,
            Field::BedroomsTotal => is_within(2.0, 6.0),
            Field::LivingArea => is_within(500.0, 5_000.0) && !is_year,
            _ => true,
        }
}

fn named<'a>(candidates: &[(&'a Column, Words)], phrases: &str) -> Option<&'a Column> {
    candidates.iter().find(|(_, words)| words.distance(phrases).is_some()).map(|one| one.0)
}

fn has(choices: &Choices<'_>, fields: &[Field]) -> bool {
    fields.iter().any(|field| choices.contains_key(field))
}

/// Applies the rules that depend on which other fields were found.
fn complete<'a>(choices: &mut Choices<'a>, candidates: &[(&'a Column, Words)]) {
    let named = |phrases| named(candidates, phrases);
    if !has(choices, &[Field::PostalCode]) {
        let address =
            candidates.iter().find(|(column, _)| column.share(|text| zip_in(text).is_some()) > 0.5);
        choices.extend(address.map(|(column, _)| (Field::PostalCode, guess(column))));
    }
    if has(choices, &[Field::LotSizeSquareFeet, Field::LotSizeAcres]) {
        choices.remove(&Field::LotSizeArea);
    }
    // A unit belongs to the column of the same name. Zillow's `lotAreaUnits` does not describe
    // `lotSize`, which is always in square feet.
    let is_of_area = |unit: &Choice<'_>| Words::of(unit.column.pointer.name()).has_any("area");
    if choices.get(&Field::LotSizeUnits).is_some_and(is_of_area)
        && let Some(lot) = choices.get_mut(&Field::LotSizeArea)
        && let Some(column) = named("=lot area")
    {
        *lot = guess(column);
    }
    if has(choices, &[Field::ListPrice])
        && choices.get(&Field::CurrentPrice).is_some_and(|one| one.is_guess)
    {
        choices.remove(&Field::CurrentPrice);
    }
    if !has(choices, &[Field::ListPrice, Field::CurrentPrice, Field::ClosePrice]) {
        let amount = named("=amount").filter(|column| fits(Field::CurrentPrice, column, true));
        choices.extend(amount.map(|column| (Field::CurrentPrice, guess(column))));
    }
    if !has(
        choices,
        &[Field::ListPrice, Field::CurrentPrice, Field::ClosePrice, Field::LeaseAmount],
    ) {
        let rent = named("rent").filter(|column| fits(Field::LeaseAmount, column, true));
        choices.extend(rent.map(|column| (Field::LeaseAmount, guess(column))));
    }
    // In a register, a bare `Year` could be that of the sale.
    if !has(choices, &[Field::YearBuilt]) && has(choices, &[Field::StandardStatus]) {
        let year = named("=year").filter(|column| fits(Field::YearBuilt, column, true));
        choices.extend(year.map(|column| (Field::YearBuilt, guess(column))));
    }
    complete_closing(choices, candidates);
}

/// Uses the low end of a price range for the records that have no single price.
fn complete_range<'a>(
    choices: &mut Choices<'a>,
    candidates: &[(&'a Column, Words)],
    profile: &Profile,
) {
    let priced = choices.get(&Field::ListPrice).map_or(0, |price| price.column.filled);
    // Beside an asking price, it would pass for the closing price once the home is sold.
    let low = named(candidates, "=price min|=price low|=price from").filter(|column| {
        priced + column.filled <= profile.records && fits(Field::CurrentPrice, column, true)
    });
    if let Some(low) = low {
        choices.entry(Field::CurrentPrice).or_insert_with(|| guess(low));
    }
}

/// Decides which columns, if any, describe the closing of this listing.
fn complete_closing<'a>(choices: &mut Choices<'a>, candidates: &[(&'a Column, Words)]) {
    let named = |phrases| named(candidates, phrases);
    let has_status = has(choices, &[Field::StandardStatus]);
    if !has_status && has(choices, &[Field::ListPrice, Field::CurrentPrice]) {
        // Beside a current price, these columns describe an earlier sale.
        let is_earlier =
            |choice: &Choice<'_>| Words::of(choice.column.pointer.name()).has_any("last");
        choices.retain(|field, choice| {
            !matches!(field, Field::ClosePrice | Field::CloseDate) || !is_earlier(choice)
        });
    }
    if !has(choices, &[Field::CloseDate]) {
        let parts = named("=sale year").zip(named("=sale month")).map(|(year, month)| Choice {
            rest: [month].into_iter().chain(named("=sale day")).collect(),
            ..guess(year)
        });
        // A register of sales calls its date just that. Mistaking offers for sales mails nobody.
        let is_register = !has_status && !has(choices, &[Field::ListPrice, Field::OnMarketDate]);
        let only = named("=date|=date time|=month")
            .filter(|column| is_register && fits(Field::CloseDate, column, true));
        // A date that cannot be read is reported, and still keeps a sale from being an offer.
        let unreadable = named("=sale date").filter(|column| {
            !has_status
                && !fits(Field::CloseDate, column, true)
                && column.share(|text| text.contains(char::is_numeric)) > 0.5
        });
        let date = parts.or(only.or(unreadable).map(guess));
        choices.extend(date.map(|choice| (Field::CloseDate, choice)));
    }
}
