//! Reads the period for which a fee or a tax is stated. This module performs no I/O.
//!
//! The listing model takes a fee without a period to be monthly, and a tax to be annual. A period
//! that is stated but cannot be read must therefore make the cost unknown.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use platbook_input::{Decimal, number_in};
use platbook_listing::names::is_any;
use platbook_listing::{Field, Frequency};

use crate::SourceMapping;
use crate::apply::View;
use crate::convert::{Rule, alone};
use crate::object::{Pointer, quoted, text};

/// Each association fee, and the field that holds its period.
pub(crate) const FEES: [(Field, Field); 3] = [
    (Field::AssociationFee, Field::AssociationFeeFrequency),
    (Field::AssociationFee2, Field::AssociationFee2Frequency),
    (Field::AssociationFee3, Field::AssociationFee3Frequency),
];
/// The period that a mapping gives a fee to leave its cost unknown.
pub(crate) const UNCLEAR: &str = "Other";
/// The amounts whose names fix their period, and its number per year.
const FIXED: [(Field, u32); 2] = [(Field::TaxAnnualAmount, 1), (Field::AssociationFeeMonthly, 12)];
/// The codes of MLSs that the model does not know. `S` and `Biannual` have two meanings each.
const CODES: [(Frequency, &str); 5] = [
    (Frequency::Monthly, "m|mon|mnth|mthly|mnthly|mly|mos|pm"),
    (Frequency::Annually, "a|y|an|ann|annl|anl|yrly|pa"),
    (Frequency::Quarterly, "q|qt|qtr|qrtr|qtly|qtrly|qrtly|quart"),
    (Frequency::SemiAnnually, "sa|semi|semiann|semiyearly|halfyear|halfyearly|6months|twiceayear"),
    (Frequency::Weekly, "w|wkly"),
];

/// The period of an amount, as an entry of `[periods]` gives it.
#[derive(Clone, Debug)]
pub(crate) enum Period {
    Fixed(Frequency),
    Column(Pointer),
}

impl Period {
    pub(crate) fn parse(field: Field, text: &str) -> Result<Period> {
        ensure!(
            field == Field::TaxAnnualAmount,
            "only TaxAnnualAmount has an entry here; for a fee, set AssociationFeeFrequency"
        );
        if text.starts_with('/') {
            return Pointer::parse(text).map(Period::Column);
        }
        let period = parse(text).filter(|period| period.per_year().is_some());
        period.map(Period::Fixed).context("use a period such as \"Monthly\", or a column")
    }
}

/// Parses a period such as `Semi-Annual`, `per qtr` or `Q`.
pub(crate) fn parse(text: &str) -> Option<Frequency> {
    let text = text.trim_matches([' ', '(', ')', '/']).replace('.', "").to_lowercase();
    let text = text.strip_prefix("per ").unwrap_or(&text);
    Frequency::parse(text).or_else(|| Some(CODES.iter().find(|code| is_any(text, code.1))?.0))
}

/// Splits a value such as `$1,200/yr` into its amount and its period.
pub(crate) fn split(text: &str) -> Option<(&str, Frequency)> {
    let digit = text.find(|sign: char| sign.is_ascii_digit())?;
    let end =
        digit + text[digit..].find(|sign: char| sign.is_alphabetic() || "/(".contains(sign))?;
    let suffix = text[end..].trim_start_matches("USD");
    // Without a slash, `M` may stand for millions.
    let period = parse(suffix).filter(|_| suffix.len() > 1)?;
    Some((text[..end].trim(), period))
}

/// Returns the amount in a value, whatever its period is. No cost has three decimal places, so
/// `3.600` is a grouped number.
pub(crate) fn amount(text: &str) -> Option<f64> {
    let text = split(text).map_or(text, |(amount, _)| amount);
    let read = |decimal| number_in(text, decimal)?.parse().ok();
    [Decimal::Point, Decimal::Comma].into_iter().filter_map(read).reduce(f64::max)
}

/// Returns whether the model would misread a cost, because it ignores the period in its value.
pub(crate) fn is_misread(field: Field, raw: &str) -> bool {
    let assumed = FIXED.iter().find(|one| one.0 == field).map_or(12, |one| one.1);
    let stated = text(raw).and_then(|text| Some(split(&text)?.1));
    stated.is_some_and(|period| period.per_year() != Some(assumed))
}

impl SourceMapping {
    /// Corrects the costs among `values` for the periods that a record states.
    pub(crate) fn apply_periods(&self, view: &View<'_>, values: &mut BTreeMap<Field, String>) {
        let current = |values: &BTreeMap<Field, String>, field| {
            values.get(&field).cloned().or_else(|| view.native.raw(field).map(String::from))
        };
        // The amount in a value that has its own period, which outranks any other.
        let own = |field, json: &str| {
            let text = text(json)?;
            let (amount, period) = split(&text)?;
            let amount = Rule::default().convert(field, Some(&quoted(amount)), self.decimal);
            Some((amount.ok()??, period))
        };
        for (fee, field) in FEES {
            let Some(json) = current(values, fee) else { continue };
            let stated = current(values, field).and_then(|json| text(&json).map(String::from));
            let read = stated.as_deref().map_or(Some(Frequency::Monthly), Frequency::parse);
            let own = own(fee, &json);
            let period = own.as_ref().map(|one| one.1).or_else(|| parse(stated.as_ref()?));
            // A record that the model reads correctly stays as it is.
            if let Some(period) = period.filter(|period| read != Some(*period)) {
                values.insert(field, quoted(period.name()));
            }
            if let Some((amount, _)) = own.filter(|_| alone(fee, &json).number(fee).is_none()) {
                values.insert(fee, amount);
            }
        }
        for (field, assumed) in FIXED {
            let Some(json) = current(values, field) else { continue };
            let is_readable = alone(field, &json).number(field).is_some();
            let entry = self.rules.get(&field).and_then(|rule| rule.period.as_ref());
            let (json, period) = match (own(field, &json), entry) {
                (Some((amount, period)), _) => (amount, Some(period)),
                (None, Some(Period::Fixed(period))) => (json, Some(*period)),
                (None, Some(Period::Column(column))) => match view.at(&column.0).and_then(text) {
                    Some(stated) => (json, parse(&stated)),
                    None => continue,
                },
                (None, None) => continue,
            };
            let Some(amount) = alone(field, &json).number(field) else { continue };
            match period.and_then(Frequency::per_year) {
                Some(payments) if payments == assumed && is_readable => None,
                Some(payments) => {
                    let cents = (amount * 100.0 * f64::from(payments) / f64::from(assumed)).round();
                    values.insert(field, (cents / 100.0).to_string())
                }
                // A placeholder would pass for a home without this cost.
                None => values.insert(field, quoted("unknown period")),
            };
        }
    }
}
