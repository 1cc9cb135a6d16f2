//! Functions that take dates and times apart, and that format and parse them.

use std::fmt::Write as _;

use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{Datelike, NaiveTime};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;

use super::builtin::{Builtin, Returns, fixed};
use crate::serve::values::decimal::{self, Decimal};
use crate::serve::values::interval::{Interval, civil};
use crate::serve::values::{DAY_MICROS, INTERVAL, Value, out_of_range};

/// Names that are padded to nine characters, for which `strftime` has no pattern.
const PADDED_MONTH: &str = "\0B";
const PADDED_DAY: &str = "\0A";
/// PostgreSQL's template patterns and their equivalents for `strftime`. A prefix comes last.
const PATTERNS: [(&str, &str); 31] = [
    ("YYYY", "%Y"),
    ("IYYY", "%G"),
    ("YY", "%y"),
    ("IW", "%V"),
    ("Q", "%q"),
    ("MM", "%m"),
    ("DDD", "%j"),
    ("DD", "%d"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("MS", "%3f"),
    ("US", "%6f"),
    ("FMMonth", "%B"),
    ("FMDay", "%A"),
    ("FMMM", "%-m"),
    ("FMDD", "%-d"),
    ("Month", PADDED_MONTH),
    ("Day", PADDED_DAY),
    ("Mon", "%b"),
    ("Dy", "%a"),
    ("AM", "%p"),
    ("PM", "%p"),
    ("yyyy", "%Y"),
    ("mm", "%m"),
    ("dd", "%d"),
    ("hh24", "%H"),
    ("mi", "%M"),
    ("ss", "%S"),
];

pub(crate) fn age() -> ScalarUDF {
    let row = |row: &[Value]| {
        let age = Interval::age(row[0].to_timestamp()?, row[1].to_timestamp()?);
        Ok(Some(Value::Interval(age.ok_or_else(|| out_of_range("timestamp"))?)))
    };
    Builtin::strict("age", fixed(2..=2, INTERVAL), Box::new(row))
}

/// Returns `extract` for one field, which gives a decimal.
pub(crate) fn extract(field: &str) -> ScalarUDF {
    let field = field.to_lowercase().trim_matches('\'').trim_end_matches('s').to_string();
    let name = format!("extract {field}");
    let scale = match field.as_str() {
        "second" | "epoch" => 6,
        "millisecond" => 3,
        _ => 0,
    };
    let returns: Returns = Box::new(move |kinds| {
        Some(decimal::kind(if *kinds.first()? == DataType::Date32 { 0 } else { scale }))
    });
    let row = move |row: &[Value]| {
        let units = match &row[0] {
            Value::Interval(interval) => of_interval(&field, *interval),
            Value::Time(_) if field != "epoch" => of_time(&field, row[0].to_time()?),
            Value::Time(micros) => Some(*micros),
            Value::Date(_) => of_date(&field, row[0].to_timestamp()?),
            other => {
                let micros = other.to_timestamp()?;
                of_time(&field, micros.rem_euclid(DAY_MICROS)).or_else(|| of_date(&field, micros))
            }
        };
        match units {
            Some(units) => Ok(Some(Value::Decimal(Decimal { units: units.into(), scale }))),
            None => exec_err!("cannot extract {field:?} from {}", row[0].output()?),
        }
    };
    Builtin::strict(&name, returns, Box::new(row))
}

/// Returns a field of a time. Seconds and their fractions are counted in microseconds.
fn of_time(field: &str, micros: i64) -> Option<i64> {
    match field {
        "hour" => Some(micros / 3_600_000_000),
        "minute" => Some(micros / 60_000_000 % 60),
        "second" | "millisecond" | "microsecond" => Some(micros % 60_000_000),
        _ => None,
    }
}

fn of_date(field: &str, micros: i64) -> Option<i64> {
    let day = civil(micros).ok()?;
    let year = i64::from(day.year());
    Some(match field {
        "epoch" => micros,
        "millennium" => (year + 999) / 1_000,
        "century" => (year + 99) / 100,
        "decade" => year / 10,
        "year" => year,
        "isoyear" => day.iso_week().year().into(),
        "quarter" => (day.month0() / 3 + 1).into(),
        "month" => day.month().into(),
        "week" => day.iso_week().week().into(),
        "day" => day.day().into(),
        "doy" => day.ordinal().into(),
        "dow" => day.weekday().num_days_from_sunday().into(),
        "isodow" => day.weekday().number_from_monday().into(),
        _ => return None,
    })
}

fn of_interval(field: &str, interval: Interval) -> Option<i64> {
    let years = i64::from(interval.months / 12);
    let months = interval.months % 12;
    match field {
        // A year counts as 365.25 days.
        "epoch" => {
            let rest = Interval { months, ..interval }.length().ok()?;
            years.checked_mul(DAY_MICROS / 4 * 1_461)?.checked_add(rest)
        }
        "year" => Some(years),
        "month" => Some(months.into()),
        "day" => Some(interval.days.into()),
        _ => of_time(field, interval.micros),
    }
}

/// Translates a template such as `YYYY-MM`, and refuses letters that have no translation.
fn strftime(template: &str) -> Result<String> {
    let mut format = String::new();
    for (at, mut rest) in template.split('"').enumerate() {
        while let Some(first) = rest.chars().next() {
            let is_quoted = at % 2 == 1;
            // These begin like a supported pattern, and have another meaning.
            let is_other = ["SSSS", "ssss"].iter().any(|other| rest.starts_with(other));
            let found = PATTERNS.iter().find(|(pattern, _)| rest.starts_with(pattern));
            if let Some((pattern, field)) = found.filter(|_| !is_quoted && !is_other) {
                format.push_str(field);
                rest = &rest[pattern.len()..];
            } else if first.is_ascii_alphabetic() && !is_quoted {
                return exec_err!("the template {template:?} is not supported from {rest:?} on");
            } else {
                format.push_str(&first.to_string().replace('%', "%%"));
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    Ok(format)
}

/// Returns `to_char` for dates and timestamps.
pub(crate) fn formatter() -> ScalarUDF {
    let row = |row: &[Value]| {
        let time = civil(row[0].to_timestamp()?)?;
        let mut format = strftime(&row[1].to_text()?)?;
        for (padded, name) in [(PADDED_MONTH, "%B"), (PADDED_DAY, "%A")] {
            if format.contains(padded) {
                format = format.replace(padded, &format!("{:9}", time.format(name).to_string()));
            }
        }
        let mut text = String::new();
        write!(text, "{}", time.format(&format))?;
        Ok(Some(Value::Text(text)))
    };
    let returns: Returns = Box::new(|kinds| {
        matches!(kinds, [value, _] if !value.is_numeric()).then_some(DataType::Utf8)
    });
    Builtin::strict("to_char of a time", returns, Box::new(row))
}

/// Returns `to_date` or `to_timestamp` with a template.
pub(crate) fn parser(kind: DataType) -> ScalarUDF {
    let row = |row: &[Value]| {
        let text = row[0].to_text()?;
        let format = strftime(&row[1].to_text()?)?;
        let invalid = |error| exec_datafusion_err!("{text:?} does not fit its template: {error}");
        let mut fields = Parsed::new();
        parse(&mut fields, &text, StrftimeItems::new(&format)).map_err(invalid)?;
        // A field that the text has set keeps its value, and the others get their defaults.
        let _ = (fields.set_month(1), fields.set_day(1), fields.set_minute(0));
        let day = fields.to_naive_date().map_err(invalid)?;
        let has_time = fields.hour_mod_12().is_some();
        let time = if has_time { fields.to_naive_time().map_err(invalid)? } else { NaiveTime::MIN };
        Ok(Some(Value::Timestamptz(day.and_time(time).and_utc().timestamp_micros())))
    };
    Builtin::strict(&format!("parse {kind}"), fixed(2..=2, kind), Box::new(row))
}
