//! The table function `listings_at(TIME)`, which returns the listings as of a point in time.
//!
//! It starts from the last complete month of `listing_history` and applies the later changes,
//! ordering them by the same rules as `listing_history`.

use std::fmt;
use std::sync::{Arc, Weak};

use datafusion::catalog::{TableFunctionArgs, TableFunctionImpl, TableProvider};
use datafusion::common::{ScalarValue, plan_err};
use datafusion::datasource::ViewTable;
use datafusion::error::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use futures_util::FutureExt;
use platbook_protocol::TimeMs;
use platbook_protocol::listing::parse_time;
use platbook_warehouse::column::Kind;
use platbook_warehouse::fold::last_whole_month;
use platbook_warehouse::history;
use platbook_warehouse::month::Month;

use crate::engine::Pinned;
use crate::query::NOW;

pub(crate) const NAME: &str = "listings_at";

/// The function, with the tables that it reads.
pub(crate) struct ListingsAt {
    pub(crate) state: SessionState,
    pub(crate) changes: Weak<Pinned>,
    pub(crate) history: Weak<Pinned>,
    pub(crate) now: TimeMs,
    /// The query parameters `$1`, `$2` and so on.
    pub(crate) values: Vec<String>,
}

impl fmt::Debug for ListingsAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListingsAt").finish_non_exhaustive()
    }
}

impl TableFunctionImpl for ListingsAt {
    fn call_with_args(&self, args: TableFunctionArgs<'_, '_>) -> Result<Arc<dyn TableProvider>> {
        let at = match args.exprs() {
            [] => Some(self.now),
            [Expr::Placeholder(place)] => match self.value(&place.id) {
                Some(NOW) => Some(self.now),
                value => value.and_then(parse_time),
            },
            [Expr::Literal(text, _)] if text.try_as_str() == Some(Some(NOW)) => Some(self.now),
            [time] => time_of(time),
            _ => None,
        };
        let Some(at) = at else {
            return plan_err!("listings_at takes a time, such as '2026-11-01 12:00:00+00'");
        };
        let query = self.query(at);
        // All tables are registered, so planning completes without waiting.
        let planned = self.state.create_logical_plan(&query).boxed().now_or_never();
        let Some(plan) = planned else {
            return plan_err!("cannot plan listings_at: a table is missing");
        };
        Ok(Arc::new(ViewTable::new(plan?, None)))
    }
}

impl ListingsAt {
    /// Returns the value of a placeholder such as `$2`.
    fn value(&self, place: &str) -> Option<&str> {
        let number: usize = place.strip_prefix('$')?.parse().ok()?;
        self.values.get(number.checked_sub(1)?).map(String::as_str)
    }

    fn query(&self, at: TimeMs) -> String {
        let tables = self.changes.upgrade().zip(self.history.upgrade());
        let whole = tables.and_then(|(changes, history)| last_whole_month(&changes, &history, at));
        let month = Month::of(at);
        let time = |time: TimeMs| format!("to_timestamp_millis({})", time.0);
        let (since, before) = match whole {
            None => (String::new(), String::new()),
            Some(whole) => (
                format!("month > '{whole}' AND"),
                format!(
                    "UNION ALL SELECT {}, 'upsert' AS op, 0 AS source FROM listing_history \
                     WHERE month = '{whole}' AND valid_to >= {}",
                    names().replace("changed_at", "version_from AS changed_at"),
                    time(whole.next().start())
                ),
            ),
        };
        select(&time(at), &format!("{since} month <= '{month}' AND"), &before)
    }
}

fn names() -> String {
    let names = history::columns_of_changes().map(|column| column.name);
    names.filter(|name| *name != "op").collect::<Vec<_>>().join(", ")
}

/// Returns the function as a query that other engines can run too. `months` restricts the changes,
/// and `before` adds the versions that precede them.
pub(crate) fn select(time: &str, months: &str, before: &str) -> String {
    let names = names();
    format!(
        "SELECT {names} FROM (SELECT *, row_number() OVER \
         (PARTITION BY zip, id ORDER BY source DESC, revision DESC) AS place FROM \
         (SELECT {names}, op, CASE reason WHEN 'import' THEN 1 ELSE 2 END AS source \
         FROM listing_changes WHERE {months} changed_at <= {time} {before})) \
         WHERE place = 1 AND op = 'upsert'"
    )
}

/// Evaluates a constant expression, such as `now() - INTERVAL '7 days'`, to a time.
fn time_of(expression: &Expr) -> Option<TimeMs> {
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_current_time().build());
    let Ok(Expr::Literal(value, _)) = simplifier.simplify(expression.clone()) else { return None };
    match value {
        ScalarValue::Utf8(text) | ScalarValue::Utf8View(text) => parse_time(text.as_deref()?),
        value => match value.cast_to(&Kind::Time.arrow()).ok()? {
            ScalarValue::TimestampMicrosecond(time, _) => {
                u64::try_from(time?.div_euclid(1_000)).ok().map(TimeMs)
            }
            _ => None,
        },
    }
}
