//! Simplifies catalog queries about things of which the warehouse has none, such as keys, indexes
//! and policies. Clients write these queries with functions that the engine cannot plan.

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinOperator, Query, Select, SelectItem, TableFactor, TableWithJoins,
};

use super::catalog;
use super::dialect::{names, nodes};

/// An aggregate returns a row even without input.
const AGGREGATES: [&str; 7] = ["count(", "min(", "max(", "sum(", "avg(", "_agg(", "bool_"];

/// Replaces each `SELECT` that cannot have any rows by a simple one with the same columns.
pub(super) fn prune(query: &mut Query) {
    if query.body.as_select().is_some_and(is_empty) {
        query.order_by = None;
    }
    for select in names::selects(&mut query.body).into_iter().filter(|select| is_empty(select)) {
        let column = |item: &SelectItem| {
            let alias = Ident::with_quote('"', names::of_item(item)?);
            Some(SelectItem::ExprWithAlias { expr: nodes::null(), alias })
        };
        let Some(projection) = select.projection.iter().map(column).collect() else { continue };
        if let Some(empty) = nodes::template("SELECT 1 WHERE false").body.as_select() {
            *select = Select { projection, ..empty.clone() };
        }
    }
}

/// Evaluates a subquery without rows, and adapts a lookup in the catalog to the engine.
pub(super) fn prune_subquery(expression: &mut Expr) {
    match expression {
        Expr::Exists { subquery, negated } if lacks_rows(subquery) => {
            *expression = nodes::boolean(*negated);
        }
        Expr::Subquery(query) if lacks_rows(query) => *expression = nodes::null(),
        // A correlated subquery must aggregate. Lookups are by key, and so find at most one row.
        Expr::Subquery(query) if query.limit_clause.is_none() && query.order_by.is_none() => {
            for select in names::selects(&mut query.body) {
                if is_lookup(select)
                    && let [item] = &mut select.projection[..]
                    && let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } =
                        item
                {
                    *expr = nodes::call("max", vec![nodes::take(expr)]);
                }
            }
        }
        _ => {}
    }
}

fn is_lookup(select: &Select) -> bool {
    let is_catalog = |table: &TableWithJoins| match &table.relation {
        TableFactor::Table { name, .. } => names::last(name).starts_with("pg_"),
        _ => false,
    };
    select.from.first().is_some_and(is_catalog)
        && select.selection.as_ref().is_some_and(|filter| filter.to_string().contains("oid = "))
        && !aggregates(select)
}

fn aggregates(select: &Select) -> bool {
    select.projection.iter().any(|item| {
        let text = item.to_string().to_lowercase();
        let outside = text.split("(select ").next().unwrap_or_default();
        AGGREGATES.iter().any(|name| outside.contains(name))
    })
}

fn lacks_rows(query: &Query) -> bool {
    query.body.as_select().is_some_and(is_empty)
}

fn is_empty(select: &Select) -> bool {
    let is_grouped =
        matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if !keys.is_empty());
    select.from.iter().any(is_empty_join) && (is_grouped || !aggregates(select))
}

fn is_empty_join(table: &TableWithJoins) -> bool {
    let has_none = |factor: &TableFactor| match factor {
        TableFactor::Table { name, .. } => catalog::is_empty(&name.to_string().replace('"', "")),
        TableFactor::Derived { subquery, .. } => lacks_rows(subquery),
        TableFactor::NestedJoin { table_with_joins, .. } => is_empty_join(table_with_joins),
        _ => false,
    };
    table.joins.iter().fold(has_none(&table.relation), |left, join| match join.join_operator {
        JoinOperator::Join(_) | JoinOperator::Inner(_) => left || has_none(&join.relation),
        JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => left,
        _ => false,
    })
}
