//! Casts, both those that a query states and those that surround DataFusion's own functions.

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::exec_err;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;
use serde::de::IgnoredAny;

use super::builtin::{Builtin, Kernel, Returns, each_full_row, fixed};
use crate::serve::values::decimal::{self, DIGITS_MAX, SCALE_MAX};
use crate::serve::values::{
    self, DURATION, INTERVAL, TIME, TIMESTAMP, Value, canonical, out_of_range, timestamptz,
};

/// The type that a cast names.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// PostgreSQL's internal name, which also names the column of a result.
    pub(crate) name: &'static str,
    pub(crate) kind: DataType,
    limit: Limit,
}

/// What a type requires beyond its representation.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Limit {
    None,
    Smallint,
    /// A `numeric` without a scale keeps that of its argument.
    AnyScale,
    Digits(u8),
    Characters(usize),
    /// A timestamp is rounded to this many microseconds.
    Step(i64),
    Json,
}

impl Target {
    /// Reads a type such as `timestamp(0) with time zone`. Other types are left to DataFusion.
    pub(crate) fn parse(text: &str) -> Option<Target> {
        use DataType::{Boolean, Date32, Float32, Float64, Int32, Int64, Utf8};
        let text = text.to_lowercase();
        if let Some(item) = text.strip_suffix("[]") {
            let item = Target::parse(item)?;
            return Some(Target { kind: DataType::new_list(item.kind, true), ..item });
        }
        let (start, rest) = text.split_once('(').unwrap_or((&text, ")"));
        let (sizes, end) = rest.split_once(')')?;
        let sizes = sizes.split_terminator(',').map(|size| size.trim().parse::<u16>().ok());
        let sizes: Vec<u16> = sizes.collect::<Option<_>>()?;
        let length = sizes.first().map(|length| Limit::Characters((*length).into()));
        let step = sizes.first().filter(|digits| **digits < 6);
        let step = step.map_or(Limit::None, |digits| Limit::Step(10i64.pow((6 - digits).into())));
        let (name, kind, limit) = match (format!("{start}{end}").as_str(), &sizes[..]) {
            ("bool" | "boolean", []) => ("bool", Boolean, Limit::None),
            ("smallint" | "int2", []) => ("int2", Int32, Limit::Smallint),
            ("int" | "integer" | "int4", []) => ("int4", Int32, Limit::None),
            ("bigint" | "int8", []) => ("int8", Int64, Limit::None),
            ("oid", []) => ("oid", Int64, Limit::None),
            ("real" | "float4", []) | ("float", [..=24]) => ("float4", Float32, Limit::None),
            ("double precision" | "double" | "float8" | "float", _) => {
                ("float8", Float64, Limit::None)
            }
            ("numeric" | "decimal", []) => ("numeric", decimal::kind(SCALE_MAX), Limit::AnyScale),
            ("numeric" | "decimal", [digits, scale @ ..]) => {
                let scale = i8::try_from(scale.first().copied().unwrap_or(0)).ok()?;
                let digits = (*digits).min(DIGITS_MAX.into()) as u8;
                let digits = digits.saturating_sub((scale - scale.min(SCALE_MAX)).unsigned_abs());
                ("numeric", decimal::kind(scale), Limit::Digits(digits))
            }
            ("text" | "name" | "\"char\"", []) => ("text", Utf8, Limit::None),
            ("varchar" | "character varying", _) => {
                ("varchar", Utf8, length.unwrap_or(Limit::None))
            }
            ("char" | "character", _) => ("bpchar", Utf8, length.unwrap_or(Limit::Characters(1))),
            ("json", []) => ("json", Utf8, Limit::Json),
            ("jsonb", []) => ("jsonb", Utf8, Limit::Json),
            ("date", []) => ("date", Date32, Limit::None),
            ("time" | "time without time zone", []) => ("time", TIME, Limit::None),
            ("timestamp" | "timestamp without time zone", _) => ("timestamp", TIMESTAMP, step),
            ("timestamptz" | "timestamp with time zone", _) => ("timestamptz", timestamptz(), step),
            ("interval", []) => ("interval", INTERVAL, Limit::None),
            _ => return None,
        };
        Some(Target { name, kind, limit })
    }

    /// Returns the function that performs the cast.
    pub(crate) fn function(self) -> ScalarUDF {
        let Target { kind, limit, .. } = self;
        if limit == Limit::None {
            return to(&kind);
        }
        let name = format!("to {kind} {limit:?}");
        let returns: Returns = Box::new(move |arguments| match arguments {
            [exact @ DataType::Decimal128(..)] if limit == Limit::AnyScale => Some(exact.clone()),
            [from] if limit == Limit::AnyScale && from.is_integer() => Some(decimal::kind(0)),
            [_] => Some(kind.clone()),
            _ => None,
        });
        let kernel: Kernel = Box::new(move |arguments, kind| {
            each_full_row(&[convert(&arguments[0], kind)?], kind, &|row| {
                limit.apply(&row[0]).map(Some)
            })
        });
        Builtin::new(&name, returns, kernel).into()
    }
}

