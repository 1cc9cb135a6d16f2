//! Single values with PostgreSQL's types, text formats and conversions.
//!
//! Arrow has many types for each of PostgreSQL's. [`canonical`] selects one of them, so that the
//! functions of the dialect and the wire formats handle each type once.

pub(crate) mod convert;
pub(crate) mod decimal;
pub(crate) mod input;
pub(crate) mod interval;
mod output;

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, ListArray, PrimitiveArray, StringArray, new_null_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int64Type,
    IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::exec_datafusion_err;
use datafusion::error::{DataFusionError, Result};

use self::decimal::Decimal;
use self::interval::Interval;

pub(crate) const DAY_MICROS: i64 = 86_400_000_000;
pub(crate) const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
pub(crate) const DURATION: DataType = DataType::Duration(TimeUnit::Microsecond);
pub(crate) const TIME: DataType = DataType::Time64(TimeUnit::Microsecond);
pub(crate) const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

pub(crate) fn timestamptz() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
}

/// A value that is not null. Dates count days since 1970, and times count microseconds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Bool(bool),
    Int(i64),
    Real(f32),
    Float(f64),
    Decimal(Decimal),
    Text(String),
    Date(i32),
    Time(i64),
    Timestamp(i64),
    Timestamptz(i64),
    Interval(Interval),
    Array(Vec<Option<Value>>),
}

pub(crate) fn out_of_range(kind: &str) -> DataFusionError {
    exec_datafusion_err!("{kind} out of range")
}

/// Returns the type that represents `kind`. Types that PostgreSQL lacks are text.
pub(crate) fn canonical(kind: &DataType) -> DataType {
    use DataType::*;
    match kind {
        Null | Boolean | Float32 | Float64 => kind.clone(),
        Int8 | Int16 | Int32 | UInt8 | UInt16 => Int32,
        Int64 | UInt32 | UInt64 => Int64,
        Decimal32(_, scale) | Decimal64(_, scale) | Decimal128(_, scale) | Decimal256(_, scale) => {
            decimal::kind(*scale)
        }
        Date32 | Date64 => Date32,
        Time32(_) | Time64(_) => TIME,
        Timestamp(_, None) => TIMESTAMP,
        Timestamp(..) => timestamptz(),
        Interval(_) | Duration(_) => INTERVAL,
        List(item) | LargeList(item) => DataType::new_list(canonical(item.data_type()), true),
        Dictionary(_, values) => canonical(values),
        _ => Utf8,
    }
}

/// Applies Arrow's cast, which fails for a value that does not fit.
pub(crate) fn cast(array: &ArrayRef, kind: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, kind, &CastOptions { safe: false, ..CastOptions::default() })?)
}

fn read_as<T: ArrowPrimitiveType>(
    array: &ArrayRef,
    kind: &DataType,
    wrap: &dyn Fn(T::Native) -> Value,
) -> Result<Vec<Option<Value>>> {
    Ok(cast(array, kind)?.as_primitive::<T>().iter().map(|value| value.map(wrap)).collect())
}

/// Returns the values of a column.
pub(crate) fn read(array: &ArrayRef) -> Result<Vec<Option<Value>>> {
    let kind = &canonical(array.data_type());
    match kind {
        DataType::Boolean => {
            Ok(cast(array, kind)?.as_boolean().iter().map(|value| value.map(Value::Bool)).collect())
        }
        DataType::Int32 | DataType::Int64 => {
            read_as::<Int64Type>(array, &DataType::Int64, &Value::Int)
        }
        DataType::Float32 => read_as::<Float32Type>(array, kind, &Value::Real),
        DataType::Float64 => read_as::<Float64Type>(array, kind, &Value::Float),
        &DataType::Decimal128(_, scale) => read_as::<Decimal128Type>(array, kind, &|units| {
            Value::Decimal(Decimal { units, scale })
        }),
        DataType::Date32 => read_as::<Date32Type>(array, kind, &Value::Date),
        DataType::Time64(_) => read_as::<Time64MicrosecondType>(array, kind, &Value::Time),
        DataType::Timestamp(_, None) => {
            read_as::<TimestampMicrosecondType>(array, kind, &Value::Timestamp)
        }
        DataType::Timestamp(..) => {
            read_as::<TimestampMicrosecondType>(array, kind, &Value::Timestamptz)
        }
        DataType::Interval(_) if matches!(array.data_type(), DataType::Duration(_)) => {
            let wrap = |micros| Value::Interval(Interval::of_micros(micros));
            read_as::<Int64Type>(&cast(array, &DURATION)?, &DataType::Int64, &wrap)
        }
        DataType::Interval(_) => {
            read_as::<IntervalMonthDayNanoType>(array, kind, &|value| Value::Interval(value.into()))
        }
        DataType::List(_) => {
            let items = |items: ArrayRef| read(&items).map(Value::Array);
            let lists = match array.as_list_opt::<i32>() {
                Some(lists) => lists.clone(),
                None => cast(array, kind)?.as_list::<i32>().clone(),
            };
            lists.iter().map(|list| list.map(items).transpose()).collect()
        }
        _ => {
            let nulls = array.logical_nulls();
            let options = FormatOptions::default();
            let formatter = ArrayFormatter::try_new(array, &options)?;
            let text = |at| -> Result<Option<Value>> {
                if nulls.as_ref().is_some_and(|nulls| nulls.is_null(at)) {
                    return Ok(None);
                }
                Ok(Some(Value::Text(formatter.value(at).try_to_string()?)))
            };
            (0..array.len()).map(text).collect()
        }
    }
}

