//! Statements that give a query the same result in DuckDB.

use std::path::Path;

use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use platbook_parser::parse_time;
use platbook_storage::Location;
use platbook_warehouse::changes;
use platbook_warehouse::corrections::CORRECTIONS_TABLE;

use crate::engine::TABLES;
use crate::listings_at::Selection;
use crate::query::{NOW, Query};
use crate::{gaps, listings_at, sales};

const SETUP: &str = "INSTALL delta; LOAD delta;
SET TimeZone = 'UTC';
SET default_null_order = 'nulls_last_on_asc_first_on_desc';";

/// DuckDB's `//` is DataFusion's `/`. Its `integer_division` setting would not affect a query that
/// is parsed together with it.
fn with_integer_division(sql: &str) -> anyhow::Result<String> {
    let tokens = Tokenizer::new(&GenericDialect, sql).with_unescape(false).tokenize()?;
    let text = |token: Token| if token == Token::Div { " // ".into() } else { token.to_string() };
    Ok(tokens.into_iter().map(text).collect())
}

pub(crate) fn translate(at: &Location, query: &Query) -> anyhow::Result<String> {
    for name in [gaps::TABLE, gaps::PROGRESS_TABLE] {
        anyhow::ensure!(!query.mentions(name), "DuckDB has no {name}");
    }
    let mut lines = vec![SETUP.to_string()];
    // A warehouse that has not been upgraded yet lacks the last three tables.
    let exists = |name: &str| Path::new(&format!("{at}/{name}")).exists();
    let has_corrections = exists(CORRECTIONS_TABLE) || !exists(changes::TABLE);
    let is_read = |name: &str| {
        query.reads(name)
            || (name == CORRECTIONS_TABLE && has_corrections && query.mentions(listings_at::NAME))
    };
    for name in TABLES[..3].iter().chain(TABLES[3..].iter().filter(|name| is_read(name))) {
        let path = format!("{at}/{name}").replace('\'', "''");
        lines.push(format!("CREATE VIEW {name} AS FROM delta_scan('{path}');"));
    }
    if query.mentions(sales::NAME) {
        lines.push(format!("CREATE VIEW {} AS {};", sales::NAME, sales::SQL.trim()));
    }
    let mut query = Query { sql: with_integer_division(&query.sql)?, ..query.clone() };
    for name in [listings_at::NAME, listings_at::KNOWN_NAME] {
        if !query.mentions(name) {
            continue;
        }
        let is_corrected = has_corrections && name == listings_at::NAME;
        let select =
            |rows: Selection<'_>| if is_corrected { rows.corrected() } else { rows.known() };
        let time = format!(
            "CASE WHEN t::VARCHAR = '{NOW}' THEN now() ELSE coalesce(to_timestamp(\
             TRY_CAST(t::VARCHAR AS BIGINT) / 1e3), t::VARCHAR::TIMESTAMPTZ) END"
        );
        let [now, then] = ["now()", &time]
            .map(|time| select(Selection::new(time, &format!("strftime({time}, '%Y-%m')"))));
        lines.push(format!("CREATE MACRO {name}() AS TABLE ({now}), (t) AS TABLE ({then});"));
        // Platbook reads more forms of a time than DuckDB does.
        for (at, value) in query.values.iter_mut().enumerate() {
            if query.sql.contains(&format!("{name}(${})", at + 1))
                && let Some(time) = parse_time(value)
            {
                *value = time.0.to_string();
            }
        }
    }
    lines.push(query.for_duckdb());
    Ok(lines.join("\n"))
}
