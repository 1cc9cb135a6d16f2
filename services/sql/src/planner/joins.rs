//! Corrects joins, above all those of `INTERSECT ALL` and `EXCEPT ALL`.
//!
//! DataFusion keeps or drops all copies of a row. With the copies numbered
//! on both sides, each one matches at most one other.

use std::sync::Arc;

use datafusion::common::NullEquality;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, JoinConstraint, JoinType, LogicalPlan, LogicalPlanBuilder,
    ident,
};

use super::columns;

pub(super) fn rewrite(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match node {
        // All names have been resolved. `USING` would now only make `DISTINCT` drop a column.
        LogicalPlan::Join(mut join) if join.join_constraint == JoinConstraint::Using => {
            join.join_constraint = JoinConstraint::On;
            Ok(Transformed::yes(LogicalPlan::Join(join)))
        }
        // Before optimisation, only the join of a set operation treats nulls as equal.
        LogicalPlan::Join(mut join)
            if matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
                && join.null_equality == NullEquality::NullEqualsNull
                && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_))) =>
        {
            let result = columns(&join.left);
            let (left_keys, right_keys) = join.on.iter().cloned().unzip();
            let left = number(&mut join.left, left_keys, "__left_copy")?;
            let right = number(&mut join.right, right_keys, "__right_copy")?;
            join.on.push((left, right));
            let join = LogicalPlan::Join(join).recompute_schema()?;
            LogicalPlanBuilder::from(join).project(result)?.build().map(Transformed::yes)
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Adds a column that numbers the rows with equal keys, and returns it.
fn number(side: &mut Arc<LogicalPlan>, keys: Vec<Expr>, name: &str) -> Result<Expr> {
    let copy = row_number().partition_by(keys).build()?.alias(name);
    *side = Arc::new(LogicalPlanBuilder::from(side.clone()).window([copy])?.build()?);
    Ok(ident(name))
}
