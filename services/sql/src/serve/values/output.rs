//! PostgreSQL's text format of each type.

use datafusion::error::Result;

use super::interval::civil;
use super::{DAY_MICROS, Value};

/// Formats a time of day, or the time of an interval.
pub(super) fn clock(micros: u64) -> String {
    let seconds = micros / 1_000_000;
    let fraction = format!(".{:06}", micros % 1_000_000);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// Chooses between the two notations of a number. `digits` is the precision of its type.
fn float(plain: String, scientific: &str, digits: i32) -> String {
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return plain.replace("inf", "Infinity");
    };
    match exponent.parse::<i32>() {
        Ok(exponent) if !(-4..digits).contains(&exponent) => format!("{mantissa}e{exponent:+03}"),
        _ => plain,
    }
}

fn element(value: Option<&Value>) -> Result<String> {
    let Some(value) = value else { return Ok("NULL".to_string()) };
    let text = value.output()?;
    let is_special = |c: char| c.is_ascii_whitespace() || "{},\"\\".contains(c);
    let is_plain = !text.is_empty() && !text.eq_ignore_ascii_case("null");
    if matches!(value, Value::Array(_)) || (is_plain && !text.contains(is_special)) {
        return Ok(text);
    }
    Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")))
}

impl Value {
    /// Returns the text that a client receives.
    pub(crate) fn output(&self) -> Result<String> {
        let timestamp = |micros: i64| -> Result<String> {
            let time = clock(micros.rem_euclid(DAY_MICROS).unsigned_abs());
            Ok(format!("{} {time}", civil(micros)?.date()))
        };
        Ok(match self {
            Value::Bool(flag) => if *flag { "t" } else { "f" }.to_string(),
            Value::Int(number) => number.to_string(),
            Value::Real(number) => float(number.to_string(), &format!("{number:e}"), 6),
            Value::Float(number) => float(number.to_string(), &format!("{number:e}"), 15),
            Value::Decimal(number) => number.to_string(),
            Value::Text(text) => text.clone(),
            Value::Date(_) => civil(self.to_timestamp()?)?.date().to_string(),
            Value::Time(micros) => clock(micros.unsigned_abs()),
            Value::Timestamp(micros) => timestamp(*micros)?,
            Value::Timestamptz(micros) => timestamp(*micros)? + "+00",
            Value::Interval(interval) => interval.to_string(),
            Value::Array(items) => {
                let items = items.iter().map(|item| element(item.as_ref()));
                format!("{{{}}}", items.collect::<Result<Vec<_>>>()?.join(","))
            }
        })
    }
}
