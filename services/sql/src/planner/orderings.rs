//! Keeps DataFusion from skipping a sort because of what it infers about a physical plan.
//!
//! Physical plans have keys of their own. That of an aggregate keeps its position when a projection
//! moves the columns, so in `SELECT count(*), zip` the count seems unique, and rows in its order
//! seem sorted by `zip` too. A join claims the order of one input and then of the other, which
//! holds only without ties. A running maximum claims to be sorted, although it can start with
//! nulls. A [`BarrierExec`] above each aggregate, join and window withdraws these claims.

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Constraints, Statistics};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::CardinalityEffect;
use datafusion::physical_plan::filter_pushdown::{FilterDescription, FilterPushdownPhase};
use datafusion::physical_plan::{
    ChildStats, DisplayAs, DisplayFormatType, ExecutionPlan, LimitBehavior, PhysicalExpr,
    PlanProperties, StatisticsArgs,
};

type Plan = Arc<dyn ExecutionPlan>;

/// Inserts the barriers. It must precede the rules that remove sorts.
#[derive(Debug)]
pub(super) struct Barriers;

impl PhysicalOptimizerRule for Barriers {
    fn name(&self) -> &str {
        "barriers"
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let guarded = plan.transform_up(|node| {
            let has_key = !node.properties().eq_properties.constraints().is_empty();
            if has_key || ["JoinExec", "WindowAggExec"].iter().any(|it| node.name().ends_with(it)) {
                return Ok(Transformed::yes(BarrierExec::above(node)));
            }
            Ok(Transformed::no(node))
        });
        Ok(guarded?.data)
    }
}

/// Has the rows of its input, and neither a key nor an order. It takes no part in execution.
#[derive(Debug)]
struct BarrierExec {
    input: Plan,
    properties: Arc<PlanProperties>,
}

impl BarrierExec {
    fn above(input: Plan) -> Plan {
        let properties = input.properties().as_ref().clone();
        let mut known = properties.eq_properties.clone().with_constraints(Constraints::default());
        known.clear_orderings();
        Arc::new(BarrierExec { input, properties: Arc::new(properties.with_eq_properties(known)) })
    }
}

impl DisplayAs for BarrierExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A tree shows the name already.
        if matches!(format, DisplayFormatType::TreeRender) {
            Ok(())
        } else {
            f.write_str(self.name())
        }
    }
}

impl ExecutionPlan for BarrierExec {
    fn name(&self) -> &str {
        "BarrierExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(BarrierExec::above(children.pop().expect("a barrier has an input")))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(inputs[0].clone())
    }

    fn cardinality_effect(&self) -> CardinalityEffect {
        CardinalityEffect::Equal
    }

    fn limit_behavior(&self) -> LimitBehavior {
        LimitBehavior::MoveToInput
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        FilterDescription::from_children(filters, &self.children())
    }
}
