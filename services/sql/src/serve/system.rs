//! The settings and functions with which clients examine the server and its catalog.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::exec_err;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;
use pgwire::api::Type;

use super::dialect::builtin::{Builtin, Kernel, Returns, each_row, fixed};
use super::types;
use super::values::Value;
use crate::engine::TABLES;
use crate::gaps;
use crate::sales;

/// The PostgreSQL release whose protocol drivers should assume.
pub(super) const VERSION: &str = "15.0";
/// DataFusion's name for the default catalog, which `information_schema` reports.
pub(super) const DATABASE: &str = "datafusion";
const USER: &str = "platbook";
/// The object ID of the first table.
const FIRST_OID: i64 = 16_384;
/// The words that a name can equal only in quotes.
pub(super) const KEYWORDS: &str = "all analyze and any array as asc between both case cast check \
    collate column constraint create cross current_date current_timestamp current_user default \
    desc distinct do else end except exists extract false fetch for foreign from full grant group \
    having ilike in inner intersect interval into is join lateral leading left like limit natural \
    not null offset on only or order outer position primary references returning right row select \
    similar some table then time timestamp to trailing true union unique user using values when \
    where window with";
/// The functions that describe something of which the warehouse has none.
const ALWAYS_NULL: &str = "pg_advisory_unlock_all pg_get_expr pg_get_partkeydef pg_get_indexdef \
    pg_get_constraintdef pg_get_serial_sequence obj_description col_description shobj_description";

/// Returns the tables with their object IDs.
pub(super) fn tables() -> impl Iterator<Item = (i64, &'static str)> {
    (FIRST_OID..).zip(TABLES.into_iter().chain([gaps::TABLE, sales::NAME, gaps::PROGRESS_TABLE]))
}

pub(super) fn setting(name: &str) -> Option<&'static str> {
    Some(match name.to_lowercase().as_str() {
        "server_version" => VERSION,
        "server_version_num" => "150000",
        "transaction_isolation" | "transaction_isolation_level" => "read committed",
        "standard_conforming_strings" | "transaction_read_only" | "integer_datetimes" => "on",
        "client_encoding" | "server_encoding" => "UTF8",
        "timezone" | "time_zone" => "UTC",
        "datestyle" => "ISO, YMD",
        "intervalstyle" => "postgres",
        "search_path" => "public",
        "max_identifier_length" => "63",
        "default_transaction_isolation" => "read committed",
        _ => return None,
    })
}

fn text(text: impl ToString) -> Value {
    Value::Text(text.to_string())
}

fn constant(name: &str, kind: DataType, value: Option<Value>) -> ScalarUDF {
    Builtin::strict(name, fixed(0..=3, kind), Box::new(move |_| Ok(value.clone())))
}

fn of_text(name: &str, kind: DataType, compute: fn(&str) -> Option<Value>) -> ScalarUDF {
    Builtin::strict(name, fixed(1..=2, kind), Box::new(move |row| Ok(compute(&row[0].to_text()?))))
}

pub(super) fn functions() -> Vec<ScalarUDF> {
    use DataType::{Boolean, Int64, Utf8};
    let version = format!("PostgreSQL {VERSION} protocol, Platbook {}", env!("CARGO_PKG_VERSION"));
    let format: Kernel = Box::new(|arguments, kind| each_row(arguments, kind, &format));
    let mut all = vec![
        constant("version", Utf8, Some(text(version))),
        constant("current_schema", Utf8, Some(text("public"))),
        constant("pg_encoding_to_char", Utf8, Some(text("UTF8"))),
        of_text("current_setting", Utf8, |name| setting(name).map(text)),
        of_text("quote_ident", Utf8, |name| Some(text(quoted(name)))),
        of_text("to_regtype", Int64, type_oid),
        of_text("to_regclass", Int64, table_oid),
        of_text("current_schemas", DataType::new_list(Utf8, true), |has_implicit| {
            let names = ["pg_catalog", "public"].map(|name| Some(text(name)));
            Some(Value::Array(names[usize::from(has_implicit != "true")..].to_vec()))
        }),
        Builtin::new("format", fixed(1..=100, Utf8), format).into(),
    ];
    // The second argument is a modifier such as a length, which no column has.
    let format_type: Kernel = Box::new(|arguments, kind| {
        each_row(&arguments[..1], kind, &|row| Ok(row[0].as_ref().and_then(type_name)))
    });
    all.push(Builtin::new("format_type", fixed(2..=2, Utf8), format_type).into());
    for name in ["current_database", "current_catalog"] {
        all.push(constant(name, Utf8, Some(text(DATABASE))));
    }
    for name in ["current_user", "session_user", "user", "pg_get_userbyid"] {
        all.push(constant(name, Utf8, Some(text(USER))));
    }
    for name in ["pg_table_is_visible", "pg_type_is_visible"] {
        all.push(constant(name, Boolean, Some(Value::Bool(true))));
    }
    for object in ["table", "schema", "database", "any_column"] {
        let name = format!("has_{object}_privilege");
        all.push(Builtin::strict(&name, fixed(2..=3, Boolean), Box::new(is_permitted)));
    }
    all.extend(ALWAYS_NULL.split(' ').map(|name| constant(name, Utf8, None)));
    all
}