impl Limit {
    fn apply(self, value: &Value) -> Result<Value> {
        Ok(match (self, value) {
            (_, Value::Array(items)) => {
                let apply = |item: &Option<Value>| item.as_ref().map(|v| self.apply(v)).transpose();
                Value::Array(items.iter().map(apply).collect::<Result<_>>()?)
            }
            (Limit::Smallint, Value::Int(number)) if i16::try_from(*number).is_err() => {
                return Err(out_of_range("smallint"));
            }
            (Limit::Digits(digits), Value::Decimal(number))
                if number.units.unsigned_abs() >= 10u128.pow(digits.into()) =>
            {
                return exec_err!("numeric field overflow: {number} has too many digits");
            }
            (Limit::Characters(length), Value::Text(text)) => {
                Value::Text(text.chars().take(length).collect())
            }
            (Limit::Step(step), Value::Timestamp(micros) | Value::Timestamptz(micros)) => {
                Value::Timestamp(micros.saturating_add(step / 2).div_euclid(step) * step)
            }
            (Limit::Json, Value::Text(text))
                if serde_json::from_str::<IgnoredAny>(text).is_err() =>
            {
                return exec_err!("invalid input syntax for type json");
            }
            _ => value.clone(),
        })
    }
}

/// Returns whether Arrow's cast gives the same values as PostgreSQL's.
fn is_exact(from: &DataType, to: &DataType) -> bool {
    from == to
        || from.is_null()
        || (from.is_string() && to.is_string())
        || (from.is_integer() && (to.is_integer() || to.is_floating() || to.is_decimal()))
        || (from.is_decimal() && to.is_decimal())
        || matches!((from, to), (DataType::Timestamp(..), DataType::Date32))
        || matches!((from, to), (DataType::Date32, DataType::Timestamp(TimeUnit::Microsecond, _)))
        || matches!((from, to), (DataType::Timestamp(_, Some(_)), DataType::Timestamp(_, Some(_))))
}

/// Casts a column to a canonical type.
pub(crate) fn convert(array: &ArrayRef, kind: &DataType) -> Result<ArrayRef> {
    if is_exact(array.data_type(), kind) {
        return values::cast(array, kind);
    }
    values::build(&values::read(array)?, kind)
}

/// Returns a cast whose target depends on the type of its argument.
fn by_type(name: &str, target: fn(&DataType) -> DataType) -> ScalarUDF {
    let returns: Returns = Box::new(move |arguments| arguments.first().map(target));
    let kernel: Kernel = Box::new(|arguments, kind| {
        values::cast(&convert(&arguments[0], &representation(kind))?, kind)
    });
    Builtin::new(name, returns, kernel).or_cast(is_exact)
}

fn representation(kind: &DataType) -> DataType {
    if *kind == DURATION { DURATION } else { canonical(kind) }
}

/// Returns the cast to a canonical type, or to a duration.
pub(crate) fn to(kind: &DataType) -> ScalarUDF {
    let kernel: Kernel = Box::new(|arguments, kind| convert(&arguments[0], kind));
    Builtin::new(&format!("to {kind}"), fixed(1..=1, kind.clone()), kernel).or_cast(is_exact)
}

/// Converts the result of one of DataFusion's functions, such as an unsigned rank.
pub(crate) fn result() -> ScalarUDF {
    by_type("result", DataType::clone)
}

/// Widens the argument of `sum`, which would otherwise wrap around.
pub(crate) fn for_sum() -> ScalarUDF {
    by_type("summand", |kind| match kind {
        DataType::Int64 => decimal::kind(0),
        DataType::Decimal128(_, scale) => DataType::Decimal256(60, *scale),
        other => other.clone(),
    })
}

/// Widens the argument of `avg`, which adds four decimal places.
pub(crate) fn for_average() -> ScalarUDF {
    by_type("sample", |kind| match kind {
        DataType::Interval(_) => DURATION,
        exact if exact.is_integer() || exact.is_decimal() => DataType::Decimal256(60, SCALE_MAX),
        other => other.clone(),
    })
}

/// Converts a date where a function expects a timestamp.
pub(crate) fn for_timestamp() -> ScalarUDF {
    by_type("moment", |kind| match kind {
        DataType::Date32 | DataType::Utf8 | DataType::Null => timestamptz(),
        other => other.clone(),
    })
}

/// Converts a bound or the step of `generate_series` to a type that it accepts.
pub(crate) fn for_series() -> ScalarUDF {
    by_type("bound", |kind| match kind {
        DataType::Int32 => DataType::Int64,
        DataType::Date32 => DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into())),
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
        other => other.clone(),
    })
}

/// Formats an argument of `concat`, which differs from a cast for booleans.
pub(crate) fn for_concat() -> ScalarUDF {
    let kernel: Kernel = Box::new(|arguments, kind| {
        each_full_row(arguments, kind, &|row| Ok(Some(Value::Text(row[0].output()?))))
    });
    Builtin::new("output", fixed(1..=1, DataType::Utf8), kernel).or_cast(|from, _| from.is_string())
}
