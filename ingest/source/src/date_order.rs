//! Decides for each column whether its dates have the day or the month first.

use crate::dates::{DateFormat, NumericDate};

/// What the values of one column show.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    pub(crate) values: u64,
    day_first: u64,
    month_first: u64,
    has_dots: bool,
    /// A value that is a different date in each order.
    doubtful: Option<String>,
}

impl Evidence {
    pub(crate) fn add(&mut self, text: &str) {
        self.values += 1;
        let Some(NumericDate { first, second, has_dots, .. }) = NumericDate::parse(text) else {
            return;
        };
        self.has_dots |= has_dots;
        match (first > 12, second > 12) {
            (true, false) => self.day_first += 1,
            (false, true) => self.month_first += 1,
            (false, false) if first != second && self.doubtful.is_none() => {
                self.doubtful = Some(format!("{text:.40}"));
            }
            _ => {}
        }
    }

    /// Returns whether the column has a value that the listing model cannot read in any order.
    pub(crate) fn has_dots(&self) -> bool {
        self.has_dots
    }

    pub(crate) fn is_ambiguous(&self) -> bool {
        self.doubtful.is_some() && self.day_first + self.month_first == 0
    }

    pub(crate) fn is_numeric(&self) -> bool {
        self.doubtful.is_some() || self.has_dots || self.day_first + self.month_first > 0
    }

    /// Returns the order of the column, and the reason if it is in doubt. A column that shows
    /// nothing itself follows `all` the date columns of its file.
    pub(crate) fn decide<'a>(
        &self,
        all: impl Iterator<Item = &'a Evidence>,
    ) -> (DateFormat, Option<String>) {
        let Evidence { day_first, month_first, .. } = *self;
        let all = all.fold((0, 0), |sum, one| (sum.0 + one.day_first, sum.1 + one.month_first));
        // Dots are the convention of countries that write the day first.
        let order =
            day_first.cmp(&month_first).then(all.0.cmp(&all.1)).then(self.has_dots.cmp(&false));
        let doubt = if day_first > 0 && month_first > 0 {
            Some(format!("mixes {day_first} day-first and {month_first} month-first dates"))
        } else {
            let example = self.doubtful.as_ref().filter(|_| self.is_ambiguous());
            example.map(|example| {
                format!("is ambiguous: {example:?} could have the day or the month first")
            })
        };
        (if order.is_gt() { DateFormat::DayFirst } else { DateFormat::MonthFirst }, doubt)
    }
}
