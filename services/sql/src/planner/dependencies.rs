//! Keeps DataFusion from acting on the functional dependencies that it infers.
//!
//! If `zip` is the key of a subquery, DataFusion believes that it is still a key after a join and
//! `GROUP BY zip, month`. It infers this again whenever it rebuilds a node, so the belief cannot be
//! erased. Instead, it is hidden from everything that reads it:
//!
//! - Four optimiser rules drop `DISTINCT`, joins, and keys of `GROUP BY` and `ORDER BY`. While one
//!   of them runs, the nodes that it examines read their inputs through a [`Barrier`].
//! - The SQL planner adds dependent columns to `GROUP BY`, and ignores ties in a window that is
//!   ordered by a key. It sees only what [`Relations`] has proved about each table in `FROM`.
//! - A correlated subquery that filters on a key is assumed to return one row.
//!   [`super::subqueries`] counts its rows.
//!
//! [`super::orderings`] does the same for physical plans.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{
    DFSchemaRef, Dependency, FunctionalDependence, FunctionalDependencies, NullEquality,
};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::utils::passthrough_field_index;
use datafusion::logical_expr::{
    Distinct, Expr, Extension, LogicalPlan, Projection, UserDefinedLogicalNodeCore,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::sql::sqlparser::ast::{Ident, TableAlias, TableFactor};

use super::columns;
use super::subqueries::is_correlated;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;
type Examines = fn(&LogicalPlan) -> bool;

/// The rules that read dependencies, and the nodes of whose inputs they read them.
const READERS: [(&str, Examines); 4] = [
    ("replace_distinct_aggregate", |node| matches!(node, LogicalPlan::Distinct(_))),
    ("eliminate_join", |node| matches!(node, LogicalPlan::Join(_))),
    ("eliminate_duplicated_expr", |node| matches!(node, LogicalPlan::Sort(_))),
    ("optimize_projections", |node| matches!(node, LogicalPlan::Aggregate(_))),
];
/// The alias of a table that [`Relations`] has passed back to DataFusion.
const DELEGATED: &str = "\0";

/// Returns a rule that does the same work as if no dependency were known.
pub(super) fn withhold(rule: Rule) -> Rule {
    match READERS.iter().find(|(name, _)| *name == rule.name()) {
        Some(&(_, examines)) => Arc::new(WithBarriers { rule, examines }),
        None => rule,
    }
}

#[derive(Debug)]
struct WithBarriers {
    rule: Rule,
    examines: Examines,
}

impl OptimizerRule for WithBarriers {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let guarded = plan.transform_up_with_subqueries(|node| {
            if (self.examines)(&node) {
                node.map_children(Barrier::insert)
            } else {
                Ok(Transformed::no(node))
            }
        })?;
        let apply = |node| self.rule.rewrite(node, config);
        let rewritten = match self.rule.apply_order() {
            Some(ApplyOrder::TopDown) => guarded.data.transform_down_with_subqueries(apply),
            Some(ApplyOrder::BottomUp) => guarded.data.transform_up_with_subqueries(apply),
            None => apply(guarded.data),
        }?;
        if !guarded.transformed {
            return Ok(rewritten);
        }
        // The other rules could not move filters and limits through a barrier.
        rewritten.map_data(|plan| Ok(plan.transform_up_with_subqueries(Barrier::remove)?.data))
    }
}

/// A node that has the rows of its input, and no dependencies.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Barrier {
    input: LogicalPlan,
    schema: DFSchemaRef,
}

impl Barrier {
    fn new(input: LogicalPlan) -> Result<Barrier> {
        Ok(Barrier { schema: schema_with(&input, FunctionalDependencies::empty())?, input })
    }

    fn insert(input: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let node = Arc::new(Barrier::new(input)?);
        Ok(Transformed::yes(LogicalPlan::Extension(Extension { node })))
    }

    fn remove(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Extension(Extension { node }) = &plan
            && let Some(barrier) = node.as_any().downcast_ref::<Barrier>()
        {
            return Ok(Transformed::yes(barrier.input.clone()));
        }
        Ok(Transformed::no(plan))
    }
}

