//! Fetches message bodies from an object store and routes parsed messages to their next stage.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::warn;

use super::form::Form;
use super::ingester::Ingest;
use super::memory_budget::{BudgetShare, MESSAGE_BYTES_MAX};
use super::message::{Content, Invalid, Object, Pending, Refused, Settled, memory_bytes};
use super::retries::{self, ReturnedMessages, Waiting};
use crate::queue::{FetchError, Received};

/// Initial backoff for a missing or unreachable object, which doubles on each retry.
const PAUSE: Duration = Duration::from_secs(2);

/// A message whose body is an object.
#[derive(Debug)]
pub(super) struct PointerMessage {
    pub(super) message: Received,
    pub(super) object: Object,
    /// The number of earlier fetches for this delivery.
    pub(super) tries: u32,
    /// When the bucket first refused the object for this delivery.
    refused: Option<Instant>,
}

impl PointerMessage {
    pub(super) fn new(message: Received, object: Object) -> PointerMessage {
        PointerMessage { message, object, tries: 0, refused: None }
    }
}

/// The channels to the downstream stages.
#[derive(Clone, Debug)]
pub(super) struct Downstream {
    pub(super) lines: mpsc::Sender<Pending>,
    pub(super) refused: mpsc::Sender<Refused>,
    pub(super) settled: mpsc::Sender<Settled>,
}

/// Routes a message according to the content of its body or `object`.
pub(super) async fn send_downstream(
    outlets: &Downstream,
    message: Received,
    content: Result<Content, Invalid>,
    object: Option<Object>,
    share: &mut BudgetShare,
) {
    match content {
        Ok(Content::Line(line)) => {
            let share = share.for_message(memory_bytes(&message).max(line.capacity()));
            let pending = Pending { message, form: Form::Line(line), object, share, tries: 0 };
            // Downstream stages outlive this one. A closed channel means that the drain timed out,
            // in which case all in-flight messages are returned to the queue.
            let _ = outlets.lines.send(pending).await;
        }
        Ok(Content::Pointer(_)) => {
            let detail = "the object contains another pointer".to_string();
            quarantine(outlets, message, detail, share).await;
        }
        Err(error) => {
            let share = share.for_message(memory_bytes(&message));
            // Sending fails only after the drain has timed out.
            let _ = outlets.refused.send(Refused::new(message, &error, share)).await;
        }
    }
}

/// Fetches the object of a message.
pub(super) async fn fetch(
    ingest: &Ingest,
    pointed: PointerMessage,
) -> (PointerMessage, Result<Vec<u8>, FetchError>) {
    let Object { bucket, key } = &pointed.object;
    let fetched = ingest.bodies.fetch(bucket, key).await;
    (pointed, fetched)
}

/// Handles the result of a fetch.
pub(super) async fn on_fetched(
    ingest: &Ingest,
    outlets: &Downstream,
    (mut pointed, fetched): (PointerMessage, Result<Vec<u8>, FetchError>),
    share: &mut BudgetShare,
) {
    let PointerMessage { message, object, .. } = &mut pointed;
    let error = match fetched {
        Ok(body) => {
            ingest.buckets.on_served(&object.bucket);
            let content = ingest.read(message, Some(&body));
            let PointerMessage { message, object, .. } = pointed;
            return send_downstream(outlets, message, content, Some(object), share).await;
        }
        Err(error) => error,
    };
    // The extended client deletes the object with the message, so a late copy has none.
    if error.may_be_missing() && ingest.applied_objects.contains(&object.to_string()) {
        let share = share.for_message(memory_bytes(message));
        let handles = ingest.in_flight.finish(&message.message_id);
        // Sending fails only after the drain has timed out.
        let _ = outlets.settled.send(Settled { handles, share }).await;
        return;
    }
    let detail = format!("{object}: {error}");
    if counts_against_message(ingest, &mut pointed, &error)
        && ingest.in_flight.fail(&pointed.message.message_id) >= ingest.config.failures_max
    {
        return quarantine(outlets, pointed.message, detail, share).await;
    }
    warn!(message = pointed.message.message_id, detail, "fetching an object failed; retrying");
    // The object may be as large as a message can be.
    let share = share.for_message(MESSAGE_BYTES_MAX);
    let mut back = ReturnedMessages::default();
    let pause = retries::pause(PAUSE, pointed.tries);
    pointed.tries += 1;
    back.unless_held(ingest, Waiting::Object(pointed, share), pause);
    back.hide(ingest).await;
}

/// Returns whether a failed fetch brings the message closer to the quarantine.
fn counts_against_message(
    ingest: &Ingest,
    pointed: &mut PointerMessage,
    error: &FetchError,
) -> bool {
    if !error.may_affect_bucket() {
        return !error.retryable();
    }
    let first = *pointed.refused.get_or_insert_with(Instant::now);
    let is_outage = ingest.buckets.on_refused(&pointed.object.bucket, first, error);
    // The queue will not keep the pointer for ever, but the quarantine does.
    let sent = ingest.in_flight.enqueued(&pointed.message.message_id);
    !is_outage || sent.is_some_and(|sent| ingest.horizon.is_half_expired(ingest.clock.wall(), sent))
}

async fn quarantine(
    outlets: &Downstream,
    message: Received,
    detail: String,
    share: &mut BudgetShare,
) {
    let share = share.for_message(memory_bytes(&message));
    // Sending fails only after the drain has timed out.
    let _ = outlets.refused.send(Refused::missing(message, detail, share)).await;
}
