//! `/v1/opportunities`: ranks the flagged listings in memory, then rereads and explains one page.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use platbook_api::Reader;
use platbook_criteria::{Measure, bad};
use platbook_listing::HomeIndex;
use serde::Serialize;

use super::params::Params;
use super::selection::Selection;
use super::{App, Result};
use crate::price_age::is_stale;
use crate::profile;
use crate::valuation::{NOTICE, OpportunityPage, Valuation, round};

const LIMIT: usize = 20;
const LIMIT_MAX: usize = 100;
const BRIEFS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Json,
    Csv,
    Brief,
}

/// The position in the [`Order`], followed by the ID hash. In hexadecimal, it is the cursor.
type Rank = u128;

#[derive(Clone, Copy)]
enum Order {
    /// Homes without a drawback first, then fresh prices, then by score.
    Best,
    Score,
    Newest,
}

/// The parameters that affect only the list, unlike a [`Selection`].
struct Listed {
    order: Order,
    flagged_since: u64,
    after: Rank,
    limit: usize,
}

/// What is known about an opportunity without reading its listing.
#[derive(Serialize)]
struct Brief {
    id: String,
    /// The latitude and longitude, unless the address is withheld.
    at: Option<[f64; 2]>,
    price: u64,
    discount: f64,
    area: Option<u64>,
    flagged_at: u64,
}

#[derive(Serialize)]
struct Ranked {
    total: usize,
    briefs: Vec<Brief>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    reader: Reader,
    mut params: Params,
) -> Result<Response> {
    let selection = Arc::new(Selection::take(&mut params, reader)?);
    let formats = [("json", Format::Json), ("csv", Format::Csv), ("brief", Format::Brief)];
    let format = params.choice("format", &formats)?;
    let limit_max = if format == Format::Brief { BRIEFS_MAX } else { LIMIT_MAX };
    let limit = params.number("limit", 1..=limit_max)?.unwrap_or(LIMIT);
    let after = params.text("cursor").map_or(Ok(0), |text| {
        let rank = Rank::from_str_radix(&text, 16).ok().filter(|_| text.len() == 32);
        rank.ok_or_else(|| bad("cursor: expected the `cursor` of the previous page"))
    })?;
    let orders = [("best", Order::Best), ("score", Order::Score), ("newest", Order::Newest)];
    let order = params.choice("sort", &orders)?;
    let flagged_since = params.number("flagged_since", 0..=u64::MAX)?.unwrap_or(0);
    let listed = Listed { order, flagged_since, after, limit };
    let min_at = params.min_at()?;
    params.finish()?;
    let at = app.ready(min_at).await?;
    let wanted = selection.clone();
    let ranked = app.compute(&app.threads, move |app| Ok(rank(app, &wanted, &listed))).await?;
    if format == Format::Brief {
        return Ok(Json(ranked).into_response());
    }
    let Ranked { total, briefs, cursor } = ranked;
    let ids = briefs.into_iter().map(|brief| brief.id).collect();
    let opportunities = explain(&app, selection, ids).await?;
    if format == Format::Csv {
        let lines: String = opportunities.iter().map(|one| one.csv_line() + "\n").collect();
        let media_type = [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];
        let cursor = cursor.map(|cursor| [("platbook-cursor", cursor)]);
        return Ok(
            (media_type, cursor, format!("{}\n{lines}", Valuation::CSV_HEADER)).into_response()
        );
    }
    let notice = NOTICE.to_string();
    Ok(Json(OpportunityPage { total, opportunities, at, cursor, notice }).into_response())
}

/// Reads listings from the store and returns those that still match the selection.
pub(super) async fn explain(
    app: &Arc<App>,
    selection: Arc<Selection>,
    ids: Vec<String>,
) -> Result<Vec<Valuation>> {
    let listings = app.read(ids).await?;
    let explained = app.compute(&app.threads, move |app| {
        listings.iter().filter_map(|found| app.opportunity(found, &selection).transpose()).collect()
    });
    explained.await
}

fn rank(app: &App, selection: &Selection, listed: &Listed) -> Ranked {
    let Listed { order, flagged_since, after, limit } = *listed;
    let today = app.today();
    let matches = profile::matcher(&selection.filter);
    let state = app.engine.state();
    let candidates = state.opportunities_in(profile::localities(&selection.filter));
    let selected = candidates.filter_map(|(key, one)| {
        let is_allowed = one.allows_valuation || selection.view.is_full;
        let flag = selection.select(&one.flags);
        let flag = flag.filter(|_| is_allowed && matches(one.zip, &one.profile))?;
        let flagged_at = *state.flagged_at.get(key).filter(|at| **at >= flagged_since)?;
        // The inverted bits of a positive float sort in descending order.
        let by_score = !flag.score.to_bits();
        let position = match order {
            Order::Best => {
                let has_drawback = selection.has_drawback(&one.flags);
                let is_stale = one.price_age.is_none_or(|age| is_stale(age.days(today)));
                u64::from(has_drawback) << 63 | u64::from(is_stale) << 62 | by_score >> 2
            }
            Order::Score => by_score,
            Order::Newest => !flagged_at,
        };
        Some((Rank::from(position) << 64 | Rank::from(*key as u64), one, flag.discount, flagged_at))
    });
    let mut selected: Vec<_> = selected.collect();
    selected.sort_unstable_by_key(|(rank, one, ..)| (one.zip, *rank));
    let mut total = 0;
    let mut best = Vec::new();
    for zip in selected.chunk_by(|a, b| a.1.zip == b.1.zip) {
        // A home with several listings appears once, under the best one that the filter selects.
        let mut homes = HomeIndex::default();
        for entry @ (rank, one, ..) in zip {
            if homes
                .get(&one.home)
                .any(|(home, price)| one.home.is_same_offer(&home, [one.price, price]))
            {
                continue;
            }
            homes.insert(one.home, (one.home, one.price));
            total += 1;
            if *rank > after {
                best.push(*entry);
            }
        }
    }
    best.sort_unstable_by_key(|(rank, ..)| *rank);
    let cursor = (best.len() > limit).then(|| format!("{:032x}", best[limit - 1].0));
    let briefs = best.into_iter().take(limit).map(|(_, one, discount, flagged_at)| Brief {
        id: one.id.to_string(),
        at: one.profile.place.map(|place| [place.lat, place.lon]),
        price: one.price,
        discount: round(discount, 4),
        area: one.profile.measure(Measure::Area),
        flagged_at,
    });
    Ranked { total, briefs: briefs.collect(), cursor }
}
