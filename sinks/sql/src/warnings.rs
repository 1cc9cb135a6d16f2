//! Warnings about results that are correct SQL but probably not what the user meant.

use std::collections::BTreeSet;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator};
use platbook_server::Clock;
use platbook_storage::Location;
use platbook_warehouse::lookup::Freshness;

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

fn pitfall(expression: &Expr, schema: &DFSchema) -> Option<String> {
    match expression {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Divide, right }) => {
            division(left, right, schema)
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
