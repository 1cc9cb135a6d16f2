//! PostgreSQL's `numeric`, limited to 38 digits. A result that needs more is an error.
//!
//! Arrow fixes the scale of a column, while PostgreSQL chooses one for each quotient. Such results
//! have [`SCALE_MAX`] decimal places here, and are printed without trailing zeros.

use std::fmt;

use datafusion::arrow::datatypes::{DataType, i256};
use datafusion::common::exec_err;
use datafusion::error::Result;

use super::out_of_range;

pub(crate) const DIGITS_MAX: u8 = 38;
pub(crate) const SCALE_MAX: i8 = 20;

/// The number `units / 10^scale`, with a scale from 0 to [`SCALE_MAX`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Decimal {
    pub(crate) units: i128,
    pub(crate) scale: i8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Rounding {
    /// Halves are rounded away from zero.
    Nearest,
    TowardZero,
    Down,
    Up,
}

pub(crate) fn kind(scale: i8) -> DataType {
    DataType::Decimal128(DIGITS_MAX, scale.clamp(0, SCALE_MAX))
}

fn shifted(units: i256, digits: i32) -> Result<i256> {
    let factor = i256::from_i128(10).checked_pow(digits.max(0).unsigned_abs());
    factor.and_then(|factor| units.checked_mul(factor)).ok_or_else(|| out_of_range("numeric"))
}

fn quotient(dividend: i256, divisor: i256, rounding: Rounding) -> Result<i256> {
    let Some(whole) = dividend.checked_div(divisor) else { return exec_err!("division by zero") };
    let rest = dividend.wrapping_rem(divisor).wrapping_abs();
    let is_negative = dividend.is_negative() != divisor.is_negative();
    let is_away = match rounding {
        _ if rest == i256::ZERO => false,
        Rounding::Nearest => rest >= divisor.wrapping_abs().wrapping_sub(rest),
        Rounding::TowardZero => false,
        Rounding::Down => is_negative,
        Rounding::Up => !is_negative,
    };
    let step = if is_negative { i256::MINUS_ONE } else { i256::ONE };
    Ok(if is_away { whole.wrapping_add(step) } else { whole })
}

impl Decimal {
    /// Returns `units / 10^scale`, rounded if the scale is too large.
    fn new(units: i256, scale: i32) -> Result<Decimal> {
        let kept = scale.clamp(0, SCALE_MAX.into());
        // A larger divisor would overflow, and gives zero too.
        let divisor = shifted(i256::ONE, (scale - kept).min(76))?;
        let units = quotient(shifted(units, kept - scale)?, divisor, Rounding::Nearest)?.to_i128();
        let units = units.filter(|units| units.unsigned_abs() < 10u128.pow(DIGITS_MAX.into()));
        Ok(Decimal { units: units.ok_or_else(|| out_of_range("numeric"))?, scale: kept as i8 })
    }

    pub(crate) fn parse(text: &str) -> Result<Decimal> {
        let trimmed = text.trim();
        let (number, exponent) = trimmed.split_once(['e', 'E']).unwrap_or((trimmed, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = format!("{whole}{fraction}");
        let unsigned = if whole.starts_with(['+', '-']) { &digits[1..] } else { &digits[..] };
        let is_valid =
            (1..=76).contains(&unsigned.len()) && unsigned.bytes().all(|b| b.is_ascii_digit());
        let units = is_valid.then(|| i256::from_string(digits.trim_start_matches('+'))).flatten();
        match (units, exponent.parse::<i16>()) {
            (Some(units), Ok(exponent)) => {
                Decimal::new(units, fraction.len() as i32 - i32::from(exponent))
            }
            _ => exec_err!("invalid input syntax for type numeric: {text:?}"),
        }
    }

    fn units_at(self, scale: i8) -> Result<i256> {
        shifted(i256::from_i128(self.units), (scale - self.scale).into())
    }

    /// Rounds to a number of decimal places, which can be negative.
    pub(crate) fn round(self, places: i64, rounding: Rounding) -> Result<Decimal> {
        let places = places.clamp(-50, self.scale.into()) as i32;
        let divisor = shifted(i256::ONE, i32::from(self.scale) - places)?;
        Decimal::new(quotient(i256::from_i128(self.units), divisor, rounding)?, places)
    }

    pub(crate) fn rescale(self, scale: i8) -> Result<Decimal> {
        if scale == self.scale {
            return Ok(self);
        }
        Decimal::new(self.round(scale.into(), Rounding::Nearest)?.units_at(scale)?, scale.into())
    }

    pub(crate) fn negated(self) -> Decimal {
        Decimal { units: -self.units, ..self }
    }

    pub(crate) fn plus(self, other: Decimal) -> Result<Decimal> {
        let scale = self.scale.max(other.scale);
        Decimal::new(self.units_at(scale)?.wrapping_add(other.units_at(scale)?), scale.into())
    }

    pub(crate) fn times(self, other: Decimal) -> Result<Decimal> {
        let units = i256::from_i128(self.units).wrapping_mul(i256::from_i128(other.units));
        Decimal::new(units, (self.scale + other.scale).into())
    }

    pub(crate) fn divided(self, other: Decimal) -> Result<Decimal> {
        let dividend = self.units_at(SCALE_MAX + other.scale)?;
        let units = quotient(dividend, i256::from_i128(other.units), Rounding::Nearest)?;
        Decimal::new(units, SCALE_MAX.into())
    }

    pub(crate) fn remainder(self, other: Decimal) -> Result<Decimal> {
        let scale = self.scale.max(other.scale);
        match self.units_at(scale)?.checked_rem(other.units_at(scale)?) {
            Some(units) => Decimal::new(units, scale.into()),
            None => exec_err!("division by zero"),
        }
    }

    /// Returns the nearest floating-point number.
    pub(crate) fn to_float(self) -> f64 {
        // The division rounds correctly only if both operands are exact.
        if self.units.unsigned_abs() < 1 << f64::MANTISSA_DIGITS {
            return self.units as f64 / 10i128.pow(self.scale.unsigned_abs().into()) as f64;
        }
        self.to_string().parse().unwrap_or(f64::NAN)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = usize::from(self.scale.unsigned_abs());
        let digits = format!("{:0>1$}", self.units.unsigned_abs(), places + 1);
        let (whole, mut fraction) = digits.split_at(digits.len() - places);
        if self.scale == SCALE_MAX {
            fraction = fraction.trim_end_matches('0');
        }
        let sign = if self.units < 0 { "-" } else { "" };
        let point = if fraction.is_empty() { "" } else { "." };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}
