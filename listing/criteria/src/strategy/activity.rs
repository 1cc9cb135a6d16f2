//! How an offer has fared on the market, and the filters on that.

use std::ops::RangeInclusive;

use platbook_api::ApiError;
use serde::{Deserialize, Serialize};

use super::{Pairs, take_flag, take_text};
use crate::{bad, value};

/// The signs that a seller may accept less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Activity {
    /// The days on the market, if they are known.
    pub days_on_market: Option<u32>,
    /// The number of known price cuts. There may have been more.
    pub cuts: u8,
    /// Whether the listing is known to have left the market and come back.
    pub back_on_market: bool,
}

/// Conditions on an [`Activity`]. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActivityFilter {
    days_min: Option<u32>,
    days_max: Option<u32>,
    /// The minimum number of cuts.
    pub cuts_min: u32,
    /// Whether the listing must have returned to the market.
    pub must_be_back: bool,
}

fn take_count(pairs: &mut Pairs, name: &str) -> Result<Option<u32>, ApiError> {
    take_text(pairs, name).map(|text| value(name, &text)).transpose()
}

impl ActivityFilter {
    /// Parses and removes the conditions from `pairs`.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid or the minimum exceeds the maximum.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<ActivityFilter, ApiError> {
        let days_min = take_count(pairs, "min_days_on_market")?;
        let days_max = take_count(pairs, "max_days_on_market")?;
        if days_max.is_some() && days_min > days_max {
            return Err(bad("min_days_on_market must not exceed max_days_on_market"));
        }
        let cuts_min = take_count(pairs, "min_cuts")?.unwrap_or(0);
        let must_be_back = take_flag(pairs, "back_on_market")?;
        Ok(ActivityFilter { days_min, days_max, cuts_min, must_be_back })
    }

    /// Returns the accepted days on the market, if they are limited.
    pub fn days(&self) -> Option<RangeInclusive<u32>> {
        let range = self.days_min.unwrap_or(0)..=self.days_max.unwrap_or(u32::MAX);
        self.days_min.or(self.days_max).map(|_| range)
    }

    /// Returns whether an offer is known to meet every condition.
    pub fn accepts(&self, activity: Activity) -> bool {
        let days = activity.days_on_market;
        self.days().is_none_or(|range| days.is_some_and(|days| range.contains(&days)))
            && u32::from(activity.cuts) >= self.cuts_min
            && (activity.back_on_market || !self.must_be_back)
    }
}
