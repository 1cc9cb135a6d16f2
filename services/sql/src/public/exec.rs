//! The node of a physical plan that applies a [`Mask`].
//!
//! It is a barrier. An expression that the optimiser moved below it would see hidden rows, and
//! could quote one in an error, as a failing cast does. Only filters that cannot fail, and that
//! read only columns which the mask keeps, pass it to prune row groups.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_expr::expressions::{
    BinaryExpr, Column, DynamicFilterPhysicalExpr, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr,
    Literal, NotExpr,
};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_plan::filter_pushdown::{
    ChildFilterDescription, FilterDescription, FilterPushdownPhase,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PhysicalExpr, PlanProperties,
};
use futures_util::StreamExt;

use super::Mask;

type Plan = Arc<dyn ExecutionPlan>;

/// Has the public view of the rows of its input.
#[derive(Debug)]
pub(crate) struct MaskExec {
    input: Plan,
    mask: Mask,
    properties: Arc<PlanProperties>,
}

impl MaskExec {
    /// `input` reads the [`Mask::inputs`] of the `wanted` columns.
    pub(crate) fn above(input: Plan, mask: Mask, wanted: SchemaRef) -> Plan {
        // Nothing that is known about the stored values need hold for the masked ones.
        let stored = input.properties().as_ref().clone();
        let partitions = Partitioning::UnknownPartitioning(stored.partitioning.partition_count());
        let properties = stored.with_eq_properties(EquivalenceProperties::new(wanted));
        let properties = Arc::new(properties.with_partitioning(partitions));
        Arc::new(MaskExec { input, mask, properties })
    }
}

/// Returns whether an expression is known to succeed for every row.
fn is_infallible(expression: &Arc<dyn PhysicalExpr>) -> bool {
    let is_comparison =
        |it: &BinaryExpr| [And, Or, Eq, NotEq, Lt, LtEq, Gt, GtEq].contains(it.op());
    // The filter that a join or a sort derives while it runs only compares its children.
    let is_known = expression.is::<DynamicFilterPhysicalExpr>()
        || expression.is::<Column>()
        || expression.is::<Literal>()
        || expression.is::<InListExpr>()
        || expression.is::<IsNullExpr>()
        || expression.is::<IsNotNullExpr>()
        || expression.is::<NotExpr>()
        || expression.downcast_ref().is_some_and(is_comparison)
        || expression.downcast_ref::<LikeExpr>().is_some_and(|it| it.pattern().is::<Literal>());
    is_known && expression.children().into_iter().all(is_infallible)
}

impl DisplayAs for MaskExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for MaskExec {
    fn name(&self) -> &str {
        "MaskExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        let input = children.pop().expect("a mask has an input");
        Ok(MaskExec::above(input, self.mask.clone(), self.schema()))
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
        let mask = self.mask.clone();
        let wanted = self.schema();
        let stored = self.input.execute(partition, context)?;
        let masked = stored.map(move |rows| mask.apply(&rows?, &wanted));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), masked)))
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        // Only a body costs more to mask than to pass to another thread.
        vec![self.schema().index_of("body").is_ok()]
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        // A filter passes if all its columns are mapped, so those of a fallible one are left out.
        let mut barred = HashSet::new();
        for columns in filters.iter().filter(|it| !is_infallible(it)).map(collect_columns) {
            if columns.is_empty() {
                return Ok(FilterDescription::all_unsupported(&filters, &self.children()));
            }
            barred.extend(columns.iter().map(Column::index));
        }
        let stored = self.input.schema();
        let mut places = HashMap::new();
        for (place, field) in self.schema().fields().iter().enumerate() {
            if self.mask.keeps(field.name()) && !barred.contains(&place) {
                places.insert(place, stored.index_of(field.name())?);
            }
        }
        let passed =
            ChildFilterDescription::from_child_with_column_mapping(&filters, places, &self.input)?;
        Ok(FilterDescription::new().with_child(passed))
    }
}
