//! Forwards requests for estimates and opportunities to the comps service, in its public view.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Uri, header};
use platbook_api::params::{self, Segment};
use platbook_api::{ApiError, Reader};
use platbook_comps_api::{
    AfterRepair, BriefPage, Details, Grid, GridRow, MarketValue, Offer, OfferPage, OpportunityPage,
    Others, Rent, Valuation,
};
use platbook_criteria::bad;
use platbook_criteria::strategy::activity::Activity;
use platbook_criteria::strategy::outcome::Outcome;
use platbook_http::encode;
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::Caller;
use serde::Serialize;

use crate::app::App;
use crate::card::{Card, abridge};
use crate::files::File;
use crate::listings::{IDS_MAX, named_ids, read_cards};
use crate::rents;
use crate::reply::{ApiResult, configured};
use crate::search::{public_query, restricted_query};
use crate::shares::Sections;

/// The number of opportunities that a page can sort and map.
const LEADS_MAX: usize = 2_000;
const CONCURRENT_ESTIMATES: usize = 8;

/// A valuation that one caller may see. Only [`present`] makes one.
#[derive(Serialize)]
pub(crate) struct Presented {
    #[serde(flatten)]
    valuation: Valuation,
    pub(crate) card: Card,
}

impl Presented {
    /// Removes all that a report with these sections does not display.
    pub(crate) fn restrict_to(&mut self, sections: Sections) {
        restrict(&mut self.valuation, sections);
    }

    pub(crate) fn comparables(&self) -> &[GridRow] {
        self.valuation.details.as_ref().map_or(&[], |details| &details.grid.comparables)
    }
}

#[derive(Serialize)]
pub(crate) struct Estimates {
    estimates: Vec<Presented>,
}

/// Handles `GET /api/leads`: all opportunities in brief. An unchanged list is not sent again.
pub(crate) async fn leads(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let query = restricted_query(&reader, &uri)?;
    let path = format!("/v1/opportunities?format=brief&limit={LEADS_MAX}&{query}");
    let comps = configured(app.comps.as_ref(), "comps")?;
    let page: BriefPage = match comps.get(&format!("{path}&with_value=true")).await {
        // During an upgrade, comps may not know the parameter. The page then maps asking prices.
        Err(error) if error.detail().contains("with_value") => comps.get(&path).await?,
        page => page?,
    };
    let body = serde_json::to_string(&page).expect("a page has no map");
    let response = File::new("application/json", body.into()).respond(&headers);
    // The page sends the tag itself, so no cache needs to store one caller's list.
    Ok(([(header::CACHE_CONTROL, "no-store")], response).into_response())
}

/// An offer without its address, which may have been withheld since comps read it. Pages take the
/// address from the card.
#[derive(Serialize)]
pub(crate) struct ShownOffer {
    id: String,
    zip: Option<String>,
    asking_price: u64,
    market_value: Option<MarketValue>,
    activity: Activity,
    doubts: Vec<String>,
    offer: Outcome,
}

impl From<Offer> for ShownOffer {
    fn from(one: Offer) -> ShownOffer {
        let Offer { id, address: _, zip, asking_price, market_value, activity, doubts, offer } =
            one;
        ShownOffer { id, zip, asking_price, market_value, activity, doubts, offer }
    }
}

