//! Defines scalar functions that accept arguments of any type.
//!
//! DataFusion can change an expression's type after planning, as in a union of integers and
//! fractions. These functions therefore select their behaviour when they run.

use std::fmt;
use std::hash::{Hash, Hasher};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature,
    Volatility, cast,
};

use crate::serve::types;
use crate::serve::values::{self, Value, canonical};

/// Returns the type of the result, or `None` for unsuitable arguments. All types are canonical.
pub(crate) type Returns = Box<dyn Fn(&[DataType]) -> Option<DataType> + Send + Sync>;
/// Computes a column of the given type.
pub(crate) type Kernel = Box<dyn Fn(&[ArrayRef], &DataType) -> Result<ArrayRef> + Send + Sync>;
/// Computes one row. The result is converted to the type of its column.
pub(crate) type Row<'a, Argument> = dyn Fn(&[Argument]) -> Result<Option<Value>> + Send + Sync + 'a;
/// Returns whether Arrow's cast between two types has the effect of a function.
pub(crate) type IsCast = fn(&DataType, &DataType) -> bool;

/// A function. Its name identifies it, and so must state any setting that it captures.
pub(crate) struct Builtin {
    name: String,
    signature: Signature,
    returns: Returns,
    kernel: Kernel,
    is_cast: IsCast,
}

/// Returns the types of a function with a fixed result and a range of argument counts.
pub(crate) fn fixed(counts: std::ops::RangeInclusive<usize>, kind: DataType) -> Returns {
    Box::new(move |arguments| counts.contains(&arguments.len()).then(|| kind.clone()))
}

/// Applies a function to each row, including those with nulls.
pub(crate) fn each_row(
    arguments: &[ArrayRef],
    kind: &DataType,
    row: &Row<'_, Option<Value>>,
) -> Result<ArrayRef> {
    let mut columns: Vec<_> = arguments.iter().map(values::read).collect::<Result<_>>()?;
    let mut results = Vec::new();
    for at in 0..columns.first().map_or(1, Vec::len) {
        let cells: Vec<_> = columns.iter_mut().map(|column| column[at].take()).collect();
        results.push(row(&cells)?);
    }
    values::build(&results, kind)
}

/// Applies a function to each row. The result is null if any argument is.
pub(crate) fn each_full_row(
    arguments: &[ArrayRef],
    kind: &DataType,
    row: &Row<'_, Value>,
) -> Result<ArrayRef> {
    each_row(arguments, kind, &|cells| {
        cells.iter().cloned().collect::<Option<Vec<_>>>().map_or(Ok(None), |cells| row(&cells))
    })
}

impl Builtin {
    pub(crate) fn new(name: &str, returns: Returns, kernel: Kernel) -> Builtin {
        let any = vec![TypeSignature::VariadicAny, TypeSignature::Nullary];
        let signature = Signature::one_of(any, Volatility::Immutable);
        Builtin { name: name.to_string(), signature, returns, kernel, is_cast: |_, _| false }
    }

    /// Defines a function that returns null for a null argument.
    pub(crate) fn strict(name: &str, returns: Returns, row: Box<Row<'static, Value>>) -> ScalarUDF {
        let kernel: Kernel = Box::new(move |arguments, kind| each_full_row(arguments, kind, &*row));
        Builtin::new(name, returns, kernel).into()
    }

    /// Lets the optimiser replace a call with a cast, which is faster and can prune files.
    pub(crate) fn or_cast(self, is_cast: IsCast) -> ScalarUDF {
        Builtin { is_cast, ..self }.into()
    }
}

impl fmt::Debug for Builtin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for Builtin {
    fn eq(&self, other: &Builtin) -> bool {
        self.name == other.name
    }
}

impl Eq for Builtin {}

impl Hash for Builtin {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Builtin {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        if let Some(kind) = (self.returns)(&arguments.iter().map(canonical).collect::<Vec<_>>()) {
            return Ok(kind);
        }
        let names: Vec<_> = arguments.iter().map(|kind| types::of(kind).to_string()).collect();
        plan_err!("function {}({}) does not exist", self.name, names.join(", "))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let kind = call.return_field.data_type();
        let arrays = ColumnarValue::values_to_arrays(&call.args)?;
        let result = match &arrays[..] {
            [only] if (self.is_cast)(only.data_type(), kind) => values::cast(only, kind)?,
            all => (self.kernel)(all, kind)?,
        };
        if call.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_))) {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }

    fn simplify(&self, arguments: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        if let [only] = &arguments[..]
            && let Ok(from) = info.get_data_type(only)
            && let Ok(to) = self.return_type(std::slice::from_ref(&from))
            && (self.is_cast)(&from, &to)
        {
            let only = only.clone();
            return Ok(ExprSimplifyResult::Simplified(if from == to {
                only
            } else {
                cast(only, to)
            }));
        }
        Ok(ExprSimplifyResult::Original(arguments))
    }
}
