//! Translates constants, casts and operators in the syntax tree.

use datafusion::arrow::datatypes::DataType;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, Expr, Interval, Subscript, UnaryOperator,
};

use super::arithmetic::Operation;
use super::casts::{self, Target};
use super::queries::Translator;
use super::{arrays, calendar, math, nodes};
use crate::serve::values::decimal::{self, Decimal, SCALE_MAX};
use crate::serve::values::{INTERVAL, input};
use crate::serve::{Failure, system};
use crate::warnings::ROWS;

const JSONB: &str = "jsonb is text here, and keeps the order of its keys and its spacing";
pub(crate) const JSON_VALUE: &str =
    "the result of -> is text here, and is compared and sorted as text; use ->> and cast it";
const JSON_KEY: &str =
    "a JSON key that starts with $ is a path here, and a number is both a key and an index";
const PADDING: &str = "character values are not padded with spaces here";
const REAL: &str = "REAL keeps only seven digits; cast to DOUBLE PRECISION";

const TRUNCATED: &str = "an interval keeps the fraction of its last field here";
const SUMMER: &str = "this zone has summer time here, and none in PostgreSQL; name a city instead";

/// Turns `-(2 ^ 2)` into `(-2) ^ 2` unless the parentheses were written.
pub(crate) fn bind_minus(expression: &mut Expr) {
    if let Expr::UnaryOp { op: UnaryOperator::Minus, expr } = expression
        && let Expr::BinaryOp { left, op: BinaryOperator::PGExp, .. } = &mut **expr
    {
        **left = Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(nodes::take(left)) };
        *expression = nodes::take(expr);
    }
}

/// Returns the JSON values that an expression extracts with `->`, less those that it consumes.
pub(crate) fn json_balance(expression: &Expr) -> isize {
    fn is_extraction(expression: &Expr) -> bool {
        matches!(expression, Expr::BinaryOp { op: BinaryOperator::Arrow, .. })
    }
    let mut operand = match expression {
        Expr::BinaryOp { left, op: BinaryOperator::Arrow | BinaryOperator::LongArrow, .. } => left,
        Expr::Cast { expr, data_type, .. } if !data_type.to_string().starts_with("JSON") => expr,
        Expr::IsNull(operand) | Expr::IsNotNull(operand) => operand,
        _ => return 0,
    };
    while let Expr::Nested(inner) = &**operand {
        operand = inner;
    }
    isize::from(is_extraction(expression)) - isize::from(is_extraction(operand))
}

impl Translator {
    /// Gives a number the type that it has in PostgreSQL: `integer`, `bigint` or `numeric`.
    ///
    /// Only callers for which the type matters do this. Elsewhere, as in `ORDER BY 1`, DataFusion
    /// needs a bare constant.
    pub(crate) fn type_constant(&mut self, expression: &mut Expr) {
        let Some(digits) = nodes::as_number(expression) else { return };
        if digits.parse::<i32>().is_ok() {
            self.wrap(casts::to(&DataType::Int32), expression);
        } else if digits.parse::<i64>().is_err() {
            self.decimal_constant(&digits, expression);
        }
    }

    /// Leaves a number alone if no decimal can hold it.
    fn decimal_constant(&mut self, digits: &str, expression: &mut Expr) -> bool {
        let number = Decimal::parse(digits).ok().filter(|number| number.scale < SCALE_MAX);
        let Some(Decimal { scale, .. }) = number else { return false };
        *expression = self.call(casts::to(&decimal::kind(scale)), vec![nodes::string(digits)]);
        true
    }

    pub(crate) fn note_cast(&mut self, operand: &Expr, kind: &str) {
        if let Some((parameter, target)) = nodes::as_parameter(operand).zip(Target::parse(kind)) {
            self.parameters.entry(parameter.to_string()).or_insert(target.kind);
        }
    }

    /// Returns the translation of a cast, or `None` to leave it to DataFusion.
    pub(crate) fn cast(&mut self, operand: &mut Expr, kind: &str) -> Option<Expr> {
        if let Some(function) = system::object_cast(kind) {
            return Some(self.call(function, vec![nodes::take(operand)]));
        }
        let target = Target::parse(kind)?;
        self.note_cast(operand, kind);
        match target.name {
            "jsonb" => self.warn(JSONB),
            "bpchar" => self.warn(PADDING),
            "float4" => self.warn(REAL),
            _ => {}
        }
        if kind.eq_ignore_ascii_case("numeric")
            && let Some(digits) = nodes::as_string(operand).map(str::to_string)
        {
            self.decimal_constant(&digits, operand);
        }
        self.type_constant(operand);
        Some(self.call(target.function(), vec![nodes::take(operand)]))
    }

