//! Accepts the usual ways to write a series of dates, besides the one that DataFusion reads:
//! `FROM generate_series(DATE '2026-01-01', DATE '2026-02-01', INTERVAL '1 day') AS s (day)`.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, Select,
    SelectItem, TableAliasColumnDef, TableFactor, TimezoneInfo, TypedString,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::syntax::folded;

const NAME: &str = "generate_series";
/// DataFusion's name for the column.
const COLUMN: &str = "value";

fn is_series(name: &ObjectName) -> bool {
    name.0.last().and_then(|part| part.as_ident()).is_some_and(|name| folded(name) == NAME)
}

/// Moves the series of `SELECT generate_series(...)::date` into `FROM`.
pub(super) fn move_to_from(select: &mut Select) {
    let ([], [item]) = (&select.from[..], &mut select.projection[..]) else { return };
    let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else {
        return;
    };
    let mut value = expr;
    while let Expr::Cast { expr: inner, .. } | Expr::Nested(inner) = value {
        value = inner;
    }
    if let Expr::Function(call) = value
        && let FunctionArguments::List(list) = &mut call.args
        && is_series(&call.name)
    {
        let parser = Parser::new(&GenericDialect).try_with_sql(&format!("{NAME}() s ({NAME})"));
        let mut table = parser.and_then(|mut it| it.parse_table_and_joins()).expect("valid SQL");
        if let TableFactor::Table { args: Some(arguments), .. } = &mut table.relation {
            arguments.args = std::mem::take(&mut list.args);
        }
        select.from.push(table);
        *value = Expr::Identifier(Ident::new(NAME));
    }
}

/// Gives types to quoted arguments, and the table's alias to the column if the statement, which
/// reads `columns`, expects that.
pub(super) fn complete(table: &mut TableFactor, columns: &HashSet<String>) {
    let TableFactor::Table { name, alias, args: Some(arguments), .. } = table else { return };
    if !is_series(name) {
        return;
    }
    // DataFusion does not fold the case of a table function's name.
    *name = ObjectName::from(vec![Ident::new(NAME)]);
    if let Some(alias) = alias
        && alias.columns.is_empty()
        && columns.contains(&folded(&alias.name))
        && !columns.contains(COLUMN)
    {
        alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
    }
    for (at, argument) in arguments.args.iter_mut().enumerate() {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument
            && let Expr::Value(value) = argument.clone()
            && value.clone().into_string().is_some_and(|text| text.parse::<i64>().is_err())
        {
            let data_type = if at < 2 {
                DataType::Timestamp(None, TimezoneInfo::Tz)
            } else {
                DataType::Interval { fields: None, precision: None }
            };
            *argument =
                Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false });
        }
    }
}
