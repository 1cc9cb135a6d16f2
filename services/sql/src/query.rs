//! Queries and their parameters. Parameters are always bound, never parsed as SQL.

use std::fmt::Write as _;

use anyhow::{bail, ensure};
use datafusion::common::ScalarValue;

use crate::sales;

/// The prefix of a predefined query's name.
const PREFIX: char = '@';
/// The parameter value that `listings_at` interprets as the current time.
pub(crate) const NOW: &str = "now";

/// A predefined query.
struct Predefined {
    name: &'static str,
    /// The parameters in usage notation. The last one may be optional or repeated.
    values: &'static str,
    description: &'static str,
    sql: &'static str,
}

const ALL: [Predefined; 10] = [
    Predefined {
        name: "market",
        values: "ZIP [TIME]",
        description: "Listings in a ZIP, now or at a given time",
        sql:
            "SELECT id, list_price, standard_status, bedrooms_total, living_area, unparsed_address,
market, close_price, visibility
FROM listings_at($2) WHERE zip = $1 ORDER BY list_price DESC, id",
    },
    Predefined {
        name: "prices",
        values: "ZIP [MARKET]",
        description: "Median asking price, by week",
        sql:
            "SELECT date_trunc('week', day) AS week, median(median_list_price) AS median_list_price
FROM zip_days WHERE zip = $1 AND active > 0 GROUP BY 1 ORDER BY 1",
    },
    Predefined {
        name: "days",
        values: "ZIP [MARKET]",
        description: "Median days on the market, by week",
        sql: "SELECT date_trunc('week', day) AS week, median(median_days_listed) AS median_days
FROM zip_days WHERE zip = $1 AND active > 0 GROUP BY 1 ORDER BY 1",
    },
    Predefined {
        name: "cuts",
        values: "MONTH [MARKET]",
        description: "Price cuts and rises by ZIP in a month, such as 2026-11",
        sql: "SELECT zip, sum(price_cuts) AS cuts, sum(price_rises) AS rises
FROM zip_days WHERE month = $1 GROUP BY zip ORDER BY cuts DESC, zip",
    },
    Predefined {
        name: "compare",
        values: "ID...",
        description: "Prices of some listings over time",
        sql: "SELECT valid_from, id, list_price, standard_status
FROM listing_history WHERE id IN ($1) AND valid_from = version_from ORDER BY valid_from, id",
    },
    Predefined {
        name: "history",
        values: "ID",
        description: "Price and status history of a listing, by event date",
        sql: crate::history::SQL,
    },
    Predefined {
        name: "trends",
        values: "ZIP [MARKET]",
        description: "New listings, closings, prices and inventory, by month",
        // It joins on `max(month)`. With the plain column, DataFusion would pass the list of all
        // months down as a filter, and evaluate it for every file.
        sql: include_str!("queries/trends.sql"),
    },
    Predefined {
        name: "reductions",
        values: "ZIP [MARKET]",
        description: "Price cuts of the last 30 days on listings that are still active",
        sql: crate::reductions::SQL,
    },
    Predefined {
        name: "sale_to_list",
        values: "ZIP",
        description: "Median ratio of the closing price to the last asking price, by month",
        sql: "SELECT month, median(close_price / list_price) AS sale_to_list, count(*) AS sales
FROM listing_sales WHERE zip = $1 AND list_price > 0 GROUP BY month ORDER BY month",
    },
    Predefined {
        name: "resales",
        values: "ZIP",
        description: "Repeat sales of the same home, with the previous price",
        sql: include_str!("queries/resales.sql"),
    },
];

/// SQL text and its parameter values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) sql: String,
    pub(crate) values: Vec<String>,
}

impl Query {
    /// Builds a query from command-line arguments.
    pub(crate) fn of(text: &str, mut values: Vec<String>) -> anyhow::Result<Query> {
        let Some(name) = text.trim().strip_prefix(PREFIX) else {
            return Ok(Query { sql: text.to_string(), values });
        };
        let Some(predefined) = ALL.iter().find(|predefined| predefined.name == name) else {
            bail!("unknown predefined query {PREFIX}{name}; --help lists them");
        };
        if let Some(zip) = values.first().filter(|_| predefined.values.starts_with("ZIP")) {
            let is_zip = zip.len() == 5 && zip.bytes().all(|byte| byte.is_ascii_digit());
            ensure!(is_zip, "invalid ZIP {zip:?}: expected five digits, including leading zeros");
        }
        if predefined.values.ends_with("[TIME]") && values.len() == 1 {
            values.push(NOW.to_string());
        }
        if predefined.values.ends_with("[MARKET]") && matches!(values.len(), 1 | 2) {
            return Query::for_market(predefined.sql, values);
        }
        let wanted = predefined.values.split(' ').count();
        let is_list = predefined.values.ends_with("...");
        let fits = if is_list { !values.is_empty() } else { values.len() == wanted };
        ensure!(fits, "wrong number of parameters; usage: {PREFIX}{name} {}", predefined.values);
        let places: Vec<String> = (1..=values.len()).map(|place| format!("${place}")).collect();
        let sql = if is_list {
            predefined.sql.replace("$1", &places.join(", "))
        } else {
            predefined.sql.to_string()
        };
        Ok(Query { sql, values })
    }