fn build_as<T: ArrowPrimitiveType>(
    values: &[Option<Value>],
    unwrap: &dyn Fn(&Value) -> Result<T::Native>,
) -> Result<PrimitiveArray<T>> {
    let natives: Result<Vec<_>> =
        values.iter().map(|value| value.as_ref().map(unwrap).transpose()).collect();
    Ok(natives?.into_iter().collect())
}

/// Builds a column of a [`canonical`] type, and converts each value to it.
pub(crate) fn build(values: &[Option<Value>], kind: &DataType) -> Result<ArrayRef> {
    let integers = |unwrap: &dyn Fn(&Value) -> Result<i64>| -> Result<ArrayRef> {
        cast(&(Arc::new(build_as::<Int64Type>(values, unwrap)?) as ArrayRef), kind)
    };
    let present = values.iter().map(Option::as_ref);
    Ok(match kind {
        DataType::Null => new_null_array(kind, values.len()),
        DataType::Boolean => {
            let flags = present.map(|value| value.map(Value::to_bool).transpose());
            Arc::new(flags.collect::<Result<BooleanArray>>()?)
        }
        DataType::Int32 | DataType::Int64 => integers(&Value::to_int)?,
        DataType::Float32 => Arc::new(build_as::<Float32Type>(values, &Value::to_real)?),
        DataType::Float64 => Arc::new(build_as::<Float64Type>(values, &Value::to_float)?),
        &DataType::Decimal128(_, scale) => {
            let units = |value: &Value| Ok(value.to_decimal()?.rescale(scale)?.units);
            Arc::new(build_as::<Decimal128Type>(values, &units)?.with_data_type(kind.clone()))
        }
        DataType::Date32 => Arc::new(build_as::<Date32Type>(values, &Value::to_date)?),
        DataType::Time64(_) => integers(&Value::to_time)?,
        DataType::Timestamp(_, zone) => {
            let micros = |value: &Value| match value {
                Value::Text(text) if zone.is_none() => input::local_time(text),
                value => value.to_timestamp(),
            };
            let times = build_as::<TimestampMicrosecondType>(values, &micros)?;
            Arc::new(times.with_data_type(kind.clone()))
        }
        DataType::Duration(_) => integers(&|value| value.to_interval()?.length())?,
        DataType::Interval(_) => {
            let unwrap = |value: &Value| value.to_interval()?.to_arrow();
            Arc::new(build_as::<IntervalMonthDayNanoType>(values, &unwrap)?)
        }
        DataType::List(item) => {
            let lists: Vec<_> = present
                .map(|value| value.map(Value::to_array).transpose())
                .collect::<Result<_>>()?;
            let lengths = lists.iter().map(|list| list.as_ref().map_or(0, Vec::len));
            let offsets = OffsetBuffer::from_lengths(lengths);
            let nulls = lists.iter().map(Option::is_some).collect();
            let items: Vec<_> = lists.into_iter().flatten().flatten().collect();
            let items = build(&items, item.data_type())?;
            Arc::new(ListArray::try_new(item.clone(), offsets, items, Some(nulls))?)
        }
        _ => {
            let texts = present.map(|value| value.map(Value::to_text).transpose());
            Arc::new(texts.collect::<Result<StringArray>>()?)
        }
    })
}