impl PartialOrd for Barrier {
    fn partial_cmp(&self, other: &Barrier) -> Option<Ordering> {
        self.input.partial_cmp(&other.input)
    }
}

impl UserDefinedLogicalNodeCore for Barrier {
    fn name(&self) -> &str {
        "Barrier"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        Barrier::new(inputs.pop().expect("a barrier has an input"))
    }

    fn necessary_children_exprs(&self, output: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![output.to_vec()])
    }
}

fn schema_with(plan: &LogicalPlan, dependencies: FunctionalDependencies) -> Result<DFSchemaRef> {
    plan.schema().as_ref().clone().with_functional_dependencies(dependencies).map(Arc::new)
}

/// Plans each table in `FROM` as DataFusion does, and replaces its dependencies.
#[derive(Debug)]
pub(super) struct Relations;

impl RelationPlanner for Relations {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let (TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }) = &mut table
        else {
            return Ok(RelationPlanning::Original(Box::new(table)));
        };
        // `context.plan` offers the table to this planner again, which must then decline.
        if alias.take_if(|alias| alias.name.value == DELEGATED).is_some() {
            return Ok(RelationPlanning::Original(Box::new(table)));
        }
        let name = Ident::new(DELEGATED);
        let alias = alias.replace(TableAlias { explicit: true, name, columns: vec![], at: None });
        let mut plan = context.plan(table)?;
        if !plan.schema().functional_dependencies().is_empty() {
            // No key is declared unique, because a window can follow a `ROLLUP` that repeats it.
            let schema = schema_with(&plan, proved(&plan).with_dependency(Dependency::Multi))?;
            let same = Projection::try_new_with_schema(columns(&plan), Arc::new(plan), schema)?;
            plan = LogicalPlan::Projection(same);
        }
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

/// Returns what follows from the whole key of a `GROUP BY`. With this, a query that groups by the
/// key of a subquery can select its other columns, which DataFusion's dialect allows.
fn proved(plan: &LogicalPlan) -> FunctionalDependencies {
    let width = plan.schema().fields().len();
    match plan {
        // A lateral subquery repeats its keys for each row on its left.
        _ if is_correlated(plan) => FunctionalDependencies::empty(),
        LogicalPlan::Aggregate(aggregate) => {
            let keys = 0..width - aggregate.aggr_expr.len();
            let has_sets = aggregate.group_expr.iter().any(|it| matches!(it, Expr::GroupingSet(_)));
            if keys.is_empty() || has_sets {
                return FunctionalDependencies::empty();
            }
            let is_nullable = keys.clone().any(|at| plan.schema().field(at).is_nullable());
            let key = FunctionalDependence::new(keys.collect(), (0..width).collect(), is_nullable)
                .with_mode(Dependency::Single)
                .with_null_equality(NullEquality::NullEqualsNull);
            FunctionalDependencies::new(vec![key])
        }
        LogicalPlan::Projection(Projection { expr, input, .. }) => {
            let source = |item| passthrough_field_index(item, input.schema()).unwrap_or(usize::MAX);
            let sources: Vec<usize> = expr.iter().map(source).collect();
            proved(input).project_functional_dependencies(&sources, width)
        }
        LogicalPlan::Join(join) => {
            let left_width = join.left.schema().fields().len();
            proved(&join.left).join(&proved(&join.right), &join.join_type, left_width)
        }
        LogicalPlan::Filter(_)
        | LogicalPlan::Distinct(Distinct::All(_))
        | LogicalPlan::Limit(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Window(_) => proved(plan.inputs()[0]),
        _ => FunctionalDependencies::empty(),
    }
}

#[cfg(test)]
mod tests {
    use datafusion::DATAFUSION_VERSION;
    use datafusion::optimizer::Optimizer;

    use super::*;

    #[test]
    fn the_list_of_readers_is_that_of_this_version_of_datafusion() {
        assert!(
            DATAFUSION_VERSION.starts_with("56."),
            "search the new sources for uses of `functional_dependencies`, and update `READERS`"
        );
        let rules = Optimizer::new().rules;
        for (name, _) in READERS {
            assert!(rules.iter().any(|rule| rule.name() == name), "{name}");
        }
    }
}
