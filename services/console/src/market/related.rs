//! The other listings and sales of a home.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_api::Reader;
use platbook_api::params::{self, Segment};
use platbook_listing::HomeIdentity;
use platbook_protocol::Zip;

use super::mirrors;
use crate::app::App;
use crate::card::{Card, abridge};
use crate::listings::{Listings, read_cards};
use crate::reply::ApiResult;
use crate::store::read_store;

const RELATED_MAX: usize = 20;

/// Unlike a valuation, a history includes the home before an extension.
fn is_same(home: HomeIdentity, other: &HomeIdentity) -> bool {
    [home, HomeIdentity { area: 0, ..home }].iter().any(|home| home.is_same(other) == Some(true))
}

/// Handles `GET /api/related/{id}`. A withheld address is related to nothing, in either direction.
pub(crate) async fn related(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> ApiResult<Json<Listings<Card>>> {
    params::listing_id(&id)?;
    let zip = read_store(&app, app.client.get(id.as_str())).await?.map(|found| found.zip);
    let Some(zip) = zip.filter(|zip| *zip != Zip::Unknown && reader.may_read(zip)) else {
        return Ok(Json(Listings { listings: Vec::new() }));
    };
    let ids = {
        let rows = mirrors::read(&app, zip).await?.rows;
        let home = rows.get(&id).map(|own| own.home).unwrap_or_default();
        let mut found: Vec<_> =
            rows.iter().filter(|(other, row)| **other != id && is_same(home, &row.home)).collect();
        found.sort_by_key(|(_, row)| std::cmp::Reverse(row.day));
        found.into_iter().take(RELATED_MAX).map(|(id, _)| id.clone()).collect::<Vec<_>>()
    };
    let cards = read_cards(&app, &reader, &ids).await?;
    Ok(Json(Listings { listings: cards.into_iter().flatten().map(abridge).collect() }))
}
