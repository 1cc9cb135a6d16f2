//! `POST /v1/restore/batch`: writes listings with their original ordering state.
//!
//! A batch is idempotent, and runs in three rounds: deletes, upserts and corrections. A correction
//! is needed only if the register was decided under other settings for clock skew or re-creation.
//! It raises one timestamp, so that the listing exists if and only if it did in the backup.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use http::HeaderMap;
use platbook_parser::Prepared;
use platbook_protocol::backup::{Rejection, RestoreBatch, RestoredListing, SavedMessage};
use platbook_protocol::command::Operation;
use platbook_protocol::coordination::Verdict;
use platbook_protocol::op::PROPOSAL_BYTES_MAX;
use platbook_protocol::problem::Code;
use platbook_protocol::register::{IF_ABSENT, Message};
use platbook_protocol::vetting::Policy;
use platbook_protocol::{TimeMs, codec};
use tokio::time::Instant;

use super::body::BodyReader;
use super::restore;
use super::writes::write_in_own_task;
use crate::app::App;
use crate::params;
use crate::problem::ApiError;
use crate::write::prepare::Times;
use crate::write::slot_op::{SlotOp, propose_each};
use crate::write::{Delivery, WriteResult};

/// The limits of a quarantine entry. An invalid operation would fail the proposal that it shares
/// with other requests.
const MESSAGE_ID_BYTES_MAX: usize = 255;
const MESSAGE_BYTES_MAX: usize = PROPOSAL_BYTES_MAX - 2 * MESSAGE_ID_BYTES_MAX;

/// The writes for the listings of a batch.
#[derive(Default)]
struct Plan {
    deletes: Vec<Delivery>,
    upserts: Vec<Delivery>,
    corrections: Vec<Correction>,
    rejected: Vec<Rejection>,
}

/// A write that follows an upsert unless the listing's existence is as expected.
struct Correction {
    upsert: usize,
    must_exist: bool,
    delivery: Delivery,
}

/// Responds with the rejected records once all others are durable.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Vec<Rejection>>, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    app.shard_map(deadline).await?;
    app.ordering.check(deadline).await?;
    let reader = BodyReader::try_new(&app, &headers, body, app.limits.body_bytes_max, deadline)?;
    let (bytes, _memory) = reader.whole().await?;
    // The restore may have finished while the body was arriving.
    restore::claim(&app, &headers, deadline).await?;
    let is_restoring = app.shard_map(deadline).await?.is_restoring();
    let shared = app.clone();
    let prepared = app.cpu.run(move || {
        let batch = parse(&bytes)?;
        let mut plan = Plan::default();
        for (index, listing) in batch.listings.iter().enumerate() {
            if let Err(error) = plan.add(&shared, listing, is_restoring) {
                plan.rejected.push(Rejection { index, detail: error.detail().to_string() });
            }
        }
        Ok::<_, ApiError>((plan, batch.listings.len(), quarantine_ops(&batch.quarantine)?))
    });
    let (plan, listings, ops) =
        prepared.await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))??;
    let Plan { deletes, upserts, mut corrections, mut rejected } = plan;
    write(&app, deletes, deadline).await?;
    let exists = write(&app, upserts, deadline).await?;
    corrections.retain(|correction| exists[correction.upsert] != correction.must_exist);
    let corrections = corrections.into_iter().map(|correction| correction.delivery).collect();
    write(&app, corrections, deadline).await?;
    let results = propose_each(app.shards.clone(), app.next_request_number(), ops, deadline).await;
    for (index, result) in (listings..).zip(results) {
        match result {
            Ok(()) => {}
            Err(error) if error.code() == Code::QuarantineFull => {
                rejected.push(Rejection { index, detail: error.detail().to_string() });
            }
            Err(error) => return Err(incomplete(&error.detail())),
        }
    }
    Ok(Json(rejected))
}

fn parse(bytes: &[u8]) -> Result<RestoreBatch, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| ApiError::new(Code::BadJson, error.to_string()))
}

