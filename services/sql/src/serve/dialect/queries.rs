//! Walks the syntax tree, and translates the clauses and tables that DataFusion treats differently.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::ScalarUDF;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, LimitClause, Query, SelectItem, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, VisitorMut,
};

use super::names::{self, Suffixed};
use super::{casts, clauses, expressions, nodes};
use crate::listings_at;
use crate::serve::{Failure, absent, code};

/// The depth of nested casts, divisions and calls, in which planning takes cubic time.
const DEPTH_MAX: usize = 64;
const UNNAMED: &str = "without an alias, the column of generate_series is named value here";

/// Translates a statement, and collects what its plan will need.
pub(crate) struct Translator {
    /// The treatment of the next query's columns. Only the first one returns them to the client.
    suffixed: Suffixed,
    /// The depth of each expression that is being visited.
    depths: Vec<usize>,
    /// The results of `->` that are neither cast nor looked into, and so are used as JSON.
    pub(crate) json_values: isize,
    pub(crate) functions: HashMap<String, ScalarUDF>,
    pub(crate) warnings: BTreeSet<String>,
    /// The types to which parameters are cast.
    pub(crate) parameters: HashMap<String, DataType>,
    /// The parameters of `ANY` and `ALL`, each of which is planned as one of its elements.
    pub(crate) arrays: HashSet<String>,
}

fn unsupported(message: &str) -> ControlFlow<Failure> {
    ControlFlow::Break(Failure::new(code::UNSUPPORTED, message))
}

impl Translator {
    pub(crate) fn new(suffixed: Suffixed) -> Translator {
        Translator {
            suffixed,
            depths: Vec::new(),
            json_values: 0,
            functions: HashMap::new(),
            warnings: BTreeSet::new(),
            parameters: HashMap::new(),
            arrays: HashSet::new(),
        }
    }

    pub(crate) fn warn(&mut self, warning: &str) {
        self.warnings.insert(warning.to_string());
    }

    pub(crate) fn call(&mut self, function: ScalarUDF, arguments: Vec<Expr>) -> Expr {
        let call = nodes::call(function.name(), arguments);
        self.functions.insert(function.name().to_string(), function);
        call
    }

    pub(crate) fn wrap(&mut self, function: ScalarUDF, expression: &mut Expr) {
        *expression = self.call(function, vec![nodes::take(expression)]);
    }

    /// Translates a function in `FROM`, whose only column takes the name of its alias.
    fn table_function(&mut self, table: &mut TableFactor) {
        if let TableFactor::UNNEST { alias: Some(alias), array_exprs, .. } = table
            && alias.columns.is_empty()
            && array_exprs.len() == 1
        {
            alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
        }
        let TableFactor::Table { name, alias, args: Some(arguments), .. } = table else { return };
        let function = names::last(name);
        let mut arguments = nodes::expressions(&mut arguments.args);
        let mut query;
        let mut column = Expr::Identifier(Ident::new("value"));
        if function == "generate_series" {
            let is_small = |bound: &&mut Expr| {
                nodes::as_number(bound).is_some_and(|digits| digits.parse::<i32>().is_ok())
            };
            if arguments.iter().all(is_small) {
                self.wrap(casts::to(&DataType::Int32), &mut column);
            }
            for argument in &mut arguments {
                self.wrap(casts::for_series(), argument);
            }
            query = nodes::template("SELECT 1 FROM series");
        } else if let "string_to_array" | "current_schemas" = function.as_str() {
            column = nodes::call(&function, arguments.into_iter().map(nodes::take).collect());
            query = nodes::template("SELECT 1");
        } else {
            return;
        }
        let Some(alias): Option<TableAlias> = alias.take() else { return self.warn(UNNAMED) };
        for select in names::selects(&mut query.body) {
            let item =
                SelectItem::ExprWithAlias { expr: column.clone(), alias: alias.name.clone() };
            select.projection = vec![item];
            if let Some(source) = select.from.first_mut() {
                source.relation = table.clone();
            }
        }
        *table = TableFactor::Derived {
            lateral: false,
            subquery: query,
            alias: Some(alias),
            sample: None,
        };
    }
}

impl VisitorMut for Translator {
    type Break = Failure;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Failure> {
        let mut warnings = vec![clauses::check_order(query)];
        warnings.extend(names::selects(&mut query.body).iter().map(|it| clauses::check_joins(it)));
        warnings.into_iter().flatten().for_each(|warning| self.warn(warning));
        names::assign(query, std::mem::replace(&mut self.suffixed, Suffixed::None));
        absent::prune(query);
        if let Some(fetch) = query.fetch.take() {
            if fetch.with_ties || fetch.percent {
                return unsupported(
                    "FETCH supports neither WITH TIES nor PERCENT; filter on rank() OVER (...)",
                );
            }
            let offset = match query.limit_clause.take() {
                None => None,
                Some(LimitClause::LimitOffset { limit: None, offset, .. }) => offset,
                Some(_) => return unsupported("a query cannot have both LIMIT and FETCH"),
            };
            let limit = Some(fetch.quantity.unwrap_or_else(|| nodes::number("1")));
            query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by: vec![] });
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Failure> {
        if let SetExpr::Values(values) = &mut *query.body {
            for row in &mut values.rows {
                row.iter_mut().for_each(|value| self.type_constant(value));
            }
        }
        for select in names::selects(&mut query.body) {
            for item in &mut select.projection {
                if let SelectItem::ExprWithAlias { expr, .. } = item {
                    self.type_constant(expr);
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Failure> {
        // While a statement is described, `listings_at` accepts only a bare parameter.
        if let TableFactor::Table { name, args: Some(arguments), .. } = table
            && [listings_at::NAME, listings_at::KNOWN_NAME]
                .iter()
                .any(|it| names::last(name) == *it)
        {
            for argument in nodes::expressions(&mut arguments.args) {
                if let Expr::Cast { expr, data_type, .. } = argument
                    && nodes::as_parameter(expr).is_some()
                {
                    self.note_cast(expr, &data_type.to_string());
                    *argument = nodes::take(expr);
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Failure> {
        self.table_function(table);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<Failure> {
        let is_nested = match expression {
            Expr::BinaryOp { op, .. } => {
                matches!(
                    op,
                    BinaryOperator::Divide | BinaryOperator::Modulo | BinaryOperator::PGExp
                )
            }
            _ => true,
        };
        let depth = self.depths.last().unwrap_or(&0) + usize::from(is_nested);
        if depth > DEPTH_MAX {
            let message = format!("an expression can be nested at most {DEPTH_MAX} levels deep");
            return ControlFlow::Break(Failure::new(code::LIMIT, message));
        }
        self.depths.push(depth);
        absent::prune_subquery(expression);
        expressions::bind_minus(expression);
        self.json_values += expressions::json_balance(expression);
        self.expand_array(expression).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<Failure> {
        self.depths.pop();
        self.expression(expression);
        ControlFlow::Continue(())
    }
}
