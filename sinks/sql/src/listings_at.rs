//! The table functions that return the listings as of a point in time.
//!
//! `listings_at(TIME)` returns the market as it was, by the send times of the messages. It starts
//! from `listing_history` and applies the changes after its last complete month, except those that
//! a late message has corrected. `listings_known_at(TIME)` returns what the store had at that time.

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
use platbook_warehouse::internal::CORRECTIONS_TABLE;
use platbook_warehouse::month::Month;
use platbook_warehouse::{changes, history};

use crate::engine::Pinned;
use crate::query::{NOW, Query};

pub(crate) const NAME: &str = "listings_at";
pub(crate) const KNOWN_NAME: &str = "listings_known_at";
/// The rows of `listing_changes` that take effect at their own time, as a `FROM` clause with the
/// start of a `WHERE` clause.
pub(crate) const UNCORRECTED: &str = "listing_changes LEFT JOIN \
    (SELECT zip AS corrected_zip, id AS corrected_id, revision AS corrected \
    FROM listing_corrections) AS corrections ON zip = corrected_zip AND id = corrected_id \
    WHERE reason <> 'late' AND (corrected IS NULL OR revision > corrected)";
/// Ranks the rows from the store above imports, and both above `listing_history`.
const SOURCE: &str = "op, CASE reason WHEN 'import' THEN 1 ELSE 2 END AS source";

/// Returns whether a query reads a table through one of the functions.
pub(crate) fn reads(query: &Query, table: &str) -> bool {
    (query.mentions(NAME) && [changes::TABLE, history::TABLE, CORRECTIONS_TABLE].contains(&table))
        || (query.mentions(KNOWN_NAME) && table == changes::TABLE)
}

/// The function, with the tables that it reads.
#[derive(Clone)]
pub(crate) struct ListingsAt {
    pub(crate) name: &'static str,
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
            return plan_err!(
                "{} takes one constant time, such as '2026-11-01 12:00:00+00'; for the times in a \
                 column, join listing_history ON valid_from <= time AND valid_to > time",
                self.name
            );
        };
        let query = self.query(at);
        // All tables are registered, so planning completes without waiting.
        let planned = self.state.create_logical_plan(&query).boxed().now_or_never();
        let Some(plan) = planned else {
            return plan_err!("cannot plan {}: a table is missing", self.name);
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
        let time = format!("to_timestamp_millis({})", at.0);
        let month = format!("'{}'", Month::of(at));
        if self.name == KNOWN_NAME {
            return select_known(&time, &month);
        }
        let Some((changes, history)) = self.changes.upgrade().zip(self.history.upgrade()) else {
            return latest(&changed(&time, &month));
        };
        // A change of any later month can have been sent before `at`.
        let Some(whole) = last_whole_month(&changes, &history, self.now) else {
            return select(&time, &month);
        };
        latest(&format!(
            "{} AND month > '{whole}' UNION ALL {} AND month >= '{}'",
            changed(&time, &month),
            derived(&time, &month),
            whole.min(Month::of(at))
        ))
    }
}

fn names() -> String {
    let names = history::columns_of_changes().map(|column| column.name);
    names.filter(|name| *name != "op").collect::<Vec<_>>().join(", ")
}

/// Returns `listings_at` as a query that other engines can run too. The arguments are expressions
/// for the time and for its partition.
pub(crate) fn select(time: &str, month: &str) -> String {
    latest(&format!("{} UNION ALL {}", changed(time, month), derived(time, month)))
}

/// The same for `listings_known_at`.
pub(crate) fn select_known(time: &str, month: &str) -> String {
    latest(&format!(
        "SELECT {}, {SOURCE} FROM listing_changes \
         WHERE reason <> 'late' AND month <= {month} AND changed_at <= {time}",
        names()
    ))
}

/// Selects the versions that were current according to the last round.
pub(crate) fn derived(time: &str, month: &str) -> String {
    format!(
        "SELECT {}, 'upsert' AS op, 0 AS source FROM listing_history \
         WHERE month <= {month} AND valid_from <= {time} AND valid_to > {time}",
        names().replace("changed_at", "version_from AS changed_at")
    )
}

fn changed(time: &str, month: &str) -> String {
    format!(
        "SELECT {}, {SOURCE} FROM {UNCORRECTED} \
         AND (effective_at <= {time} OR (month <= {month} AND changed_at <= {time}))",
        names().replace("changed_at", "coalesce(effective_at, changed_at) AS changed_at")
    )
}

fn latest(rows: &str) -> String {
    format!(
        "SELECT {} FROM (SELECT *, row_number() OVER \
         (PARTITION BY zip, id ORDER BY source DESC, revision DESC) AS place FROM ({rows})) \
         WHERE place = 1 AND op = 'upsert'",
        names()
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
