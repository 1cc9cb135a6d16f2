//! The clauses in which DataFusion resolves names differently from PostgreSQL.

use datafusion::sql::sqlparser::ast::{
    Expr, JoinConstraint, JoinOperator, OrderByKind, Query, Select, SelectItem,
};

use super::{names, nodes};

const MERGED_VALUE: &str = "after RIGHT or FULL JOIN, a column of USING has the left table's value \
    here, also if that is null; write coalesce(a.x, b.x)";
const MERGED_ORDER: &str = "* does not list the columns of USING first here";
const ALIAS: &str = "an expression in ORDER BY reads a name as the alias of a result here, and as \
    a column of a table in PostgreSQL";

/// Returns the warning about the joins that merge columns with the same name.
pub(crate) fn check_joins(select: &Select) -> Option<&'static str> {
    use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
    let merges =
        |on: &JoinConstraint| matches!(on, JoinConstraint::Using(_) | JoinConstraint::Natural);
    let has_wildcard = select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)));
    let mut warning = None;
    for join in select.from.iter().flat_map(|table| &table.joins) {
        match &join.join_operator {
            Right(on) | RightOuter(on) | FullOuter(on) if merges(on) => return Some(MERGED_VALUE),
            Join(on) | Inner(on) | Left(on) | LeftOuter(on) if merges(on) && has_wildcard => {
                warning = Some(MERGED_ORDER);
            }
            _ => {}
        }
    }
    warning
}

/// Replaces each sort key that repeats a result by its position, and checks the other keys.
pub(crate) fn resolve_order(query: &mut Query) -> Option<&'static str> {
    let items = &query.body.as_select()?.projection;
    let OrderByKind::Expressions(keys) = &mut query.order_by.as_mut()?.kind else { return None };
    let mut warning = None;
    for key in keys.iter_mut().map(|key| &mut key.expr) {
        if matches!(key, Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Value(_)) {
            continue;
        }
        // The positions after a wildcard are unknown.
        let mut results = items.iter().map_while(|item| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
            _ => None,
        });
        if let Some(at) = results.position(|result| result == key) {
            *key = nodes::number(&(at + 1).to_string());
            continue;
        }
        // Qualified names and the names of functions keep their punctuation, and so never match.
        let text = key.to_string().to_lowercase().replace('(', "( ");
        let words: Vec<_> = text.split([' ', ',', ')', ':', '-']).collect();
        let is_read = |item: &SelectItem| {
            matches!(item, SelectItem::ExprWithAlias { alias, .. }
                if words.contains(&names::folded(alias).as_str()))
        };
        if items.iter().any(is_read) {
            warning = Some(ALIAS);
        }
    }
    warning
}
