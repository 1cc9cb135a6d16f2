//! The rent that a listing says its tenants pay.
//!
//! The listing model does not interpret these fields, so they are read from the body.

use std::ops::RangeInclusive;

use platbook_parser::model::{json, names, value};

/// In order of preference.
const FIELDS: [&str; 3] = ["TotalActualRent", "GrossScheduledIncome", "GrossIncome"];
/// Agents fill each field with the rent of a month or of a year. As fractions of the price, the
/// plausible amounts do not overlap.
const OF_A_MONTH: RangeInclusive<f64> = 0.001..=0.02;
const OF_A_YEAR: RangeInclusive<f64> = 0.03..=0.4;
const MONTHLY_MIN: f64 = 300.0;

fn monthly(raw: &str, price: u64) -> Option<u32> {
    let amount: f64 = value::scalar(raw).ok()??.replace(['$', ','], "").parse().ok()?;
    let periods = [(OF_A_MONTH, 1.0), (OF_A_YEAR, 12.0)];
    let (_, months) = periods.into_iter().find(|it| it.0.contains(&(amount / price as f64)))?;
    Some(amount / months).filter(|rent| *rent >= MONTHLY_MIN).map(|rent| rent.round() as u32)
}

/// Returns the rent per month of a home that asks `price`, unless its period is unclear.
pub(crate) fn read(body: &[u8], price: u64) -> Option<u32> {
    let mut rents = [None; FIELDS.len()];
    json::fields(std::str::from_utf8(body).ok()?, |name, raw| {
        if let Some(at) = FIELDS.iter().position(|field| names::same(field, name)) {
            rents[at] = monthly(raw, price);
        }
    })?;
    rents.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_period_follows_from_the_price_and_an_unclear_amount_is_ignored() {
        for (fields, expected) in [
            (r#""GrossIncome":60000,"TotalActualRent":3100"#, Some(3_100)),
            (r#""Total Actual Rent":"$37,200""#, Some(3_100)),
            (r#""TotalActualRent":0,"GrossScheduledIncome":36000"#, Some(3_000)),
            (r#""TotalActualRent":10000"#, None),
            (r#""TotalActualRent":"1500/1600""#, None),
        ] {
            let body = format!("{{{fields}}}");
            assert_eq!(super::read(body.as_bytes(), 400_000), expected, "{fields}");
        }
    }
}
