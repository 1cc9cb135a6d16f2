//! The gap between an asking price and a market value, in the words of the web application.

use crate::valuation::MarketValue;

/// A value is rounded by up to 1%, so a smaller gap may be nothing else.
const PERCENT_MIN: i64 = 2;

fn percent_below(value: Option<MarketValue>) -> Option<i64> {
    Some((100.0 * value?.discount?).round() as i64)
}

pub(super) fn describe(value: Option<MarketValue>) -> Option<String> {
    Some(match percent_below(value)? {
        0 => "at value".to_string(),
        below @ 1.. => format!("{below}% below"),
        below => format!("{}% above", below.unsigned_abs()),
    })
}

/// Returns whether a home is known to have no gap, so that it is no bargain whatever its flag.
pub(super) fn is_fully_priced(value: Option<MarketValue>) -> bool {
    percent_below(value).is_some_and(|below| below < PERCENT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_within_the_rounding_of_the_value_is_none() {
        for (discount, text, is_full) in [
            (Some(0.084), Some("8% below"), false),
            (Some(0.012), Some("1% below"), true),
            (Some(-0.004), Some("at value"), true),
            (Some(-0.03), Some("3% above"), true),
            (None, None, false),
        ] {
            let value =
                MarketValue { price: 2, p10: 1, p90: 3, asking_weight: 0.7, resales: 0, discount };
            let value = Some(value);
            assert_eq!((describe(value).as_deref(), is_fully_priced(value)), (text, is_full));
        }
    }
}
