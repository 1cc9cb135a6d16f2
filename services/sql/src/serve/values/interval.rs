//! Intervals, and their arithmetic with timestamps.

use std::fmt;

use chrono::{DateTime, Datelike, Months, NaiveDateTime};
use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::error::Result;

use super::output::clock;
use super::{DAY_MICROS, out_of_range};

/// The length of a month where no date determines it.
const MONTH_DAYS: i32 = 30;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(crate) months: i32,
    pub(crate) days: i32,
    pub(crate) micros: i64,
}

/// Returns the date and time of a timestamp.
pub(crate) fn civil(micros: i64) -> Result<NaiveDateTime> {
    let time = DateTime::from_timestamp_micros(micros).ok_or_else(|| out_of_range("timestamp"))?;
    Ok(time.naive_utc())
}

impl From<IntervalMonthDayNano> for Interval {
    fn from(value: IntervalMonthDayNano) -> Interval {
        Interval { months: value.months, days: value.days, micros: value.nanoseconds / 1_000 }
    }
}

impl Interval {
    /// Splits a duration into days and a rest, as the difference of two timestamps is.
    pub(crate) fn of_micros(micros: i64) -> Interval {
        Interval { months: 0, days: (micros / DAY_MICROS) as i32, micros: micros % DAY_MICROS }
    }

    pub(crate) fn to_arrow(self) -> Result<IntervalMonthDayNano> {
        let nanos = self.micros.checked_mul(1_000).ok_or_else(|| out_of_range("interval"))?;
        Ok(IntervalMonthDayNano::new(self.months, self.days, nanos))
    }

    /// Returns the microseconds by which intervals are compared.
    pub(crate) fn length(self) -> Result<i64> {
        let days = i64::from(self.months) * i64::from(MONTH_DAYS) + i64::from(self.days);
        let micros = days.checked_mul(DAY_MICROS).and_then(|days| days.checked_add(self.micros));
        micros.ok_or_else(|| out_of_range("interval"))
    }

    pub(crate) fn plus(self, other: Interval) -> Option<Interval> {
        Some(Interval {
            months: self.months.checked_add(other.months)?,
            days: self.days.checked_add(other.days)?,
            micros: self.micros.checked_add(other.micros)?,
        })
    }

    pub(crate) fn negated(self) -> Option<Interval> {
        Some(Interval {
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            micros: self.micros.checked_neg()?,
        })
    }

    /// Multiplies or divides each field, and carries its fraction to the next smaller one.
    pub(crate) fn scaled(self, scale: &dyn Fn(f64) -> f64) -> Option<Interval> {
        let rounded = |value: f64| (value * 1e6).round_ties_even() / 1e6;
        let months = scale(self.months.into());
        let days = scale(self.days.into());
        let carried = rounded(months.fract() * f64::from(MONTH_DAYS));
        let seconds = rounded((days.fract() + carried.fract()) * 86_400.0);
        let days = days.trunc() + carried.trunc() + (seconds / 86_400.0).trunc();
        let micros = (scale(self.micros as f64) + seconds % 86_400.0 * 1e6).round_ties_even();
        let fits = months.abs() < 2e9 && days.abs() < 2e9 && micros.abs() < 9e18;
        fits.then_some(Interval { months: months as i32, days: days as i32, micros: micros as i64 })
    }

    /// Adds this interval to a timestamp. A day that the new month lacks becomes its last one.
    pub(crate) fn after(self, micros: i64) -> Option<i64> {
        let time = civil(micros).ok()?;
        let months = Months::new(self.months.unsigned_abs());
        let time = if self.months < 0 {
            time.checked_sub_months(months)?
        } else {
            time.checked_add_months(months)?
        };
        let rest = Interval { months: 0, ..self }.length().ok()?;
        time.and_utc().timestamp_micros().checked_add(rest)
    }

    /// Returns the calendar months, days and time from `start` to `end`.
    pub(crate) fn age(end: i64, start: i64) -> Option<Interval> {
        if end < start {
            return Interval::age(start, end)?.negated();
        }
        let last = civil(end).ok()?;
        let first = civil(start).ok()?;
        let mut age = Interval {
            months: (last.year() - first.year()) * 12 + last.month() as i32 - first.month() as i32,
            days: last.day() as i32 - first.day() as i32,
            micros: end.rem_euclid(DAY_MICROS) - start.rem_euclid(DAY_MICROS),
        };
        if age.micros < 0 {
            age.micros += DAY_MICROS;
            age.days -= 1;
        }
        if age.days < 0 {
            age.days += i32::from(first.num_days_in_month());
            age.months -= 1;
        }
        Some(age)
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        // A positive field states its sign if it follows a negative one.
        let mut plus = "";
        let fields = [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")];
        for (count, unit) in fields.into_iter().filter(|(count, _)| *count != 0) {
            let sign = if count > 0 { plus } else { "" };
            parts.push(format!("{sign}{count} {unit}{}", if count == 1 { "" } else { "s" }));
            plus = if count < 0 { "+" } else { "" };
        }
        if self.micros != 0 || parts.is_empty() {
            let sign = if self.micros < 0 { "-" } else { plus };
            parts.push(format!("{sign}{}", clock(self.micros.unsigned_abs())));
        }
        f.write_str(&parts.join(" "))
    }
}
