//! `GET /v1/estimates/{id}` and `POST /v1/estimates`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;
use platbook_api::params::{self, Document, Segment};
use platbook_api::{ApiError, Reader};
use platbook_criteria::strategy::terms::Terms;
use platbook_parser::{Parsed, minify, without_mark};
use platbook_protocol::problem::Code;
use platbook_valuation::MarketId;

use super::forward::{Query, Task};
use super::overrides::Overrides;
use super::params::{Params, View};
use super::subject::OwnedSubject;
use super::{App, Result};
use crate::valuation::Valuation;

pub(super) struct Estimation {
    view: View,
    overrides: Overrides,
    terms: Option<Terms>,
}

impl Task for Estimation {
    const ROUTE: &'static str = "estimate";
    type Item = OwnedSubject;
    type Output = Valuation;

    fn take(params: &mut Params, reader: Reader) -> Result<Estimation> {
        Ok(Estimation {
            view: View::take(params, reader, 10)?,
            overrides: Overrides::take(params)?,
            terms: Terms::take(&mut params.0)?,
        })
    }

    fn market(app: &App, listing: &OwnedSubject) -> Option<MarketId> {
        listing.market(app)
    }

    fn run(&self, app: &App, listings: Vec<OwnedSubject>) -> Result<Vec<Valuation>> {
        let value = |one: &OwnedSubject| Ok(app.value(&one.read(), &self.view, &self.overrides)?.0);
        listings.iter().map(value).collect()
    }

    fn is_slow(listing: &OwnedSubject) -> bool {
        listing.read().listing.is_closed()
    }
}

async fn accept(app: &App, reader: &Reader, uri: &Uri) -> Result<Query<Estimation>> {
    let mut params = Params(params::query(uri, &["exclude", "include"])?);
    let mut request = Query::take(&mut params, reader)?;
    request.min_at = params.min_at()?;
    params.finish()?;
    app.ready(request.min_at).await?;
    Ok(request)
}

pub(super) async fn stored(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
    uri: Uri,
) -> Result<Json<Valuation>> {
    params::listing_id(&id)?;
    let request = accept(&app, &reader, &uri).await?;
    let found = app.read(vec![id.clone()]).await?.pop().filter(|found| {
        reader.may_read(&found.zip)
            && (request.task.view.is_full || platbook_listing::read(found.body()).is_public())
    });
    let missing = || ApiError::new(Code::NotFound, format!("listing `{id}` was not found"));
    value(&app, &request, OwnedSubject::stored(&found.ok_or_else(missing)?)).await
}

pub(super) async fn posted(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    Document(body): Document,
) -> Result<Json<Valuation>> {
    let request = accept(&app, &reader, &uri).await?;
    let invalid =
        |detail: String| ApiError::new(Code::BadJson, format!("invalid listing: {detail}"));
    let body = without_mark(&body);
    // The ID is optional. It keeps a stored version of the listing out of the comparables.
    let (id, body) = match platbook_listing::parser().message(body) {
        Ok(Parsed::Upsert(upsert)) => (Some(upsert.id.to_string()), upsert.body.into_owned()),
        _ => (None, minify(body).map_err(|error| invalid(error.to_string()))?.into_owned()),
    };
    if !body.starts_with(b"{") {
        return Err(invalid("expected one JSON object".to_string()));
    }
    let zip = platbook_listing::read(&body).zip();
    reader.check(&[zip])?;
    value(&app, &request, OwnedSubject::new(id, zip, &body)).await
}

async fn value(
    app: &Arc<App>,
    request: &Query<Estimation>,
    subject: OwnedSubject,
) -> Result<Json<Valuation>> {
    let valuation = request.run(app, vec![subject]).await?.outputs.pop();
    let mut valuation =
        valuation.ok_or_else(|| ApiError::new(Code::Internal, "a replica sent no valuation"))?;
    let terms = request.task.terms.as_ref();
    valuation.offer = terms.zip(valuation.inputs).map(|(terms, inputs)| terms.apply(&inputs));
    Ok(Json(valuation))
}
