//! The tables of PostgreSQL's catalog with which clients list tables, columns and types.
//! `catalog.sql` defines each as a query.

use std::sync::Arc;

use datafusion::catalog::MemorySchemaProvider;
use datafusion::error::Result;
use datafusion::prelude::SessionContext;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::statement::is_word;
use super::system::{self, DATABASE, KEYWORDS};
use super::types::{self, KNOWN};
use crate::query::Query;
use crate::sales;

/// The schema that takes the place of `information_schema`, which DataFusion keeps for `SHOW`.
const INFORMATION: &str = "pg_information";

/// Returns the name and the query of each table.
fn definitions() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("catalog.sql").split("-- ").filter_map(|view| view.split_once('\n'))
}

/// Returns whether a name is that of a table that never has rows.
pub(super) fn is_empty(table: &str) -> bool {
    table.starts_with("pg_")
        && definitions().any(|(name, sql)| name == table && sql.ends_with("WHERE false\n"))
}

/// Replaces or removes the syntax of catalog queries that DataFusion lacks.
pub(super) fn simplify(mut tokens: &[Token]) -> Vec<Token> {
    use Token::{LParen, Period, RParen};
    let is_replaced = |table: &Token| {
        let mut names = definitions().filter_map(|(name, _)| name.split_once('.'));
        names.any(|(_, name)| is_word(table, name))
    };
    let mut kept = Vec::new();
    loop {
        let token;
        (token, tokens) = match tokens {
            [] => return kept,
            [first, LParen, _, Period, sign, RParen, rest @ ..] if is_word(first, "operator") => {
                (Some(sign.clone()), rest)
            }
            [first, _, Period, name, rest @ ..]
                if is_word(first, "collate") && is_word(name, "default") =>
            {
                (None, rest)
            }
            [schema, Period, rest @ ..] if is_word(schema, "pg_catalog") => (None, rest),
            [schema, Period, table @ Token::Word(word), rest @ ..]
                if is_word(schema, "information_schema") && is_replaced(table) =>
            {
                kept.extend([Token::make_word(INFORMATION, None), Period]);
                (Some(Token::make_word(&word.value, None)), rest)
            }
            [name, LParen, RParen, rest @ ..] if is_word(name, "pg_get_keywords") => {
                (Some(name.clone()), rest)
            }
            [first, rest @ ..] => (Some(first.clone()), rest),
        };
        kept.extend(token);
    }
}

/// Returns the rows that take the place of `$TYPES`.
fn type_rows() -> String {
    let rows = KNOWN.iter().map(|known| {
        let name = known.kind.name();
        let (oid, array) = (known.kind.oid(), known.array.oid());
        format!("({oid}, '{name}', 0, {array}), ({array}, '_{name}', {oid}, 0)")
    });
    rows.collect::<Vec<_>>().join(", ")
}

/// Adds the functions, and those catalog tables that `query` names.
pub(super) async fn register(context: &SessionContext, query: &Query) -> Result<()> {
    for function in system::functions() {
        context.register_udf(function);
    }
    if !query.mentions("pg_") {
        return Ok(());
    }
    if let Some(catalog) = context.catalog(DATABASE) {
        catalog.register_schema(INFORMATION, Arc::new(MemorySchemaProvider::new()))?;
    }
    let mut tables = Vec::new();
    let mut columns = Vec::new();
    for (oid, name) in system::tables() {
        let Ok(table) = context.table_provider(name).await else { continue };
        tables
            .push(format!("({oid}, '{name}', '{}')", if name == sales::NAME { 'v' } else { 'r' }));
        for (at, field) in (1..).zip(table.schema().fields()) {
            let kind = types::of(field.data_type());
            let column = field.name();
            columns.push(format!("({oid}, '{name}', {at}, '{column}', {}, '{kind}')", kind.oid()));
        }
    }
    let keywords: Vec<_> = KEYWORDS.split(' ').map(|word| format!("('{word}')")).collect();
    for (name, sql) in definitions().filter(|(name, _)| query.mentions(&name.replace('.', " "))) {
        let sql = sql
            .replace("$TABLES", &tables.join(", "))
            .replace("$COLUMNS", &columns.join(", "))
            .replace("$KEYWORDS", &keywords.join(", "))
            .replace("$TYPES", &type_rows())
            .replace("$NONE", "CAST(NULL AS VARCHAR)");
        context.register_table(name, context.sql(&sql).await?.into_view())?;
    }
    Ok(())
}
