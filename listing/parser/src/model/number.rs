//! Parses numbers with separators, currency symbols and units.

use super::names::is_any;
use super::value::{Reading, Unreadable};
use super::{Field, Frequency, amount_of};

pub(super) const SQUARE_FEET_PER_ACRE: f64 = 43_560.0;
const SQUARE_FEET_PER_METER: f64 = 10.763_910_416_709_722;

/// Splits `1,200 sq ft` or `$2,400/mo` into the amount and the unit.
fn split_unit(text: &str) -> (&str, &str) {
    let start = text.find(|letter: char| letter.is_ascii_digit()).unwrap_or(text.len());
    let length = text[start..].find(|letter: char| letter.is_alphabetic() || letter == '/');
    let (amount, unit) = text.split_at(length.map_or(text.len(), |length| start + length));
    (amount.trim_end(), unit)
}

/// Parses a number and returns it with the text that follows it.
fn quantity(text: &str) -> Result<(f64, &str), Unreadable> {
    if let Ok(number) = text.parse() {
        return Ok((number, ""));
    }
    let (amount, unit) = split_unit(text);
    Ok((amount.parse().ok().or_else(|| amount_of(amount)).ok_or(Unreadable)?, unit))
}

fn below(number: f64, limit: f64) -> Reading<f64> {
    if (0.0..limit).contains(&number) { Ok(Some(number)) } else { Err(Unreadable) }
}

/// Parses an amount of money. In text, `450.000` is ambiguous and therefore unreadable.
pub(super) fn money(text: &str, is_json_number: bool) -> Reading<f64> {
    let is_ambiguous = !is_json_number && text.find('.').is_some_and(|at| at <= 3);
    let plain = text.parse().ok().filter(|_| !is_ambiguous);
    let amount = plain.or_else(|| amount_of(text)).or_else(|| money_with_unit(text));
    let amount = below(amount.ok_or(Unreadable)?, 1e18)?;
    Ok(amount.filter(|amount| *amount > 0.0 && *amount != 999_999_999.0))
}

fn money_with_unit(text: &str) -> Option<f64> {
    let (amount, unit) = split_unit(text);
    let scale = if is_any(unit, "k") {
        1e3
    } else if is_any(unit, "m|mm|mil|million") {
        1e6
    } else {
        return Frequency::parse(unit).and_then(|_| amount_of(amount));
    };
    let amount = amount.trim_start_matches('$').parse().ok().or_else(|| amount_of(amount))?;
    Some((amount * scale).round())
}

/// Returns the period in a price such as `$2,400/mo`.
pub(super) fn period(price: &str) -> Option<Frequency> {
    Some(split_unit(price).1).filter(|unit| !unit.is_empty()).and_then(Frequency::parse)
}

/// Converts a cost such as `$300/mo` to the period that the name of its field implies, if any.
pub(super) fn restated(field: Field, amount: f64, text: &str) -> Result<f64, Unreadable> {
    let implied = match field {
        Field::TaxAnnualAmount => 1.0,
        Field::AssociationFeeMonthly => 12.0,
        _ => return Ok(amount),
    };
    let Some(period) = period(text) else { return Ok(amount) };
    Ok(amount * f64::from(period.per_year().ok_or(Unreadable)?) / implied)
}

pub(super) fn count(text: &str) -> Reading<f64> {
    const NOUNS: &str = "bd|bds|br|bed|beds|bedroom|bedrooms|ba|bath|baths|bathroom|bathrooms|days";
    if text.eq_ignore_ascii_case("studio") {
        return Ok(Some(0.0));
    }
    let halved = text.strip_suffix(" 1/2").or_else(|| text.strip_suffix('½'));
    let (number, noun) = quantity(halved.unwrap_or(text).trim_end_matches('+'))?;
    if !noun.is_empty() && !is_any(noun, NOUNS) {
        return Err(Unreadable);
    }
    below(if halved.is_some() { number + 0.5 } else { number }, 65_536.0)
}

/// Parses a total of baths, which may list the full and the half ones: `2/1` or `2F 1H`.
pub(super) fn baths(text: &str) -> Reading<f64> {
    count(text).or_else(|error| full_and_half(text).map(Some).ok_or(error))
}

fn full_and_half(text: &str) -> Option<f64> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let (full, rest) = text.split_at(text.find(|letter| !is_digit(letter))?);
    let (between, rest) = rest.split_at(rest.find(is_digit)?);
    let (half, after) = rest.split_at(1);
    let full: u8 = full.parse().ok()?;
    let half: u8 = half.parse().ok()?;
    // `1/2` and `3/4` are also fractions of one bath.
    let is_pair = between.trim() == "/" && after.is_empty() && half <= full;
    let is_labelled =
        is_any(between.trim_matches([' ', ',', '/']), "f|full") && is_any(after, "h|half");
    (is_pair || is_labelled).then(|| f64::from(full) + f64::from(half) / 2.0)
}

/// Returns the size of a unit in square feet.
pub(super) fn unit(name: &str) -> Result<f64, Unreadable> {
    const UNITS: [(&str, f64); 4] = [
        ("Square Feet|square foot|sqft|sq feet|sf|ft2|ft²|feet", 1.0),
        ("Acres|acre|ac", SQUARE_FEET_PER_ACRE),
        ("Square Meters|square metres|square meter|sqm|m2|m²|meters|metres", SQUARE_FEET_PER_METER),
        ("Hectares|hectare|ha", SQUARE_FEET_PER_METER * 1e4),
    ];
    UNITS.iter().find(|(names, _)| is_any(name, names)).map(|(_, size)| *size).ok_or(Unreadable)
}

/// Parses an area into square feet. A unit in the text overrides `default_unit`.
pub(super) fn area(text: &str, default_unit: Result<f64, Unreadable>) -> Reading<f64> {
    let (number, name) = quantity(text)?;
    if number == 0.0 {
        return Ok(None);
    }
    let unit = if name.is_empty() { default_unit } else { unit(name) };
    below(number * unit?, 1e12)
}

pub(super) fn year(text: &str) -> Reading<f64> {
    match quantity(text)? {
        (0.0 | 9999.0, "") => Ok(None),
        (year @ 1000.0..=2200.0, "") => Ok(Some(year.trunc())),
        _ => Err(Unreadable),
    }
}

pub(super) fn degrees(text: &str, limit: f64) -> Reading<f64> {
    let degrees = text.parse::<f64>().or_else(|_| text.replacen(',', ".", 1).parse());
    degrees.ok().filter(|degrees| degrees.abs() <= limit).map(Some).ok_or(Unreadable)
}
