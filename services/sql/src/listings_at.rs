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
use platbook_parser::parse_time;
use platbook_protocol::TimeMs;
use platbook_warehouse::column::Kind;
use platbook_warehouse::corrections::CORRECTIONS_TABLE;
use platbook_warehouse::month::Month;
use platbook_warehouse::whole_months::WholeMonths;
use platbook_warehouse::{changes, history};

use crate::coverage::Reach;
use crate::engine::Pinned;
use crate::files::map_scans;
use crate::public::Purpose;
use crate::query::{NOW, Query};

pub(crate) const NAME: &str = "listings_at";
pub(crate) const KNOWN_NAME: &str = "listings_known_at";
/// The rows of `listing_changes` that take effect at their own time, as a `FROM` clause with the
/// start of a `WHERE` clause.
pub(crate) const UNCORRECTED: &str = "listing_changes LEFT JOIN \
    (SELECT zip AS corrected_zip, id AS corrected_id, revision AS corrected \
    FROM listing_corrections) AS corrections ON zip = corrected_zip AND id = corrected_id \
    WHERE reason <> 'late' AND (corrected IS NULL OR revision > corrected)";
/// The same without corrections.
const PUNCTUAL: &str = "listing_changes WHERE reason <> 'late'";
/// The columns that select a listing's latest row.
const KEYS: [&str; 3] = ["zip", "id", "revision"];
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
    pub(crate) whole_months: Arc<WholeMonths>,
    pub(crate) has_corrections: bool,
    pub(crate) now: TimeMs,
    /// The query that calls the function.
    pub(crate) query: Query,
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
        let query = self.sql(at);
        // All tables are registered, so planning completes without waiting.
        let planned = self.state.create_logical_plan(&query).boxed().now_or_never();
        let Some(plan) = planned else {
            return plan_err!("cannot plan {}: a table is missing", self.name);
        };
        let plan = map_scans(plan?, |table, files| {
            let purpose = if table == changes::TABLE { Purpose::Latest } else { Purpose::Table };
            files.with_reach(Reach::At(at)).with_purpose(purpose)
        })?;
        Ok(Arc::new(ViewTable::new(plan, None)))
    }
}

impl ListingsAt {
    /// Returns the value of a placeholder such as `$2`.
    fn value(&self, place: &str) -> Option<&str> {
        let number: usize = place.strip_prefix('$')?.parse().ok()?;
        self.query.values.get(number.checked_sub(1)?).map(String::as_str)
    }

    fn sql(&self, at: TimeMs) -> String {
        let time = format!("to_timestamp_millis({})", at.0);
        let month = format!("'{}'", Month::of(at));
        // Planning takes longer than reading one ZIP, and grows with every column and join.
        let rows = Selection {
            names: names(|name| KEYS.contains(&name) || self.query.may_read_column(name)),
            changes: if self.has_corrections { UNCORRECTED } else { PUNCTUAL },
            time: &time,
            month: &month,
        };
        if self.name == KNOWN_NAME {
            return rows.known();
        }
        let Some((changes, history)) = self.changes.upgrade().zip(self.history.upgrade()) else {
            return rows.latest(&rows.changed());
        };
        // A change of any later month can have been sent before `at`.
        let Some(whole) = self.whole_months.last(&changes, &history, self.now) else {
            return rows.corrected();
        };
        rows.latest(&format!(
            "{} AND month > '{whole}' UNION ALL {} AND month >= '{}'",
            rows.changed(),
            rows.derived(),
            whole.min(Month::of(at))
        ))
    }
}

fn names(is_wanted: impl Fn(&str) -> bool) -> String {
    let names = history::columns_of_changes().map(|column| column.name);
    names.filter(|name| *name != "op" && is_wanted(name)).collect::<Vec<_>>().join(", ")
}

/// Writes the queries of the listings at one time, in SQL that other engines can run too.
pub(crate) struct Selection<'a> {
    names: String,
    /// [`UNCORRECTED`], or an equivalent.
    changes: &'static str,
    time: &'a str,
    month: &'a str,
}

impl<'a> Selection<'a> {
    /// Selects every column. The arguments are expressions for the time and for its partition.
    pub(crate) fn new(time: &'a str, month: &'a str) -> Selection<'a> {
        Selection { names: names(|_| true), changes: UNCORRECTED, time, month }
    }

    /// Returns the query of `listings_at`.
    pub(crate) fn corrected(&self) -> String {
        self.latest(&format!("{} UNION ALL {}", self.changed(), self.derived()))
    }

    /// Returns the query of `listings_known_at`.
    pub(crate) fn known(&self) -> String {
        let Selection { names, time, month, .. } = self;
        self.latest(&format!(
            "SELECT {names}, {SOURCE} FROM {PUNCTUAL} AND month <= {month} AND changed_at <= {time}"
        ))
    }

    /// Selects the versions that were current according to the last round.
    pub(crate) fn derived(&self) -> String {
        let Selection { names, time, month, .. } = self;
        format!(
            "SELECT {}, 'upsert' AS op, 0 AS source FROM listing_history \
             WHERE month <= {month} AND valid_from <= {time} AND valid_to > {time}",
            names.replace("changed_at", "version_from AS changed_at")
        )
    }

    fn changed(&self) -> String {
        let Selection { names, changes, time, month } = self;
        format!(
            "SELECT {}, {SOURCE} FROM {changes} \
             AND (effective_at <= {time} OR (month <= {month} AND changed_at <= {time}))",
            names.replace("changed_at", "coalesce(effective_at, changed_at) AS changed_at")
        )
    }

    fn latest(&self, rows: &str) -> String {
        format!(
            "SELECT {} FROM (SELECT *, row_number() OVER \
             (PARTITION BY zip, id ORDER BY source DESC, revision DESC) AS place FROM ({rows})) \
             WHERE place = 1 AND op = 'upsert'",
            self.names
        )
    }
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