/// Every client can read everything, and none can write.
fn is_permitted(row: &[Value]) -> Result<Option<Value>> {
    let wanted = row[row.len() - 1].to_text()?.to_lowercase();
    let reads = |privilege: &str| ["select", "usage", "connect"].contains(&privilege.trim());
    Ok(Some(Value::Bool(wanted.split(',').any(reads))))
}

fn quoted(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && !KEYWORDS.split(' ').any(|keyword| keyword == name);
    if is_plain { name.to_string() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

fn format(row: &[Option<Value>]) -> Result<Option<Value>> {
    let Some(template) = &row[0] else { return Ok(None) };
    let template = template.to_text()?;
    let mut rest = template.as_str();
    let mut values = row[1..].iter();
    let mut result = String::new();
    while let Some((before, after)) = rest.split_once('%') {
        result += before;
        let specifier = after.chars().next();
        let value = if specifier == Some('%') { None } else { values.next() };
        result += &match (specifier, value) {
            (Some('%'), _) => "%".to_string(),
            (Some('s'), Some(None)) => String::new(),
            (Some('s'), Some(Some(value))) => value.output()?,
            (Some('I'), Some(Some(value))) => quoted(&value.output()?),
            _ => return exec_err!("format supports %s and %I, each with an argument"),
        };
        rest = &after[1..];
    }
    Ok(Some(text(result + rest)))
}

fn table_oid(name: &str) -> Option<Value> {
    let name = name.rsplit('.').next()?.trim_matches('"');
    tables().find(|(_, table)| *table == name).map(|(oid, _)| Value::Int(oid))
}

fn type_oid(name: &str) -> Option<Value> {
    let known =
        types::KNOWN.iter().find(|known| known.name == name || known.kind.name() == name)?;
    Some(Value::Int(known.kind.oid().into()))
}

fn type_name(oid: &Value) -> Option<Value> {
    types::name(&Type::from_oid(oid.to_int().ok()?.try_into().ok()?)?).map(Value::Text)
}

/// Returns the cast to a type such as `regclass`, which turns a name into its ID and vice versa.
pub(super) fn object_cast(kind: &str) -> Option<ScalarUDF> {
    let kind = kind.to_lowercase();
    let convert: fn(&Value) -> Option<Value> = match kind.as_str() {
        "regclass" => |value| match value {
            // Clients also name tables of the catalog, which nothing here refers to.
            Value::Text(name) => table_oid(name).or(Some(Value::Int(0))),
            oid => tables().find(|table| Value::Int(table.0) == *oid).map(|table| text(table.1)),
        },
        "regtype" => {
            |value| if let Value::Text(name) = value { type_oid(name) } else { type_name(value) }
        }
        "regproc" => |value| value.to_text().ok()?.rsplit('.').next().map(text),
        _ => return None,
    };
    let has_id = kind != "regproc";
    let returns: Returns = Box::new(move |kinds| {
        let [from] = kinds else { return None };
        Some(if has_id && *from == DataType::Utf8 { DataType::Int64 } else { DataType::Utf8 })
    });
    Some(Builtin::strict(&kind, returns, Box::new(move |row| Ok(convert(&row[0])))))
}
