//! Lets `@history` read only the listing's ZIPs, and few months of its intervals.
//!
//! The portable query searches every file for the ID. The warehouse's private index knows its ZIPs.
//! The query needs the listing's intervals only to tell a move from a removal, so a listing with
//! one ZIP needs none. For the others, it compares each removal with the intervals around its day,
//! and asks whether a ZIP has any later interval, which the first row of each version answers.

use std::collections::BTreeSet;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::Date32Type;
use platbook_parser::model::Date;
use platbook_warehouse::lookup::zips_of_listing;
use platbook_warehouse::month::Month;

use crate::engine::{Engine, Session};
use crate::query::Query;

pub(crate) const SQL: &str = include_str!("queries/history.sql");
/// The parts of [`SQL`] that read the events, all intervals and the open interval.
const EVENTS: &str = "listing_events WHERE id = $1";
const INTERVALS: &str = "listing_history WHERE id = $1";
const OPEN: &str = "date_part('year', valid_to) = 9999";
/// The query reads intervals that end up to a day from a removal's day, and their successors.
const MARGIN_DAYS: i32 = 3;

/// Adds filters to `@history` that do not change its result. Returns `None` for any other query,
/// and without an index. The result must be planned in the same `session`.
pub(crate) async fn narrow(
    engine: &Engine,
    session: &mut Session,
    query: &Query,
) -> anyhow::Result<Option<Query>> {
    let Some(id) = query.values.first().filter(|_| query.sql == SQL) else { return Ok(None) };
    // A round commits its state first, so this version has every ZIP that the session can see.
    let Some(state) = engine.index.pin().await? else { return Ok(None) };
    let Some(zips) = zips_of_listing(&state, id).await? else { return Ok(None) };
    drop(state);
    let places: Vec<String> = (0..zips.len()).map(|at| format!("${}", at + 2)).collect();
    let in_zips = if zips.is_empty() {
        "false".to_string()
    } else {
        format!("zip IN ({})", places.join(", "))
    };
    let values: Vec<String> = [id.clone()].into_iter().chain(zips).collect();
    let mut months = BTreeSet::new();
    if places.len() > 1 {
        let sql = format!("SELECT day FROM {EVENTS} AND {in_zips} AND event = 'removed'");
        let probe = Query { sql, values: values.clone() };
        for batch in session.plan(&probe).await?.collect().await? {
            for day in batch.column(0).as_primitive::<Date32Type>().iter().flatten() {
                let ends = [day - MARGIN_DAYS, day + MARGIN_DAYS];
                months.extend(ends.map(|day| Month::of(Date(day.max(0)).start())));
            }
        }
    }
    Ok(Some(Query { sql: restrict(&in_zips, &months), values }))
}

/// Returns the query with a condition on the ZIP, and with all intervals of only the `months`.
fn restrict(in_zips: &str, months: &BTreeSet<Month>) -> String {
    let list: Vec<String> = months.iter().map(|month| format!("'{month}'")).collect();
    let list = list.join(", ");
    let select = format!("SELECT zip, valid_from, valid_to FROM {INTERVALS} AND {in_zips}");
    let intervals = if months.is_empty() {
        format!("{INTERVALS} AND false")
    } else {
        format!(
            "({select} AND month IN ({list}) UNION ALL \
             {select} AND month NOT IN ({list}) AND valid_from = version_from) AS intervals"
        )
    };
    SQL.replace(INTERVALS, &intervals)
        .replace(EVENTS, &format!("{EVENTS} AND {in_zips}"))
        .replace(OPEN, &format!("{OPEN} AND valid_to > now() AND {in_zips}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_table_of_the_query_is_restricted() {
        let tables = SQL.matches("FROM listing_").count();
        assert_eq!([EVENTS, INTERVALS, OPEN].map(|part| SQL.matches(part).count()), [2, 1, 1]);
        assert_eq!(tables, 4);
    }
}
