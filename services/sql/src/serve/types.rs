//! PostgreSQL's types on the wire: their identifiers, and the formats of parameters and results.

use bytes::{Buf, BufMut};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::DataType;
use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::api::Type;
use pgwire::api::results::{FieldFormat, FieldInfo};

use super::dialect::casts::{self, Target};
use super::statement::tokenize;
use super::values::decimal::Decimal;
use super::values::interval::Interval;
use super::values::{self, DAY_MICROS, Value, canonical};
use super::{Failure, code};

/// PostgreSQL counts from 2000, and Arrow from 1970.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * DAY_MICROS;
const NUMERIC_NEGATIVE: u16 = 0x4000;

/// A type that clients can use.
pub(super) struct Known {
    pub(super) kind: Type,
    pub(super) array: Type,
    /// The name in SQL, as `format_type` reports it.
    pub(super) name: &'static str,
}

pub(super) static KNOWN: [Known; 19] = [
    Known { kind: Type::BOOL, array: Type::BOOL_ARRAY, name: "boolean" },
    Known { kind: Type::INT2, array: Type::INT2_ARRAY, name: "smallint" },
    Known { kind: Type::INT4, array: Type::INT4_ARRAY, name: "integer" },
    Known { kind: Type::INT8, array: Type::INT8_ARRAY, name: "bigint" },
    Known { kind: Type::OID, array: Type::OID_ARRAY, name: "oid" },
    Known { kind: Type::FLOAT4, array: Type::FLOAT4_ARRAY, name: "real" },
    Known { kind: Type::FLOAT8, array: Type::FLOAT8_ARRAY, name: "double precision" },
    Known { kind: Type::NUMERIC, array: Type::NUMERIC_ARRAY, name: "numeric" },
    Known { kind: Type::TEXT, array: Type::TEXT_ARRAY, name: "text" },
    Known { kind: Type::VARCHAR, array: Type::VARCHAR_ARRAY, name: "character varying" },
    Known { kind: Type::BPCHAR, array: Type::BPCHAR_ARRAY, name: "character" },
    Known { kind: Type::NAME, array: Type::NAME_ARRAY, name: "name" },
    Known { kind: Type::JSON, array: Type::JSON_ARRAY, name: "json" },
    Known { kind: Type::JSONB, array: Type::JSONB_ARRAY, name: "jsonb" },
    Known { kind: Type::DATE, array: Type::DATE_ARRAY, name: "date" },
    Known { kind: Type::TIME, array: Type::TIME_ARRAY, name: "time without time zone" },
    Known { kind: Type::INTERVAL, array: Type::INTERVAL_ARRAY, name: "interval" },
    Known {
        kind: Type::TIMESTAMP,
        array: Type::TIMESTAMP_ARRAY,
        name: "timestamp without time zone",
    },
    Known {
        kind: Type::TIMESTAMPTZ,
        array: Type::TIMESTAMPTZ_ARRAY,
        name: "timestamp with time zone",
    },
];

/// Returns the type in which a column is sent.
pub(super) fn of(kind: &DataType) -> Type {
    match canonical(kind) {
        DataType::Boolean => Type::BOOL,
        DataType::Int32 => Type::INT4,
        DataType::Int64 => Type::INT8,
        DataType::Float32 => Type::FLOAT4,
        DataType::Float64 => Type::FLOAT8,
        DataType::Decimal128(..) => Type::NUMERIC,
        DataType::Date32 => Type::DATE,
        DataType::Time64(_) => Type::TIME,
        DataType::Timestamp(_, None) => Type::TIMESTAMP,
        DataType::Timestamp(..) => Type::TIMESTAMPTZ,
        DataType::Interval(_) => Type::INTERVAL,
        DataType::List(item) => {
            let item = of(item.data_type());
            KNOWN.iter().find(|known| known.kind == item).map_or(Type::TEXT, |it| it.array.clone())
        }
        _ => Type::TEXT,
    }
}

pub(super) fn name(kind: &Type) -> Option<String> {
    let known = KNOWN.iter().find(|known| known.kind == *kind || known.array == *kind)?;
    Some(format!("{}{}", known.name, if known.array == *kind { "[]" } else { "" }))
}

fn item_of(array: &Type) -> Option<&'static Type> {
    KNOWN.iter().find(|known| known.array == *array).map(|known| &known.kind)
}

fn is_text(kind: &Type) -> bool {
    matches!(*kind, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::UNKNOWN)
}

