//! Compares, sums and averages intervals, such as `valid_to - valid_from`.
//!
//! Arrow compares months, days and nanoseconds one after another, and converts the difference of
//! two timestamps to nanoseconds alone. A week's difference is then less than `INTERVAL '1 day'`,
//! and one of 300 years overflows. Its sums wrap around.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Decimal128Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Decimal128Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit, TimeUnit,
};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue, exec_datafusion_err};
use datafusion::error::Result;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator,
    Volatility, WindowFunctionDefinition, create_udaf, create_udf,
};

use super::map_expressions;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const WIDE: DataType = DataType::Decimal128(38, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;
const MONTH_DAYS: i128 = 30;

pub(super) fn rewrite(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let schema = match node.inputs()[..] {
        [only] => only.schema().clone(),
        ref all => Arc::new(merge_schema(all)),
    };
    map_expressions(node, &mut |root| root.transform_up(|it| Ok(correct(it, &schema))))
}

fn correct(mut expression: Expr, schema: &DFSchema) -> Transformed<Expr> {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let kind = |operand: &Expr| operand.get_type(schema).unwrap_or(DataType::Null);
    let replace = |function: &mut Arc<AggregateUDF>, arguments: &[Expr]| {
        let ("sum" | "avg", [argument]) = (function.name(), arguments) else { return };
        if let kind @ (INTERVAL | DataType::Duration(_)) = kind(argument) {
            *function = Arc::new(Total::function(function.name(), kind));
        }
    };
    let compared = match &mut expression {
        Expr::BinaryExpr(both) => match both.op {
            Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => {
                vec![&mut *both.right, &mut *both.left]
            }
            _ => Vec::new(),
        },
        Expr::Between(range) => vec![&mut *range.low, &mut *range.high, &mut *range.expr],
        Expr::InList(among) => among.list.iter_mut().chain([&mut *among.expr]).collect(),
        Expr::Cast(cast) if *cast.field.data_type() == INTERVAL => {
            if let from @ DataType::Duration(_) = kind(&cast.expr) {
                let operand = std::mem::take(&mut *cast.expr);
                return Transformed::yes(call("to_interval", operand, from, INTERVAL, to_interval));
            }
            Vec::new()
        }
        Expr::AggregateFunction(call) if !call.params.distinct => {
            replace(&mut call.func, &call.params.args);
            return Transformed::yes(expression);
        }
        Expr::WindowFunction(call) if !call.params.distinct => {
            if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun {
                replace(function, &call.params.args);
            }
            return Transformed::yes(expression);
        }
        _ => Vec::new(),
    };
    if compared.is_empty() || compared.iter().any(|operand| kind(operand) != INTERVAL) {
        return Transformed::no(expression);
    }
    for operand in compared {
        *operand = call("interval_length", std::mem::take(operand), INTERVAL, WIDE, lengths);
    }
    Transformed::yes(expression)
}

type Kernel = fn(&ArrayRef) -> Result<ArrayRef>;

fn call(name: &str, operand: Expr, from: DataType, to: DataType, kernel: Kernel) -> Expr {
    let run = move |arguments: &[ColumnarValue]| {
        kernel(&ColumnarValue::values_to_arrays(arguments)?[0]).map(ColumnarValue::Array)
    };
    create_udf(name, vec![from], to, Volatility::Immutable, Arc::new(run)).call(vec![operand])
}

fn narrow<T: TryFrom<i128>>(value: i128) -> Result<T> {
    value.try_into().map_err(|_| {
        exec_datafusion_err!(
            "interval out of range; end open intervals with least(valid_to, now()), \
             or add up extract(epoch FROM ...)"
        )
    })
}

fn to_interval(durations: &ArrayRef) -> Result<ArrayRef> {
    let unit_nanos = match durations.data_type() {
        DataType::Duration(TimeUnit::Second) => 1_000_000_000,
        DataType::Duration(TimeUnit::Millisecond) => 1_000_000,
        DataType::Duration(TimeUnit::Microsecond) => 1_000,
        _ => 1,
    };
    let split = |units: i64| -> Result<_> {
        let nanos = i128::from(units) * unit_nanos;
        Ok(IntervalMonthDayNano::new(0, narrow(nanos / DAY_NANOS)?, narrow(nanos % DAY_NANOS)?))
    };
    let units = cast(durations, &DataType::Int64)?;
    let units = units.as_primitive::<Int64Type>();
    Ok(Arc::new(units.try_unary::<_, IntervalMonthDayNanoType, _>(split)?))
}

fn lengths(intervals: &ArrayRef) -> Result<ArrayRef> {
    let nanos: Decimal128Array = intervals.as_primitive::<IntervalMonthDayNanoType>().unary(|it| {
        let days = i128::from(it.months) * MONTH_DAYS + i128::from(it.days);
        days * DAY_NANOS + i128::from(it.nanoseconds)
    });
    Ok(Arc::new(nanos.with_data_type(WIDE)))
}

/// The state of `sum` or `avg`. DataFusion has an average only of durations.
#[derive(Debug)]
struct Total {
    kind: DataType,
    is_average: bool,
    /// The number of values, and the sums of their months, days and smallest units.
    sums: [i128; 4],
}

impl Total {
    fn function(name: &str, kind: DataType) -> AggregateUDF {
        let is_average = name == "avg";
        create_udaf(
            // The optimiser would treat a function that is named `sum` as its own.
            &format!("interval_{name}"),
            vec![kind.clone()],
            Arc::new(kind.clone()),
            Volatility::Immutable,
            Arc::new(move |_| Ok(Box::new(Total { kind: kind.clone(), is_average, sums: [0; 4] }))),
            Arc::new(vec![WIDE; 4]),
        )
    }

    fn add(&mut self, values: &ArrayRef, sign: i128) -> Result<()> {
        let mut add = |terms: [i64; 4]| {
            self.sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += sign * i128::from(term));
        };
        if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
            for it in intervals.iter().flatten() {
                add([1, it.months.into(), it.days.into(), it.nanoseconds]);
            }
        } else {
            let units = cast(values, &DataType::Int64)?;
            units.as_primitive::<Int64Type>().iter().flatten().for_each(|it| add([1, 0, 0, it]));
        }
        Ok(())
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(self.sums.map(|sum| ScalarValue::Decimal128(Some(sum), 38, 0)).to_vec())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for (sum, parts) in self.sums.iter_mut().zip(states) {
            *sum += parts.as_primitive::<Decimal128Type>().iter().flatten().sum::<i128>();
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let [count, months, days, mut units] = self.sums;
        if count == 0 {
            return ScalarValue::try_from(&self.kind);
        }
        if self.kind == INTERVAL {
            let sum = IntervalMonthDayNano::new(narrow(months)?, narrow(days)?, narrow(units)?);
            return Ok(ScalarValue::IntervalMonthDayNano(Some(sum)));
        }
        if self.is_average {
            units = (units + units.signum() * count / 2) / count;
        }
        ScalarValue::Int64(Some(narrow(units)?)).cast_to(&self.kind)
    }

    fn size(&self) -> usize {
        size_of::<Total>()
    }
}