/// Handles `GET /api/offers`: the best offers under a strategy, in brief.
pub(crate) async fn offers(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<OfferPage<ShownOffer>>> {
    let query = rents::complete(&restricted_query(&reader, &uri)?, &app.rent_table());
    let comps = configured(app.comps.as_ref(), "comps")?;
    let page: OfferPage = comps.get(&format!("/v1/offers?{query}")).await?;
    let OfferPage { counts, offers, at, cursor, notice } = page;
    let offers = offers.into_iter().map(ShownOffer::from).collect();
    Ok(Json(OfferPage { counts, offers, at, cursor, notice }))
}

/// Handles `GET /api/estimates?ids=a,b`. It omits the listings that the caller may not see.
pub(crate) async fn estimates(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Estimates>> {
    let ids = named_ids(&uri)?;
    if ids.len() > IDS_MAX {
        return Err(bad(format!("ids: the limit is {IDS_MAX}")));
    }
    let (comps, reader) = (configured(app.comps.as_ref(), "comps")?, &reader);
    let cards = read_cards(&app, reader, &ids).await?;
    let visible = ids.into_iter().zip(cards).filter_map(|(id, card)| Some((id, card?)));
    let reads = visible.map(|(id, card)| async move {
        // The home's previous sale may take one row, and a list shows the best other one.
        match comps.get(&format!("/v1/estimates/{}?comparables=2", encode(&id))).await {
            Err(error) if error.code() == Code::NotFound => Ok(None),
            found => found.map(|valuation| Some(present(valuation, card, reader))),
        }
    });
    let found: Vec<_> = stream::iter(reads.collect::<Vec<_>>())
        .buffered(CONCURRENT_ESTIMATES)
        .try_collect()
        .await?;
    Ok(Json(Estimates { estimates: found.into_iter().flatten().collect() }))
}

/// Handles `GET /api/opportunities`.
pub(crate) async fn opportunities(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<OpportunityPage<Presented>>> {
    let path = format!("/v1/opportunities?{}", restricted_query(&reader, &uri)?);
    let page: OpportunityPage = configured(app.comps.as_ref(), "comps")?.get(&path).await?;
    let OpportunityPage { total, opportunities, at, cursor, notice } = page;
    let (ids, found): (Vec<String>, Vec<Valuation>) =
        opportunities.into_iter().filter_map(|one| Some((one.id.clone()?, one))).unzip();
    let visible = found.into_iter().zip(read_cards(&app, &reader, &ids).await?);
    let opportunities =
        visible.filter_map(|(one, card)| Some(present(one, card?, &reader))).collect();
    Ok(Json(OpportunityPage { total, opportunities, at, cursor, notice }))
}

/// Handles `GET /api/estimates/{id}`.
pub(crate) async fn estimate(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
    uri: Uri,
) -> ApiResult<Json<Presented>> {
    params::listing_id(&id)?;
    let query = rents::complete(public_query(&uri)?, &app.rent_table());
    let mut path = format!("/v1/estimates/{}?{query}", encode(&id));
    // The comps service sees the console's identity, and would let edits probe other ZIPs.
    if let Some(prefixes) = reader.caller().and_then(Caller::zip_prefixes)
        && !query.is_empty()
    {
        path += &format!("&visible_zips={}", encode(&prefixes.join(",")));
    }
    let comps = configured(app.comps.as_ref(), "comps")?;
    let card = read_cards(&app, &reader, &[id]).await?.pop().flatten();
    let card = card.ok_or_else(|| ApiError::new(Code::ListingNotFound, "no such listing"))?;
    Ok(Json(present(comps.get(&path).await?, card, &reader)))
}

/// The pattern names every field, so that a new one does not compile until it is classified here.
#[rustfmt::skip]
fn restrict(valuation: &mut Valuation, sections: Sections) {
    let Valuation {
        details, kind, flagged_at, reasons, after_repair, renovated, likely_close, rent, inputs,
        offer,
        id: _, revision: _, zip: _, asking_price: _, value: _, estimate: _, abstained: _,
        distressed: _, price_cut: _, days_on_market: _, days_at_price: _, caveats: _,
        suspect_words: _, facts: _, rent_abstained: _, activity: _, overrides: _, listing: _,
        model: _, notice: _,
    } = valuation;
    // The seller may read a report, so none treats the home as a lead.
    (*kind, *flagged_at, *renovated, *likely_close) = (None, None, None, None);
    if let Some(details) = details {
        (details.score, details.level) = (None, None);
        if !sections.has_comparables {
            withhold(&mut details.grid, |_| false);
        }
    }
    if let Some(rent) = rent {
        withhold(&mut rent.grid, |_| false);
    }
    if !sections.has_repair {
        *after_repair = None;
        reasons.retain(|reason| reason.kind != "after_repair");
    }
    if let Some(repaired) = after_repair {
        (repaired.score, repaired.level, repaired.grid) = (None, None, None);
    }
    if !sections.has_offer {
        (*inputs, *offer) = (None, None);
    }
}

/// Replaces the embedded listing with its current card, and applies the caller's ZIP limit.
pub(crate) fn present(mut valuation: Valuation, card: Card, reader: &Reader) -> Presented {
    if reader.is_limited() {
        for grid in grids(&mut valuation) {
            withhold(grid, |zip| reader.may_read(&zip));
        }
    }
    valuation.listing = None;
    Presented { valuation, card: abridge(card) }
}

/// Returns the parts of a valuation that describe other homes.
///
/// The patterns name every field, so that a new one does not compile until it is classified here.
#[rustfmt::skip]
fn grids(valuation: &mut Valuation) -> Vec<&mut Grid> {
    let Valuation {
        details, after_repair, rent,
        id: _, revision: _, zip: _, asking_price: _, value: _, estimate: _, abstained: _,
        distressed: _, price_cut: _, days_on_market: _, days_at_price: _, kind: _, flagged_at: _,
        caveats: _, suspect_words: _, reasons: _, facts: _, likely_close: _, rent_abstained: _,
        renovated: _,
        activity: _, inputs: _, offer: _, overrides: _, listing: _, model: _, notice: _,
    } = valuation;
    let mut grids = Vec::new();
    if let Some(details) = details {
        let Details {
            grid,
            p02: _, p10: _, p90: _, confidence: _, confidence_reason: _, basis: _, as_of: _,
            discount: _, score: _, level: _,
        } = details;
        grids.push(grid);
    }
    if let Some(after_repair) = after_repair {
        let AfterRepair {
            grid,
            value: _, estimate: _, p10: _, p90: _, confidence: _, discount: _, score: _, level: _,
        } = after_repair;
        grids.extend(grid);
    }
    if let Some(rent) = rent {
        let Rent {
            grid,
            estimate: _, p10: _, p90: _, confidence: _, as_of: _, gross_yield: _,
        } = rent;
        grids.push(grid);
    }
    grids
}

/// Counts forbidden comparables among the others. Their average price is dropped, because it could
/// be the price of a single forbidden sale.
fn withhold(grid: &mut Grid, may_read: impl Fn(Zip) -> bool) {
    let Grid { comparables, others, recentring: _ } = grid;
    let Others { mut count, mut weight, .. } = *others;
    let is_shown =
        |sale: &GridRow| sale.zip.as_deref().and_then(Zip::try_parse).is_some_and(&may_read);
    for sale in comparables.extract_if(.., |sale| !is_shown(sale)) {
        count += 1;
        weight += sale.weight;
    }
    *others = Others { count, weight, log_contribution: None, adjusted_price: None };
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sale(zip: Option<&str>) -> Value {
        json!({
            "id": "a", "source": "store", "address": "1 Main St", "zip": zip, "latitude": 47.6,
            "longitude": -122.3, "distance_km": 0.5, "price": 5, "area": 900, "adjustments": {},
            "net_adjustment": 0, "gross_adjustment": 0, "adjusted_price": 5, "weight": 0.25,
        })
    }

    /// The valuation has an estimate, a value after repair and a rent, each with three sales.
    fn valuation() -> Valuation {
        let estimate = json!({
            "estimate": 5, "p02": 3, "p10": 4, "p90": 6, "confidence": "high", "basis": "sales",
            "comparables": [sale(Some("98103")), sale(Some("98004")), sale(None)],
            "others": {"count": 1, "weight": 0.25, "log_contribution": 0.4, "adjusted_price": 5},
            "recentring": 1, "distressed": false, "reasons": [], "model": "", "notice": "",
        });
        let mut sent = estimate.clone();
        sent["after_repair"] = estimate.clone();
        sent["rent"] = estimate;
        sent["kind"] = "renovation".into();
        sent["reasons"] = json!([{"kind": "after_repair", "text": "Estimated at $5 after repair"}]);
        serde_json::from_value(sent).unwrap()
    }

    #[test]
    fn a_report_has_only_the_sections_that_its_author_chose() {
        for (names, sales, has_repair) in [
            ("", 0, false),
            ("photos,map,comparables", 3, false),
            ("repair", 0, true),
            ("offer", 0, true),
        ] {
            let mut valuation = valuation();
            restrict(&mut valuation, Sections::parse(names));
            let text = json!(valuation).to_string();
            assert_eq!(text.matches("1 Main St").count(), sales, "{names}");
            assert_eq!(valuation.after_repair.is_some(), has_repair, "{names}");
            assert_eq!(text.contains("after repair"), has_repair, "{names}");
            assert_eq!(valuation.kind, None);
        }
    }

    #[test]
    fn comparables_outside_the_zip_limit_are_only_counted() {
        let mut valuation = valuation();
        for grid in grids(&mut valuation) {
            withhold(grid, |zip| zip.as_str() == "98103");
        }
        let shown = json!(valuation);
        for grid in [&shown, &shown["after_repair"], &shown["rent"]] {
            let zips = grid["comparables"].as_array().unwrap().iter().map(|sale| &sale["zip"]);
            assert_eq!(Vec::from_iter(zips), ["98103"]);
            assert_eq!(grid["others"], json!({"count": 3, "weight": 0.75, "adjusted_price": null}));
        }
    }
}