/// Returns the format of one value. A single code applies to all values.
pub(super) fn format(codes: &[i16], at: usize) -> FieldFormat {
    FieldFormat::from(codes.get(at).or(codes.first()).copied().unwrap_or(0))
}

fn unreadable(kind: &Type) -> Failure {
    Failure::new(code::UNSUPPORTED, format!("cannot read this parameter of type {kind}"))
}

/// Casts a token to a type. Text gets no cast, and so takes the type of its context.
pub(super) fn typed(kind: &Type, value: Token) -> Result<Vec<Token>, Failure> {
    if is_text(kind) {
        return Ok(vec![value]);
    }
    let name = name(kind).ok_or_else(|| unreadable(kind))?;
    Ok([tokenize("CAST(")?, vec![value], tokenize(&format!("AS {name})"))?].concat())
}

/// Converts a parameter to a literal.
pub(super) fn literal(
    kind: &Type,
    format: FieldFormat,
    value: Option<&[u8]>,
) -> Result<Vec<Token>, Failure> {
    let text = match value {
        None => return typed(kind, Token::make_keyword("NULL")),
        Some(bytes) if format == FieldFormat::Text => String::from_utf8(bytes.to_vec())?,
        Some(bytes) => decode(kind, bytes).ok_or_else(|| unreadable(kind))?.output()?,
    };
    typed(kind, Token::SingleQuotedString(text))
}

fn decode(kind: &Type, mut bytes: &[u8]) -> Option<Value> {
    let rest = &mut bytes;
    let value = match *kind {
        Type::BOOL => Value::Bool(rest.try_get_u8().ok()? != 0),
        Type::INT2 => Value::Int(rest.try_get_i16().ok()?.into()),
        Type::INT4 | Type::OID => Value::Int(rest.try_get_i32().ok()?.into()),
        Type::INT8 => Value::Int(rest.try_get_i64().ok()?),
        Type::FLOAT4 => Value::Real(rest.try_get_f32().ok()?),
        Type::FLOAT8 => Value::Float(rest.try_get_f64().ok()?),
        Type::NUMERIC => Value::Decimal(decode_numeric(rest)?),
        Type::DATE => Value::Date(rest.try_get_i32().ok()?.checked_add(EPOCH_DAYS)?),
        Type::TIME => Value::Time(rest.try_get_i64().ok().filter(|micros| *micros >= 0)?),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            Value::Timestamp(rest.try_get_i64().ok()?.checked_add(EPOCH_MICROS)?)
        }
        Type::INTERVAL => Value::Interval(Interval {
            micros: rest.try_get_i64().ok()?,
            days: rest.try_get_i32().ok()?,
            months: rest.try_get_i32().ok()?,
        }),
        _ if is_text(kind) => return String::from_utf8(rest.to_vec()).ok().map(Value::Text),
        _ => Value::Array(decode_array(item_of(kind)?, rest)?),
    };
    bytes.is_empty().then_some(value)
}

/// Decodes a finite `numeric`: a count, an exponent, a sign, a scale and digits of base 10,000.
fn decode_numeric(rest: &mut &[u8]) -> Option<Decimal> {
    let count = rest.try_get_u16().ok()?;
    let exponent = 4 * (i32::from(rest.try_get_i16().ok()?) + 1 - i32::from(count));
    let mut text = match rest.try_get_u16().ok()? {
        0 => "0".to_string(),
        NUMERIC_NEGATIVE => "-0".to_string(),
        _ => return None,
    };
    let scale = rest.try_get_u16().ok()?.min(values::decimal::SCALE_MAX as u16);
    for _ in 0..count {
        text += &format!("{:04}", rest.try_get_u16().ok()?);
    }
    Decimal::parse(&format!("{text}e{exponent}")).ok()?.rescale(scale as i8).ok()
}

/// Decodes an array of at most one dimension. Its elements fill the rest of the value.
fn decode_array(item: &Type, rest: &mut &[u8]) -> Option<Vec<Option<Value>>> {
    let dimensions = rest.try_get_u32().ok().filter(|count| *count <= 1)?;
    // The header also has flags, the type, and the length and first index of each dimension.
    *rest = rest.get(8 + 8 * dimensions as usize..)?;
    let mut items = Vec::new();
    while !rest.is_empty() {
        let Ok(length) = usize::try_from(rest.try_get_i32().ok()?) else {
            items.push(None);
            continue;
        };
        let bytes;
        (bytes, *rest) = rest.split_at_checked(length)?;
        items.push(Some(decode(item, bytes)?));
    }
    Some(items)
}

