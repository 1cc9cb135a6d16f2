//! Warnings about results that are correct SQL but probably not what the user meant.

use std::collections::BTreeSet;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, JoinConstraint, JoinType, LogicalPlan, Operator,
};
use platbook_server::Clock;
use platbook_storage::Location;
use platbook_warehouse::lookup::Freshness;

pub(crate) const MERGED_VALUE: &str = "after this RIGHT or FULL JOIN, a column of USING has the \
    left table's value, also if that is null; join with ON, and select coalesce(a.x, b.x)";
const MERGED_WILDCARD: &str = "after this LEFT JOIN, * takes a column of USING from the right \
    table, also if that has no row; list the columns";
pub(crate) const ROWS: &str = "a comparison of rows treats nulls as equal to each other here";

pub(crate) fn staleness(freshness: Freshness, at: &Location) -> Option<String> {
    let state = match freshness.as_of {
        _ if freshness.is_current => return None,
        Some(time) => {
            let minutes = Clock::system().wall().0.saturating_sub(time.0).div_ceil(60_000).max(1);
            format!("are stale: they lack changes of the last {minutes} min")
        }
        None => "have not been built completely yet".to_string(),
    };
    Some(format!(
        "the derived tables {state}; wait for the next round, or run \
         `platbook warehouse compact --warehouse {at}`"
    ))
}

/// Returns the warnings about the expressions of a query.
pub(crate) fn about(plan: &LogicalPlan) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // None of the closures fails.
    let _ = plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Join(join) = node
            && join.join_constraint == JoinConstraint::Using
            && matches!(join.join_type, JoinType::Right | JoinType::Full)
        {
            found.insert(MERGED_VALUE.to_string());
        }
        found.extend(wildcard(node).map(String::from));
        let schema = merge_schema(&node.inputs());
        node.apply_expressions(|root| {
            root.apply(|expression| {
                found.extend(pitfall(expression, &schema));
                Ok(TreeNodeRecursion::Continue)
            })
        })
    });
    found
}

/// Of two columns that `USING` merges, `*` keeps the one whose table sorts first by name.
pub(crate) fn wildcard(node: &LogicalPlan) -> Option<&'static str> {
    let LogicalPlan::Projection(projection) = node else { return None };
    let is_selected = |column: &Expr| projection.expr.contains(column);
    let loses_key = projection.input.exists(|input| {
        Ok(matches!(input, LogicalPlan::Join(join)
        if (join.join_type, join.join_constraint) == (JoinType::Left, JoinConstraint::Using)
            && projection.expr.len() + join.on.len() >= join.schema.fields().len()
            && join.on.iter().any(|(left, right)| {
                right < left && is_selected(right) && !is_selected(left)
            })))
    });
    loses_key.ok()?.then_some(MERGED_WILDCARD)
}

/// Returns the warning about a division, if it drops a fraction.
pub(crate) fn division(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<String> {
    let is_integer = |side: &Expr| side.get_type(schema).is_ok_and(|kind| kind.is_integer());
    // A constant divisor usually forms buckets on purpose.
    (right.any_column_refs() && is_integer(left) && is_integer(right)).then(|| {
        format!(
            "the division by {} is an integer division, which drops the fraction; \
             write `1.0 * a / b` to keep it",
            right.human_display()
        )
    })
}

/// Returns the warning about the arguments of `lag` or `lead`, if the default loses its fraction.
pub(crate) fn default_value(arguments: &[Expr], schema: &DFSchema) -> Option<String> {
    let [value, _, default] = arguments else { return None };
    (value.get_type(schema).ok()?.is_integer() && default.get_type(schema).ok()?.is_floating())
        .then(|| "the default of lag or lead is converted to an integer here".to_string())
}

fn pitfall(expression: &Expr, schema: &DFSchema) -> Option<String> {
    match expression {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Divide, right }) => {
            division(left, right, schema)
        }
        Expr::BinaryExpr(BinaryExpr { left, .. }) | Expr::InList(InList { expr: left, .. }) => {
            matches!(&**left, Expr::ScalarFunction(call) if call.name() == "struct")
                .then(|| ROWS.to_string())
        }
        Expr::WindowFunction(call) if matches!(call.fun.name(), "lag" | "lead") => {
            default_value(&call.params.args, schema)
        }
        Expr::Cast(_) if expression.get_type(schema).ok()? == DataType::Float32 => {
            Some("FLOAT and REAL keep only seven digits; cast to DOUBLE PRECISION".to_string())
        }
        Expr::ScalarFunction(call) if call.name() == "to_char" => {
            let pattern = call.args.get(1)?.as_literal()?.try_as_str()??;
            let advice = "to_char takes a pattern such as '%Y-%m-%d', and copies any other text";
            (!pattern.contains('%')).then(|| advice.to_string())
        }
        _ => None,
    }
}
