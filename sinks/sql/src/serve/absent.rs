//! Answers catalog queries about keys, indexes and stored functions, of which the tables have none.
//! Drivers write these queries with array functions that the engine cannot plan.

use datafusion::sql::sqlparser::ast::{
    Expr, JoinOperator, Query, SelectItem, Statement, TableFactor, TableWithJoins,
};

const EMPTY_TABLES: [&str; 3] = ["pg_index", "pg_constraint", "pg_proc"];
/// An aggregate returns a row even without input.
const AGGREGATES: [&str; 7] = ["count(", "min(", "max(", "sum(", "avg(", "_agg(", "bool_"];

/// Returns a query with the same columns and no rows, if `statement` cannot have any rows.
pub(super) fn replacement(statement: &Statement) -> Option<String> {
    let Statement::Query(query) = statement else { return None };
    let select = query.body.as_select().filter(|_| is_empty(query))?;
    let text = query.to_string().to_lowercase();
    if AGGREGATES.iter().any(|name| text.contains(name)) {
        return None;
    }
    let column = |item: &SelectItem| {
        let name = match item {
            SelectItem::ExprWithAlias { alias, .. } => alias,
            SelectItem::UnnamedExpr(Expr::Identifier(name)) => name,
            SelectItem::UnnamedExpr(Expr::CompoundIdentifier(names)) => names.last()?,
            _ => return None,
        };
        Some(format!("'' AS {name}"))
    };
    let columns: Vec<String> = select.projection.iter().map(column).collect::<Option<_>>()?;
    Some(format!("SELECT {} WHERE false", columns.join(", ")))
}

fn is_empty(query: &Query) -> bool {
    query.with.is_none()
        && query.body.as_select().is_some_and(|select| select.from.iter().any(is_empty_join))
}

fn is_empty_join(table: &TableWithJoins) -> bool {
    let lacks_rows = |factor: &TableFactor| match factor {
        TableFactor::Table { name, .. } => EMPTY_TABLES.contains(&name.to_string().as_str()),
        TableFactor::Derived { subquery, .. } => is_empty(subquery),
        _ => false,
    };
    table.joins.iter().fold(lacks_rows(&table.relation), |left, join| match join.join_operator {
        JoinOperator::Join(_) | JoinOperator::Inner(_) => left || lacks_rows(&join.relation),
        JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => left,
        _ => false,
    })
}
