//! Corrects DataFusion's planning, for `platbook sql` and `sql serve` alike.
//!
//! Nothing here selects a dialect. Each module takes queries that have one meaning in SQL, and for
//! which DataFusion has a wrong result or none. `tests/serve/differential.py` finds such queries.

mod dependencies;
mod frames;
mod intervals;
mod joins;
mod orderings;
mod series;
mod subqueries;
pub(crate) mod syntax;
mod timestamps;
mod using;

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::execution::SessionStateBuilder;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{Analyzer, AnalyzerRule, Optimizer};
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::prelude::{SessionConfig, SessionContext};

/// Creates a context with all corrections except those of [`syntax`], which precede planning.
pub(crate) fn context(config: SessionConfig, runtime: Arc<RuntimeEnv>) -> SessionContext {
    let mut analyzer = Analyzer::new().rules;
    analyzer.insert(0, Arc::new(Pass("subqueries", subqueries::rewrite)));
    // These need the casts that DataFusion's own rules have added.
    analyzer.push(Arc::new(Pass("timestamps", timestamps::rewrite)));
    analyzer.push(Arc::new(Pass("nodes", rewrite_nodes)));
    let optimizer = Optimizer::new().rules.into_iter().map(dependencies::withhold).collect();
    let mut physical = PhysicalOptimizer::new().rules;
    // The earlier rules look for an aggregate directly below a limit, and remove no sort.
    let sorting = physical.iter().position(|rule| rule.name() == "EnsureRequirements");
    physical.insert(sorting.unwrap_or(0), Arc::new(orderings::Barriers));
    let state = SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime)
        .with_default_features()
        .with_relation_planners(vec![Arc::new(dependencies::Relations)])
        .with_analyzer_rules(analyzer)
        .with_optimizer_rules(optimizer)
        .with_physical_optimizer_rules(physical);
    SessionContext::new_with_state(state.build())
}

/// Applies the corrections that concern one node at a time.
fn rewrite_nodes(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        intervals::rewrite(node)?
            .transform_data(frames::rewrite)?
            .transform_data(joins::rewrite)?
            .transform_data(subqueries::compute_keys)
    });
    Ok(rewritten?.data)
}

/// A named rewrite of the whole plan.
#[derive(Debug)]
struct Pass(&'static str, fn(LogicalPlan) -> Result<LogicalPlan>);

impl AnalyzerRule for Pass {
    fn name(&self) -> &str {
        self.0
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        self.1(plan)
    }
}

fn columns(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().iter().map(Expr::from).collect()
}

/// Rewrites the expressions of a node, and keeps the names by which other nodes refer to them.
fn map_expressions(
    node: LogicalPlan,
    rewrite: &mut dyn FnMut(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    let mut named = |root: Expr| {
        // Formatting a name costs more than a copy, and most expressions do not change.
        let rewritten = rewrite(root.clone())?;
        if !rewritten.transformed {
            return Ok(Transformed::no(root));
        }
        Ok(Transformed::yes(names.save(&root).restore(rewritten.data)))
    };
    node.map_expressions(|root| match root {
        Expr::GroupingSet(_) => root.map_children(&mut named),
        _ => named(root),
    })
}
