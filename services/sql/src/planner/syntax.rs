//! Rewrites or refuses the clauses that DataFusion would ignore or misread.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::common::not_impl_err;
use datafusion::error::Result;
use datafusion::sql::planner::IdentNormalizer;
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderByExpr, OrderByKind, Query, Select, SelectItem,
    SetExpr, Statement, TableFactor, Value, VisitMut, VisitorMut, visit_expressions,
};

use super::{series, using};

pub(crate) fn correct(statement: &mut Statement) -> Result<()> {
    let mut columns = HashSet::new();
    let _ = visit_expressions(statement, |expression| {
        columns.extend(match expression {
            Expr::Identifier(name) => Some(folded(name)),
            Expr::CompoundIdentifier(path) => path.last().map(folded),
            _ => None,
        });
        ControlFlow::<()>::Continue(())
    });
    match statement.visit(&mut Corrector { columns }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(message) => not_impl_err!("{message}"),
    }
}

struct Corrector {
    /// The names of all columns that the statement reads.
    columns: HashSet<String>,
}

impl VisitorMut for Corrector {
    type Break = &'static str;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<&'static str> {
        let keys = match query.order_by.as_mut().map(|order| &mut order.kind) {
            Some(OrderByKind::Expressions(keys)) => &mut keys[..],
            _ => &mut [],
        };
        correct_body(&mut query.body, keys);
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<&'static str> {
        series::complete(table, &self.columns);
        match table {
            TableFactor::Table { sample: Some(_), .. }
            | TableFactor::Derived { sample: Some(_), .. } => {
                ControlFlow::Break("TABLESAMPLE is not supported; write WHERE random() < 0.1")
            }
            TableFactor::Table { with_ordinality: true, .. } => ControlFlow::Break(
                "WITH ORDINALITY is not supported; select row_number() OVER (ORDER BY ...)",
            ),
            _ => ControlFlow::Continue(()),
        }
    }
}

fn correct_body(body: &mut SetExpr, order: &mut [OrderByExpr]) {
    match body {
        SetExpr::Select(select) => {
            series::move_to_from(select);
            resolve_positions(select);
            order.iter_mut().for_each(|key| resolve_key(&mut key.expr, &select.projection));
            using::merge_columns(select, order);
        }
        SetExpr::SetOperation { left, right, .. } => {
            correct_body(left, &mut []);
            correct_body(right, &mut []);
        }
        _ => {}
    }
}

/// Returns the selected expressions up to a wildcard, after which their positions are unknown.
fn results(items: &[SelectItem]) -> impl Iterator<Item = &Expr> {
    items.iter().map_while(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
}

/// Makes a sort key that names or repeats a result refer to it unambiguously.
fn resolve_key(key: &mut Expr, items: &[SelectItem]) {
    match key {
        // If two tables have the column, DataFusion would look for it in an enclosing query.
        Expr::Identifier(name) => {
            let name = Some(folded(name));
            let is_named = |item: &&SelectItem| {
                matches!(item, SelectItem::UnnamedExpr(Expr::CompoundIdentifier(path))
                    if path.last().map(folded) == name)
            };
            if let [SelectItem::UnnamedExpr(column)] =
                items.iter().filter(is_named).collect::<Vec<_>>()[..]
            {
                *key = column.clone();
            }
        }
        Expr::CompoundIdentifier(_) | Expr::Value(_) => {}
        // After `sum(n) AS n`, DataFusion would read `sum(n)` as a sum of sums.
        _ => {
            if let Some(at) = results(items).position(|result| result == key) {
                *key = Expr::value(Value::Number((at + 1).to_string(), false));
            }
        }
    }
}

/// Resolves the positions in `DISTINCT ON (1)` and `ROLLUP (1, 2)`, which DataFusion reads as
/// constants.
fn resolve_positions(select: &mut Select) {
    let mut keys: Vec<&mut Expr> = Vec::new();
    if let Some(Distinct::On(distinct)) = &mut select.distinct {
        keys.extend(distinct);
    }
    if let GroupByExpr::Expressions(groups, _) = &mut select.group_by {
        for group in groups {
            if let Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) = group {
                keys.extend(sets.iter_mut().flatten());
            }
        }
    }
    for key in keys {
        if let Expr::Value(constant) = key
            && let Ok(position @ 1..) = constant.to_string().parse::<usize>()
            && let Some(result) = results(&select.projection).nth(position - 1)
        {
            *key = result.clone();
        }
    }
}

pub(super) fn folded(name: &Ident) -> String {
    IdentNormalizer::new(true).normalize(name.clone())
}
