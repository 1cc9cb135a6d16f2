//! Reads dates, times, intervals and arrays from text.

use chrono::{NaiveDate, NaiveTime, Timelike, Utc};
use datafusion::arrow::compute::kernels::cast_utils::{
    IntervalParseConfig, IntervalUnit, parse_interval_month_day_nano_config, string_to_datetime,
};
use datafusion::common::exec_datafusion_err;
use datafusion::error::{DataFusionError, Result};

use super::interval::Interval;

pub(super) fn invalid(kind: &str, text: &str) -> DataFusionError {
    exec_datafusion_err!("invalid input syntax for type {kind}: {text:?}")
}

fn time_of_day(text: &str) -> Option<NaiveTime> {
    ["%H:%M:%S%.f", "%H:%M"].iter().find_map(|form| NaiveTime::parse_from_str(text, form).ok())
}

pub(super) fn time(text: &str) -> Result<i64> {
    let time = time_of_day(text.trim()).ok_or_else(|| invalid("time", text))?;
    let seconds = i64::from(time.num_seconds_from_midnight());
    Ok(seconds * 1_000_000 + i64::from(time.nanosecond() + 500) / 1_000)
}

/// A timestamp as it was written, and the instant that it denotes in its zone.
struct Written {
    local: i64,
    instant: i64,
}

/// Reads a date, an optional time and an optional zone. JDBC sends dates as `2010-01-31 -05`.
fn written(text: &str) -> Option<Written> {
    let (day, rest) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    // A shorter year would be read as one of the first century.
    day.get(..4)?.parse::<u16>().ok()?;
    let forms = ["%Y-%m-%d", "%Y/%m/%d", "%Y%m%d"];
    let day = forms.iter().find_map(|form| NaiveDate::parse_from_str(day, form).ok())?;
    let rest = rest.trim_start();
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != ':' && c != '.');
    let (clock, zone) = rest.split_at(end.unwrap_or(rest.len()));
    let micros = if clock.is_empty() { 0 } else { time(clock).ok()? };
    let local = day.and_time(NaiveTime::MIN).and_utc().timestamp_micros() + micros;
    let time = super::interval::civil(local).ok()?.format("%Y-%m-%dT%H:%M:%S%.f");
    let instant = string_to_datetime(&Utc, &format!("{time}{zone}")).ok()?;
    Some(Written { local, instant: instant.timestamp_micros() })
}

/// Reads a timestamp or a date, and ignores its zone.
pub(super) fn local_time(text: &str) -> Result<i64> {
    Ok(written(text.trim()).ok_or_else(|| invalid("date or timestamp", text))?.local)
}

pub(super) fn instant(text: &str) -> Result<i64> {
    Ok(written(text.trim()).ok_or_else(|| invalid("timestamp with time zone", text))?.instant)
}

pub(super) fn interval(text: &str) -> Result<Interval> {
    // Arrow reads amounts with units, but not a time such as `-04:05:06`.
    let spell = |word: &str| {
        let sign = if word.starts_with('-') { "-" } else { "" };
        match word.trim_start_matches(['+', '-']).split(':').collect::<Vec<_>>()[..] {
            [h, m] => format!("{sign}{h} hours {sign}{m} minutes"),
            [h, m, s] => format!("{sign}{h} hours {sign}{m} minutes {sign}{s} seconds"),
            _ => word.trim_start_matches('+').to_string(),
        }
    };
    let signed = text.replace("- ", "-");
    let spelled = signed.split_whitespace().map(spell).collect::<Vec<_>>().join(" ");
    let config = IntervalParseConfig::new(IntervalUnit::Second);
    let parsed = parse_interval_month_day_nano_config(&spelled, config);
    Ok(parsed.map_err(|_| invalid("interval", text))?.into())
}

/// Reads the elements of an array with one dimension, such as `{a,"b c",NULL}`.
pub(crate) fn array(text: &str) -> Result<Vec<Option<String>>> {
    elements(text).ok_or_else(|| invalid("array", text))
}

fn elements(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        if !items.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    other => item.push(other),
                }
            }
            items.push(Some(item));
            rest = characters.as_str().trim_start();
        } else {
            let item;
            (item, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let item = item.trim_end();
            if item.is_empty() || item.contains(['{', '}', '"', '\\']) {
                return None;
            }
            items.push((!item.eq_ignore_ascii_case("null")).then(|| item.to_string()));
        }
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_are_unquoted_and_malformed_ones_are_refused() {
        let items =
            [Some("a b"), None, Some("NULL"), Some("é\",")].map(|item| item.map(Into::into));
        assert_eq!(array(r#" { a b , null,"NULL" ,"é\"," } "#).unwrap(), items);
        for text in ["", "{", "{a,}", "{,a}", "{{a}}", r#"{"a}"#, r#"{"a"b}"#, r#"{"a\}"#] {
            assert!(array(text).is_err(), "{text}");
        }
    }
}
