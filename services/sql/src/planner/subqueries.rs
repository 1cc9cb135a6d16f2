//! Brings subqueries into the forms that DataFusion can turn into joins.
//!
//! DataFusion never runs a subquery once per row. It handles one in a projection or a filter, and a
//! correlated value only if that is an aggregate over equal columns.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::exec_err;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr_rewriter::strip_outer_reference;
use datafusion::logical_expr::utils::{conjunction, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, ColumnarValue, Expr, ExprFunctionExt, FetchType, Filter, JoinType,
    LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Volatility, create_udf, ident, lit, when,
};

use super::{columns, map_expressions};

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut names = (1..).map(|number| format!("__subquery_{number}"));
    let rewritten = plan.transform_up_with_subqueries(|node| match node {
        // A condition of an inner join can just as well follow it.
        LogicalPlan::Join(mut join)
            if join.join_type == JoinType::Inner
                && join.filter.as_ref().is_some_and(has_subquery) =>
        {
            let test = join.filter.take().unwrap_or(lit(true));
            let filter = Filter::try_new(test, Arc::new(LogicalPlan::Join(join)))?;
            Ok(Transformed::yes(extract(LogicalPlan::Filter(filter), &mut names)?.data))
        }
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::Aggregate(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Sort(_) => extract(node, &mut names),
        other => Ok(Transformed::no(other)),
    });
    let rewritten = rewritten?.data.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Limit(_) if is_correlated(&node) => limit_by_numbering(node),
        other => Ok(Transformed::no(other)),
    });
    Ok(rewritten?.data)
}

fn has_subquery(test: &Expr) -> bool {
    use Expr::{Exists, InSubquery, ScalarSubquery};
    let found = test.exists(|it| Ok(matches!(it, Exists(_) | InSubquery(_) | ScalarSubquery(_))));
    matches!(found, Ok(true))
}

/// Returns whether a plan reads a row of an enclosing query, other than in its own subqueries.
pub(super) fn is_correlated(plan: &LogicalPlan) -> bool {
    !matches!(plan, LogicalPlan::Subquery(_))
        && (plan.contains_outer_reference() || plan.inputs().into_iter().any(is_correlated))
}

/// Gives the inner side of `changed_at::date = outer.day` a column. DataFusion would group the
/// subquery by `changed_at`, and so find several groups for one day.
pub(super) fn compute_keys(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    let mut tests = split_conjunction_owned(filter.predicate.clone());
    let mut keys = Vec::new();
    for test in tests.iter_mut().filter(|test| test.contains_outer()) {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = test else { continue };
        for side in [&mut **left, &mut **right] {
            if side.any_column_refs() && !side.contains_outer() && side.try_as_col().is_none() {
                let name = format!("__key_{} {side}", keys.len());
                keys.push(std::mem::replace(side, ident(&name)).alias(name));
            }
        }
    }
    if keys.is_empty() {
        return Ok(Transformed::no(node));
    }
    let rows = LogicalPlanBuilder::from(filter.input.clone())
        .project(columns(&node).into_iter().chain(keys))?
        .filter(conjunction(tests).unwrap_or(lit(true)))?;
    rows.project(columns(&node))?.build().map(Transformed::yes)
}

/// Replaces `ORDER BY` and `LIMIT` by a filter on row numbers, which DataFusion can partition by
/// the correlated columns.
fn limit_by_numbering(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    const PLACE: &str = "__place";
    let LogicalPlan::Limit(limit) = &node else { return Ok(Transformed::no(node)) };
    let (SkipType::Literal(skip), FetchType::Literal(Some(fetch))) =
        (limit.get_skip_type()?, limit.get_fetch_type()?)
    else {
        return Ok(Transformed::no(node));
    };
    let (result, input) = match &*limit.input {
        LogicalPlan::Projection(projection) => (projection.expr.clone(), &projection.input),
        other => (columns(other), &limit.input),
    };
    let LogicalPlan::Sort(sort) = &**input else { return Ok(Transformed::no(node)) };
    let place = row_number().order_by(sort.expr.clone()).build()?.alias(PLACE);
    let numbered = LogicalPlanBuilder::from(sort.input.clone()).window([place])?;
    let is_kept = ident(PLACE).between(lit(skip as u64 + 1), lit(skip as u64 + fetch as u64));
    numbered.filter(is_kept)?.project(result)?.build().map(Transformed::yes)
}