    /// Returns whether a command-line argument names a predefined query.
    pub(crate) fn is_predefined(text: &str) -> bool {
        text.trim().starts_with(PREFIX)
    }

    /// Builds a query whose optional second parameter is a market.
    fn for_market(sql: &str, mut values: Vec<String>) -> anyhow::Result<Query> {
        let mut sql = sql.to_string();
        if let Some(market) = values.get(1) {
            let is_known = ["sale", "lease", "land"].contains(&market.as_str());
            ensure!(is_known, "unknown market {market:?}; use sale, lease or land");
            // The default reads `zip_days`, which also exists before a warehouse is upgraded.
            sql = sql.replace("zip_days WHERE", "market_days WHERE market = $2 AND");
        } else if sql.contains("$2") {
            values.push("sale".to_string());
        }
        Ok(Query { sql, values })
    }

    /// Returns whether the SQL text contains a lowercase name, ignoring case.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.sql.to_lowercase().contains(name)
    }

    /// Returns false if the query is known not to read a column. Only predefined queries are known,
    /// because others can refer to columns by position, or need all names for an error message.
    pub(crate) fn may_read_column(&self, name: &str) -> bool {
        let is_known = ALL.iter().any(|predefined| predefined.sql == self.sql);
        !is_known || self.sql.contains('*') || self.mentions(name)
    }

    /// Returns whether the query names a table, or a view that takes its rows from it.
    pub(crate) fn reads(&self, table: &str) -> bool {
        self.mentions(table) || (self.mentions(sales::NAME) && sales::TABLES.contains(&table))
    }

    /// Returns the parameters as DataFusion values.
    pub(crate) fn scalars(&self) -> Vec<ScalarValue> {
        self.values.iter().map(|value| ScalarValue::Utf8(Some(value.clone()))).collect()
    }

    /// Renders the query for DuckDB.
    pub(crate) fn for_duckdb(&self) -> String {
        let sql = self.sql.trim().trim_end_matches(';');
        if self.values.is_empty() {
            return format!("{sql};");
        }
        let quoted = |value: &String| format!("'{}'", value.replace('\'', "''"));
        let values: Vec<String> = self.values.iter().map(quoted).collect();
        format!("PREPARE question AS {sql};\nEXECUTE question({});", values.join(", "))
    }
}

/// Returns the list of predefined queries for `--help`.
pub(crate) fn predefined() -> String {
    let mut text = "Predefined queries:".to_string();
    for Predefined { name, values, description, .. } in &ALL {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n  {:24}  {description}", format!("{PREFIX}{name} {values}"));
    }
    text + "\n\nMARKET is sale (the default), lease or land."
}

#[cfg(test)]
mod tests {
    use super::*;

    fn predefined(text: &str, values: &[&str]) -> anyhow::Result<Query> {
        Query::of(text, values.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn predefined_queries_validate_their_parameters() {
        assert_eq!(predefined("@market", &["98103"]).unwrap().values, ["98103", "now"]);
        assert_eq!(predefined("@market", &["98103", "2026"]).unwrap().values, ["98103", "2026"]);
        assert!(predefined("@compare", &["a", "b"]).unwrap().sql.contains("IN ($1, $2)"));
        for (text, values) in [
            ("@market", &[][..]),
            ("@prices", &["98103", "2"]),
            ("@trends", &["9810"]),
            ("@compare", &[]),
            ("@other", &["1"]),
        ] {
            assert!(predefined(text, values).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_predefined_query_rules_out_columns() {
        let market = predefined("@market", &["98103"]).unwrap();
        assert!(market.may_read_column("list_price") && !market.may_read_column("city"));
        let own = predefined("SELECT id FROM listings_at() NATURAL JOIN zip_days", &[]).unwrap();
        assert!(own.may_read_column("city"));
    }

    #[test]
    fn parameters_are_quoted_for_duckdb() {
        let query = predefined("SELECT $1;", &["x'); DROP TABLE y; --"]).unwrap();
        let expected =
            "PREPARE question AS SELECT $1;\nEXECUTE question('x''); DROP TABLE y; --');";
        assert_eq!(query.for_duckdb(), expected);
    }
}
