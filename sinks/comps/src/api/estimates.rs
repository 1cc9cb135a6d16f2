//! `GET /v1/estimates/{id}` and `POST /v1/estimates`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;
use platbook_api::params::{self, Document, Segment};
use platbook_api::{ApiError, Reader};
use platbook_protocol::listing::{Parsed, minify};
use platbook_protocol::problem::Code;
use platbook_server::blocking::CpuPool;

use super::overrides::Overrides;
use super::params::{Params, View};
use super::subject::Subject;
use super::{App, Result};
use crate::valuation::Valuation;

struct EstimateRequest {
    view: View,
    overrides: Overrides,
}

async fn accept(app: &App, reader: Reader, uri: &Uri) -> Result<EstimateRequest> {
    let mut params = Params(params::query(uri, &["exclude", "include"])?);
    let view = View::take(&mut params, reader, 10)?;
    let overrides = Overrides::take(&mut params)?;
    let min_at = params.min_at()?;
    params.finish()?;
    app.ready(min_at).await?;
    Ok(EstimateRequest { view, overrides })
}

pub(super) async fn stored(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
    uri: Uri,
) -> Result<Json<Valuation>> {
    params::listing_id(&id)?;
    let request = accept(&app, reader, &uri).await?;
    let found = app.read(vec![id.clone()]).await?.pop().filter(|found| {
        request.view.reader.may_read(&found.zip)
            && (request.view.is_full || platbook_listing::read(found.body()).is_public())
    });
    let missing = || ApiError::new(Code::NotFound, format!("listing `{id}` was not found"));
    let found = found.ok_or_else(missing)?;
    let pool = pool(&app, found.body());
    app.compute(pool, move |app| value(app, &Subject::stored(&found), &request)).await.map(Json)
}

pub(super) async fn posted(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    Document(body): Document,
) -> Result<Json<Valuation>> {
    let request = accept(&app, reader, &uri).await?;
    let invalid =
        |detail: String| ApiError::new(Code::BadJson, format!("invalid listing: {detail}"));
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
    // The ID is optional. It keeps a stored version of the listing out of the comparables.
    let (id, body) = match platbook_listing::parser().message(body) {
        Ok(Parsed::Upsert(upsert)) => (Some(upsert.id.to_string()), upsert.body.into_owned()),
        _ => (None, minify(body).map_err(|error| invalid(error.to_string()))?.into_owned()),
    };
    if !body.starts_with(b"{") {
        return Err(invalid("expected one JSON object".to_string()));
    }
    let valuation = app.compute(pool(&app, &body), move |app| {
        let listing = platbook_listing::read(&body);
        let zip = listing.zip();
        request.view.reader.check(&[zip])?;
        value(app, &Subject { id, revision: None, zip, listing }, &request)
    });
    valuation.await.map(Json)
}

fn pool<'a>(app: &'a App, body: &[u8]) -> &'a CpuPool {
    if platbook_listing::read(body).is_closed() { &app.fitting_threads } else { &app.threads }
}

fn value(app: &App, subject: &Subject<'_>, request: &EstimateRequest) -> Result<Valuation> {
    Ok(app.value(subject, &request.view, &request.overrides)?.0)
}
