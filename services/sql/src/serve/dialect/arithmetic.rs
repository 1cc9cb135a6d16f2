//! Operators on numbers, dates and intervals. Unlike DataFusion's, they report every overflow.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Float64Array};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Field, Float64Type};
use datafusion::common::{DFSchema, exec_err};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::builtin::{Builtin, Kernel, Returns, each_full_row};
use super::casts::{self, convert};
use crate::serve::values::convert::finite;
use crate::serve::values::decimal::{self, SCALE_MAX};
use crate::serve::values::interval::Interval;
use crate::serve::values::{DAY_MICROS, INTERVAL, TIMESTAMP, Value, canonical, out_of_range};

/// Up to this depth, each operator has its own call, so `GROUP BY` can match a part of a result.
const NESTING_MAX: usize = 8;
const CHAIN: &str = "chain ";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

use Operation::{Add, Divide, Multiply, Remainder, Subtract};

impl Operation {
    pub(crate) fn of(operator: &BinaryOperator) -> Option<Operation> {
        Some(match operator {
            BinaryOperator::Plus => Add,
            BinaryOperator::Minus => Subtract,
            BinaryOperator::Multiply => Multiply,
            BinaryOperator::Divide => Divide,
            BinaryOperator::Modulo => Remainder,
            _ => return None,
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Add => "add",
            Subtract => "subtract",
            Multiply => "multiply",
            Divide => "divide",
            Remainder => "mod",
        }
    }

    pub(crate) fn function(self) -> ScalarUDF {
        let returns: Returns = Box::new(move |arguments| match arguments {
            [left, right] => self.returns_with_nulls(left, right),
            _ => None,
        });
        let kernel: Kernel = Box::new(move |arguments, kind| self.apply(arguments, kind));
        Builtin::new(self.name(), returns, kernel).into()
    }

    fn returns_with_nulls(self, left: &DataType, right: &DataType) -> Option<DataType> {
        match (left, right) {
            (DataType::Null, DataType::Null) => Some(DataType::Int32),
            (DataType::Null, right) => self.returns(&self.partner(right), right),
            (left, DataType::Null) => self.returns(left, &self.partner(left)),
            (left, right) => self.returns(left, right),
        }
    }

    /// Plans the operation. A long sum or product becomes one call with many arguments, because
    /// DataFusion's planning time is cubic in the depth of nested calls.
    fn call(self, left: Expr, right: Expr) -> Expr {
        let depth = std::iter::successors(Some(&left), |outer| match outer {
            Expr::ScalarFunction(call) => call.args.first(),
            _ => None,
        });
        // Divisions must stay visible for their warning and their guards.
        if matches!(self, Divide | Remainder) || depth.count() <= NESTING_MAX {
            return self.function().call(vec![left, right]);
        }
        let (mut steps, mut arguments) = match left {
            Expr::ScalarFunction(call) if call.name().starts_with(CHAIN) => {
                let named =
                    |name| [Add, Subtract, Multiply].into_iter().find(|it| it.name() == name);
                (call.func.name().split(' ').filter_map(named).collect(), call.args)
            }
            left => (Vec::new(), vec![left]),
        };
        steps.push(self);
        arguments.push(right);
        chain(steps).call(arguments)
    }

    /// Returns the type of a quoted constant or a parameter whose other operand has type `known`.
    fn partner(self, known: &DataType) -> DataType {
        match (self, known) {
            (Add, DataType::Date32) => DataType::Int32,
            (Add, DataType::Timestamp(..) | DataType::Time64(_)) => INTERVAL,
            (Multiply | Divide, DataType::Interval(_)) => DataType::Float64,
            (_, DataType::Decimal128(..)) => decimal::kind(SCALE_MAX),
            (_, DataType::Utf8 | DataType::Null) => DataType::Int64,
            _ => known.clone(),
        }
    }

    fn returns(self, left: &DataType, right: &DataType) -> Option<DataType> {
        use DataType::{Date32, Decimal128, Float32, Float64, Int32, Int64, Time64, Timestamp};
        let scale = |kind: &DataType| if let Decimal128(_, scale) = kind { *scale } else { 0 };
        let are_numbers = left.is_numeric() && right.is_numeric();
        Some(match (left, self, right) {
            (Int32, _, Int32) | (Date32, Subtract, Date32) => Int32,
            (Int32 | Int64, _, Int32 | Int64) => Int64,
            (Float32, _, Float32) => Float32,
            (Float32 | Float64, _, _) | (_, _, Float32 | Float64) if are_numbers => Float64,
            (_, Divide, _) if are_numbers => decimal::kind(SCALE_MAX),
            (_, Multiply, _) if are_numbers => decimal::kind(scale(left) + scale(right)),
            _ if are_numbers => decimal::kind(scale(left).max(scale(right))),
            (Date32, Add | Subtract, Int32 | Int64) => Date32,
            (Date32, Add | Subtract, DataType::Interval(_) | Time64(_)) => TIMESTAMP,
            (Timestamp(..) | Time64(_), Add | Subtract, DataType::Interval(_)) => left.clone(),
            (Timestamp(..) | Date32, Subtract, Timestamp(..) | Date32)
            | (Time64(_), Subtract, Time64(_))
            | (DataType::Interval(_), Add | Subtract, DataType::Interval(_)) => INTERVAL,
            (DataType::Interval(_), Multiply | Divide, factor) if factor.is_numeric() => INTERVAL,
            (factor, Multiply, DataType::Interval(_)) if factor.is_numeric() => INTERVAL,
            (Int32 | Int64 | DataType::Interval(_), Add, Date32 | Timestamp(..)) => {
                return self.returns(right, left);
            }
            _ => return None,
        })
    }

    fn apply(self, arguments: &[ArrayRef], kind: &DataType) -> Result<ArrayRef> {
        let are_numbers = arguments.iter().all(|argument| argument.data_type().is_numeric());
        if !are_numbers {
            return each_full_row(arguments, kind, &|row| self.times(&row[0], &row[1]).map(Some));
        }
        if kind.is_decimal() {
            return each_full_row(arguments, kind, &|row| {
                self.decimals(&row[0], &row[1]).map(Some)
            });
        }
        let common = if kind.is_integer() { kind } else { &DataType::Float64 };
        let left = convert(&arguments[0], common)?;
        let right = convert(&arguments[1], common)?;
        if kind.is_integer() {
            return Ok(match self {
                Add => numeric::add(&left, &right),
                Subtract => numeric::sub(&left, &right),
                Multiply => numeric::mul(&left, &right),
                Divide => numeric::div(&left, &right),
                Remainder => numeric::rem(&left, &right),
            }?);
        }
        let pairs =
            left.as_primitive::<Float64Type>().iter().zip(right.as_primitive::<Float64Type>());
        let results = pairs.map(|(a, b)| a.zip(b).map(|(a, b)| self.floats(a, b)).transpose());
        convert(&(Arc::new(results.collect::<Result<Float64Array>>()?) as ArrayRef), kind)
    }

    fn floats(self, left: f64, right: f64) -> Result<f64> {
        let result = match self {
            Add => left + right,
            Subtract => left - right,
            Multiply => left * right,
            Divide | Remainder if right == 0.0 => return exec_err!("division by zero"),
            Divide => left / right,
            Remainder => left % right,
        };
        finite(result, &[left, right])
    }

    fn decimals(self, left: &Value, right: &Value) -> Result<Value> {
        let left = left.to_decimal()?;
        let right = right.to_decimal()?;
        let result = match self {
            Add => left.plus(right),
            Subtract => left.plus(right.negated()),
            Multiply => left.times(right),
            Divide => left.divided(right),
            Remainder => left.remainder(right),
        };
        result.map(Value::Decimal)
    }

    /// Computes the cases of [`Operation::returns`] that involve a date, a time or an interval.
    fn times(self, left: &Value, right: &Value) -> Result<Value> {
        let signed = |step: Interval| if self == Subtract { step.negated() } else { Some(step) };
        let result = match (left, right) {
            (Value::Interval(interval), factor) | (factor, Value::Interval(interval))
                if matches!(self, Multiply | Divide) =>
            {
                let factor = factor.to_float()?;
                let scale = |field| self.floats(field, factor).unwrap_or(f64::NAN);
                interval.scaled(&scale).map(Value::Interval)
            }
            (Value::Interval(first), Value::Interval(second)) => {
                signed(*second).and_then(|second| first.plus(second)).map(Value::Interval)
            }
            (Value::Int(_) | Value::Interval(_), _) => return self.times(right, left),
            (Value::Date(end), Value::Date(start)) => {
                Some(Value::Int(i64::from(*end) - i64::from(*start)))
            }
            (Value::Date(day), Value::Int(days)) => {
                let days = i32::try_from(*days).ok();
                let add = if self == Subtract { i32::checked_sub } else { i32::checked_add };
                days.and_then(|days| add(*day, days)).map(Value::Date)
            }
            (Value::Time(end), Value::Time(start)) => {
                Some(Value::Interval(Interval::of_micros(end - start)))
            }
            (Value::Time(start), Value::Interval(step)) => {
                signed(*step).map(|step| Value::Time(start + step.micros % DAY_MICROS))
            }
            (_, Value::Interval(_) | Value::Time(_)) => {
                let start = left.to_timestamp()?;
                signed(right.to_interval()?)
                    .and_then(|step| step.after(start))
                    .map(Value::Timestamp)
            }
            _ => {
                let micros = left.to_timestamp()?.checked_sub(right.to_timestamp()?);
                micros.map(|micros| Value::Interval(Interval::of_micros(micros)))
            }
        };
        result.ok_or_else(|| out_of_range("date, timestamp or interval"))
    }
}

/// Returns a function that applies each step to the result so far and the next argument.
fn chain(steps: Vec<Operation>) -> ScalarUDF {
    let names: Vec<_> = steps.iter().map(|step| step.name()).collect();
    let typed = steps.clone();
    let returns: Returns = Box::new(move |kinds| {
        let (first, rest) = kinds.split_first()?;
        let mut pairs = typed.iter().zip(rest);
        pairs.try_fold(first.clone(), |left, (step, right)| step.returns_with_nulls(&left, right))
    });
    let kernel: Kernel = Box::new(move |arguments, _| {
        steps.iter().zip(&arguments[1..]).try_fold(arguments[0].clone(), |left, (step, right)| {
            let kinds = [left.data_type(), right.data_type()].map(canonical);
            let Some(kind) = step.returns_with_nulls(&kinds[0], &kinds[1]) else {
                return exec_err!("cannot {} values of the types {kinds:?}", step.name());
            };
            step.apply(&[left, right.clone()], &kind)
        })
    });
    Builtin::new(&format!("{CHAIN}{}", names.join(" ")), returns, kernel).into()
}

/// Returns whether only its context gives an expression a type.
pub(crate) fn is_untyped(expression: &Expr) -> bool {
    match expression {
        Expr::Literal(value, _) => value.data_type().is_string(),
        Expr::Placeholder(parameter) => parameter.field.is_none(),
        _ => false,
    }
}

/// Gives a type to an expression that [`is_untyped`].
pub(crate) fn with_type(expression: Expr, kind: DataType) -> Expr {
    match expression {
        Expr::Placeholder(mut parameter) => {
            parameter.field = Some(Arc::new(Field::new("", kind, true)));
            Expr::Placeholder(parameter)
        }
        constant => casts::to(&kind).call(vec![constant]),
    }
}

/// Plans the operators as calls of functions.
#[derive(Debug)]
pub(crate) struct Operators;

impl ExprPlanner for Operators {
    fn plan_binary_op(
        &self,
        raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let RawBinaryExpr { op, mut left, mut right } = raw;
        let kind = |side: &Expr| canonical(&side.get_type(schema).unwrap_or(DataType::Null));
        let operation = Operation::of(&op);
        let partner = |known: &Expr| match (operation, kind(known)) {
            (Some(operation), known) => Some(operation.partner(&known)),
            // DataFusion converts text for a comparison with any other type.
            (None, known) => {
                (known == INTERVAL && op != BinaryOperator::StringConcat).then_some(known)
            }
        };
        if is_untyped(&left)
            && let Some(kind) = partner(&right)
        {
            left = with_type(left, kind);
        }
        if is_untyped(&right)
            && let Some(kind) = partner(&left)
        {
            right = with_type(right, kind);
        }
        if let Some(operation) = operation {
            return Ok(PlannerResult::Planned(operation.call(left, right)));
        }
        if op == BinaryOperator::StringConcat {
            let text = |side: Expr| match kind(&side) {
                DataType::Utf8 => Ok(side),
                DataType::List(_) => exec_err!("arrays cannot be concatenated"),
                _ => Ok(casts::to(&DataType::Utf8).call(vec![side])),
            };
            left = text(left)?;
            right = text(right)?;
        }
        Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }))
    }
}