/// The encoded values of a row, of which `None` is null.
pub(super) type Cells = Vec<Option<Vec<u8>>>;

/// Encodes rows with the types and formats of `fields`.
pub(super) fn encode(batch: &RecordBatch, fields: &[FieldInfo]) -> Result<Vec<Cells>, Failure> {
    let mut rows = vec![Vec::with_capacity(fields.len()); batch.num_rows()];
    for (column, field) in batch.columns().iter().zip(fields) {
        let kind = field.datatype();
        // The values of parameters can give a column another type than its description stated.
        let promised = name(kind).filter(|_| of(column.data_type()) != *kind);
        let column = match promised.and_then(|name| Target::parse(&name)) {
            Some(target) => casts::convert(column, &target.kind)?,
            None => column.clone(),
        };
        for (row, value) in rows.iter_mut().zip(values::read(&column)?) {
            row.push(match (value, field.format()) {
                (None, _) => None,
                (Some(Value::Text(text)), _) => Some(text.into_bytes()),
                (Some(value), FieldFormat::Text) => Some(value.output()?.into_bytes()),
                (Some(value), FieldFormat::Binary) => Some(binary(&value, kind)?),
            });
        }
    }
    Ok(rows)
}

/// Appends values with their lengths, as in a row or an array.
pub(super) fn put_cells(out: &mut impl BufMut, cells: &Cells) -> Result<(), Failure> {
    for cell in cells {
        out.put_i32(cell.as_ref().map_or(Ok(-1), |bytes| bytes.len().try_into())?);
        out.put_slice(cell.as_deref().unwrap_or_default());
    }
    Ok(())
}

fn binary(value: &Value, kind: &Type) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    match (value, item_of(kind)) {
        (Value::Bool(flag), _) => out.put_u8((*flag).into()),
        (Value::Int(number), _) if *kind == Type::INT4 => out.put_i32((*number).try_into()?),
        (Value::Int(number) | Value::Time(number), _) => out.put_i64(*number),
        (Value::Real(number), _) => out.put_f32(*number),
        (Value::Float(number), _) => out.put_f64(*number),
        (Value::Decimal(number), _) => put_numeric(&mut out, *number),
        (Value::Date(days), _) => out.put_i32(days.saturating_sub(EPOCH_DAYS)),
        (Value::Timestamp(micros) | Value::Timestamptz(micros), _) => {
            out.put_i64(micros.saturating_sub(EPOCH_MICROS));
        }
        (Value::Interval(interval), _) => {
            out.put_i64(interval.micros);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        (Value::Array(items), Some(item)) => {
            out.put_i32((!items.is_empty()).into());
            out.put_i32(items.contains(&None).into());
            out.put_u32(item.oid());
            if !items.is_empty() {
                out.put_i32(items.len().try_into()?);
                out.put_i32(1);
            }
            let cells = items.iter().map(|it| it.as_ref().map(|it| binary(it, item)).transpose());
            put_cells(&mut out, &cells.collect::<Result<_, _>>()?)?;
        }
        (Value::Text(_) | Value::Array(_), _) => return Ok(value.output()?.into_bytes()),
    }
    Ok(out)
}

fn put_numeric(out: &mut Vec<u8>, number: Decimal) {
    let text = number.to_string();
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    // The groups of four digits are aligned at the decimal point.
    let groups = whole.len().div_ceil(4);
    let padded = format!("{whole:0>0$}{fraction:0<1$}", groups * 4, fraction.len().div_ceil(4) * 4);
    out.put_u16((padded.len() / 4) as u16);
    out.put_u16(groups as u16 - 1);
    out.put_u16(if number.units < 0 { NUMERIC_NEGATIVE } else { 0 });
    out.put_u16(fraction.len() as u16);
    for group in padded.as_bytes().chunks(4) {
        out.put_u16(group.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0')));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_array_survives_a_round_trip_and_every_truncation() {
        let number = |text| Some(Value::Decimal(Decimal::parse(text).unwrap()));
        let array = Value::Array(vec![number("-12345.670"), None, number("0.00001"), number("0")]);
        let bytes = binary(&array, &Type::NUMERIC_ARRAY).unwrap();
        assert_eq!(decode(&Type::NUMERIC_ARRAY, &bytes).as_ref(), Some(&array));
        for length in 0..bytes.len() {
            assert_ne!(decode(&Type::NUMERIC_ARRAY, &bytes[..length]).as_ref(), Some(&array));
        }
    }
}
