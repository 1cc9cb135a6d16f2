//! Months of supply: how long the active listings would last at the past year's pace of sales.

use platbook_listing::Date;

const YEAR_DAYS: i32 = 365;
/// The shortest history that shows a pace, and the longest time since its last sale.
const QUARTER_DAYS: i32 = 91;
const SALES_MIN: usize = 10;

/// Returns `None` without active listings too, because many sources have only sales.
pub(super) fn months(active: usize, sold: impl Iterator<Item = Date>, today: Date) -> Option<f64> {
    let ages: Vec<i32> = sold.map(|day| today.0 - day.0).filter(|age| *age >= 0).collect();
    // Sales are reported late, so the period ends with the latest one.
    let latest = *ages.iter().min().filter(|age| **age <= QUARTER_DAYS)?;
    let year = || ages.iter().map(|age| age - latest).filter(|age| *age < YEAR_DAYS);
    // A feed may have started within the year. Its oldest sale only marks that start.
    let days = year().max().filter(|days| *days >= QUARTER_DAYS)?;
    let sales = year().filter(|age| *age < days).count();
    let months = 12.0 * f64::from(days) / f64::from(YEAR_DAYS) * active as f64 / sales as f64;
    (active > 0 && sales >= SALES_MIN).then(|| (10.0 * months).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supply_follows_the_pace_of_a_short_history_and_is_unknown_without_a_current_one() {
        let supply = |active, days: std::ops::Range<i32>| months(active, days.map(Date), Date(900));
        assert_eq!([0..900, 780..880, 0..990].map(|days| supply(91, days)), [Some(3.0); 3]);
        assert_eq!([supply(91, 0..800), supply(91, 850..900), supply(0, 0..900)], [None; 3]);
    }
}
