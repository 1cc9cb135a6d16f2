//! Converts the dates of a source to ISO 8601.

use anyhow::{Result, ensure};
use jiff::civil::Date;
use jiff::fmt::strtime;
use platbook_listing::{Field, Kind};

const LABELLED_BYTES_MAX: usize = 40;

/// How a column writes its dates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DateFormat {
    DayFirst,
    MonthFirst,
    /// The number of days since 1970, as in Debezium and Avro.
    EpochDays,
    /// A `strptime` pattern.
    Pattern(String),
}

impl DateFormat {
    pub(crate) fn parse(text: &str) -> Result<DateFormat> {
        let orders = [DateFormat::DayFirst, DateFormat::MonthFirst, DateFormat::EpochDays];
        if let Some(order) = orders.into_iter().find(|order| order.name() == text) {
            return Ok(order);
        }
        let example = jiff::Timestamp::UNIX_EPOCH;
        ensure!(
            strtime::format(text, example)
                .is_ok_and(|example| by_pattern(text, &example).is_some()),
            "invalid format {text:?}; use \"day-first\", \"month-first\", \"epoch-days\" or a \
             pattern such as \"%d.%m.%Y\""
        );
        Ok(DateFormat::Pattern(text.to_string()))
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            DateFormat::DayFirst => "day-first",
            DateFormat::MonthFirst => "month-first",
            DateFormat::EpochDays => "epoch-days",
            DateFormat::Pattern(pattern) => pattern,
        }
    }
}

pub(crate) fn is_date(field: Field) -> bool {
    matches!(field.kind(), Kind::Date | Kind::Time)
}

/// A date such as `5/6/2024`, whose first two numbers could be in either order.
pub(crate) struct NumericDate<'a> {
    pub(crate) first: i8,
    pub(crate) second: i8,
    pub(crate) has_dots: bool,
    year: i16,
    time: &'a str,
}

impl NumericDate<'_> {
    pub(crate) fn parse(text: &str) -> Option<NumericDate<'_>> {
        let text = unlabelled(text).unwrap_or(text);
        let separator = text
            .chars()
            .find(|sign| !sign.is_ascii_digit())
            .filter(|sign| "/-. ".contains(*sign))?;
        let mut parts = text.splitn(3, separator).map(str::trim_start);
        let mut day_or_month = || {
            parts
                .next()
                .filter(|part| part.len() <= 2)?
                .parse()
                .ok()
                .filter(|n| (1..=31).contains(n))
        };
        let first = day_or_month()?;
        let second = day_or_month()?;
        let rest = parts.next()?;
        let (year, time) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let year = match (year.len(), year.parse().ok()?) {
            (4, year) => year,
            (2, year @ 70..) => 1900 + year,
            (2, year) => 2000 + year,
            _ => return None,
        };
        Some(NumericDate { first, second, has_dots: separator == '.', year, time })
    }
}

/// Returns a date in ISO 8601, or `None` if the listing model needs no help with it.
///
/// # Errors
///
/// Fails if a numeric date does not fit the format.
pub(crate) fn to_iso(text: &str, format: Option<&DateFormat>) -> Result<Option<String>, String> {
    if let Some(DateFormat::Pattern(pattern)) = format
        && let Some(iso) = by_pattern(pattern, text)
    {
        return Ok(Some(iso));
    }
    if format == Some(&DateFormat::EpochDays)
        && let Some(day) = crate::encoding::day(text)
    {
        return Ok(Some(day));
    }
    if let Some(date) = unlabelled(text) {
        return Ok(to_iso(date, format)?.or_else(|| Some(date.to_string())));
    }
    if let Some(iso) = from_program(text) {
        return Ok(Some(iso));
    }
    let Some(NumericDate { first, second, year, time, .. }) = NumericDate::parse(text) else {
        // Some registers publish only the month, or each part in its own column.
        let patterns = [
            "%Y-%m", "%Y/%m", "%m/%Y", "%m-%Y", "%b %Y", "%b-%Y", "%B %Y", "%B-%Y", "%Y %m %d",
            "%Y %m", "%Y %B %d", "%Y %b %d", "%Y %B", "%Y %b",
        ];
        let has_year =
            text.split(['-', '/', ' ']).any(|part| part.len() == 4 && part.starts_with(['1', '2']));
        let patterns = patterns.into_iter().filter(|_| has_year);
        return Ok(patterns.into_iter().find_map(|pattern| by_pattern(pattern, text)));
    };
    let Some(format) = format else { return Ok(None) };
    let date = match format {
        DateFormat::DayFirst => Date::new(year, second, first).ok(),
        DateFormat::MonthFirst => Date::new(year, first, second).ok(),
        DateFormat::EpochDays | DateFormat::Pattern(_) => None,
    };
    let invalid = || format!("{text:.40} does not fit the column's format, {}", format.name());
    Ok(Some(format!("{}{time}", date.ok_or_else(invalid)?)))
}

/// Returns the date in `Sold on 5/6/2024`, or in `20240506.0`, which pandas writes if a column of
/// numbers has gaps.
fn unlabelled(text: &str) -> Option<&str> {
    let labelled = ["sold on ", "sold ", "closed on ", "closed "].into_iter().find_map(|label| {
        let (start, date) = text.split_at_checked(label.len())?;
        let is_short = date.len() <= LABELLED_BYTES_MAX;
        (start.eq_ignore_ascii_case(label) && is_short).then(|| date.trim_start())
    });
    labelled.or_else(|| {
        text.strip_suffix(".0").filter(|day| day.len() == 8 && day.parse::<u32>().is_ok())
    })
}

/// Converts the default formats of C, Java and JavaScript, such as `Wed May 21 00:00:00 EDT 2008`.
/// A zone's name is passed on, so that the listing model reports one that it does not know.
fn from_program(text: &str) -> Option<String> {
    let text = Some(text).filter(|text| text.starts_with(char::is_alphabetic))?;
    // JavaScript repeats the zone in parentheses.
    let words: Vec<&str> = text.split(" (").next()?.split_whitespace().take(7).collect();
    let [weekday, month, day, ref rest @ ..] = words[..] else { return None };
    let (year, time, zone) = match *rest {
        [time, year] => (year, time, ""),
        [time, zone, year] if time.contains(':') => (year, time, zone),
        [year, time, zone] => (year, time, zone),
        _ => return None,
    };
    let local = format!("{weekday} {month} {day} {year} {time}");
    let local = by_pattern("%a %b %d %Y %H:%M:%S", &local).filter(|_| year.len() == 4)?;
    let zone = zone.strip_prefix("GMT").filter(|offset| !offset.is_empty()).unwrap_or(zone);
    Some(format!("{local} {zone}").trim_end().to_string())
}

/// Parses a date whose day defaults to the first of the month.
fn by_pattern(pattern: &str, text: &str) -> Option<String> {
    let parsed = strtime::parse(pattern, text).ok()?;
    let date = Date::new(parsed.year()?, parsed.month()?, parsed.day().unwrap_or(1)).ok()?;
    if parsed.hour().is_none() {
        return Some(date.to_string());
    }
    let offset = parsed.offset().map(|offset| offset.to_string()).unwrap_or_default();
    Some(format!("{date}T{}{offset}", parsed.to_time().ok()?))
}
