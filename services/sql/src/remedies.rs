//! Adds the supported spelling to the errors about SQL that DataFusion lacks.

use datafusion::error::DataFusionError;

const SUBQUERY: &str = "this subquery is not supported; rewrite it as a join";
const JSON: &str = "read a field with body->>'Key', an element with body->'Key'->>0, and test a \
    list with body->>'Key' LIKE '%\"value\"%'";
const RANGE: &str = "compare the bounds, as in valid_from <= t AND valid_to > t";
const SERIES: &str = "write FROM generate_series(DATE '2026-01-01', current_date, \
    INTERVAL '1 day') AS s (day) with constant bounds, and narrow it in WHERE";
const NUMBER: &str = "format a number with round and ||, as in '$' || round(x::numeric, 2)";
const WINDOW: &str = "compute the window's keys in a subquery, and refer to their names";
const SORT: &str = "this ORDER BY cannot be planned; sort a subquery whose LIMIT is above its \
    number of rows, as in SELECT * FROM (... LIMIT 1000000) AS q ORDER BY 1";

/// A part of DataFusion's message, and what to write instead.
const REMEDIES: [(&str, &str); 22] = [
    ("function 'json", JSON),
    ("found: ?", JSON),
    ("Unsupported SQL type JSON", JSON),
    ("function 'tstzrange'", RANGE),
    ("function 'tsrange'", RANGE),
    ("function 'daterange'", RANGE),
    ("Overlaps", RANGE),
    ("supported in tuples", "compare the fields one by one"),
    ("function 'generate_series'", SERIES),
    ("Arguments must be literals", SERIES),
    ("argument must be a date", SERIES),
    ("argument must be a timestamp", SERIES),
    ("Unsupported SQL type money", NUMBER),
    ("function to_char of a time(", NUMBER),
    ("infinity", "an open interval has valid_to >= '9999-01-01'"),
    ("Invalid timezone", "name a city, as in 'America/Los_Angeles'"),
    ("found: EXCLUDE", "subtract the row from the aggregate, as in sum(x) OVER (...) - x"),
    ("at idx: 2 in Window Function", "write coalesce(lag(x) OVER (...), y) if x is never null"),
    ("which would be ambiguous", "choose an alias that is not the name of a column"),
    ("Window schema has wrong number", WINDOW),
    ("Conflicting ordering", "compute each ordered aggregate in a subquery of its own"),
    ("duplicate unqualified field", "name the expressions in a subquery, and refer to the names"),
];

/// Returns a message with a remedy, if one is known.
pub(crate) fn explain(error: &DataFusionError) -> Option<String> {
    let message = match error.find_root() {
        DataFusionError::SQL(syntax, _) => syntax.to_string().into(),
        other => other.message(),
    };
    // For a subquery that it cannot turn into a join, DataFusion prints its own structures.
    let is_unplanned = message.starts_with("Physical plan does not support")
        && (message.contains("ubquery") || message.contains("OuterReference"));
    if is_unplanned || message.contains("__correlated_sq") {
        return Some(SUBQUERY.to_string());
    }
    // This message contains the whole physical plan.
    if message.contains("does not satisfy order requirements") {
        return Some(SORT.to_string());
    }
    with_remedy(&message)
}

pub(crate) fn with_remedy(message: &str) -> Option<String> {
    let (_, remedy) = REMEDIES.iter().find(|(part, _)| message.contains(part))?;
    // A second line would suggest a function that merely has a similar name.
    Some(format!("{}; {remedy}", message.lines().next()?.trim_end_matches('.')))
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::SessionContext;

    use super::*;

    #[test]
    fn a_fault_of_the_optimizer_is_reported_with_a_way_around_it() {
        for (message, remedy) in [
            ("Window schema has wrong number of fields. Expected 6 got 4", WINDOW),
            ("Plan: [\"UnionExec\"] does not satisfy order requirements: [n@0 DESC]", SORT),
        ] {
            let error = DataFusionError::Plan(message.to_string()).context("a rule failed");
            let text = explain(&error).unwrap();
            assert!(text.ends_with(remedy) && !text.contains("Exec"), "{text}");
        }
    }

    #[tokio::test]
    async fn unsupported_syntax_is_reported_with_the_supported_spelling() {
        for (query, remedy) in [
            ("SELECT * FROM jsonb_array_elements('[]')", JSON),
            ("SELECT tstzrange(now(), now())", RANGE),
            ("SELECT * FROM generate_series((SELECT 1), 2)", SERIES),
            ("SELECT 1::money", NUMBER),
        ] {
            let error = SessionContext::new().sql(query).await.unwrap_err();
            assert!(explain(&error).is_some_and(|text| text.ends_with(remedy)), "{error}");
        }
    }
}
