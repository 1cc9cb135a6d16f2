//! Parses the dates of market events.

use std::fmt;
use std::ops::Range;

use super::value::{Reading, Unreadable};
use super::{TimeMs, parse_time};

const DAY_MS: u64 = 86_400_000;
/// The years 2070 to 2099, in which the timestamp parser places the two-digit years 70 to 99.
const LATE_CENTURY: Range<i32> = 36_525..47_482;
/// Spreadsheet serial numbers for the years 1970 to 2069.
const SERIAL_DAYS: Range<f64> = 25_569.0..62_094.0;
/// Years of the minimum and maximum dates that databases use in place of null.
const PLACEHOLDER_YEARS: [&str; 7] = ["0000", "0001", "1753", "1800", "1899", "1900", "9999"];

/// A calendar date, in days since 1970-01-01. It displays as `YYYY-MM-DD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Date(pub i32);

impl Date {
    /// Returns the UTC date of an instant.
    pub fn of(time: TimeMs) -> Date {
        Date(i32::try_from(time.0 / DAY_MS).unwrap_or(i32::MAX))
    }

    /// Returns midnight UTC at the start of the date.
    pub fn start(self) -> TimeMs {
        TimeMs(u64::try_from(self.0).unwrap_or(0) * DAY_MS)
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let elapsed = jiff::SignedDuration::from_hours(i64::from(self.0) * 24);
        write!(f, "{}", jiff::civil::date(1970, 1, 1).saturating_add(elapsed))
    }
}

/// Parses an instant. A time without an offset is read as UTC.
pub(super) fn time(text: &str) -> Reading<TimeMs> {
    let parsed = parse_time(text).or_else(|| serial(text));
    let parsed = parsed.or_else(|| parse_time(&text.replacen('-', "/", 2)));
    let parsed = parsed.or_else(|| parse_time(&respelled(text)?));
    let numbers = || text.split(|letter: char| !letter.is_ascii_digit()).take(3);
    match parsed.map(|time| (time, Date::of(time).0)) {
        Some((_, 0)) => Ok(None),
        Some((time, day)) if day < LATE_CENTURY.start => Ok(Some(time)),
        Some((time, day)) if LATE_CENTURY.contains(&day) && numbers().all(|n| n.len() <= 2) => {
            Ok(Some(TimeMs(time.0 - Date(LATE_CENTURY.start).start().0)))
        }
        _ if text == "0" || numbers().any(|number| PLACEHOLDER_YEARS.contains(&number)) => Ok(None),
        _ => Err(Unreadable),
    }
}

/// Parses the calendar date as written, without converting between time zones.
pub(super) fn date(text: &str) -> Reading<Date> {
    let day = text.split_once(':').map_or(text, |(head, _)| {
        let head = head.trim_end_matches(|letter: char| letter.is_ascii_digit());
        head.trim_end_matches(['T', 't', ' ', ','])
    });
    let time = time(day).or_else(|error| time(&with_last_year(day, text).ok_or(error)?))?;
    Ok(time.map(Date::of))
}

/// Completes the day of `Wed May 21 00:00:00 EDT 2008`, which is the default of C and Java.
fn with_last_year(day: &str, text: &str) -> Option<String> {
    let (_, year) = text.rsplit_once(' ').filter(|_| day.starts_with(char::is_alphabetic))?;
    (year.len() == 4 && day.len() < text.len()).then(|| format!("{day} {year}"))
}

/// Rewrites `2024.05.06`, `20240506T070809`, `6/May/2024` and `May 6th, 2024`.
fn respelled(text: &str) -> Option<String> {
    match text.as_bytes() {
        [_, _, _, _, b'.', ..] => Some(text.replacen('.', "-", 2)),
        [_, _, _, _, _, _, _, _, b'T', ..] => Some(text.trim_end_matches('Z').replace('T', "")),
        _ if text.contains('/') => Some(text.replacen('/', " ", 2)),
        _ => {
            let is_ordinal = |three: &[u8]| {
                three[0].is_ascii_digit() && matches!(&three[1..], b"st" | b"nd" | b"rd" | b"th")
            };
            let at = text.as_bytes().windows(3).position(is_ordinal)?;
            Some([&text[..=at], &text[at + 3..]].concat())
        }
    }
}

fn serial(text: &str) -> Option<TimeMs> {
    let days = text.parse().ok().filter(|days| SERIAL_DAYS.contains(days))?;
    Some(TimeMs(((days - SERIAL_DAYS.start) * DAY_MS as f64).round() as u64))
}
