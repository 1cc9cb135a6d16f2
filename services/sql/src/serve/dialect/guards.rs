//! Keeps a condition such as `area > 0 AND price / area > 100` from dividing by zero.
//!
//! PostgreSQL evaluates the right side only for the rows that need it, and DataFusion for a whole
//! batch. The divisor is therefore replaced by null in the rows that the left side has decided.

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::utils::split_binary;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, when};

/// The functions that fail for some values of their last argument.
const PARTIAL: [&str; 6] = ["divide", "mod", "ln", "log", "log10", "sqrt"];
/// A guard is copied for each operand that it protects, so their number and size are limited.
const GUARDS_MAX: usize = 4;
const GUARD_NODES_MAX: usize = 16;

fn is_small(condition: &Expr) -> Result<bool> {
    let mut count = 0;
    let is_large = condition.exists(|node| {
        count += 1;
        let is_simple = match node {
            Expr::Literal(value, _) => !value.data_type().is_string(),
            Expr::Column(_) | Expr::BinaryExpr(_) | Expr::ScalarFunction(_) | Expr::Between(_) => {
                true
            }
            _ => false,
        };
        Ok(!is_simple || node.is_volatile_node() || count > GUARD_NODES_MAX)
    })?;
    Ok(!is_large)
}

/// Guards the right side of `AND` or `OR` with the conditions on its left.
pub(crate) fn add(BinaryExpr { left, op, right }: &mut BinaryExpr) -> Result<()> {
    let guard = |mut node: Expr| {
        if let Expr::ScalarFunction(call) = &mut node
            && PARTIAL.contains(&call.func.name())
            && let Some(operand) = call.args.last_mut()
        {
            let columns = operand.column_refs();
            let mut guards = Vec::new();
            for condition in split_binary(left, *op) {
                if is_small(condition)? && !condition.column_refs().is_disjoint(&columns) {
                    let decide =
                        if *op == Operator::And { Expr::is_not_false } else { Expr::is_not_true };
                    guards.push(decide(condition.clone()));
                }
            }
            if let Some(is_undecided) = guards.into_iter().take(GUARDS_MAX).reduce(Expr::and) {
                *operand = when(is_undecided, std::mem::take(operand)).end()?;
            }
        }
        Ok(Transformed::yes(node))
    };
    **right = std::mem::take(&mut **right).transform_up(guard)?.data;
    Ok(())
}
