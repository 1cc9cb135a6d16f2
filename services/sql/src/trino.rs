//! Translates the predefined queries to Trino's dialect.
//!
//! The rules are textual and cover only the constructs that those queries use. `make trino` checks
//! that each translation returns the same rows.

use anyhow::Context;
use platbook_parser::parse_time;

use crate::listings_at::Selection;
use crate::query::{NOW, Query};
use crate::sales;

const REPLACEMENTS: [(&str, &str); 3] = [
    ("date_part('year', ", "year("),
    (" days'", "' DAY"),
    // Trino sorts nulls last in both directions.
    (" DESC", " DESC NULLS FIRST"),
];
const LISTINGS_AT: &str = "listings_at($2) WHERE";

/// Returns a predefined query as a Trino statement, with its parameters as string literals.
pub(crate) fn translate(query: &Query) -> anyhow::Result<String> {
    let mut sql = expand_medians(query.sql.trim());
    if query.mentions(sales::NAME) {
        sql = format!("WITH {} AS ({})\n{sql}", sales::NAME, sales::SQL);
    }
    for (from, to) in REPLACEMENTS {
        sql = sql.replace(from, to);
    }
    if let Some(time) = query.values.get(1).filter(|_| sql.contains(LISTINGS_AT)) {
        // Neither form needs `listing_corrections`, which a catalog may not have registered.
        let select = |rows: Selection<'_>| if time == NOW { rows.known() } else { rows.derived() };
        let time = timestamp(time)?;
        let rows = select(Selection::new(&time, &format!("date_format({time}, '%Y-%m')")));
        sql = sql.replace(LISTINGS_AT, &format!("({rows}) WHERE"));
    }
    // Parameters come last and in one pass, so no rule ever applies to their text.
    let mut pieces = sql.split('$');
    let mut bound = pieces.next().unwrap_or_default().to_string();
    for piece in pieces {
        let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        let number: usize = piece[..piece.len() - rest.len()].parse()?;
        let value = query.values.get(number - 1).context("a parameter is missing")?;
        bound.extend(["'", &value.replace('\'', "''"), "'", rest]);
    }
    Ok(bound + ";")
}

fn timestamp(text: &str) -> anyhow::Result<String> {
    if text == NOW {
        return Ok("now()".to_string());
    }
    let time = parse_time(text)
        .with_context(|| format!("invalid time {text:?}; use the form '2026-11-01 12:00:00+00'"))?;
    Ok(format!("CAST(from_unixtime_nanos({}000000) AS TIMESTAMP(3) WITH TIME ZONE)", time.0))
}

/// Replaces each `median(X)` with an exact equivalent. Trino has only approximate percentiles.
fn expand_medians(sql: &str) -> String {
    let Some((before, after)) = sql.split_once("median(") else { return sql.to_string() };
    let mut depth = 1;
    let end = after.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    let Some(end) = end else { return sql.to_string() };
    let value = &after[..end];
    format!(
        "{before}transform(\n  \
         ARRAY[array_sort(array_agg({value}) FILTER (WHERE {value} IS NOT NULL))],\n  \
         v -> (v[(cardinality(v) + 1) / 2] + v[cardinality(v) / 2 + 1]) / 2e0)[1]{}",
        expand_medians(&after[end + 1..])
    )
}
