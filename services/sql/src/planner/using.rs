//! Spells out the columns of `USING`, which DataFusion takes from the left table even if that has
//! no row, and finds ambiguous in several clauses.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CaseWhen, Expr, Ident, JoinConstraint, JoinOperator, OrderByExpr, Query,
    Select, SelectItem, TableFactor, TableWithJoins, VisitMut, VisitorMut,
};

use super::syntax::folded;

/// The outer joins that this leaves alone, as in `SELECT *`, get a warning.
pub(super) fn merge_columns(select: &mut Select, order: &mut [OrderByExpr]) {
    if select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_))) {
        return;
    }
    let mut merged = Merged::default();
    for table in &mut select.from {
        merged.columns.extend(Merged::of(table).unwrap_or_default().columns);
    }
    if merged.columns.is_empty() {
        return;
    }
    let mut results = Vec::new();
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr @ Expr::Identifier(name)) = &*item
            && matches!(merged.columns.get(&folded(name)), Some(Expr::Case { .. }))
        {
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: name.clone() };
        }
        match item {
            SelectItem::ExprWithAlias { alias, .. } => results.push(folded(alias)),
            SelectItem::UnnamedExpr(Expr::CompoundIdentifier(path)) => {
                results.extend(path.last().map(folded));
            }
            _ => {}
        }
    }
    // A condition of a join sees only the columns that were merged before it.
    let from = std::mem::take(&mut select.from);
    let _ = select.visit(&mut merged);
    select.from = from;
    for key in order {
        if !matches!(&key.expr, Expr::Identifier(name) if results.contains(&folded(name))) {
            let _ = key.visit(&mut merged);
        }
    }
}

/// The values of merged columns, which replace their names outside of subqueries.
#[derive(Default)]
struct Merged {
    columns: HashMap<String, Expr>,
    subqueries: usize,
}

impl Merged {
    /// Turns `USING` into `ON`, if the table of each column is evident.
    fn of(table: &mut TableWithJoins) -> Option<Merged> {
        use JoinOperator::{CrossJoin, FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
        let mut merged = Merged::default();
        let mut joins = table.joins.clone();
        for (at, join) in joins.iter_mut().enumerate() {
            let (on, has_left, has_right) = match &mut join.join_operator {
                Join(on) | Inner(on) | Left(on) | LeftOuter(on) | CrossJoin(on) => (on, true, true),
                Right(on) | RightOuter(on) => (on, false, true),
                FullOuter(on) => (on, false, false),
                _ => return None,
            };
            let _ = on.visit(&mut merged);
            let names = match on {
                JoinConstraint::Using(names) => names,
                JoinConstraint::Natural => return None,
                _ => continue,
            };
            let mut tests = Vec::new();
            for name in names {
                let name = name.0.last()?.as_ident()?;
                let left = match at {
                    0 => column(&table.relation, name)?,
                    _ => merged.columns.get(&folded(name))?.clone(),
                };
                let right = column(&join.relation, name)?;
                tests.push(binary(left.clone(), BinaryOperator::Eq, right.clone()));
                let value = match (has_left, has_right) {
                    (true, _) => left,
                    (false, true) => right,
                    (false, false) => coalesce(left, right),
                };
                merged.columns.insert(folded(name), value);
            }
            let all = tests.into_iter().reduce(|a, b| binary(a, BinaryOperator::And, b))?;
            *on = JoinConstraint::On(all);
        }
        table.joins = joins;
        Some(merged)
    }
}

fn column(table: &TableFactor, name: &Ident) -> Option<Expr> {
    let table = match table {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. } => &alias.name,
        TableFactor::Table { name, args: None, .. } => name.0.last()?.as_ident()?,
        _ => return None,
    };
    Some(Expr::CompoundIdentifier(vec![table.clone(), name.clone()]))
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

fn coalesce(left: Expr, right: Expr) -> Expr {
    // The values are equal if both exist. Repeating the left one would double it with each join.
    let condition = Expr::IsNull(Box::new(right.clone()));
    Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen { condition, result: left }],
        else_result: Some(Box::new(right)),
    }
}

impl VisitorMut for Merged {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.subqueries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.subqueries -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expression
            && let Some(value) = self.columns.get(&folded(name)).filter(|_| self.subqueries == 0)
        {
            *expression = value.clone();
        }
        ControlFlow::Continue(())
    }
}
