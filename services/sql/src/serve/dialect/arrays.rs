//! Functions on arrays of one dimension, including the ordered-set aggregates, which are computed
//! from the result of `array_agg`.

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::{SortOptions, partition, sort};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::exec_err;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;
use datafusion::logical_expr::type_coercion::binary::type_union_resolution;

use super::builtin::{Builtin, Kernel, Returns, each_row, fixed};
use crate::serve::values::{self, Value, canonical};

pub(crate) fn functions() -> Vec<ScalarUDF> {
    let bound = |name, of_length: fn(i64) -> i64| {
        let row = move |row: &[Value]| {
            let length = row[0].to_array()?.len() as i64;
            Ok((length > 0 && row[1].to_int()? == 1).then(|| Value::Int(of_length(length))))
        };
        Builtin::strict(name, fixed(2..=2, DataType::Int32), Box::new(row))
    };
    let cardinality = |row: &[Value]| Ok(Some(Value::Int(row[0].to_array()?.len() as i64)));
    let texts = DataType::new_list(DataType::Utf8, true);
    vec![
        bound("array_length", |length| length),
        bound("array_upper", |length| length),
        bound("array_lower", |_| 1),
        Builtin::strict("cardinality", fixed(1..=1, DataType::Int32), Box::new(cardinality)),
        Builtin::strict("array_to_string", fixed(2..=2, DataType::Utf8), Box::new(join)),
        Builtin::strict("string_to_array", fixed(2..=2, texts), Box::new(split)),
    ]
}

fn join(row: &[Value]) -> Result<Option<Value>> {
    let items: Vec<String> =
        row[0].to_array()?.iter().flatten().map(Value::output).collect::<Result<_>>()?;
    Ok(Some(Value::Text(items.join(&row[1].to_text()?))))
}

fn split(row: &[Value]) -> Result<Option<Value>> {
    let text = row[0].to_text()?;
    let parts = match row[1].to_text()?.as_str() {
        _ if text.is_empty() => Vec::new(),
        "" => vec![text.as_str()],
        separator => text.split(separator).collect(),
    };
    Ok(Some(Value::Array(parts.iter().map(|part| Some(Value::Text(part.to_string()))).collect())))
}

/// Returns the constructor `ARRAY[...]`.
pub(crate) fn constructor() -> ScalarUDF {
    let returns: Returns = Box::new(|kinds| {
        let item = if kinds.contains(&DataType::Float64) {
            DataType::Float64
        } else {
            canonical(&type_union_resolution(kinds)?)
        };
        (!item.is_nested()).then(|| DataType::new_list(item, true))
    });
    let kernel: Kernel = Box::new(|arguments, kind| {
        each_row(arguments, kind, &|row| Ok(Some(Value::Array(row.to_vec()))))
    });
    Builtin::new("array", returns, kernel).into()
}

/// Returns a function that replaces an array of nothing but nulls by null.
pub(crate) fn unless_all_null() -> ScalarUDF {
    let row =
        |row: &[Value]| Ok(row[0].to_array()?.iter().any(Option::is_some).then(|| row[0].clone()));
    Builtin::strict("unless all null", Box::new(|kinds| kinds.first().cloned()), Box::new(row))
}

fn item_type(kinds: &[DataType]) -> Option<DataType> {
    if let DataType::List(item) = kinds.first()? { Some(item.data_type().clone()) } else { None }
}

/// Returns the subscript, which counts from 1.
pub(crate) fn element() -> ScalarUDF {
    let row = |row: &[Value]| {
        let at = usize::try_from(row[1].to_int()?).ok().and_then(|at| at.checked_sub(1));
        let items = row[0].to_array()?;
        Ok(at.and_then(|at| items.into_iter().nth(at)).flatten())
    };
    let returns: Returns = Box::new(|kinds| item_type(kinds).filter(|_| kinds.len() == 2));
    Builtin::strict("element", returns, Box::new(row))
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Statistic {
    Mode,
    Discrete,
    Continuous,
}

impl Statistic {
    /// Returns a function of the aggregated values and, for a percentile, of its fraction.
    pub(crate) fn function(self, descending: bool) -> ScalarUDF {
        let returns: Returns =
            Box::new(move |kinds| match (self, item_type(kinds)?, kinds.len()) {
                (Statistic::Mode, item, 1) | (Statistic::Discrete, item, 2) => Some(item),
                (Statistic::Continuous, item, 2) if item.is_numeric() => Some(DataType::Float64),
                _ => None,
            });
        let kernel: Kernel = Box::new(move |arguments, kind| {
            let fractions = arguments.get(1).map(values::read).transpose()?.unwrap_or_default();
            let mut results = Vec::new();
            for (at, group) in arguments[0].as_list::<i32>().iter().enumerate() {
                let order = Some(SortOptions { descending, nulls_first: false });
                results.push(match group.filter(|all| all.logical_null_count() < all.len()) {
                    Some(all) => {
                        let present = sort(&all, order)?.slice(0, all.len() - all.null_count());
                        self.of(&present, fractions.get(at).and_then(Option::as_ref))?
                    }
                    None => None,
                });
            }
            values::build(&results, kind)
        });
        let order = if descending { "descending" } else { "ascending" };
        Builtin::new(&format!("{self:?} {order}").to_lowercase(), returns, kernel).into()
    }

    fn of(self, sorted: &ArrayRef, fraction: Option<&Value>) -> Result<Option<Value>> {
        let get =
            |at: usize| -> Result<_> { Ok(values::read(&sorted.slice(at, 1))?.pop().flatten()) };
        if self == Statistic::Mode {
            let runs = partition(std::slice::from_ref(sorted))?.ranges();
            // Of equally long runs, `max_by_key` returns the last one that it sees.
            return get(runs.iter().rev().max_by_key(|run| run.len()).map_or(0, |run| run.start));
        }
        let Some(fraction) = fraction.map(Value::to_float).transpose()? else { return Ok(None) };
        if !(0.0..=1.0).contains(&fraction) {
            return exec_err!("percentile value {fraction} is not between 0 and 1");
        }
        if self == Statistic::Discrete {
            return get(((fraction * sorted.len() as f64).ceil() as usize).saturating_sub(1));
        }
        let position = fraction * (sorted.len() - 1) as f64;
        let number = |at: f64| get(at as usize)?.map_or(Ok(f64::NAN), |value| value.to_float());
        let low = number(position.floor())?;
        Ok(Some(Value::Float(low + (number(position.ceil())? - low) * position.fract())))
    }
}
