//! Lets `@reductions` read only the files of a few ZIPs.
//!
//! A price cut stays in the ZIP where it happened, so the portable query searches all ZIPs for the
//! cuts of its listings. The warehouse's private index knows which ZIPs those listings have left.

use datafusion::arrow::array::AsArray;
use platbook_server::View;
use platbook_warehouse::lookup::{Locator, earlier_zips};

use crate::engine::Engine;
use crate::query::Query;

pub(crate) const SQL: &str = include_str!("queries/reductions.sql");
/// A condition of [`SQL`] on `listing_events`.
const CUTS: &str = "event = 'price_cut'";
const ACTIVE: &str = "SELECT id FROM listing_history \
    WHERE zip = $1 AND valid_to > now() AND standard_status = 'Active'";

/// Adds a filter on the ZIP to `@reductions`, and returns any other query unchanged.
pub(crate) async fn narrow(
    engine: &Engine,
    locator: &Locator,
    mut query: Query,
) -> anyhow::Result<Query> {
    if query.sql != SQL || engine.index.pin().await?.is_none() {
        return Ok(query);
    }
    let probe = Query { sql: ACTIVE.to_string(), values: query.values.clone() };
    let batches =
        engine.session(&probe, View::of_files()).await?.plan(&probe).await?.collect().await?;
    let mut ids = Vec::new();
    for batch in &batches {
        ids.extend(batch.column(0).as_string::<i32>().iter().flatten().map(String::from));
    }
    // A round commits its state first, so this version has every move that the probe has seen.
    let Some(state) = engine.index.pin().await? else { return Ok(query) };
    let Some(zips) = earlier_zips(locator, &state, &ids).await? else { return Ok(query) };
    let mut places = "$1".to_string();
    for zip in zips {
        query.values.push(zip);
        places += &format!(", ${}", query.values.len());
    }
    query.sql = SQL.replace(CUTS, &format!("{CUTS} AND zip IN ({places})"));
    Ok(query)
}
