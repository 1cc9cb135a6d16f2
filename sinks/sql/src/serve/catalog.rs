//! The part of PostgreSQL's catalog with which drivers connect and list tables and columns.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
use datafusion::prelude::SessionContext;
use datafusion::sql::sqlparser::tokenizer::Token;
use pgwire::api::Type;

use super::types;
use crate::engine::TABLES;
use crate::gaps;
use crate::query::{Query, SALES};

/// The PostgreSQL release whose protocol drivers should assume.
pub(super) const VERSION: &str = "15.0";
/// DataFusion's name for the default catalog, which `information_schema` reports.
const DATABASE: &str = "datafusion";
/// The object ID of the first table.
const FIRST_OID: usize = 16_384;
const TYPES: [Type; 9] = [
    Type::NAME,
    Type::BOOL,
    Type::INT4,
    Type::INT8,
    Type::FLOAT8,
    Type::DATE,
    Type::TIMESTAMP,
    Type::TIMESTAMPTZ,
    Type::TEXT,
];

pub(super) fn setting(name: &str) -> Option<&'static str> {
    Some(match name.to_lowercase().as_str() {
        "server_version" => VERSION,
        "server_version_num" => "150000",
        "transaction_isolation" | "transaction_isolation_level" => "read committed",
        "standard_conforming_strings" | "transaction_read_only" | "integer_datetimes" => "on",
        "client_encoding" | "server_encoding" => "UTF8",
        "timezone" | "time_zone" => "UTC",
        "datestyle" => "ISO, YMD",
        "search_path" => "public",
        "max_identifier_length" => "63",
        "default_transaction_isolation" => "read committed",
        _ => return None,
    })
}

/// Replaces or removes the syntax of catalog queries that DataFusion lacks.
pub(super) fn simplify(mut tokens: &[Token]) -> Vec<Token> {
    use Token::{DoubleColon, Eq, LBracket, LParen, Period, RBracket, RParen, SingleQuotedString};
    let is = |token: &Token, name| match token {
        Token::Word(word) => word.value.eq_ignore_ascii_case(name),
        _ => false,
    };
    let mut kept = Vec::new();
    let mut is_in_array = false;
    loop {
        let token;
        (token, tokens) = match tokens {
            [] => return kept,
            [Eq, any, LParen, array, LBracket, rest @ ..]
                if is(any, "any") && is(array, "array") =>
            {
                is_in_array = true;
                kept.push(Token::make_keyword("IN"));
                (Some(LParen), rest)
            }
            [RBracket, rest @ ..] if std::mem::take(&mut is_in_array) => (None, rest),
            // JDBC takes the first element of `current_schemas(true)`.
            [name, LParen, _, RParen, RParen, LBracket, _, RBracket, rest @ ..]
                if is(name, "current_schemas") =>
            {
                kept.push(SingleQuotedString("pg_catalog".to_string()));
                (Some(RParen), rest)
            }
            // PostgreSQL's `float` has double precision, and drivers cast parameters to it.
            [DoubleColon, kind, rest @ ..]
                if is(kind, "float") && rest.first() != Some(&LParen) =>
            {
                kept.push(DoubleColon);
                (Some(Token::make_keyword("DOUBLE")), rest)
            }
            [first, LParen, _, Period, sign, RParen, rest @ ..] if is(first, "operator") => {
                (Some(sign.clone()), rest)
            }
            [first, _, Period, name, rest @ ..] if is(first, "collate") && is(name, "default") => {
                (None, rest)
            }
            [schema, Period, rest @ ..] if is(schema, "pg_catalog") => (None, rest),
            [SingleQuotedString(name), DoubleColon, kind, rest @ ..] if is(kind, "regclass") => {
                let at = names().position(|table| name.rsplit('.').next() == Some(table));
                (Some(Token::Number(at.map_or(0, |at| FIRST_OID + at).to_string(), false)), rest)
            }
            [DoubleColon, kind, rest @ ..] if is(kind, "regtype") || is(kind, "oid") => {
                (None, rest)
            }
            [first, rest @ ..] => (Some(first.clone()), rest),
        };
        kept.extend(token);
    }
}

fn names() -> impl Iterator<Item = &'static str> {
    TABLES.into_iter().chain([gaps::TABLE, SALES])
}

/// Adds the functions, and those catalog tables that `query` names.
pub(super) async fn register(context: &SessionContext, query: &Query) -> Result<()> {
    register_functions(context);
    if !query.mentions("pg_") {
        return Ok(());
    }
    let mut tables = Vec::new();
    let mut columns = Vec::new();
    for (oid, name) in (FIRST_OID..).zip(names()) {
        let Ok(table) = context.table_provider(name).await else { continue };
        tables.push(format!("({oid}, '{name}', '{}')", if name == SALES { 'v' } else { 'r' }));
        for (at, field) in (1..).zip(table.schema().fields()) {
            columns.push(format!(
                "({oid}, {at}, '{}', {})",
                field.name(),
                types::of(field.data_type()).oid()
            ));
        }
    }
    let kinds = TYPES.map(|kind| format!("({}, '{}')", kind.oid(), kind.name()));
    for (name, sql) in
        include_str!("catalog.sql").split("-- ").filter_map(|view| view.split_once('\n'))
    {
        if query.mentions(name) {
            let sql =
                sql.replace("$TABLES", &tables.join(", ")).replace("$COLUMNS", &columns.join(", "));
            let view = context.sql(&sql.replace("$TYPES", &kinds.join(", "))).await?.into_view();
            context.register_table(name, view)?;
        }
    }
    Ok(())
}

fn register_functions(context: &SessionContext) {
    let version = format!("PostgreSQL {VERSION} protocol, Platbook {}", env!("CARGO_PKG_VERSION"));
    let constants: [(&str, usize, ScalarValue); 11] = [
        ("pg_advisory_unlock_all", 0, ScalarValue::Utf8(None)),
        ("version", 0, version.into()),
        ("current_schema", 0, "public".into()),
        ("current_database", 0, DATABASE.into()),
        ("current_catalog", 0, DATABASE.into()),
        ("current_user", 0, "platbook".into()),
        ("session_user", 0, "platbook".into()),
        ("pg_get_userbyid", 1, "platbook".into()),
        ("pg_table_is_visible", 1, true.into()),
        ("pg_get_expr", 2, ScalarValue::Utf8(None)),
        // Drivers look up extension types, of which there are none.
        ("to_regtype", 1, ScalarValue::Int64(None)),
    ];
    for (name, arguments, value) in constants {
        let kind = value.data_type();
        let run = Arc::new(move |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(value.clone())));
        context.register_udf(create_udf(
            name,
            vec![DataType::Utf8; arguments],
            kind,
            Volatility::Stable,
            run,
        ));
    }
    let run = Arc::new(|arguments: &[ColumnarValue]| {
        let names = ColumnarValue::values_to_arrays(arguments)?;
        let values: StringArray =
            names[0].as_string::<i32>().iter().map(|name| setting(name?)).collect();
        Ok(ColumnarValue::Array(Arc::new(values)))
    });
    context.register_udf(create_udf(
        "current_setting",
        vec![DataType::Utf8],
        DataType::Utf8,
        Volatility::Stable,
        run,
    ));
}
