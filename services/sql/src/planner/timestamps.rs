//! Computes with microseconds where DataFusion would convert a time to nanoseconds.
//!
//! Nanoseconds end in the year 2262, and an open interval of `listing_history` in 9999. DataFusion
//! chooses them whenever a timestamp meets a date, text, `now()` or a series, and for every cast.
//! If a plan has such a conversion, all of its times become microseconds. Other plans keep theirs.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::binary;
use datafusion::arrow::datatypes::TimeUnit::{Microsecond, Nanosecond};
use datafusion::arrow::datatypes::{DataType, FieldRef, TimestampMicrosecondType};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::coerce_plan_expr_for_schema;
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Cast, ColumnarValue, Expr, ExprSchemable, LogicalPlan, MaterializedCtePlan,
    MaterializedCteScan, Projection, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    TryCast, Union, Values, Volatility, cast,
};

use super::map_expressions;

/// The calendar repeats after 400 years, including the days of the week.
const CYCLE_MICROS: i64 = 146_097 * 86_400_000_000;
/// Nanoseconds can represent a time this far from 1970, and the start of its year.
const NEAR_MICROS: u64 = 9_000_000_000_000_000;

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut has_conversion = false;
    let plan = plan.transform_up_with_subqueries(|node| {
        let inputs = node.clone();
        node.map_expressions(|root| {
            root.transform_up(|expression| {
                has_conversion = has_conversion || can_overflow(&expression, &inputs)?;
                Ok(Rounding::substitute(expression))
            })
        })
    })?;
    if !has_conversion {
        return Ok(plan.data);
    }
    // On the way down, the inputs of a node still have the types for which it was planned.
    let expressions = |node: LogicalPlan| {
        let schema = merge_schema(&node.inputs());
        map_expressions(node, &mut |root| convert(root, &schema))
    };
    let schemas = |node| update_schema(node).map(Transformed::yes);
    Ok(plan.data.transform_down_up_with_subqueries(expressions, schemas)?.data)
}

/// Returns the type that replaces one in nanoseconds.
fn in_microseconds(kind: &DataType) -> Option<DataType> {
    match kind {
        DataType::Timestamp(Nanosecond, zone) => {
            Some(DataType::Timestamp(Microsecond, zone.clone()))
        }
        DataType::Duration(Nanosecond) => Some(DataType::Duration(Microsecond)),
        _ => None,
    }
}

fn converted(field: &FieldRef) -> FieldRef {
    match in_microseconds(field.data_type()) {
        Some(kind) => Arc::new(field.as_ref().clone().with_data_type(kind)),
        None => field.clone(),
    }
}

fn can_overflow(expression: &Expr, node: &LogicalPlan) -> Result<bool> {
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = expression
    else {
        return Ok(false);
    };
    if in_microseconds(field.data_type()).is_none() {
        return Ok(false);
    }
    Ok(match expr.as_literal() {
        Some(constant) => constant.cast_to(field.data_type()).is_err(),
        None => in_microseconds(&expr.get_type(&merge_schema(&node.inputs()))?).is_none(),
    })
}

/// Converts an expression whose columns have the types of `schema`, and will be converted too.
fn convert(expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let operand = match &expression {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => Some(&**expr),
        Expr::ScalarFunction(call) if call.name() == "arrow_cast" => call.args.first(),
        Expr::ScalarFunction(_) | Expr::Literal(..) => None,
        Expr::OuterReferenceColumn(field, column) => {
            let column = Expr::OuterReferenceColumn(converted(field), column.clone());
            return Ok(Transformed::yes(column));
        }
        _ => return expression.map_children(|child| convert(child, schema)),
    };
    let from = operand.map_or(Ok(DataType::Null), |operand| operand.get_type(schema))?;
    let to = expression.get_type(schema)?;
    // A number that is cast to or from a time keeps counting nanoseconds.
    let mut unit = (to.is_numeric() && in_microseconds(&from).is_some()).then(|| from.clone());
    let mut result = expression.map_children(|child| match unit.take() {
        Some(unit) => Ok(Transformed::yes(cast(convert(child, schema)?.data, unit))),
        None => convert(child, schema),
    })?;
    let Some(kind) = in_microseconds(&to) else { return Ok(result) };
    if let Expr::Cast(Cast { field, .. }) | Expr::TryCast(TryCast { field, .. }) = &mut result.data
        && !from.is_numeric()
    {
        *field = converted(field);
        return Ok(Transformed::yes(result.data));
    }
    Ok(Transformed::yes(cast(result.data, kind)))
}

