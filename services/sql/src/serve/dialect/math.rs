//! Mathematical functions whose types, rounding or errors differ in DataFusion.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::exec_err;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;

use super::arithmetic::Operation;
use super::builtin::{Builtin, Returns, fixed};
use crate::serve::values::convert::finite;
use crate::serve::values::decimal::{self, Rounding, SCALE_MAX};
use crate::serve::values::{Value, out_of_range};

pub(crate) fn functions() -> Vec<ScalarUDF> {
    vec![
        Operation::Remainder.function(),
        whole("round", Rounding::Nearest),
        whole("trunc", Rounding::TowardZero),
        whole("floor", Rounding::Down),
        whole("ceil", Rounding::Up),
        whole("ceiling", Rounding::Up),
        inexact("sqrt", 1, |x| x[0].sqrt()),
        inexact("exp", 1, |x| x[0].exp()),
        inexact("ln", 1, |x| x[0].ln()),
        inexact("log10", 1, |x| x[0].log10()),
        inexact("log", 1, |x| x[0].log10()),
        inexact("power", 2, |x| x[0].powf(x[1])),
        inexact("pow", 2, |x| x[0].powf(x[1])),
        inexact("asin", 1, |x| x[0].asin()),
        inexact("acos", 1, |x| x[0].acos()),
        inexact("sign", 1, |x| if x[0] == 0.0 { 0.0 } else { x[0].signum() }),
        Builtin::strict("width_bucket", fixed(4..=4, DataType::Int32), Box::new(width_bucket)),
    ]
}

/// Returns `log` with a base, which PostgreSQL has only for decimals.
pub(crate) fn logarithm() -> ScalarUDF {
    let row = |row: &[Value]| {
        let base = finite(row[0].to_float()?.ln(), &[])?;
        Ok(Some(Value::Float(finite(row[1].to_float()?.ln() / base, &[])?)))
    };
    Builtin::strict("logarithm", fixed(2..=2, decimal::kind(SCALE_MAX)), Box::new(row))
}

/// Defines a function that is computed with 15 digits, even if it returns a decimal.
fn inexact(name: &str, count: usize, compute: fn(&[f64]) -> f64) -> ScalarUDF {
    let returns: Returns = Box::new(move |kinds| {
        let is_decimal =
            kinds.iter().any(DataType::is_decimal) && !kinds.iter().any(DataType::is_floating);
        let kind = if is_decimal { decimal::kind(SCALE_MAX) } else { DataType::Float64 };
        (kinds.len() == count).then_some(kind)
    });
    let row = move |row: &[Value]| {
        let numbers: Vec<f64> = row.iter().map(Value::to_float).collect::<Result<_>>()?;
        Ok(Some(Value::Float(finite(compute(&numbers), &numbers)?)))
    };
    Builtin::strict(name, returns, Box::new(row))
}

fn whole(name: &str, rounding: Rounding) -> ScalarUDF {
    let returns: Returns = Box::new(|kinds| match kinds {
        [DataType::Decimal128(..)] => Some(decimal::kind(0)),
        [_] => Some(DataType::Float64),
        _ => None,
    });
    let row = move |row: &[Value]| {
        if let Value::Decimal(number) = row[0] {
            return Ok(Some(Value::Decimal(number.round(0, rounding)?)));
        }
        let round = match rounding {
            Rounding::Nearest => f64::round_ties_even,
            Rounding::TowardZero => f64::trunc,
            Rounding::Down => f64::floor,
            Rounding::Up => f64::ceil,
        };
        Ok(Some(Value::Float(round(row[0].to_float()?))))
    };
    Builtin::strict(name, returns, Box::new(row))
}

/// Returns `round` or `trunc` with two arguments. `scale` is the second one, if it is a constant.
pub(crate) fn to_places(rounding: Rounding, scale: Option<i8>) -> ScalarUDF {
    let scale = scale.unwrap_or(SCALE_MAX);
    let returns: Returns = Box::new(move |kinds| {
        let [value, _] = kinds else { return None };
        Some(if value.is_floating() { DataType::Float64 } else { decimal::kind(scale) })
    });
    let row = move |row: &[Value]| {
        let places = row[1].to_int()?;
        // PostgreSQL refuses a floating-point number here, and DataFusion accepts it.
        if let Value::Real(_) | Value::Float(_) = row[0] {
            let factor = 10f64.powi(places.clamp(-300, 300) as i32);
            let round = if rounding == Rounding::Nearest { f64::round } else { f64::trunc };
            let number = row[0].to_float()?;
            return Ok(Some(Value::Float(finite(round(number * factor) / factor, &[number])?)));
        }
        Ok(Some(Value::Decimal(row[0].to_decimal()?.round(places, rounding)?)))
    };
    Builtin::strict(&format!("round {rounding:?} {scale}"), returns, Box::new(row))
}

/// Returns the unary minus.
pub(crate) fn negation() -> ScalarUDF {
    let row = |row: &[Value]| {
        let negated = match &row[0] {
            Value::Int(number) => number.checked_neg().map(Value::Int),
            Value::Decimal(number) => Some(Value::Decimal(number.negated())),
            Value::Interval(interval) => interval.negated().map(Value::Interval),
            other => Some(Value::Float(-other.to_float()?)),
        };
        negated.map(Some).ok_or_else(|| out_of_range("negated value"))
    };
    let returns: Returns = Box::new(|kinds| match kinds.first()? {
        DataType::Utf8 => Some(DataType::Float64),
        other => Some(other.clone()),
    });
    Builtin::strict("negate", returns, Box::new(row))
}

fn width_bucket(row: &[Value]) -> Result<Option<Value>> {
    let [value, low, high] = [row[0].to_float()?, row[1].to_float()?, row[2].to_float()?];
    let count = row[3].to_int()?;
    if count <= 0 || low == high || value.is_nan() || !(high - low).is_finite() {
        return exec_err!("width_bucket needs two different finite bounds and a positive count");
    }
    let is_exact = row.iter().all(|value| matches!(value, Value::Int(_) | Value::Decimal(_)));
    let position = if is_exact {
        let low = row[1].to_decimal()?.negated();
        let offset = row[0].to_decimal()?.plus(low)?.times(row[3].to_decimal()?)?;
        offset.divided(row[2].to_decimal()?.plus(low)?)?.round(0, Rounding::Down)?.to_float()
    } else {
        (count as f64 * (value - low) / (high - low)).floor()
    };
    Ok(Some(Value::Float(position.clamp(-1.0, count as f64) + 1.0)))
}
