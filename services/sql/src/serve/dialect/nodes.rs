//! Builds and inspects nodes of the syntax tree. A query's text is never printed and parsed again,
//! so that a parameter cannot become SQL.

use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident,
    ObjectName, Query, UnaryOperator, Value,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

pub(crate) fn null() -> Expr {
    Expr::value(Value::Null)
}

pub(crate) fn boolean(value: bool) -> Expr {
    Expr::value(Value::Boolean(value))
}

pub(crate) fn number(digits: &str) -> Expr {
    Expr::value(Value::Number(digits.to_string(), false))
}

pub(crate) fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_string()))
}

pub(crate) fn take(expression: &mut Expr) -> Expr {
    std::mem::replace(expression, null())
}

pub(crate) fn name(name: &str) -> ObjectName {
    ObjectName::from(vec![Ident::with_quote('"', name)])
}

pub(crate) fn list(arguments: Vec<Expr>) -> FunctionArguments {
    let args = arguments.into_iter().map(FunctionArgExpr::Expr).map(FunctionArg::Unnamed).collect();
    FunctionArguments::List(FunctionArgumentList {
        duplicate_treatment: None,
        args,
        clauses: vec![],
    })
}

pub(crate) fn call(function: &str, arguments: Vec<Expr>) -> Expr {
    Expr::Function(Function {
        name: name(function),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: list(arguments),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    })
}

/// Returns the arguments that are expressions without a name.
pub(crate) fn expressions(arguments: &mut [FunctionArg]) -> Vec<&mut Expr> {
    let expressions = arguments.iter_mut().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expression)) => Some(expression),
        _ => None,
    });
    expressions.collect()
}

pub(crate) fn arguments(call: &mut Function) -> Vec<&mut Expr> {
    match &mut call.args {
        FunctionArguments::List(list) => expressions(&mut list.args),
        _ => Vec::new(),
    }
}

/// Parses a query of this program.
pub(crate) fn template(sql: &'static str) -> Box<Query> {
    let parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(sql);
    parser.and_then(|mut parser| parser.parse_query()).expect("a template is valid SQL")
}

fn constant(expression: &Expr) -> Option<&Value> {
    match expression {
        Expr::Value(constant) => Some(&constant.value),
        Expr::Nested(inner) => constant(inner),
        _ => None,
    }
}

pub(crate) fn as_string(expression: &Expr) -> Option<&str> {
    match constant(expression)? {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Some(text),
        Value::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

pub(crate) fn as_parameter(expression: &Expr) -> Option<&str> {
    if let Value::Placeholder(name) = constant(expression)? { Some(name) } else { None }
}

/// Returns a numeric constant with its sign.
pub(crate) fn as_number(expression: &Expr) -> Option<String> {
    let (sign, unsigned) = match expression {
        Expr::Nested(inner) => return as_number(inner),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => ("-", &**expr),
        other => ("", other),
    };
    let Value::Number(digits, _) = constant(unsigned)? else { return None };
    Some(format!("{sign}{digits}"))
}
