//! Computes statistics over a moving window from the rows of each frame, as PostgreSQL does.
//!
//! DataFusion subtracts the rows that leave the frame. The rounding errors remain, so the variance
//! of equal values can be negative, and their deviation NaN. Some aggregates cannot subtract.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::concat;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue, internal_err};
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, Expr, ExprSchemable, LogicalPlan, Volatility, WindowFunctionDefinition,
    create_udaf,
};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};

use super::map_expressions;

/// The beginnings of the names of these aggregates.
const RECOMPUTED: [&str; 7] = ["bool_", "corr", "covar", "regr_", "stddev", "string_agg", "var"];

pub(super) fn rewrite(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Window(window) = &node else { return Ok(Transformed::no(node)) };
    let schema = window.input.schema().clone();
    map_expressions(node, &mut |root| root.transform_up(|it| substitute(it, &schema)))
}

fn substitute(expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if let Expr::WindowFunction(call) = &expression
        && let WindowFunctionDefinition::AggregateUDF(function) = call.fun.clone()
        && RECOMPUTED.iter().any(|start| function.name().starts_with(start))
        && !call.params.window_frame.is_ever_expanding()
    {
        let name = format!("moving_{}", function.name());
        let create = move |call: AccumulatorArgs<'_>| -> Result<Box<dyn Accumulator>> {
            let aggregate = AggregateExprBuilder::new(function.clone(), call.exprs.to_vec())
                .schema(Arc::new(call.schema.clone()))
                .with_distinct(call.is_distinct)
                .alias(call.name);
            Ok(Box::new(Frame { aggregate: aggregate.build()?, columns: Vec::new() }))
        };
        let from = call.params.args.iter().map(|it| it.get_type(schema)).collect::<Result<_>>()?;
        let to = Arc::new(expression.get_type(schema)?);
        let moving =
            create_udaf(&name, from, to, Volatility::Immutable, Arc::new(create), Arc::default());
        let mut call = call.clone();
        call.fun = Arc::new(moving).into();
        return Ok(Transformed::yes(Expr::WindowFunction(call)));
    }
    Ok(Transformed::no(expression))
}

/// The arguments of an aggregate for the rows of the current frame, oldest first.
#[derive(Debug)]
struct Frame {
    aggregate: AggregateFunctionExpr,
    columns: Vec<ArrayRef>,
}

impl Accumulator for Frame {
    fn update_batch(&mut self, entering: &[ArrayRef]) -> Result<()> {
        if self.columns.is_empty() {
            self.columns = entering.to_vec();
            return Ok(());
        }
        for (column, entering) in self.columns.iter_mut().zip(entering) {
            *column = concat(&[column.as_ref(), entering.as_ref()])?;
        }
        Ok(())
    }

    fn retract_batch(&mut self, leaving: &[ArrayRef]) -> Result<()> {
        for (column, leaving) in self.columns.iter_mut().zip(leaving) {
            *column = column.slice(leaving.len(), column.len() - leaving.len());
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut fresh = self.aggregate.create_accumulator()?;
        if !self.columns.is_empty() {
            fresh.update_batch(&self.columns)?;
        }
        fresh.evaluate()
    }

    fn size(&self) -> usize {
        self.columns.iter().map(|column| column.get_array_memory_size()).sum()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a frame is never computed in parts")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a frame is never computed in parts")
    }
}