/// Updates a node whose inputs and expressions have been converted.
fn update_schema(mut node: LogicalPlan) -> Result<LogicalPlan> {
    match &mut node {
        LogicalPlan::Union(Union { schema, .. })
        | LogicalPlan::Values(Values { schema, .. })
        | LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(MaterializedCteScan {
            schema,
            ..
        })) => {
            let fields = schema.iter().map(|(table, it)| (table.cloned(), converted(it)));
            let metadata = schema.metadata().clone();
            *schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), metadata)?);
        }
        // The work table was planned with the old types, so both terms must still produce them.
        LogicalPlan::RecursiveQuery(query) => {
            for term in [&mut query.static_term, &mut query.recursive_term] {
                *term = Arc::new(coerce_plan_expr_for_schema((**term).clone(), &query.schema)?);
            }
        }
        _ => node = node.recompute_schema()?,
    }
    if node.schema().fields().iter().all(|field| in_microseconds(field.data_type()).is_none()) {
        return Ok(node);
    }
    // This node is a source of nanoseconds, such as `generate_series`.
    let columns = node.schema().iter().map(|(table, field)| {
        let column = Expr::from((table, field));
        match in_microseconds(field.data_type()) {
            Some(kind) => cast(column, kind).alias_qualified(table.cloned(), field.name()),
            None => column,
        }
    });
    Projection::try_new(columns.collect(), Arc::new(node)).map(LogicalPlan::Projection)
}

/// `date_trunc` or `date_bin`, which need nanoseconds internally, for microseconds of any year.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Rounding {
    function: Arc<ScalarUDF>,
    signature: Signature,
}

impl Rounding {
    fn substitute(mut expression: Expr) -> Transformed<Expr> {
        if let Expr::ScalarFunction(call) = &mut expression
            && let "date_trunc" | "date_bin" = call.name()
        {
            // The arguments have been checked, and must not be coerced again.
            let signature = Signature::variadic_any(Volatility::Immutable);
            call.func = Arc::new(Rounding { function: call.func.clone(), signature }.into());
            return Transformed::yes(expression);
        }
        Transformed::no(expression)
    }
}

/// Returns the whole cycles by which a time lies outside the range of nanoseconds.
fn excess(micros: i64) -> i64 {
    if micros.unsigned_abs() <= NEAR_MICROS {
        return 0;
    }
    micros.saturating_add(micros.signum() * CYCLE_MICROS / 2) / CYCLE_MICROS * CYCLE_MICROS
}

impl ScalarUDFImpl for Rounding {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        let time = arguments.get(1).filter(|kind| !kind.is_null());
        Ok(time.cloned().unwrap_or(DataType::Timestamp(Nanosecond, None)))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if let Some(origin) = call.args.get_mut(2)
            && let DataType::Timestamp(_, zone) = origin.data_type()
        {
            *origin = origin.cast_to(&DataType::Timestamp(Nanosecond, zone), None)?;
        }
        let kind = call.return_type().clone();
        if self.name() == "date_bin" || !matches!(kind, DataType::Timestamp(Microsecond, _)) {
            return self.function.invoke_with_args(call);
        }
        let times = call.args[1].to_array(call.number_rows)?;
        let times = times.as_primitive::<TimestampMicrosecondType>();
        let column = |values: TimestampMicrosecondArray| {
            ColumnarValue::Array(Arc::new(values.with_data_type(kind.clone())))
        };
        call.args[1] = column(times.unary(|time| time - excess(time)));
        let near = self.function.invoke_with_args(call)?.into_array(times.len())?;
        let near = near.as_primitive::<TimestampMicrosecondType>();
        Ok(column(binary(near, times, |near, time| near.saturating_add(excess(time)))?))
    }

    /// Turns a filter on the result into one on the argument, which can prune files.
    fn preimage(
        &self,
        arguments: &[Expr],
        result: &Expr,
        info: &SimplifyContext,
    ) -> Result<PreimageResult> {
        self.function.preimage(arguments, result, info)
    }
}
