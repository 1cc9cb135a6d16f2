//! Medians and quantiles of prices and other listing values.
//!
//! Each function reorders its input, and returns `None` if it is empty.

/// Returns the middle value, or the mean of the two middle values.
pub fn median(values: &mut [f64]) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(values[(values.len() - 1) / 2].midpoint(upper))
}

/// Returns the middle value, or the greater of the two middle values, in linear time.
#[inline]
pub fn upper_median(values: &mut [f64]) -> Option<f64> {
    if values.is_empty() {
        return None;
    }
    Some(*values.select_nth_unstable_by(values.len() / 2, f64::total_cmp).1)
}

/// Returns a linearly interpolated quantile, like SQL's `percentile_cont`. `part` is from 0 to 1.
pub fn quantile(values: &mut [f64], part: f64) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    let place = part * (values.len().checked_sub(1)? as f64);
    let low = *values.get(place.floor() as usize)?;
    let high = *values.get(place.ceil() as usize)?;
    Some(low + (high - low) * place.fract())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_medians_differ_only_for_an_even_count() {
        let both = |values: &mut [f64]| (upper_median(values), median(values));
        assert_eq!(both(&mut []), (None, None));
        assert_eq!(both(&mut [3.0, 1.0, 2.0]), (Some(2.0), Some(2.0)));
        assert_eq!(both(&mut [4.0, 1.0, 2.0, 3.0]), (Some(3.0), Some(2.5)));
    }

    #[test]
    fn quantiles_lie_between_two_values() {
        assert_eq!(quantile(&mut [], 0.5), None);
        assert_eq!(quantile(&mut [7.0], 0.25), Some(7.0));
        assert_eq!(quantile(&mut [4.0, 1.0, 2.0, 3.0], 0.5), Some(2.5));
        assert_eq!(quantile(&mut [4.0, 1.0, 2.0, 3.0], 0.25), Some(1.75));
    }
}
