//! Rolling medians of closing prices. A single month has too few sales to show a trend.

use std::collections::BTreeMap;

use platbook_listing::Date;
use serde::Serialize;

use super::statistics::{Row, median, median_f64};

const WINDOW_MONTHS: i32 = 3;
/// A median of fewer sales is omitted.
const SALES_MIN: usize = 5;
const MONTHS_MAX: i32 = 360;

/// The sales of the three months that end with `month`.
#[derive(Debug, Serialize)]
pub(super) struct Window {
    month: String,
    sales: usize,
    median_close_price: Option<f64>,
    median_close_price_per_area: Option<f64>,
    /// Whether the period starts before the first sale's month, or ends after the last sale.
    incomplete: bool,
}

/// Returns the months since the year 0.
fn month_of(day: Date) -> Option<i32> {
    let text = day.to_string();
    let mut parts = text.split('-').map(|part| part.parse::<i32>().ok());
    Some(12 * parts.next()?? + parts.next()?? - 1)
}

pub(super) fn rolling(closed: &[Row], today: Date) -> Vec<Window> {
    let priced = closed.iter().filter(|row| row.price.is_some() && row.day <= Some(today));
    let mut by_month: BTreeMap<i32, Vec<&Row>> = BTreeMap::new();
    for (month, row) in priced.clone().filter_map(|row| Some((month_of(row.day?)?, row))) {
        by_month.entry(month).or_default().push(row);
    }
    let Some((&first, &last)) = by_month.keys().min().zip(by_month.keys().max()) else {
        return Vec::new();
    };
    let unfinished =
        priced.filter_map(|row| row.day).max().and_then(|day| month_of(Date(day.0 + 1)));
    let window = |month: i32| {
        let start = month - WINDOW_MONTHS + 1;
        let rows = || by_month.range(start..=month).flat_map(|(_, rows)| rows);
        let per_area = || rows().filter_map(|row| row.unrounded_price_per_sqft());
        let sales = rows().count();
        Window {
            month: format!("{:04}-{:02}-01", month / 12, month % 12 + 1),
            sales,
            median_close_price: median(rows().filter_map(|row| row.price))
                .filter(|_| sales >= SALES_MIN),
            median_close_price_per_area: median_f64(per_area())
                .filter(|_| per_area().count() >= SALES_MIN),
            incomplete: start < first || Some(month) == unfinished,
        }
    };
    (first.max(last - MONTHS_MAX)..=last).map(window).filter(|one| one.sales > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_dear_sales_in_a_partial_month_do_not_draw_a_jump() {
        let months = [(1, 4, 500), (2, 20, 500), (3, 20, 500), (4, 5, 730)];
        let rows = months.map(|(month, sales, price)| {
            let body = format!(r#"{{"CloseDate":"2015-0{month}-09","ClosePrice":{price}000}}"#);
            vec![Row::of(platbook_listing::read(body.as_bytes()), 0).unwrap(); sales]
        });
        let found = rolling(&rows.concat(), Date(20_000));
        let found: Vec<_> =
            found.iter().map(|it| (it.sales, it.median_close_price, it.incomplete)).collect();
        let usual = Some(500_000.0);
        assert_eq!(
            found,
            [(4, None, true), (24, usual, true), (44, usual, false), (45, usual, true)]
        );
    }
}
