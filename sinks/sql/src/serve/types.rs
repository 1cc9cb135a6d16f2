//! Converts between Arrow's values and PostgreSQL's text and binary formats.

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Float64Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType,
};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::api::Type;
use pgwire::api::results::{FieldFormat, FieldInfo};
use pgwire::messages::data::DataRow;

use super::statement::tokenize;
use super::{Failure, code};

/// PostgreSQL counts from 2000, and Arrow from 1970.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;
const DATE_LENGTH: usize = "2010-01-31".len();

/// Returns the type in which a column is sent. Decimals are sent as floating-point numbers.
pub(super) fn of(kind: &DataType) -> Type {
    match kind {
        DataType::Boolean => Type::BOOL,
        DataType::Int8 | DataType::Int16 | DataType::Int32 => Type::INT4,
        DataType::Date32 | DataType::Date64 => Type::DATE,
        DataType::Timestamp(_, None) => Type::TIMESTAMP,
        DataType::Timestamp(..) => Type::TIMESTAMPTZ,
        kind if kind.is_integer() => Type::INT8,
        kind if kind.is_numeric() => Type::FLOAT8,
        _ => Type::TEXT,
    }
}

/// Returns the SQL name and the Arrow type of a type other than text.
fn equivalent(kind: &Type) -> Option<(&'static str, DataType)> {
    let time =
        |zone: Option<&str>| DataType::Timestamp(TimeUnit::Microsecond, zone.map(Into::into));
    Some(match *kind {
        Type::BOOL => ("BOOLEAN", DataType::Boolean),
        Type::INT2 | Type::INT4 => ("BIGINT", DataType::Int32),
        Type::INT8 | Type::OID => ("BIGINT", DataType::Int64),
        Type::FLOAT4 | Type::FLOAT8 | Type::NUMERIC => ("DOUBLE", DataType::Float64),
        Type::DATE => ("DATE", DataType::Date32),
        Type::TIMESTAMP => ("TIMESTAMP(6)", time(None)),
        Type::TIMESTAMPTZ => ("TIMESTAMPTZ(6)", time(Some("+00:00"))),
        _ => return None,
    })
}

/// Returns the format of one value. A single code applies to all values.
pub(super) fn format(codes: &[i16], at: usize) -> FieldFormat {
    FieldFormat::from(codes.get(at).or(codes.first()).copied().unwrap_or(0))
}

/// Converts a parameter to a literal.
pub(super) fn literal(
    kind: &Type,
    format: FieldFormat,
    value: Option<&[u8]>,
) -> Result<Vec<Token>, Failure> {
    let unsupported =
        || Failure::new(code::UNSUPPORTED, format!("cannot read this parameter of type {kind}"));
    let is_text =
        matches!(*kind, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::UNKNOWN);
    let value = match value {
        None => Token::make_keyword("NULL"),
        Some(bytes) if !is_text && format == FieldFormat::Text && is_zoned_date(bytes) => {
            let (day, zone) = str::from_utf8(bytes)?.split_at(DATE_LENGTH);
            Token::SingleQuotedString(match *kind {
                Type::TIMESTAMPTZ => format!("{day}T00:00:00{}", zone.trim()),
                _ => day.to_string(),
            })
        }
        Some(bytes) if is_text || format == FieldFormat::Text => {
            Token::SingleQuotedString(String::from_utf8(bytes.to_vec())?)
        }
        Some(bytes) => Token::SingleQuotedString(decode(kind, bytes).ok_or_else(unsupported)?),
    };
    if is_text {
        return Ok(vec![value]);
    }
    let (name, _) = equivalent(kind).ok_or_else(unsupported)?;
    Ok([tokenize("CAST(")?, vec![value], tokenize(&format!("AS {name})"))?].concat())
}

/// Recognises a date as JDBC sends it, such as `2010-01-31 -05`.
pub(super) fn is_zoned_date(text: &[u8]) -> bool {
    matches!(text, [_, _, _, _, b'-', _, _, b'-', _, _, b' ', b'+' | b'-', ..])
}

