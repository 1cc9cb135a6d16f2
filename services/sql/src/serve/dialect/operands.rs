//! Gives a common type to the operands of comparisons, conditional expressions and unions, where
//! DataFusion would choose another one than PostgreSQL. This needs the types of a planned query.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator, Projection, Union};

use super::arithmetic::{Operation, is_untyped, with_type};
use super::{casts, guards};
use crate::serve::values::{DURATION, INTERVAL, canonical};
use crate::warnings;

const TEXT_AND_NUMBER: &str =
    "text is compared with a number, which PostgreSQL refuses; quote the number or cast the text";
const INTERVAL_ORDER: &str =
    "this function compares intervals field by field here, so that 24 hours are less than a day";
const DEVIATION: &str =
    "a variance or deviation is double precision here, and numeric in PostgreSQL";
const MIXED: &str =
    "a floating-point number is converted to a decimal here; cast the decimal instead";
const TEXT_UNION: &str = "a union of text with another type is text here; cast the text";
const HEX: &str = "to_hex of a negative integer always has 16 digits here";
const FIT: &str = "regr_r2 is null here, instead of 1, if the dependent value is constant";
const RECORD: &str = "a row is sent as text with the names of its fields here";

fn kind(expression: &Expr, schema: &DFSchema) -> DataType {
    canonical(&expression.get_type(schema).unwrap_or(DataType::Null))
}

struct Aligner<'a> {
    warnings: &'a mut BTreeSet<String>,
    /// Whether any type has changed, which invalidates the schemas above it.
    has_changed: bool,
}

pub(crate) fn align(plan: LogicalPlan, warnings: &mut BTreeSet<String>) -> Result<LogicalPlan> {
    let mut aligner = Aligner { warnings, has_changed: false };
    let mut columns = plan.schema().fields().iter();
    aligner.warn_if(columns.any(|field| matches!(field.data_type(), DataType::Struct(_))), RECORD);
    Ok(plan.transform_up_with_subqueries(|node| aligner.node(node).map(Transformed::yes))?.data)
}

