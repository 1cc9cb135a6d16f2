//! Writes of one listing: `PUT` and `DELETE /v1/listings/{id}`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, header};
use platbook_protocol::Revision;
use platbook_protocol::coordination::Verdict;
use platbook_protocol::level::Level;
use platbook_protocol::listing::{Prepared, Warning};
use platbook_protocol::problem::{Code, Outcome};
use platbook_server::trace::{Traces, within};
use serde_json::{Map, json};
use tokio::task::JoinError;
use tokio::time::Instant;

use super::body::BodyReader;
use super::bulk::time_zone;
use super::conditions::Condition;
use crate::app::App;
use crate::params::{self, Segment};
use crate::problem::ApiError;
use crate::write::prepare::{PreparedMessage, Times};
use crate::write::tally::too_old;
use crate::write::write_batch::write_all;
use crate::write::{Delivery, WriteResult};

/// The header that carries the MLS provider's sequence number under sequenced ordering.
pub(crate) const SEQUENCE: &str = "platbook-sequence";

/// `PUT /v1/listings/{id}`.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let id = params::listing_id(&id)?;
    let condition = Condition::parse(&headers)?;
    app.ordering.verify().await?;
    app.preparer.check_condition(condition.first)?;
    condition.check_level(&app, deadline).await?;
    let clocks = app.preparer.clocks(times(&app, &headers)?)?;
    let reader = BodyReader::try_new(&app, &headers, body, app.limits.listing_bytes_max, deadline)
        .map_err(as_listing)?;
    let (bytes, permit) = reader.whole().await.map_err(as_listing)?;
    let PreparedMessage { prepared, warnings, .. } =
        app.preparer.listing(id, bytes, clocks, time_zone(&headers)?).await?;
    drop(permit);
    let mut response = write_if(&app, prepared, condition, deadline).await?;
    if let Some(warnings) = warnings_header(&warnings) {
        response.headers_mut().insert("platbook-warnings", warnings);
    }
    Ok(response)
}

/// `DELETE /v1/listings/{id}`.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let id = params::listing_id(&id)?;
    let condition = Condition::parse(&headers)?;
    app.ordering.verify().await?;
    app.preparer.check_condition(condition.first)?;
    condition.check_level(&app, deadline).await?;
    let prepared = Prepared::delete(id, app.preparer.clocks(times(&app, &headers)?)?);
    write_if(&app, prepared, condition, deadline).await
}

/// The names of all warnings, such as `unknown_zip`; `None` without any.
fn warnings_header(warnings: &[Warning]) -> Option<HeaderValue> {
    let names: Vec<&str> = warnings.iter().map(|warning| warning.kind.as_str()).collect();
    HeaderValue::from_str(&names.join(", ")).ok().filter(|names| !names.is_empty())
}

/// `Platbook-Sent` or the router's clock, and `Platbook-Sequence`.
pub(crate) fn times(app: &App, headers: &HeaderMap) -> Result<Times, ApiError> {
    let now = app.clock.wall();
    let sent = params::number(headers, params::SENT)?.map_or(now, platbook_protocol::TimeMs);
    let sequence = params::number(headers, SEQUENCE)?;
    Ok(Times { sent, sequence, now })
}

/// Writes messages in a separate task, so that a client that disconnects does not interrupt them.
/// `held` is kept until the task ends. An error means that the task was lost: the outcome of every
/// message is unknown.
pub(crate) async fn write_in_own_task(
    app: &Arc<App>,
    deliveries: Vec<Delivery>,
    held: impl Send + 'static,
    deadline: Instant,
) -> Result<Vec<WriteResult>, JoinError> {
    let owned = app.clone();
    let task = tokio::spawn(within(Traces::current(), async move {
        // The fallback level is harmless, because nothing can be written without a map.
        let level = owned.shard_map(deadline).await.map_or(Level::FIRST, |map| map.level);
        if !deliveries.is_empty()
            && let Err(failure) = owned.ordering.check(deadline).await
        {
            return deliveries.iter().map(|_| WriteResult::Failed(failure.clone())).collect();
        }
        let deliveries = deliveries.into_iter().map(|delivery| delivery.at_level(level)).collect();
        let shards = owned.shards.clone();
        let (preparer, request) = (owned.preparer.clone(), owned.next_request_number());
        let endings = write_all(shards, preparer, request, deliveries, deadline).await;
        drop(held);
        endings
    }));
    task.await
}

/// Writes one message if its precondition holds, and builds the response.
async fn write_if(
    app: &Arc<App>,
    prepared: Prepared,
    mut condition: Condition,
    deadline: Instant,
) -> Result<Response, ApiError> {
    while !condition.is_last() {
        let delivery = Delivery {
            prepared: prepared.clone(),
            uncompressed: None,
            if_match: condition.first,
            keep_body: true,
        };
        match verdict(app, delivery, deadline).await? {
            Verdict::PreconditionFailed { revision } => condition.on_refusal(revision),
            verdict => return respond(verdict),
        }
    }
    write_one(
        app,
        Delivery { prepared, uncompressed: None, if_match: condition.first, keep_body: true },
        deadline,
    )
    .await
}

/// Writes one message and builds the response.
pub(crate) async fn write_one(
    app: &Arc<App>,
    delivery: Delivery,
    deadline: Instant,
) -> Result<Response, ApiError> {
    respond(verdict(app, delivery, deadline).await?)
}

async fn verdict(
    app: &Arc<App>,
    delivery: Delivery,
    deadline: Instant,
) -> Result<Verdict, ApiError> {
    let written = write_in_own_task(app, vec![delivery], (), deadline).await;
    let lost = |error: JoinError| ApiError::new(Code::OutcomeUnknown, error.to_string());
    match written.map_err(lost)?.pop() {
        Some(WriteResult::Verdict(verdict)) => Ok(verdict),
        Some(WriteResult::Failed(failure)) => Err(failure.into()),
        None => Err(ApiError::new(Code::OutcomeUnknown, "the message was lost")),
    }
}

fn respond(verdict: Verdict) -> Result<Response, ApiError> {
    match verdict {
        Verdict::Acknowledge { label, revision, is_own } => {
            let outcome = Outcome::from(label).as_str();
            let body = json!({"outcome": outcome, "revision": revision.to_string()});
            let mut response = axum::Json(body).into_response();
            // Another version's tag would let the client overwrite data that it has not seen.
            if is_own {
                response.headers_mut().insert(header::ETAG, etag(revision));
            }
            Ok(response)
        }
        Verdict::Busy => {
            let detail = "the write was recorded, but a newer write to the listing is incomplete";
            Err(ApiError::new(Code::OutcomeUnknown, detail))
        }
        Verdict::TooOld => Err(too_old()),
        Verdict::PreconditionFailed { revision } => {
            let detail = format!("the current revision is {revision}");
            let mut members = Map::new();
            members.insert("revision".into(), revision.to_string().into());
            Err(ApiError::new(Code::PreconditionFailed, detail).with_members(members))
        }
    }
}

/// The entity tag of a listing.
pub(crate) fn etag(revision: Revision) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{revision}\"")).expect("digits are a valid header value")
}

/// Reports an oversized body as an oversized listing, for requests whose body is one listing.
fn as_listing(error: ApiError) -> ApiError {
    match error.code() == Code::BodyTooLarge {
        true => ApiError::new(Code::ListingTooLarge, error.detail()),
        false => error,
    }
}
