//! Functions and operators that read JSON text, named as in DuckDB.
//!
//! `json_extract` (`->`) returns JSON, and `json_extract_string` (`->>`) unquotes a string. Both
//! return null for a missing value. A path is a key, an index, or has the form `$.Media[0].Order`.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, exec_datafusion_err};
use datafusion::error::Result;
use datafusion::execution::FunctionRegistry;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use datafusion::prelude::SessionContext;
use datafusion::sql::sqlparser::ast::BinaryOperator;
use serde_json::value::RawValue;

pub(crate) fn register(context: &mut SessionContext) -> Result<()> {
    let value = function("json_extract", |json| Some(json.to_string()));
    let text = function("json_extract_string", |json| {
        serde_json::from_str::<Option<String>>(json).unwrap_or_else(|_| Some(json.to_string()))
    });
    SessionContext::register_udf(context, value.clone());
    SessionContext::register_udf(context, text.clone());
    context.register_expr_planner(Arc::new(Operators { value, text }))
}

fn function(name: &str, convert: fn(&str) -> Option<String>) -> ScalarUDF {
    let run = move |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let rows = arrays[0].as_string::<i32>().iter().zip(arrays[1].as_string::<i32>());
        let values = rows.map(|(json, path)| {
            let Some((json, path)) = json.zip(path) else { return Ok(None) };
            let invalid = || {
                exec_datafusion_err!(
                    "unsupported JSON path {path:?}; use the form $.Media[0].Order"
                )
            };
            Ok(steps(path).ok_or_else(invalid)?.into_iter().try_fold(json, child).and_then(convert))
        });
        Ok(ColumnarValue::Array(Arc::new(values.collect::<Result<StringArray>>()?)))
    };
    create_udf(name, vec![DataType::Utf8; 2], DataType::Utf8, Volatility::Immutable, Arc::new(run))
}

/// Splits a path into its keys and indices.
fn steps(path: &str) -> Option<Vec<&str>> {
    let Some(mut rest) = path.strip_prefix('$') else { return Some(vec![path]) };
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let step;
        (step, rest) = if let Some(quoted) = rest.strip_prefix(".\"") {
            quoted.split_once('"')?
        } else if let Some(index) = rest.strip_prefix('[') {
            index.split_once(']').filter(|(index, _)| index.parse::<isize>().is_ok())?
        } else {
            let key = rest.strip_prefix('.')?;
            Some(key.split_at(key.find(['.', '[']).unwrap_or(key.len())))
                .filter(|(key, _)| !["", "*", "**"].contains(key))?
        };
        steps.push(step);
    }
    Some(steps)
}

fn child<'a>(json: &'a str, step: &str) -> Option<&'a str> {
    if !json.trim_start().starts_with('[') {
        let mut fields: HashMap<String, &RawValue> = serde_json::from_str(json).ok()?;
        return fields.remove(step).map(RawValue::get);
    }
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    let index: isize = step.parse().ok()?;
    let start = if index < 0 { items.len() } else { 0 };
    items.get(start.checked_add_signed(index)?).map(|item| item.get())
}

#[derive(Debug)]
struct Operators {
    value: ScalarUDF,
    text: ScalarUDF,
}

impl ExprPlanner for Operators {
    fn plan_binary_op(
        &self,
        raw: RawBinaryExpr,
        _: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let function = match raw.op {
            BinaryOperator::Arrow => &self.value,
            BinaryOperator::LongArrow => &self.text,
            _ => return Ok(PlannerResult::Original(raw)),
        };
        Ok(PlannerResult::Planned(function.call(vec![raw.left, raw.right])))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const JSON: &str = r#"{"a": [1.50, {"b.c": "é"}], "\u0064": null}"#;

    #[test]
    fn paths_select_keys_and_indices() {
        let find = |path| steps(path).map(|steps| steps.into_iter().try_fold(JSON, child));
        for (path, value) in [("$.a[0]", "1.50"), ("$.a[-1].\"b.c\"", "\"é\""), ("d", "null")] {
            assert_eq!(find(path), Some(Some(value)));
        }
        assert_eq!(["A", "$.a[2]", "$.a[-3]", "$.d.e"].map(find), [Some(None); 4]);
        assert_eq!(["$a", "$.a[*]", "$..a", "$.a[0"].map(find), [None; 4]);
    }

    #[test]
    fn random_paths_yield_only_valid_json() {
        let pieces = [".", "a", "[", "]", "0", "-1", "\"", "é", "$", ".a"];
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let path: String = (0..4).map(|_| pieces[rng.random_range(0..pieces.len())]).collect();
            let found =
                steps(&format!("${path}")).and_then(|all| all.into_iter().try_fold(JSON, child));
            assert!(found.is_none_or(|json| serde_json::from_str::<&RawValue>(json).is_ok()));
        }
    }
}