/// Moves the subqueries that DataFusion cannot evaluate in a node into new columns of its input.
fn extract(
    node: LogicalPlan,
    names: &mut dyn Iterator<Item = String>,
) -> Result<Transformed<LogicalPlan>> {
    let is_supported = matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Filter(_));
    let mut moved = Vec::new();
    let mut visit = |mut expression: Expr| {
        let must_move = match &mut expression {
            Expr::ScalarSubquery(query) if !query.outer_ref_columns.is_empty() => {
                query.subquery = with_one_row(query.subquery.clone())?;
                !is_supported || RangeAggregate::of(&query.subquery).is_some()
            }
            Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => !is_supported,
            _ => return Ok(Transformed::no(expression)),
        };
        if must_move && let Some(name) = names.next() {
            moved.push((expression.clone(), name));
        }
        Ok(Transformed::yes(expression))
    };
    let node = map_expressions(node, &mut |root| root.transform_up(&mut visit))?;
    if moved.is_empty() {
        return Ok(node);
    }
    let mut node = node.data;
    let result = columns(&node);
    let mut input = LogicalPlanBuilder::from(node.inputs()[0].clone());
    // The optimiser could not move the other conditions below the numbering of the rows.
    if let LogicalPlan::Filter(Filter { predicate, .. }) = &mut node {
        let is_moved = |part: &Expr| Ok(moved.iter().any(|(query, _)| query == part));
        let is_known = |test: &Expr| matches!(test.exists(is_moved), Ok(false));
        let (before, after): (Vec<_>, Vec<_>) =
            split_conjunction_owned(predicate.clone()).into_iter().partition(is_known);
        *predicate = conjunction(after).unwrap_or(lit(true));
        input = input.filter(conjunction(before).unwrap_or(lit(true)))?;
    }
    for (expression, name) in moved.clone() {
        if let Expr::ScalarSubquery(query) = &expression
            && let Some(aggregate) = RangeAggregate::of(&query.subquery)
        {
            input = aggregate.join(input, &name)?;
        } else {
            let all = columns(input.plan()).into_iter().chain([expression.alias(name)]);
            input = input.project(all)?;
        }
    }
    let node = node.map_children(|_| Ok(Transformed::yes(input.plan().clone())))?.data;
    let replace = |part: Expr| match moved.iter().find(|(query, _)| *query == part) {
        Some((_, name)) => Ok(Transformed::yes(ident(name))),
        None => Ok(Transformed::no(part)),
    };
    let node = map_expressions(node, &mut |root| root.transform_down(replace))?.data;
    let node = LogicalPlanBuilder::from(node.recompute_schema()?);
    node.project(result)?.build().map(Transformed::yes)
}

/// Makes a correlated subquery an aggregate, which fails if there is more than one row.
fn with_one_row(query: Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
    let mut source = &*query;
    while let LogicalPlan::Projection(_) | LogicalPlan::Filter(_) = source {
        source = source.inputs()[0];
    }
    if matches!(source, LogicalPlan::Aggregate(it) if it.group_expr.is_empty()) {
        return Ok(query);
    }
    let Ok([value]) = <[Expr; 1]>::try_from(columns(&query)) else { return Ok(query) };
    if let LogicalPlan::Limit(limit) = &*query
        && let SkipType::Literal(0) = limit.get_skip_type()?
        && let FetchType::Literal(Some(1)) = limit.get_fetch_type()?
    {
        return first_of(value, &limit.input).map(Arc::new);
    }
    let check = |arguments: &[ColumnarValue]| {
        let counts = &ColumnarValue::values_to_arrays(arguments)?[0];
        if counts.as_primitive::<Int64Type>().iter().any(|count| count > Some(1)) {
            return exec_err!("a subquery that is used as a value has more than one row for a key");
        }
        Ok(ColumnarValue::Array(Arc::new(BooleanArray::from(vec![true; counts.len()]))))
    };
    let kinds = vec![DataType::Int64];
    let check =
        create_udf("is_one_row", kinds, DataType::Boolean, Volatility::Immutable, Arc::new(check));
    let only = when(check.call(vec![ident("__rows")]), ident("__first")).end()?;
    let totals = [first_value(value, Vec::new()).alias("__first"), count(lit(1)).alias("__rows")];
    let grouped = LogicalPlanBuilder::from(query).aggregate(Vec::<Expr>::new(), totals)?;
    grouped.project([only.alias("__only")])?.build().map(Arc::new)
}

