//! Statements that give a query the same result in DuckDB.

use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use platbook_protocol::listing::parse_time;
use platbook_storage::Location;

use crate::engine::TABLES;
use crate::listings_at;
use crate::query::{NOW, Query, SALES, SALES_SQL};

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
    anyhow::ensure!(!query.mentions(crate::gaps::TABLE), "DuckDB has no warehouse_gaps");
    let mut lines = vec![SETUP.to_string()];
    // A warehouse that has not been upgraded yet lacks the last two tables.
    for name in TABLES[..3].iter().chain(TABLES[3..].iter().filter(|name| query.reads(name))) {
        let path = format!("{at}/{name}").replace('\'', "''");
        lines.push(format!("CREATE VIEW {name} AS FROM delta_scan('{path}');"));
    }
    if query.mentions(SALES) {
        lines.push(format!("CREATE VIEW {SALES} AS {};", SALES_SQL.trim()));
    }
    let mut query = Query { sql: with_integer_division(&query.sql)?, ..query.clone() };
    if query.mentions(listings_at::NAME) {
        let time = format!(
            "CASE WHEN t::VARCHAR = '{NOW}' THEN now() ELSE coalesce(to_timestamp(\
             TRY_CAST(t::VARCHAR AS BIGINT) / 1e3), t::VARCHAR::TIMESTAMPTZ) END"
        );
        let [now, then] = ["now()", &time].map(|time| {
            listings_at::select(time, &format!("month <= strftime({time}, '%Y-%m') AND"), "")
        });
        lines.push(format!("CREATE MACRO listings_at() AS TABLE ({now}), (t) AS TABLE ({then});"));
        // Platbook reads more forms of a time than DuckDB does.
        for (at, value) in query.values.iter_mut().enumerate() {
            if query.sql.contains(&format!("listings_at(${})", at + 1))
                && let Some(time) = parse_time(value)
            {
                *value = time.0.to_string();
            }
        }
    }
    lines.push(query.for_duckdb());
    Ok(lines.join("\n"))
}