    /// Turns `= ANY` and `<> ALL` with a constant array into a list, which can prune files.
    pub(crate) fn expand_array(&mut self, expression: &mut Expr) -> Result<(), Failure> {
        let (left, mut right, negated) = match expression {
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } => {
                (left, &mut **right, false)
            }
            Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } => {
                (left, &mut **right, true)
            }
            _ => return Ok(()),
        };
        let mut kind = None;
        while let Expr::Cast { .. } | Expr::Nested(_) = right {
            right = match right {
                Expr::Cast { expr, data_type, .. } => {
                    self.note_cast(expr, &data_type.to_string());
                    kind = kind.or(Target::parse(data_type.to_string().trim_end_matches("[]")));
                    &mut **expr
                }
                Expr::Nested(inner) => &mut **inner,
                _ => return Ok(()),
            };
        }
        let list = if let Some(text) = nodes::as_string(right) {
            let is_numeric = kind.is_some_and(|target| target.kind.is_numeric());
            let constant = |item: Option<String>| match item {
                Some(item) if is_numeric && Decimal::parse(&item).is_ok() => nodes::number(&item),
                Some(item) => nodes::string(&item),
                None => nodes::null(),
            };
            input::array(text)?.into_iter().map(constant).collect()
        } else if let Some(parameter) = nodes::as_parameter(right) {
            self.arrays.insert(parameter.to_string());
            vec![nodes::take(right)]
        } else if *right == nodes::null() {
            vec![nodes::null()]
        } else if let Expr::Array(array) = right
            && (kind.is_none() || array.elem.iter().all(|item| nodes::as_string(item).is_some()))
        {
            std::mem::take(&mut array.elem)
        } else {
            return Ok(());
        };
        *expression = if list.is_empty() {
            nodes::boolean(negated)
        } else {
            Expr::InList { expr: Box::new(nodes::take(left)), list, negated }
        };
        Ok(())
    }

    /// Translates an expression whose operands have been translated.
    pub(crate) fn expression(&mut self, expression: &mut Expr) {
        if nodes::as_number(expression).is_some() {
            return;
        }
        let translated = match expression {
            Expr::Function(_) => return self.function(expression),
            Expr::BinaryOp { left, op, right } => return self.operator(left, op, right),
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, ..
            } => self.cast(expr, &data_type.to_string()),
            Expr::TypedString(constant) => {
                self.cast(&mut Expr::Value(constant.value.clone()), &constant.data_type.to_string())
            }
            Expr::Interval(interval) => self.interval(interval),
            // DataFusion's `<> ALL` takes null elements into account, and its `= ANY` does not.
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. }
                if !matches!(**right, Expr::Subquery(_)) =>
            {
                let left = Box::new(nodes::take(left));
                let right = Box::new(nodes::take(right));
                let all = Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right };
                Some(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(all) })
            }
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
                Some(self.call(math::negation(), vec![nodes::take(expr)]))
            }
            Expr::Extract { field, expr, .. } => {
                Some(self.call(calendar::extract(&field.to_string()), vec![nodes::take(expr)]))
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                self.wrap(casts::for_timestamp(), timestamp);
                self.zone(time_zone);
                return self.wrap(casts::result(), expression);
            }
            Expr::Case { conditions, else_result, .. } => {
                let results = conditions.iter_mut().map(|when| &mut when.result);
                results
                    .chain(else_result.as_deref_mut())
                    .for_each(|result| self.type_constant(result));
                None
            }
            Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } => return self.type_constant(expr),
            Expr::Array(array) => {
                array.elem.iter_mut().for_each(|item| self.type_constant(item));
                Some(self.call(arrays::constructor(), std::mem::take(&mut array.elem)))
            }
            Expr::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain),
            Expr::Substring {
                expr,
                substring_from: Some(from),
                substring_for: None,
                shorthand: false,
                ..
            } if nodes::as_string(from).is_some() => {
                self.extracting_pattern(from);
                let groups =
                    nodes::call("regexp_match", vec![nodes::take(expr), nodes::take(from)]);
                Some(self.call(arrays::element(), vec![groups, nodes::number("1")]))
            }
            Expr::InList { expr, .. } if matches!(**expr, Expr::Tuple(_)) => {
                return self.warn(ROWS);
            }
            _ => None,
        };
        if let Some(translated) = translated {
            *expression = translated;
        }
    }

    /// DataFusion reads the usual constants itself, and accepts nothing else in a window's frame.
    fn interval(&mut self, interval: &mut Interval) -> Option<Expr> {
        let text = nodes::as_string(&interval.value)?;
        if interval.leading_field.is_none() && (text.contains([':', '+']) || text.contains("- ")) {
            return Some(self.call(casts::to(&INTERVAL), vec![nodes::take(&mut interval.value)]));
        }
        if interval.leading_field.is_some() && text.contains('.') {
            self.warn(TRUNCATED);
        }
        None
    }

    fn zone(&mut self, zone: &mut Expr) {
        // PostgreSQL counts an offset westwards here, as POSIX does.
        match nodes::as_string(zone).and_then(|zone| zone.split_at_checked(1)) {
            Some(("+", offset)) => *zone = nodes::string(&format!("-{offset}")),
            Some(("-", offset)) => *zone = nodes::string(&format!("+{offset}")),
            Some((region @ ("E" | "C" | "M" | "P"), season @ ("ST" | "DT"))) => {
                let hours = 5 + "ECMP".find(region).unwrap_or(0) - usize::from(season == "DT");
                *zone = nodes::string(&format!("-0{hours}:00"));
            }
            Some(("C" | "E" | "M" | "W", "ET")) => self.warn(SUMMER),
            _ => {}
        }
    }

    fn operator(&mut self, left: &mut Expr, operator: &BinaryOperator, right: &mut Expr) {
        use BinaryOperator::*;
        // A comparison treats a fraction as a floating-point number, unless it has too many digits.
        let is_long = |side: &Expr| {
            nodes::as_number(side).is_some_and(|digits| digits.len() > f64::DIGITS as usize)
        };
        match operator {
            PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch => {
                self.pattern(right)
            }
            Arrow | LongArrow => {
                let is_special = |key: &str| key.starts_with('$') || key.parse::<i64>().is_ok();
                let is_index = nodes::as_number(right).is_some();
                if is_index || nodes::as_string(right).is_some_and(is_special) {
                    self.warn(JSON_KEY);
                }
            }
            _ if Operation::of(operator).is_some()
                || matches!(
                    operator,
                    PGExp | StringConcat | BitwiseAnd | BitwiseOr | PGBitwiseXor
                )
                || matches!(operator, PGBitwiseShiftLeft | PGBitwiseShiftRight)
                || is_long(left)
                || is_long(right) =>
            {
                self.type_constant(left);
                self.type_constant(right);
            }
            _ if matches!(left, Expr::Tuple(_)) => self.warn(ROWS),
            _ => {}
        }
    }

    /// Translates `array[index]` and `table.array[index]`.
    fn subscript(&mut self, root: &Expr, chain: &[AccessExpr]) -> Option<Expr> {
        let (AccessExpr::Subscript(Subscript::Index { index }), path) = chain.split_last()? else {
            return None;
        };
        let array = match (root, path) {
            (root, []) => root.clone(),
            (Expr::Identifier(table), [AccessExpr::Dot(Expr::Identifier(column))]) => {
                Expr::CompoundIdentifier(vec![table.clone(), column.clone()])
            }
            _ => return None,
        };
        Some(self.call(arrays::element(), vec![array, index.clone()]))
    }
}

#[cfg(test)]
mod tests {
    use datafusion::sql::sqlparser::ast::VisitMut;
    use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
    use datafusion::sql::sqlparser::parser::Parser;

    use super::super::names::Suffixed;
    use super::*;

    #[test]
    fn only_a_json_value_that_is_used_as_it_is_counts() {
        for (query, count) in [
            ("SELECT 1 FROM t WHERE body->'a' > '999' ORDER BY body->'a'->'b'", 2),
            ("SELECT (body->'a')::jsonb FROM t", 1),
            ("SELECT (body->'a')::int, body->'a'->>'b' FROM t WHERE (body->'a') IS NULL", 0),
        ] {
            let mut statements = Parser::parse_sql(&PostgreSqlDialect {}, query).unwrap();
            let mut translator = Translator::new(Suffixed::None);
            assert!(statements.visit(&mut translator).is_continue());
            assert_eq!(translator.json_values, count, "{query}");
        }
    }
}
