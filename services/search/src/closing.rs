//! Finds sales by their closing date.
//!
//! A sale has a tag for its year, its month and its day, so that any period takes few terms.

use platbook_client::TimeMs;
use platbook_listing::Date;

use crate::condition::{Condition, Tag};

/// Limits the number of years in a condition.
pub(crate) const DAYS_MAX: u64 = platbook_criteria::background::DAYS_MAX as u64;

/// Returns the year, the month and the day of a date.
pub(crate) fn periods(date: Date) -> [String; 3] {
    let day = date.to_string();
    [day[..4].to_string(), day[..7].to_string(), day]
}

/// Matches the sales from `days` before the day of `now_ms` up to that day.
pub(crate) fn within(days: u64, now_ms: u64) -> Condition {
    let today = Date::of(TimeMs(now_ms));
    Tag::ClosedIn.any_of(cover(Date(today.0 - days.min(DAYS_MAX) as i32), today))
}

/// Returns periods that together contain exactly the days from `first` to `last`.
pub(crate) fn cover(first: Date, last: Date) -> Vec<String> {
    /// The shortest lengths of a year, a month and a day.
    const DAYS: [i32; 3] = [365, 28, 1];
    let outside = [periods(Date(first.0 - 1)), periods(Date(last.0 + 1))].concat();
    let mut found: Vec<String> = Vec::new();
    let mut day = first.0;
    while day <= last.0 {
        let mut candidates = periods(Date(day)).into_iter().zip(DAYS);
        match candidates.find(|(period, _)| !outside.contains(period)) {
            Some((period, days)) if found.last() != Some(&period) => {
                found.push(period);
                day += days;
            }
            _ => day += 1,
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_periods_cover_exactly_the_wanted_days() {
        // The last days are in the middle of a month, on a leap day and at both ends of a year.
        for last in [20_000, 19_782, 20_088, 20_089] {
            for days in [0, 1, 30, 90, 365, 1_200] {
                let found = cover(Date(last - days), Date(last));
                assert!(found.len() < 90, "{found:?}");
                for day in last - days - 40..last + 40 {
                    let is_covered = periods(Date(day)).iter().any(|it| found.contains(it));
                    assert_eq!(is_covered, (last - days..=last).contains(&day), "{}", Date(day));
                }
            }
        }
    }
}