impl Aligner<'_> {
    fn node(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let schema = merge_schema(&node.inputs());
        self.warnings.extend(warnings::wildcard(&node).map(String::from));
        let names = NamePreserver::new(&node);
        let mut rewrite = |root: Expr| -> Result<Transformed<Expr>> {
            let name = names.save(&root);
            let root = root.transform_up(|mut expression| {
                self.warn(&expression, &schema);
                self.expression(&mut expression, &schema);
                if let Expr::BinaryExpr(both) = &mut expression
                    && both.op.is_logic_operator()
                {
                    guards::add(both)?;
                }
                Ok(Transformed::yes(expression))
            })?;
            Ok(root.update_data(|root| name.restore(root)))
        };
        let node = node.map_expressions(|root| match root {
            Expr::GroupingSet(_) => root.map_children(&mut rewrite),
            _ => rewrite(root),
        })?;
        let node = match node.data {
            LogicalPlan::Union(union) => self.union(union)?,
            LogicalPlan::Sort(mut sort) => {
                for key in &mut sort.expr {
                    self.compared(vec![&mut key.expr], &schema);
                }
                LogicalPlan::Sort(sort)
            }
            other => other,
        };
        if self.has_changed { node.recompute_schema() } else { Ok(node) }
    }

    fn expression(&mut self, expression: &mut Expr, schema: &DFSchema) {
        use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
        match expression {
            Expr::BinaryExpr(both) => {
                if let Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom =
                    both.op
                {
                    self.compared(vec![&mut *both.left, &mut *both.right], schema);
                }
            }
            Expr::Between(range) => {
                self.compared(vec![&mut *range.expr, &mut *range.low, &mut *range.high], schema);
            }
            Expr::InList(among) => {
                self.compared(among.list.iter_mut().chain([&mut *among.expr]).collect(), schema);
            }
            Expr::Case(case) => {
                if let Some(operand) = case.expr.as_deref_mut() {
                    let cases = case.when_then_expr.iter_mut().map(|(value, _)| &mut **value);
                    self.compared(cases.chain([operand]).collect(), schema);
                }
                let results = case.when_then_expr.iter_mut().map(|(_, result)| &mut **result);
                let mut results: Vec<_> = results.chain(case.else_expr.as_deref_mut()).collect();
                self.unify(&mut results, schema);
            }
            Expr::ScalarFunction(call) => {
                if let "coalesce" | "nullif" | "greatest" | "least" = call.func.name() {
                    self.unify(&mut call.args.iter_mut().collect::<Vec<_>>(), schema);
                }
            }
            _ => {}
        }
    }

    /// Converts decimals that meet floating-point numbers, and constants and dates that meet times.
    fn unify(&mut self, operands: &mut [&mut Expr], schema: &DFSchema) {
        let kinds: Vec<_> = operands.iter().map(|operand| kind(operand, schema)).collect();
        let has_floats = kinds.iter().any(DataType::is_floating);
        let timestamp = kinds.iter().find(|kind| matches!(kind, DataType::Timestamp(..)));
        let time = timestamp.or_else(|| kinds.iter().find(|kind| kind.is_temporal()));
        for (operand, kind) in operands.iter_mut().zip(&kinds) {
            let target = match time {
                Some(time) if is_untyped(operand) => time.clone(),
                // DataFusion would drop the time zone from the type.
                Some(time) if *kind == DataType::Date32 && timestamp.is_some() => time.clone(),
                _ if has_floats && kind.is_decimal() => DataType::Float64,
                _ => continue,
            };
            **operand = with_type(std::mem::take(&mut **operand), target);
            self.has_changed = true;
        }
    }

    fn compared(&mut self, mut operands: Vec<&mut Expr>, schema: &DFSchema) {
        self.unify(&mut operands, schema);
        let typed = operands.iter().filter(|operand| !is_untyped(operand));
        let kinds: Vec<_> = typed.map(|operand| kind(operand, schema)).collect();
        if kinds.contains(&DataType::Utf8) && kinds.iter().any(DataType::is_numeric) {
            self.warnings.insert(TEXT_AND_NUMBER.to_string());
        }
        // Arrow compares the fields of intervals one by one, so that a month exceeds 40 days.
        if kinds.contains(&INTERVAL) {
            for operand in operands {
                *operand = casts::to(&DURATION).call(vec![std::mem::take(operand)]);
            }
        }
    }

    fn union(&mut self, union: Union) -> Result<LogicalPlan> {
        let has = |at: usize, test: fn(&DataType) -> bool| {
            union.inputs.iter().any(|input| test(input.schema().field(at).data_type()))
        };
        let is_mixed = |at| has(at, DataType::is_floating) && has(at, DataType::is_decimal);
        let is_typed = |kind: &DataType| kind.is_numeric() || kind.is_temporal();
        if (0..union.schema.fields().len())
            .any(|at| has(at, DataType::is_string) && has(at, is_typed))
        {
            self.warnings.insert(TEXT_UNION.to_string());
        }
        if !(0..union.schema.fields().len()).any(is_mixed) {
            return Ok(LogicalPlan::Union(union));
        }
        let mut inputs = Vec::new();
        for input in &union.inputs {
            let convert = |(at, column): (usize, Column)| {
                let value = Expr::Column(column.clone());
                if !is_mixed(at) {
                    return value;
                }
                with_type(value, DataType::Float64).alias_qualified(column.relation, column.name)
            };
            let columns = input.schema().columns().into_iter().enumerate().map(convert).collect();
            inputs.push(Arc::new(LogicalPlan::Projection(Projection::try_new(
                columns,
                input.clone(),
            )?)));
        }
        self.has_changed = true;
        Ok(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?))
    }

    fn warn_if(&mut self, applies: bool, warning: &str) {
        self.warnings.extend(applies.then(|| warning.to_string()));
    }

    fn warn(&mut self, expression: &Expr, schema: &DFSchema) {
        let (name, arguments) = match expression {
            Expr::ScalarFunction(call) => (call.func.name(), &call.args),
            Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
            Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
            Expr::Cast(cast) if cast.field.data_type().is_decimal() => {
                return self.warn_if(kind(&cast.expr, schema).is_floating(), MIXED);
            }
            Expr::InSubquery(test) => {
                let listed = test.subquery.subquery.schema().fields().first();
                let listed = listed.map_or(DataType::Null, |field| field.data_type().clone());
                let kinds = [kind(&test.expr, schema), listed];
                let is_mixed = kinds.iter().any(DataType::is_floating)
                    && kinds.iter().any(DataType::is_decimal);
                return self.warn_if(is_mixed, MIXED);
            }
            _ => return,
        };
        let warning = match (name, &arguments[..]) {
            (_, [left, right]) if name == Operation::Divide.name() => {
                warnings::division(left, right, schema)
            }
            ("min" | "max" | "least" | "greatest" | "count", [first, ..]) => {
                (kind(first, schema) == INTERVAL).then(|| INTERVAL_ORDER.to_string())
            }
            ("to_hex", _) => Some(HEX.to_string()),
            ("regr_r2", _) => Some(FIT.to_string()),
            ("lag" | "lead", _) => warnings::default_value(arguments, schema),
            ("stddev" | "stddev_pop" | "var" | "var_pop", [only]) => {
                (!kind(only, schema).is_floating()).then(|| DEVIATION.to_string())
            }
            _ => None,
        };
        self.warnings.extend(warning);
    }
}
