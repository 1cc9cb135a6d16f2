//! Writes of one listing: `PUT` and `DELETE /v1/listings/{id}`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, header};
use platbook_parser::{Prepared, Warning};
use platbook_protocol::conditional::{Ruling, WriteKey};
use platbook_protocol::coordination::Verdict;
use platbook_protocol::future::LEEWAY_MS;
use platbook_protocol::planted::OrderingBug;
use platbook_protocol::problem::{Code, Outcome};
use platbook_protocol::vetting::Policy;
use platbook_protocol::{Revision, codec};
use platbook_server::panics::contained;
use platbook_server::trace::{Traces, within};
use serde_json::{Map, json};
use tokio::task::JoinError;
use tokio::time::Instant;

use super::body::BodyReader;
use super::bulk::time_zone;
use super::conditions::Condition;
use super::vetting::write_vetted;
use crate::app::App;
use crate::params::{self, Segment};
use crate::problem::ApiError;
use crate::write::arbitration::arbitrate;
use crate::write::prepare::{PreparedMessage, Times};
use crate::write::tally::{lifts_opt_out, lost_to_future, too_old};
use crate::write::{Delivery, Mode, WriteResult};

/// The header that carries the MLS provider's sequence number under sequenced ordering.
pub(crate) const SEQUENCE: &str = "platbook-sequence";
/// The header that tells apart conditional writes with the same body and the same send time.
const WRITE_ID: &str = "platbook-write-id";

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
    let clocks = app.preparer.clocks(times(&app, &headers, deadline).await?)?;
    let reader = BodyReader::try_new(&app, &headers, body, app.limits.listing_bytes_max, deadline)
        .map_err(as_listing)?;
    let (bytes, permit) = reader.whole().await.map_err(as_listing)?;
    let PreparedMessage { prepared, warnings, sketch, .. } =
        app.preparer.listing(id, bytes, clocks, time_zone(&headers)?).await?;
    let delivery = Delivery::new(prepared, true).vetted(sketch, Policy::Replace);
    let mut response = write_if(&app, &headers, delivery, condition, deadline).await?;
    // The compressed listing has taken the body's place in memory until now.
    drop(permit);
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
    let prepared =
        Prepared::delete(id, app.preparer.clocks(times(&app, &headers, deadline).await?)?);
    write_if(&app, &headers, Delivery::new(prepared, true), condition, deadline).await
}

/// The names of all warnings, such as `unknown_zip`; `None` without any.
fn warnings_header(warnings: &[Warning]) -> Option<HeaderValue> {
    let names: Vec<&str> = warnings.iter().map(|warning| warning.kind.as_str()).collect();
    HeaderValue::from_str(&names.join(", ")).ok().filter(|names| !names.is_empty())
}

/// `Platbook-Sent` or the cluster time, and `Platbook-Sequence`.
pub(crate) async fn times(
    app: &App,
    headers: &HeaderMap,
    deadline: Instant,
) -> Result<Times, ApiError> {
    let sent = params::number(headers, params::SENT)?.map(platbook_protocol::TimeMs);
    let sequence = params::number(headers, SEQUENCE)?;
    let now = app.time(deadline).await?;
    Ok(Times { sent: sent.unwrap_or(now), sequence, now })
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
    let task = tokio::spawn(contained(within(Traces::current(), async move {
        if !deliveries.is_empty()
            && let Err(failure) = owned.ordering.check(deadline).await
        {
            return deliveries.iter().map(|_| WriteResult::Failed(failure.clone())).collect();
        }
        let leeway_ms = match owned.preparer.is_sequenced() {
            true => Some(u64::MAX),
            false => Some(owned.limits.sent_ahead_ms_max).filter(|ms| *ms > LEEWAY_MS),
        };
        let adapt = |delivery| Delivery { leeway_ms, ..delivery };
        let deliveries = deliveries.into_iter().map(adapt).collect();
        let endings = write_vetted(&owned, deliveries, deadline).await;
        drop(held);
        endings
    })));
    task.await
}

/// Chooses how the register treats a write with these headers.
fn mode(app: &App, headers: &HeaderMap, prepared: &Prepared, condition: &Condition) -> Mode {
    let sent = headers.get(params::SENT);
    if condition.first.is_none() {
        let is_immediate = sent.is_none() && !app.preparer.is_sequenced();
        return if is_immediate { Mode::Immediate } else { Mode::Plain };
    }
    // Without a send time, each attempt is a new write.
    if sent.is_none() {
        return Mode::Keyed(WriteKey::from_bits(rand::random()));
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update(&codec::encode(&(prepared.message, condition.revisions().collect::<Vec<_>>())));
    hasher.update(headers.get(WRITE_ID).map_or(&[], HeaderValue::as_bytes));
    let bits = *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes");
    Mode::Keyed(WriteKey::from_bits(u64::from_le_bytes(bits)))
}

/// Writes one message if its precondition holds, and builds the response.
async fn write_if(
    app: &Arc<App>,
    headers: &HeaderMap,
    delivery: Delivery,
    condition: Condition,
    deadline: Instant,
) -> Result<Response, ApiError> {
    let mode = mode(app, headers, &delivery.prepared, &condition);
    let delivery = Delivery { mode, ..delivery };
    if condition.first.is_none() {
        return write_one(app, delivery, deadline).await;
    }
    let (mut untried, mut if_match) = (condition.clone(), condition.first);
    loop {
        let verdict = verdict(app, Delivery { if_match, ..delivery.clone() }, deadline).await?;
        let Verdict::PreconditionFailed { revision } = verdict else { return respond(verdict) };
        if !untried.is_last() {
            untried.on_refusal(revision);
            if_match = untried.first;
            continue;
        }
        if OrderingBug::EarlyRefusal.is_planted_for_test() {
            return respond(verdict);
        }
        let holds = |visible| condition.holds(visible);
        match arbitrate(app, &delivery.prepared.id, holds, deadline).await? {
            Ruling::Refuse { revision } => {
                return respond(Verdict::PreconditionFailed { revision });
            }
            Ruling::Admit { if_match: current } => if_match = Some(current),
            Ruling::Wait { .. } => {}
        }
    }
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
        Some(WriteResult::LiftsOptOut { .. }) => Err(lifts_opt_out()),
        Some(WriteResult::LostToFuture) => Err(lost_to_future()),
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
