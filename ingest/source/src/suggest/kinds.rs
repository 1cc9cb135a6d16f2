//! Tells a fact from its lookalikes, for columns whose names only resemble that of a field.

use platbook_listing::Field;

use super::fields::median;
use super::profile::Column;
use super::words::Words;
use crate::convert::is_readable;
use crate::object::quoted;

/// A value that occurs this often on average is a code rather than a measurement.
const CODE_REPEATS_MIN: u64 = 5;
/// Ten years.
const DAYS_ON_MARKET_MAX: f64 = 3_650.0;

/// Returns whether the values of a column are another kind of fact than those of a field.
pub(super) fn is_other_kind(field: Field, column: &Column) -> bool {
    let mostly = |test: &dyn Fn(&str) -> bool| column.share(test) > 0.9;
    match field {
        Field::ListPrice | Field::ClosePrice | Field::CurrentPrice | Field::OriginalListPrice => {
            let is_grade = |text: &str| matches!(text.parse(), Ok(1..=10));
            let is_date =
                |text: &str| text.len() == 8 && jiff::civil::Date::strptime("%Y%m%d", text).is_ok();
            mostly(&is_grade) || mostly(&is_date) || mostly(&|text| text.ends_with('%'))
        }
        // An MLS divides its territory into numbered areas.
        Field::LivingArea => {
            let distinct = column.values().len() as u64;
            Words::of(column.pointer.name())
                .iter()
                .all(|word| matches!(word, "area" | "mls" | "code" | "number"))
                && distinct > 0
                && column.filled >= distinct * CODE_REPEATS_MIN
                && median(column).is_some_and(|median| median < 1_000.0)
        }
        Field::PostalCode => mostly(&|text| !text.contains(char::is_numeric)),
        Field::UnitNumber => mostly(&|text| is_readable(Field::LotSizeUnits, &quoted(text))),
        Field::ParcelNumber => mostly(&|text| !text.contains(char::is_numeric)),
        Field::DaysOnMarket => median(column).is_some_and(|days| days > DAYS_ON_MARKET_MAX),
        _ => false,
    }
}
