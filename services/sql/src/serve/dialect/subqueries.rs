//! Finds statements that depend on how PostgreSQL evaluates a subquery: once, and in its order.
//!
//! DataFusion evaluates a `WITH` query for each reference, and divides sorted rows among threads.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, Function, FunctionArgumentClause, FunctionArguments, GroupByExpr, ObjectName,
    Query, SetExpr, SetOperator, SetQuantifier, Statement, Visit, Visitor, WindowType,
};

use super::names;

const UNSORTED: &str = "the rows of a subquery may lose their order here; repeat its ORDER BY in \
    the query, aggregate or window that reads them";
const REPEATED: &str = "a WITH query is evaluated for each reference here, so each gets other \
    random values; derive them from a key instead, as in md5(id)";
/// The functions whose result depends on the order of their input.
const POSITIONAL: &str =
    "array_agg first_value lag last_value lead nth_value ntile row_number string_agg";

#[derive(Default)]
struct Survey {
    /// For each query that is being visited, whether it has a sorted subquery so far.
    has_sorted_input: Vec<bool>,
    has_sorted_subquery: bool,
    has_positional_call: bool,
    passes_on_order: bool,
    has_random_subquery: bool,
    with_queries: HashSet<String>,
    references: HashMap<String, usize>,
    /// For each expression that is being visited, `has_sorted_input` of its query before it.
    outside_expression: Vec<bool>,
}

/// Returns the warnings about the subqueries of a statement that has not been translated.
pub(crate) fn check(statement: &Statement) -> impl Iterator<Item = &'static str> {
    let mut survey = Survey::default();
    let ControlFlow::Continue(()) = statement.visit(&mut survey);
    let is_reused = |name| survey.references.get(name).is_some_and(|count| *count > 1);
    let repeats = survey.has_random_subquery && survey.with_queries.iter().any(is_reused);
    let needs_order =
        survey.passes_on_order || (survey.has_sorted_subquery && survey.has_positional_call);
    needs_order.then_some(UNSORTED).into_iter().chain(repeats.then_some(REPEATED))
}

/// Returns whether a call depends on an order that it does not state.
fn is_positional(name: &str, call: &Function) -> bool {
    let is_listed = POSITIONAL.split(' ').any(|known| known == name);
    let is_order = |clause: &_| matches!(clause, FunctionArgumentClause::OrderBy(_));
    match (&call.over, &call.args) {
        (Some(WindowType::WindowSpec(window)), _) => {
            window.order_by.is_empty() && (is_listed || window.window_frame.is_some())
        }
        (Some(WindowType::NamedWindow(_)), _) => true,
        (None, FunctionArguments::List(list)) => is_listed && !list.clauses.iter().any(is_order),
        (None, _) => false,
    }
}

/// Returns false if PostgreSQL may hash the rows, so that a query cannot rely on their order.
fn keeps_order(body: &SetExpr) -> bool {
    match body {
        SetExpr::Select(select) => {
            select.distinct != Some(Distinct::Distinct)
                && matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
        }
        SetExpr::SetOperation { op, set_quantifier, .. } => {
            (*op, *set_quantifier) == (SetOperator::Union, SetQuantifier::All)
        }
        _ => true,
    }
}

impl Visitor for Survey {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Infallible> {
        let tables = query.with.iter().flat_map(|with| &with.cte_tables);
        self.with_queries.extend(tables.map(|table| names::folded(&table.alias.name)));
        self.has_sorted_input.push(false);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Infallible> {
        // A query can also read a sorted `WITH` query of one that encloses it.
        let reads_sorted = self.has_sorted_input.contains(&true);
        let has_sorted_input = self.has_sorted_input.pop() == Some(true);
        let is_sorted = query.order_by.is_some();
        let distinct = query.body.as_select().and_then(|select| select.distinct.as_ref());
        let shows_order = self.has_sorted_input.is_empty()
            || query.limit_clause.is_some()
            || query.fetch.is_some()
            || matches!(distinct, Some(Distinct::On(_)));
        self.passes_on_order |=
            reads_sorted && shows_order && !is_sorted && keeps_order(&query.body);
        self.has_sorted_subquery |= has_sorted_input;
        if let Some(parent) = self.has_sorted_input.last_mut() {
            *parent |= is_sorted || (has_sorted_input && keeps_order(&query.body));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<Infallible> {
        *self.references.entry(names::last(name)).or_default() += 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expression: &Expr) -> ControlFlow<Infallible> {
        self.outside_expression.push(self.has_sorted_input.last() == Some(&true));
        if let Expr::Function(call) = expression {
            let name = names::last(&call.name);
            self.has_positional_call |= is_positional(&name, call);
            self.has_random_subquery |= name == "random" && self.has_sorted_input.len() > 1;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<Infallible> {
        // A subquery in an expression supplies a value rather than rows.
        let before = self.outside_expression.pop() == Some(true);
        if let Some(current) = self.has_sorted_input.last_mut() {
            *current = before;
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::dialect::nodes;

    fn warnings(text: &str) -> Vec<&'static str> {
        check(&Statement::Query(nodes::template(text.to_string().leak()))).collect()
    }

    #[test]
    fn only_a_query_that_relies_on_the_order_of_a_subquery_is_warned() {
        let of_sorted = |text| warnings(&format!("WITH t AS (SELECT x FROM s ORDER BY x) {text}"));
        for text in [
            "SELECT x FROM t",
            "SELECT string_agg(x, ',') FROM t ORDER BY 1",
            "SELECT row_number() OVER () FROM t ORDER BY 1",
            "SELECT sum(x) OVER (ROWS 2 PRECEDING) FROM t ORDER BY 1",
            "SELECT x FROM (SELECT x FROM t LIMIT 1) u ORDER BY x",
            "SELECT x FROM (SELECT DISTINCT ON (x / 2) x FROM t) u ORDER BY x",
        ] {
            assert_eq!(of_sorted(text), [UNSORTED], "{text}");
        }
        for text in [
            "SELECT x FROM t ORDER BY x LIMIT 1",
            "SELECT x, count(*) FROM t GROUP BY x",
            "SELECT string_agg(x, ',' ORDER BY x) FROM t ORDER BY 1",
            "SELECT lag(x) OVER (ORDER BY x), sum(x) OVER () FROM t ORDER BY 1",
        ] {
            assert!(of_sorted(text).is_empty(), "{text}");
        }
        assert!(warnings("SELECT (SELECT x FROM s ORDER BY x LIMIT 1)").is_empty());
    }

    #[test]
    fn random_values_are_warned_of_if_they_are_read_twice() {
        let with = "WITH t AS (SELECT random() r), u AS (SELECT r FROM t)";
        assert_eq!(warnings(&format!("{with} SELECT 1 FROM u a, u b")), [REPEATED]);
        assert!(warnings(&format!("{with} SELECT 1 FROM u")).is_empty());
    }
}
