//! Translates calls of functions and aggregates in the syntax tree.

use datafusion::arrow::datatypes::DataType;
use datafusion::sql::sqlparser::ast::{Expr, Function, OrderBySort};

use super::arrays::{self, Statistic};
use super::queries::Translator;
use super::{calendar, casts, math, names, nodes};
use crate::serve::values::decimal::Rounding;
use crate::serve::values::timestamptz;

/// The functions whose result depends on the types of their numeric constants.
const TYPED: &str = "abs avg ceiling coalesce concat concat_ws exp format greatest least ln log \
    log10 max min mod nullif pow power sign sqrt sum width_bucket";
const STRFTIME: &str = "a template with % is read as in strftime, which PostgreSQL does not do";
const BOUNDARY: &str = "\\b is a word boundary here, and a backspace in PostgreSQL";
const ALTERNATIVES: &str = "the first alternative that matches is used here instead of the \
    longest, and regexp_match omits groups that take no part";

/// Translates the replacement of `regexp_replace` into that of the `regex` crate.
fn substitution(text: &str) -> String {
    // The empty group separates a backslash from a digit, which DataFusion would take for a group.
    let parts = text.split("\\\\").map(|part| part.replace('$', "$$").replace("\\&", "${0}"));
    parts.collect::<Vec<_>>().join("\\${none}")
}

impl Translator {
    pub(crate) fn function(&mut self, expression: &mut Expr) {
        let Expr::Function(call) = expression else { return };
        let name = names::last(&call.name);
        if !call.within_group.is_empty() {
            if let Some(translated) = self.ordered_set(&name, call) {
                *expression = translated;
            }
            return;
        }
        let mut arguments = nodes::arguments(call);
        if TYPED.split(' ').any(|typed| typed == name) {
            arguments.iter_mut().for_each(|argument| self.type_constant(argument));
        }
        match (name.as_str(), &mut arguments[..]) {
            ("sum", [value]) => self.wrap(casts::for_sum(), value),
            ("avg", [value]) => self.wrap(casts::for_average(), value),
            ("row_number" | "rank" | "dense_rank" | "regr_count", _) => {}
            ("ntile", _) => return self.wrap(casts::to(&DataType::Int32), expression),
            ("factorial", _) => return self.wrap(casts::for_sum(), expression),
            ("lag" | "lead", [value, ..]) => return self.type_constant(value),
            ("variance", _) => return call.name = nodes::name("var"),
            ("every", _) => return call.name = nodes::name("bool_and"),
            (_, arguments) => {
                if let Some(translated) = self.scalar(&name, arguments) {
                    *expression = translated;
                }
                return;
            }
        }
        self.wrap(casts::result(), expression);
    }

    /// Adjusts the arguments of a call, and returns its replacement if it needs one.
    fn scalar(&mut self, name: &str, arguments: &mut [&mut Expr]) -> Option<Expr> {
        let function = match (name, &mut *arguments) {
            ("round" | "trunc", [value, rest @ ..]) => {
                self.type_constant(value);
                let [places] = rest else { return None };
                self.note_cast(places, "integer");
                let scale = nodes::as_number(places).and_then(|digits| digits.parse().ok());
                let is_round = name == "round";
                math::to_places(
                    if is_round { Rounding::Nearest } else { Rounding::TowardZero },
                    scale,
                )
            }
            ("date", [_]) => casts::to(&DataType::Date32),
            ("log", [_, _]) => math::logarithm(),
            ("age", [start]) => {
                let today = nodes::call("current_date", Vec::new());
                return Some(nodes::call("age", vec![today, nodes::take(start)]));
            }
            ("date_part", [field, value]) => {
                let extract = calendar::extract(nodes::as_string(field)?);
                self.wrap(casts::for_timestamp(), value);
                self.wrap(extract, value);
                return Some(self.call(casts::to(&DataType::Float64), vec![nodes::take(value)]));
            }
            ("to_char" | "to_date" | "to_timestamp", [_, template])
                if nodes::as_string(template).is_some_and(|text| text.contains('%')) =>
            {
                self.warn(STRFTIME);
                return None;
            }
            ("to_char", [_, _]) => calendar::formatter(),
            ("to_date", [_, _]) => calendar::parser(DataType::Date32),
            ("to_timestamp", [_, _]) => calendar::parser(timestamptz()),
            (_, arguments) => {
                self.adjust(name, arguments);
                return None;
            }
        };
        Some(self.call(function, arguments.iter_mut().map(|value| nodes::take(value)).collect()))
    }

    /// Prepares the arguments of one of DataFusion's own functions.
    fn adjust(&mut self, name: &str, arguments: &mut [&mut Expr]) {
        match (name, arguments) {
            ("date_trunc" | "date_bin", [_, value, ..]) => self.wrap(casts::for_timestamp(), value),
            ("concat" | "concat_ws", values) => {
                values.iter_mut().for_each(|value| self.wrap(casts::for_concat(), value));
            }
            ("regexp_like" | "regexp_count", [_, pattern, ..]) => self.pattern(pattern),
            ("regexp_match", [_, pattern, ..]) => self.extracting_pattern(pattern),
            ("regexp_replace", [_, pattern, replacement, ..]) => {
                self.extracting_pattern(pattern);
                if let Some(text) = nodes::as_string(replacement) {
                    **replacement = nodes::string(&substitution(text));
                }
            }
            _ => {}
        }
    }

    /// Translates a constant regular expression, in which a dot must match a newline too.
    pub(crate) fn pattern(&mut self, pattern: &mut Expr) {
        let Some(text) = nodes::as_string(pattern) else { return };
        if text.contains("\\b") || text.contains("\\B") {
            self.warn(BOUNDARY);
        }
        if text.contains('.') {
            *pattern = nodes::string(&format!("(?s){text}"));
        }
    }

    /// Translates a regular expression for which it matters what text it matches.
    pub(crate) fn extracting_pattern(&mut self, pattern: &mut Expr) {
        if nodes::as_string(pattern)
            .is_some_and(|text| ["|", ")?", ")*"].iter().any(|it| text.contains(it)))
        {
            self.warn(ALTERNATIVES);
        }
        self.pattern(pattern);
    }

    fn ordered_set(&mut self, name: &str, call: &mut Function) -> Option<Expr> {
        let statistic = match name {
            "mode" => Statistic::Mode,
            "percentile_disc" => Statistic::Discrete,
            "percentile_cont" => Statistic::Continuous,
            _ => return None,
        };
        let [order] = &call.within_group[..] else { return None };
        let function = statistic.function(order.options.sort == Some(OrderBySort::Desc));
        let values = Function {
            name: nodes::name("array_agg"),
            args: nodes::list(vec![order.expr.clone()]),
            within_group: Vec::new(),
            ..call.clone()
        };
        let mut arguments = vec![Expr::Function(values)];
        for fraction in nodes::arguments(call) {
            if let Expr::Function(array) = fraction
                && names::last(&array.name) == "array"
            {
                for element in nodes::arguments(array) {
                    let each = vec![arguments[0].clone(), nodes::take(element)];
                    *element = self.call(function.clone(), each);
                }
                // Without values, the result is null rather than an array of nulls.
                return Some(self.call(arrays::unless_all_null(), vec![nodes::take(fraction)]));
            }
            self.note_cast(fraction, "float8");
            arguments.push(nodes::take(fraction));
        }
        Some(self.call(function, arguments))
    }
}