/// Returns an aggregate with the value of the first row, directly above the filter of the rows.
fn first_of(value: Expr, mut rows: &LogicalPlan) -> Result<LogicalPlan> {
    let mut first = first_value(value, Vec::new());
    loop {
        match rows {
            LogicalPlan::Sort(sort) => {
                if let Expr::AggregateFunction(call) = &mut first {
                    call.params.order_by.extend(sort.expr.clone());
                }
            }
            LogicalPlan::Projection(projection) => {
                let inline = |part: Expr| {
                    let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
                    let at = projection.schema.index_of_column(column)?;
                    Ok(Transformed::yes(projection.expr[at].clone().unalias()))
                };
                first = first.transform_up(inline)?.data;
            }
            _ => break,
        }
        rows = rows.inputs()[0];
    }
    let rows = LogicalPlanBuilder::from(rows.clone());
    let grouped = rows.aggregate(Vec::<Expr>::new(), [first.alias("__first")])?;
    grouped.project([ident("__first")])?.build()
}

/// A subquery such as `SELECT avg(price) FROM sales WHERE day < outer.day`, which cannot be
/// computed by grouping its table.
struct RangeAggregate<'a> {
    value: &'a Expr,
    aggregate: &'a Aggregate,
    filter: &'a Filter,
}

impl RangeAggregate<'_> {
    fn of(query: &LogicalPlan) -> Option<RangeAggregate<'_>> {
        let LogicalPlan::Projection(projection) = query else { return None };
        let LogicalPlan::Aggregate(aggregate) = &*projection.input else { return None };
        let LogicalPlan::Filter(filter) = &*aggregate.input else { return None };
        let [value] = &projection.expr[..] else { return None };
        let is_key = |a: &Expr, b: &Expr| a.try_as_col().is_some() && !b.any_column_refs();
        let can_group = split_conjunction(&filter.predicate).into_iter().all(|test| {
            !test.contains_outer()
                || matches!(test, Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
                    if is_key(left, right) || is_key(right, left))
        });
        let reads_outer = aggregate.aggr_expr.iter().chain([value]).any(Expr::contains_outer);
        // An aggregate of outer columns alone belongs to the outer query.
        if aggregate.aggr_expr.iter().any(|it| it.contains_outer() && !it.any_column_refs()) {
            return None;
        }
        ((reads_outer || !can_group)
            && aggregate.group_expr.is_empty()
            && !is_correlated(&filter.input))
        .then_some(RangeAggregate { value, aggregate, filter })
    }

    /// Numbers the outer rows, joins each to its inner rows, and groups by the number.
    fn join(&self, outer: LogicalPlanBuilder, name: &str) -> Result<LogicalPlanBuilder> {
        const ROW: &str = "__row";
        const MATCHED: &str = "__matched";
        let kept = columns(outer.plan());
        // Unlike further keys, these aggregates are removed if nothing reads them.
        let carry = |column: &Expr| {
            let (table, name) = column.qualified_name();
            first_value(column.clone(), Vec::new()).alias_qualified(table, name)
        };
        let mut totals: Vec<Expr> = kept.iter().map(carry).collect();
        for total in &self.aggregate.aggr_expr {
            let mut filtered = strip_outer_reference(total.clone()).unalias();
            // An outer row without a match is joined to nulls, which `count(*)` must not count.
            if let Expr::AggregateFunction(call) = &mut filtered {
                let stated = call.params.filter.take().map(|test| *test);
                let tests = stated.into_iter().chain([ident(MATCHED).is_not_null()]);
                call.params.filter = conjunction(tests).map(Box::new);
            }
            totals.push(filtered.alias(format!("{name} {}", total.schema_name())));
        }
        let marked = columns(&self.filter.input).into_iter().chain([lit(true).alias(MATCHED)]);
        let inner = LogicalPlanBuilder::from(self.filter.input.clone()).project(marked)?.build()?;
        // The outer query can have an aggregate of the same name.
        let value = self.value.clone().transform_up(|part| match part {
            Expr::Column(total) => Ok(Transformed::yes(ident(format!("{name} {}", total.name)))),
            other => Ok(Transformed::no(other)),
        });
        let value = strip_outer_reference(value?.data).unalias().alias(name);
        outer
            .window([row_number().alias(ROW)])?
            .join_on(inner, JoinType::Left, [strip_outer_reference(self.filter.predicate.clone())])?
            .aggregate([ident(ROW)], totals)?
            .project(kept.into_iter().chain([value]))
    }
}
