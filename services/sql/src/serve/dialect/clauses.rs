//! The clauses in which DataFusion resolves names differently from PostgreSQL.

use datafusion::sql::sqlparser::ast::{
    Expr, JoinConstraint, JoinOperator, OrderByKind, Query, Select, SelectItem,
};

use super::names;
use crate::warnings::MERGED_VALUE;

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

/// Returns the warning about the sort keys that compute with an alias.
pub(crate) fn check_order(query: &Query) -> Option<&'static str> {
    let items = &query.body.as_select()?.projection;
    let OrderByKind::Expressions(keys) = &query.order_by.as_ref()?.kind else { return None };
    let mut warning = None;
    for key in keys.iter().map(|key| &key.expr) {
        if matches!(key, Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Value(_)) {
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