fn quarantine_ops(messages: &[(String, SavedMessage)]) -> Result<Vec<SlotOp>, ApiError> {
    let encode = |(message_id, message): &(String, SavedMessage)| {
        let record = codec::encode(&message.0);
        if message_id.len() > MESSAGE_ID_BYTES_MAX || record.len() > MESSAGE_BYTES_MAX {
            let detail = "a quarantined message or its ID is too large";
            return Err(ApiError::new(Code::ListingTooLarge, detail));
        }
        Ok(SlotOp::new(message_id, Operation::Quarantine { message_id, record: &record }))
    };
    messages.iter().map(encode).collect()
}

impl Plan {
    fn add(
        &mut self,
        app: &App,
        saved: &RestoredListing,
        may_correct: bool,
    ) -> Result<(), ApiError> {
        let RestoredListing { replay, listing, .. } = saved;
        let id = params::listing_id(&saved.id)?;
        let now = app.clock.estimate();
        let version = replay.upsert.map(|upsert| upsert.version);
        let sent = version.map_or(saved.sent, |version| version.sent);
        if !app.preparer.is_sequenced() {
            let sent = sent.max(replay.delete.unwrap_or_default());
            app.preparer.check_sent(Times { sent, sequence: None, now })?;
        }
        // The current time as `queued_at` exempts old messages from the tombstone retention.
        let deliver = |message, body| {
            let prepared = Prepared { id: id.clone(), message, queued_at: now, body };
            Delivery { is_dated: false, ..Delivery::new(prepared, false) }
        };
        let delete = |sent: TimeMs| deliver(Message::Delete { sent }, None);
        let index = self.upserts.len();
        match (listing, replay.upsert) {
            (Some(listing), _) => {
                let (parsed, body, sketch) =
                    app.preparer.restored(&id, listing.get().as_bytes(), sent)?;
                let upsert = replay.upsert_for(parsed);
                let delivery =
                    deliver(Message::Upsert(upsert), Some(body)).vetted(sketch, Policy::Replace);
                if may_correct && Some(upsert.version.modified) < replay.delete {
                    let delivery = Delivery { if_match: Some(IF_ABSENT), ..delivery.clone() };
                    self.corrections.push(Correction { upsert: index, must_exist: true, delivery });
                }
                self.upserts.push(delivery);
            }
            (None, Some(upsert)) if Some(sent) <= replay.delete => {
                self.upserts.push(deliver(Message::Upsert(upsert), None));
            }
            (None, Some(upsert)) if may_correct => {
                // The settings may let this upsert win, in which case it needs a temporary row.
                let (_, body, _) = app.preparer.restored(&id, br#"{"deleted":true}"#, sent)?;
                self.upserts.push(deliver(Message::Upsert(upsert), Some(body)));
                let delivery = delete(sent);
                self.corrections.push(Correction { upsert: index, must_exist: false, delivery });
            }
            (None, _) => {}
        }
        self.deletes.extend(replay.delete.map(delete));
        Ok(())
    }
}

/// Writes one round, and returns for each message whether its body is now the listing.
async fn write(
    app: &Arc<App>,
    deliveries: Vec<Delivery>,
    deadline: Instant,
) -> Result<Vec<bool>, ApiError> {
    let results = write_in_own_task(app, deliveries, (), deadline).await;
    let results = results.map_err(|error| incomplete(&error))?;
    let is_own = |result| match result {
        WriteResult::Verdict(Verdict::Acknowledge { is_own, .. }) => Ok(is_own),
        WriteResult::Verdict(Verdict::PreconditionFailed { .. }) => Ok(false),
        WriteResult::Verdict(Verdict::Busy) => Err(incomplete(&"a newer write is in progress")),
        WriteResult::Verdict(Verdict::TooOld) => Err(incomplete(&"the router's clock is behind")),
        WriteResult::LiftsOptOut { .. } | WriteResult::LostToFuture => {
            Err(incomplete(&"a register refused its listing"))
        }
        WriteResult::Failed(failure) => Err(incomplete(&failure)),
    };
    results.into_iter().map(is_own).collect()
}

fn incomplete(cause: &impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::OutcomeUnknown, format!("the batch may be partially written: {cause}"))
}
