//! Calendar months, the partition key of all tables.

use std::fmt;
use std::str::FromStr;

use jiff::civil::{Date, date};
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use platbook_protocol::TimeMs;

/// A calendar month in UTC, such as `2026-12`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Month(Date);

impl Month {
    /// Returns the month that contains `time`, clamped to the supported range.
    pub fn of(time: TimeMs) -> Month {
        let ms = i64::try_from(time.0).unwrap_or(i64::MAX);
        let time = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX);
        Month(Offset::UTC.to_datetime(time).date().first_of_month())
    }

    /// Returns the first millisecond of the month.
    pub fn start(self) -> TimeMs {
        let start =
            Offset::UTC.to_timestamp(self.0.at(0, 0, 0, 0)).unwrap_or(Timestamp::UNIX_EPOCH);
        TimeMs(u64::try_from(start.as_millisecond()).unwrap_or(0))
    }

    /// Returns the following month.
    pub fn next(self) -> Month {
        Month(self.0.saturating_add(1.month()))
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0.year(), self.0.month())
    }
}

/// The error for a string that is not a valid month.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid month {0:?}; expected a value such as 2026-12")]
pub struct BadMonth(String);

impl FromStr for Month {
    type Err = BadMonth;

    fn from_str(text: &str) -> Result<Month, BadMonth> {
        let parts =
            text.split_once('-').and_then(|(y, m)| Some((y.parse().ok()?, m.parse().ok()?)));
        match parts {
            Some((year @ 1970..=9999, month @ 1..=12)) => Ok(Month(date(year, month, 1))),
            _ => Err(BadMonth(text.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_begins_with_its_first_millisecond() {
        let december: Month = "2026-12".parse().unwrap();
        let start = december.start();
        assert_eq!(start, TimeMs(1_796_083_200_000));
        assert_eq!(Month::of(start), december);
        assert_eq!(Month::of(TimeMs(start.0 - 1)).to_string(), "2026-11");
        assert_eq!(december.next().to_string(), "2027-01");
        assert_eq!(Month::of(TimeMs(0)).to_string(), "1970-01");
        assert_eq!(Month::of(TimeMs(u64::MAX)).to_string(), "9999-12");
        assert!(["2026", "2026-13", "1969-01", "x-y"].iter().all(|t| t.parse::<Month>().is_err()));
    }
}
