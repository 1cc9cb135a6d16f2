//! Converts the dates and times of day in timestamps to milliseconds.

use jiff::civil::{Date, date};

const EPOCH: Date = date(1970, 1, 1);
const DAY_MS: i64 = 86_400_000;

/// Converts a date to milliseconds since the Unix epoch, or returns `None` if it is invalid.
pub(super) fn date_ms(year: i64, month: i64, day: i64) -> Option<i64> {
    // jiff allocates its errors, and some feeds have `0000-00-00` in every listing. So it is asked
    // only about the first of a month that exists.
    let month = (1..=12).contains(&month).then_some(month as i8)?;
    let first = Date::new(year.try_into().ok()?, month, 1).ok()?;
    let exists = (1..=i64::from(first.days_in_month())).contains(&day);
    exists.then(|| first.duration_since(EPOCH).as_secs() * 1_000 + (day - 1) * DAY_MS)
}

/// Milliseconds since midnight. A leap second reads as the first second of the next minute, whereas
/// jiff would repeat the second before it.
pub(super) fn time_ms(hour: i64, minute: i64, second: i64) -> Option<i64> {
    let exists = hour <= 23 && minute <= 59 && second <= 60;
    exists.then_some(((hour * 60 + minute) * 60 + second) * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_follows_the_one_before_and_no_other_date_exists() {
        let mut expected = 0;
        for year in 1970..2100 {
            for month in 0..=13 {
                for ms in (0..=32).filter_map(|day| date_ms(year, month, day)) {
                    assert_eq!(ms, expected, "{year}-{month}");
                    expected += DAY_MS;
                }
            }
        }
        assert_eq!(expected, 4_102_444_800_000);
    }

    #[test]
    fn every_year_of_four_digits_is_read() {
        assert_eq!(date_ms(0, 1, 1), Some(-62_167_219_200_000));
        assert_eq!(date_ms(9999, 12, 31), Some(253_402_214_400_000));
        assert_eq!([date_ms(2100, 2, 29), date_ms(2024, 257, 1), date_ms(2024, 1, 257)], [None; 3]);
    }

    #[test]
    fn a_leap_second_is_the_start_of_the_next_minute() {
        assert_eq!([time_ms(23, 59, 60), time_ms(23, 59, 61)], [Some(DAY_MS), None]);
    }
}