/// Decodes a finite `numeric`: a count, an exponent, a sign, a scale and digits of base 10,000.
fn decode_numeric(bytes: &[u8]) -> Option<String> {
    let (words, []) = bytes.as_chunks::<2>() else { return None };
    let [_, weight, sign @ [0 | 0x40, 0], _, digits @ ..] = words else { return None };
    let sign = if sign[0] == 0 { "" } else { "-" };
    let digits: Vec<_> =
        digits.iter().map(|digit| format!("{:04}", u16::from_be_bytes(*digit))).collect();
    let exponent = 4 * (i32::from(i16::from_be_bytes(*weight)) + 1);
    Some(format!("{sign}0.{}0e{exponent}", digits.concat()))
}

fn decode(kind: &Type, bytes: &[u8]) -> Option<String> {
    let int = || bytes.try_into().ok().map(i32::from_be_bytes);
    let long = || bytes.try_into().ok().map(i64::from_be_bytes);
    let value: ScalarValue = match *kind {
        Type::BOOL => (bytes != [0]).into(),
        Type::INT2 => i16::from_be_bytes(bytes.try_into().ok()?).into(),
        Type::INT4 | Type::OID => int()?.into(),
        Type::INT8 => long()?.into(),
        Type::NUMERIC => return decode_numeric(bytes),
        Type::FLOAT4 => f32::from_be_bytes(bytes.try_into().ok()?).into(),
        Type::FLOAT8 => f64::from_be_bytes(bytes.try_into().ok()?).into(),
        Type::DATE => ScalarValue::Date32(Some(int()?.checked_add(EPOCH_DAYS)?)),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            ScalarValue::TimestampMicrosecond(Some(long()?.checked_add(EPOCH_MICROS)?), None)
        }
        _ => return None,
    };
    Some(value.cast_to(&DataType::Utf8).ok()?.to_string())
}

/// Encodes rows with the types and formats of `fields`.
pub(super) fn encode(batch: &RecordBatch, fields: &[FieldInfo]) -> Result<Vec<DataRow>, Failure> {
    let options = FormatOptions::default()
        .with_timestamp_tz_format(Some("%Y-%m-%d %H:%M:%S%.f+00"))
        .with_timestamp_format(Some("%Y-%m-%d %H:%M:%S%.f"));
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let mut rows = vec![BytesMut::new(); batch.num_rows()];
    for (column, field) in batch.columns().iter().zip(fields) {
        let column = match equivalent(field.datatype()) {
            Some((_, kind)) => cast_with_options(column, &kind, &strict)?,
            None => column.clone(),
        };
        let nulls = column.logical_nulls();
        let formatter = ArrayFormatter::try_new(&column, &options)?;
        for (at, row) in rows.iter_mut().enumerate() {
            if nulls.as_ref().is_some_and(|nulls| nulls.is_null(at)) {
                row.put_i32(-1);
                continue;
            }
            let text = || formatter.value(at).try_to_string();
            let bytes = match (field.datatype(), field.format()) {
                (&Type::TEXT, _) => text()?.into_bytes(),
                (_, FieldFormat::Binary) => binary(&column, at),
                (&Type::BOOL, _) => text()?[..1].into(),
                _ => text()?.replace("inf", "Infinity").into_bytes(),
            };
            row.put_i32(bytes.len().try_into()?);
            row.put_slice(&bytes);
        }
    }
    let count = fields.len().try_into()?;
    Ok(rows.into_iter().map(|row| DataRow::new(row, count)).collect())
}

/// Encodes a value whose column has one of the [`equivalent`] types.
fn binary(column: &ArrayRef, at: usize) -> Vec<u8> {
    match column.data_type() {
        DataType::Boolean => vec![column.as_boolean().value(at).into()],
        DataType::Int32 => column.as_primitive::<Int32Type>().value(at).to_be_bytes().into(),
        DataType::Int64 => column.as_primitive::<Int64Type>().value(at).to_be_bytes().into(),
        DataType::Float64 => column.as_primitive::<Float64Type>().value(at).to_be_bytes().into(),
        DataType::Date32 => {
            let days = column.as_primitive::<Date32Type>().value(at);
            days.saturating_sub(EPOCH_DAYS).to_be_bytes().into()
        }
        _ => {
            let micros = column.as_primitive::<TimestampMicrosecondType>().value(at);
            micros.saturating_sub(EPOCH_MICROS).to_be_bytes().into()
        }
    }
}
