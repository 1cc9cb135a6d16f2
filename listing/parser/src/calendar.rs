//! Gregorian calendar arithmetic for parsing timestamps.

/// Converts a date to milliseconds since the Unix epoch, or returns `None` if it is invalid.
pub(super) fn date_ms(year: i64, month: i64, day: i64) -> Option<i64> {
    let exists = (1..=12).contains(&month) && day >= 1 && day <= days_in(year, month);
    exists.then(|| days_since_epoch(year, month, day) * 86_400_000)
}

/// Milliseconds since midnight. A leap second reads as the first second of the next minute.
pub(super) fn time_ms(hour: i64, minute: i64, second: i64) -> Option<i64> {
    let exists = hour <= 23 && minute <= 59 && second <= 60;
    exists.then_some(((hour * 60 + minute) * 60 + second) * 1_000)
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
}

fn days_in(year: i64, month: i64) -> i64 {
    match month {
        2 if is_leap(year) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Days from 1970-01-01, for years from 0.
fn days_since_epoch(year: i64, month: i64, day: i64) -> i64 {
    const BEFORE_MONTH: [i64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let leap_day = i64::from(month > 2 && is_leap(year));
    let last = year - 1;
    let leap_years = last.div_euclid(4) - last.div_euclid(100) + last.div_euclid(400);
    year * 365 + leap_years + BEFORE_MONTH[(month - 1) as usize] + leap_day + day - 719_528
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_follows_the_one_before() {
        let mut expected = days_since_epoch(1970, 1, 1);
        assert_eq!(expected, 0);
        for year in 1970..=2500 {
            for month in 1..=12 {
                for day in 1..=days_in(year, month) {
                    assert_eq!(days_since_epoch(year, month, day), expected);
                    expected += 1;
                }
            }
        }
    }
}
