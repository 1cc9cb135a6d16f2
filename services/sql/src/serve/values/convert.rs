//! The conversions that PostgreSQL's casts perform.

use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::{DataFusionError, Result};

use super::decimal::Decimal;
use super::input::{self, invalid};
use super::interval::Interval;
use super::{DAY_MICROS, Value, out_of_range};

/// Rejects the infinity or NaN with which floating-point operations report an error.
pub(crate) fn finite(result: f64, arguments: &[f64]) -> Result<f64> {
    if result.is_finite() || arguments.iter().any(|argument| !argument.is_finite()) {
        return Ok(result);
    }
    exec_err!("the result for {arguments:?} is undefined or out of range")
}

impl Value {
    fn mismatch(&self, kind: &str) -> DataFusionError {
        exec_datafusion_err!("cannot cast {} to {kind}", self.output().unwrap_or_default())
    }

    pub(crate) fn to_bool(&self) -> Result<bool> {
        match self {
            Value::Bool(flag) => Ok(*flag),
            Value::Int(number) => Ok(*number != 0),
            Value::Text(text) => match text.trim().to_lowercase().as_str() {
                "t" | "true" | "y" | "yes" | "on" | "1" => Ok(true),
                "f" | "false" | "n" | "no" | "off" | "0" => Ok(false),
                _ => Err(invalid("boolean", text)),
            },
            _ => Err(self.mismatch("boolean")),
        }
    }

    /// Rounds a half away from zero if it is a decimal, and to an even number otherwise.
    pub(crate) fn to_int(&self) -> Result<i64> {
        let wide = match self {
            Value::Int(number) => return Ok(*number),
            Value::Bool(flag) => return Ok((*flag).into()),
            Value::Text(text) => return text.trim().parse().map_err(|_| invalid("integer", text)),
            Value::Decimal(number) => number.rescale(0)?.units,
            Value::Real(_) | Value::Float(_) if self.to_float()?.is_nan() => i128::MAX,
            Value::Real(_) | Value::Float(_) => self.to_float()?.round_ties_even() as i128,
            _ => return Err(self.mismatch("integer")),
        };
        wide.try_into().map_err(|_| out_of_range("bigint"))
    }

    pub(crate) fn to_float(&self) -> Result<f64> {
        match self {
            Value::Int(number) => Ok(*number as f64),
            Value::Real(number) => Ok((*number).into()),
            Value::Float(number) => Ok(*number),
            Value::Decimal(number) => Ok(number.to_float()),
            Value::Text(text) => match text.trim().parse::<f64>() {
                Ok(number) if number.is_finite() || !text.contains(char::is_numeric) => Ok(number),
                _ => Err(invalid("double precision", text)),
            },
            _ => Err(self.mismatch("double precision")),
        }
    }

    pub(crate) fn to_real(&self) -> Result<f32> {
        let number = self.to_float()?;
        Ok(finite((number as f32).into(), &[number])? as f32)
    }

    /// Keeps only the digits of a floating-point number that are always significant.
    pub(crate) fn to_decimal(&self) -> Result<Decimal> {
        match self {
            Value::Int(number) => Ok(Decimal { units: (*number).into(), scale: 0 }),
            Value::Real(number) => Decimal::parse(&format!("{number:.5e}")),
            Value::Float(number) => Decimal::parse(&format!("{number:.14e}")),
            Value::Decimal(number) => Ok(*number),
            Value::Text(text) => Decimal::parse(text),
            _ => Err(self.mismatch("numeric")),
        }
    }

    pub(crate) fn to_text(&self) -> Result<String> {
        if let Value::Bool(flag) = self { Ok(flag.to_string()) } else { self.output() }
    }

    pub(crate) fn to_date(&self) -> Result<i32> {
        let micros = match self {
            Value::Text(text) => input::local_time(text)?,
            _ => self.to_timestamp()?,
        };
        Ok(micros.div_euclid(DAY_MICROS) as i32)
    }

    pub(crate) fn to_time(&self) -> Result<i64> {
        match self {
            Value::Time(micros) | Value::Timestamp(micros) | Value::Timestamptz(micros) => {
                Ok(micros.rem_euclid(DAY_MICROS))
            }
            Value::Text(text) => input::time(text),
            _ => Err(self.mismatch("time")),
        }
    }

    pub(crate) fn to_timestamp(&self) -> Result<i64> {
        match self {
            Value::Date(days) => {
                i64::from(*days).checked_mul(DAY_MICROS).ok_or_else(|| out_of_range("date"))
            }
            Value::Timestamp(micros) | Value::Timestamptz(micros) => Ok(*micros),
            Value::Text(text) => input::instant(text),
            _ => Err(self.mismatch("a date or timestamp")),
        }
    }

    pub(crate) fn to_interval(&self) -> Result<Interval> {
        match self {
            Value::Interval(interval) => Ok(*interval),
            Value::Time(micros) => Ok(Interval { months: 0, days: 0, micros: *micros }),
            Value::Text(text) => input::interval(text),
            _ => Err(self.mismatch("interval")),
        }
    }

    pub(crate) fn to_array(&self) -> Result<Vec<Option<Value>>> {
        match self {
            Value::Array(items) => Ok(items.clone()),
            Value::Text(text) => {
                Ok(input::array(text)?.into_iter().map(|item| item.map(Value::Text)).collect())
            }
            _ => Err(self.mismatch("an array")),
        }
    }
}
