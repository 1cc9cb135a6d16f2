//! Converts one value of a source to the JSON of a standard field.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Result, bail};
use platbook_input::{Decimal, number_in};
use platbook_listing::{Field, Kind, Listing, Mapping, Record, json, states, value};
use toml::Value;

use crate::dates::{self, DateFormat};
use crate::object::{Pointer, quoted, text};
use crate::position::Position;

/// How one standard field gets its value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rule {
    /// The columns, which are joined with spaces. Without any, the model's own names apply.
    pub(crate) parts: Vec<Pointer>,
    /// The JSON for each lowercase value. `*` stands for all others, and the empty key for none.
    pub(crate) values: BTreeMap<String, String>,
    pub(crate) constant: Option<String>,
    pub(crate) unit: Option<Unit>,
    pub(crate) date: Option<DateFormat>,
    /// The number of decimal places of a value in base64.
    pub(crate) scale: Option<u32>,
    pub(crate) period: Option<crate::period::Period>,
}

#[derive(Clone, Debug)]
pub(crate) enum Unit {
    /// A unit of area, which the model converts.
    Area(String),
    Factor(f64),
}

impl Unit {
    pub(crate) fn parse(field: Field, unit: Value) -> Result<Unit> {
        let factor = unit.as_float().or(unit.as_integer().map(|factor| factor as f64));
        match (field.kind(), unit, factor) {
            (Kind::Area, Value::String(name), _)
                if is_readable(Field::LotSizeUnits, &quoted(&name)) =>
            {
                Ok(Unit::Area(name))
            }
            (Kind::Area | Kind::Money | Kind::Count, _, Some(factor @ 1e-12..1e12)) => {
                Ok(Unit::Factor(factor))
            }
            _ => bail!(
                "use a positive factor such as 1000 for a number, or \"square feet\", \
                 \"square meters\", \"acres\" or \"hectares\" for an area"
            ),
        }
    }
}

/// Interprets a listing that has only one field.
pub(crate) fn alone(field: Field, raw: &str) -> Listing<'_> {
    static STANDARD: LazyLock<Mapping> = LazyLock::new(Mapping::default);
    Record::from_fields(&STANDARD, [(field.name(), raw)]).into()
}

pub(crate) fn is_readable(field: Field, raw: &str) -> bool {
    alone(field, raw).warnings().next().is_none()
}

/// Returns the ZIP at the end of an address such as `5 Elm St, Kent, WA 98030`.
pub(crate) fn zip_in(address: &str) -> Option<&str> {
    let words: Vec<&str> =
        address.split([' ', ',', '\n']).filter(|word| !word.is_empty()).collect();
    (1..words.len()).rev().find_map(|at| {
        let zip = words[at]
            .split('-')
            .next()
            .filter(|zip| zip.len() == 5 && zip.parse::<u32>().is_ok())?;
        let is_state =
            |length| states::find(&words[at.saturating_sub(length)..at].join(" ")).is_some();
        (is_state(1) || is_state(2)).then_some(zip)
    })
}

impl Rule {
    /// Returns the JSON of the field, given that of the source. A value that cannot be converted is
    /// passed on, so that the model reports it.
    ///
    /// # Errors
    ///
    /// Fails if a date contradicts its format, because the model would misread it.
    pub(crate) fn convert(
        &self,
        field: Field,
        raw: Option<&str>,
        decimal: Option<Decimal>,
    ) -> Result<Option<String>, String> {
        let Some(raw) = raw.filter(|raw| value::scalar(raw) != Ok(None)) else {
            return Ok(self.values.get("").or(self.constant.as_ref()).cloned());
        };
        let decode = |scale| crate::encoding::decimal(&json::string(raw)?, scale);
        let decoded = self.scale.and_then(decode);
        let raw = decoded.as_deref().unwrap_or(raw);
        if !self.values.is_empty() {
            let stated =
                value::scalar(raw).ok().flatten().or_else(|| text(raw)).unwrap_or_default();
            let key = stated.to_lowercase();
            // pandas writes the code 1 as 1.0 if its column has gaps.
            let keys = [&key, key.trim_end_matches(".0"), "*"];
            if let Some(json) = keys.into_iter().find_map(|key| self.values.get(key)) {
                return Ok(Some(json.clone()));
            }
        }
        let converted = match (text(raw), field.kind()) {
            (None, _) => None,
            (Some(text), Kind::Date | Kind::Time) => {
                dates::to_iso(&text, self.date.as_ref())?.as_deref().map(quoted)
            }
            (Some(text), Kind::Money | Kind::Area | Kind::Count) => {
                // A JSON number always has a decimal point.
                self.number(field, &text, if raw == text { Some(Decimal::Point) } else { decimal })
            }
            (Some(text), Kind::Degrees) => Position::parse(&text).map(|both| {
                if field == Field::Latitude { both.latitude } else { both.longitude }.to_string()
            }),
            (Some(text), _) if field == Field::PostalCode => zip_in(&text).map(quoted),
            _ => None,
        };
        // Unlike the model, the store does not read through a second pair of quotes.
        let is_quoted_twice = raw.starts_with(r#""\""#) && field != Field::PublicRemarks;
        let converted = converted.or_else(|| Some(quoted(&is_quoted_twice.then(|| text(raw))??)));
        Ok(Some(converted.unwrap_or_else(|| raw.to_string())))
    }

    fn number(&self, field: Field, text: &str, decimal: Option<Decimal>) -> Option<String> {
        // Exports mark a value that is approximate or comes from the tax roll.
        let text = text.trim_matches(['¤', '*', '~', '±', '†', '+', ' ']);
        let (digits, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let number = |text| number_in(text, decimal.unwrap_or(Decimal::Point));
        let Some(number) = number(text) else {
            // The value has its own unit, as in `1.234,5 m²`, which takes precedence.
            let number = number(digits).filter(|_| decimal == Some(Decimal::Comma))?;
            return Some(quoted(&format!("{number} {suffix}")));
        };
        match &self.unit {
            Some(Unit::Area(unit)) => Some(quoted(&format!("{number} {unit}"))),
            Some(Unit::Factor(factor)) => {
                let scaled = (number.parse::<f64>().ok()? * factor * 1e4).round() / 1e4;
                scaled.is_finite().then(|| scaled.to_string())
            }
            // Without a stated separator, a price such as `450.000` stays ambiguous.
            None => (decimal.is_some() || !text.contains('.') || is_readable(field, &quoted(text)))
                .then_some(number),
        }
    }
}
