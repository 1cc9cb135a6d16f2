//! Plans a query with PostgreSQL's semantics, so that it has PostgreSQL's result, fails or warns.
//!
//! There are three steps. The [`queries::Translator`] rewrites the syntax tree, mostly into calls
//! of [`builtin`] functions. DataFusion plans it, with the operators of [`arithmetic`]. Finally,
//! [`operands`] corrects the implicit conversions. `platbook sql` uses none of this.

mod arithmetic;
mod arrays;
pub(crate) mod builtin;
mod calendar;
mod calls;
pub(crate) mod casts;
mod clauses;
mod expressions;
mod guards;
mod math;
pub(crate) mod names;
pub(crate) mod nodes;
mod operands;
mod queries;
mod subqueries;

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::sql::parser::Statement as Parsed;
use datafusion::sql::sqlparser::ast::{SelectItem, Statement, VisitMut};

use self::names::Suffixed;
use self::queries::Translator;
use super::Failure;
use crate::planner::syntax;

/// A query that is ready to run.
pub(super) struct Planned {
    pub(super) state: SessionState,
    pub(super) plan: LogicalPlan,
    translator: Translator,
}

pub(super) async fn plan(
    mut state: SessionState,
    mut query: Statement,
) -> Result<Planned, Failure> {
    syntax::correct(&mut query)?;
    for function in [math::functions(), arrays::functions(), vec![calendar::age()]].concat() {
        state.register_udf(Arc::new(function))?;
    }
    state.register_expr_planner(Arc::new(arithmetic::Operators))?;
    state.config_mut().options_mut().sql_parser.enable_subquery_sort_elimination = false;
    if !mixes_wildcards(&query) {
        return translate(state, query, Suffixed::Computed).await;
    }
    // Only planning shows whether a wildcard repeats a column, as in `SELECT zip, *`.
    match translate(state.clone(), query.clone(), Suffixed::Computed).await {
        Ok(planned) => Ok(planned),
        Err(failure) => translate(state, query, Suffixed::All).await.map_err(|_| failure),
    }
}

/// Plans a query that was written for DataFusion.
pub(super) async fn plan_verbatim(
    state: SessionState,
    query: Statement,
) -> Result<Planned, Failure> {
    let plan = state.statement_to_plan(Parsed::Statement(Box::new(query))).await?;
    Ok(Planned { state, plan, translator: Translator::new(Suffixed::None) })
}

fn mixes_wildcards(statement: &Statement) -> bool {
    let Statement::Query(query) = statement else { return false };
    let is_wildcard = |item: &SelectItem| names::of_item(item).is_none();
    let items = query.body.as_select().map_or(&[][..], |select| &select.projection);
    items.len() > 1 && items.iter().any(is_wildcard)
}

async fn translate(
    mut state: SessionState,
    mut query: Statement,
    suffixed: Suffixed,
) -> Result<Planned, Failure> {
    let mut translator = Translator::new(suffixed);
    subqueries::check(&query).for_each(|warning| translator.warn(warning));
    if let ControlFlow::Break(failure) = query.visit(&mut translator) {
        return Err(failure);
    }
    if translator.json_values > 0 {
        translator.warn(expressions::JSON_VALUE);
    }
    for (_, function) in translator.functions.drain() {
        state.register_udf(Arc::new(function))?;
    }
    let plan = state.statement_to_plan(Parsed::Statement(Box::new(query))).await?;
    let plan = operands::align(plan, &mut translator.warnings)?;
    Ok(Planned { state, plan, translator })
}

impl Planned {
    pub(super) fn warnings(&self) -> &BTreeSet<String> {
        &self.translator.warnings
    }

    /// Returns the plan with its implicit casts, which can widen a column, as in a union.
    pub(super) fn coerced(&self) -> LogicalPlan {
        let options = self.state.config_options();
        let coerced =
            self.state.analyzer().execute_and_check(self.plan.clone(), options, |_, _| {});
        coerced.unwrap_or_else(|_| self.plan.clone())
    }

    /// Returns the types that casts or the context give to parameters such as `$1`.
    pub(super) fn parameters(&self) -> HashMap<String, DataType> {
        let mut found = self.translator.parameters.clone();
        let mut note = |expression: &Expr| {
            let (parameter, kind) = match expression {
                Expr::Placeholder(parameter) => (parameter, parameter.field.as_ref()?.data_type()),
                Expr::Cast(cast) => match &*cast.expr {
                    Expr::Placeholder(parameter) if parameter.field.is_none() => {
                        (parameter, cast.field.data_type())
                    }
                    _ => return None,
                },
                _ => return None,
            };
            let is_array = self.translator.arrays.contains(&parameter.id);
            let kind = if is_array { DataType::new_list(kind.clone(), true) } else { kind.clone() };
            found.entry(parameter.id.clone()).or_insert(kind);
            Some(())
        };
        // None of the closures fails.
        let _ = self.coerced().apply_with_subqueries(|node| {
            node.apply_expressions(|root| {
                root.apply(|expression| {
                    note(expression);
                    Ok(TreeNodeRecursion::Continue)
                })
            })
        });
        found
    }
}
