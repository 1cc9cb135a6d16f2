//! Explains what happened to a listing, as `platbook explain` does.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use platbook_api::params::{self, Segment};
use platbook_health::{CopyQuery, Explained, ScrapeError, ServiceCopy};
use platbook_protocol::status::Explanation;
use tokio::time::timeout;

use crate::app::App;
use crate::reply::ApiResult;
use crate::service::Service;
use crate::store::store_error;

const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);

/// `GET /api/operations/explain/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
) -> ApiResult<Json<Explained>> {
    let store = app.client.admin().explain(&params::listing_id(&id)?).await.map_err(store_error)?;
    let copies = join_all(app.sampler.targets.iter().map(|service| ask(service, &store))).await;
    Ok(Json(Explained { store, services: copies.into_iter().flatten().collect() }))
}

async fn ask(service: &Service, store: &Explanation) -> Option<ServiceCopy> {
    let query = CopyQuery::new(&service.name, store)?;
    let response = match timeout(SERVICE_TIMEOUT, service.probe(query.path())).await {
        Ok(Ok(response)) => Ok((response.status().as_u16(), response.into_body())),
        Ok(Err(error)) => Err(ScrapeError::Unreachable(error.to_string())),
        Err(_) => Err(ScrapeError::Timeout),
    };
    Some(query.judge(response))
}
