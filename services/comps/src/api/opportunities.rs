//! `/v1/opportunities`: ranks the flagged listings in memory, then rereads and explains one page.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use platbook_api::Reader;
use platbook_valuation::MarketId;

use super::forward::{Query, Task};
use super::params::Params;
use super::ranking::{Format, Ranking};
use super::selection::Selection;
use super::subject::OwnedSubject;
use super::{App, Result};
use crate::valuation::{BriefPage, NOTICE, OpportunityPage, Valuation};

/// Values listings, and returns those that still match the selection.
pub(super) struct Explanation(Selection);

impl Task for Explanation {
    const ROUTE: &'static str = "explain";
    type Item = OwnedSubject;
    type Output = Valuation;

    fn take(params: &mut Params, reader: Reader) -> Result<Explanation> {
        Selection::take(params, reader).map(Explanation)
    }

    fn market(app: &App, listing: &OwnedSubject) -> Option<MarketId> {
        listing.market(app)
    }

    fn run(&self, app: &App, listings: Vec<OwnedSubject>) -> Result<Vec<Valuation>> {
        listings
            .iter()
            .filter_map(|one| app.opportunity(&one.read(), &self.0).transpose())
            .collect()
    }
}

impl Query<Explanation> {
    /// Explains the current versions of listings, in no particular order.
    pub(super) async fn read(&self, app: &Arc<App>, ids: Vec<String>) -> Result<Vec<Valuation>> {
        let listings = app.read(ids).await?.iter().map(OwnedSubject::stored).collect();
        Ok(self.run(app, listings).await?.outputs)
    }
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    reader: Reader,
    mut params: Params,
) -> Result<Response> {
    let explanation = Query::<Explanation>::take(&mut params.clone(), &reader)?;
    let mut ranking = Query::<Ranking>::take(&mut params, &reader)?;
    ranking.min_at = params.min_at()?;
    params.finish()?;
    let at = app.ready(ranking.min_at).await?;
    let task = ranking.task.clone();
    let markets = app.compute(&app.threads, move |app| Ok(task.markets(app))).await?;
    let parts = ranking.run(&app, markets).await?;
    let page = ranking.task.page(parts.outputs);
    if ranking.task.format == Format::Brief {
        return Ok(Json(page).into_response());
    }
    let BriefPage { total, briefs, cursor } = page;
    let ids: Vec<String> = briefs.into_iter().map(|brief| brief.id).collect();
    let mut opportunities = explanation.read(&app, ids.clone()).await?;
    opportunities.sort_by_cached_key(|one| ids.iter().position(|id| Some(id) == one.id.as_ref()));
    if ranking.task.format == Format::Csv {
        let lines: String = opportunities.iter().map(|one| one.csv_line() + "\n").collect();
        let media_type = [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];
        let cursor = cursor.map(|cursor| [("platbook-cursor", cursor)]);
        return Ok(
            (media_type, cursor, format!("{}\n{lines}", Valuation::CSV_HEADER)).into_response()
        );
    }
    let (at, notice) = (at.min(parts.at), NOTICE.to_string());
    Ok(Json(OpportunityPage { total, opportunities, at, cursor, notice }).into_response())
}
