//! Quarantines messages that cannot be applied, so that they can be deleted from the queue.

use std::time::Duration;

use platbook_client::admin::QuarantinePut;
use platbook_client::error::chain;
use platbook_protocol::backoff::Backoff;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::ingester::Ingest;
use super::message::{Refused, Settled};
use super::retries::{ReturnedMessages, Waiting};
use super::verdict::{self, Failure};

/// Maximum number of messages per request.
const BATCH_MESSAGES_MAX: usize = 100;
/// The size in bytes at which a batch is considered full.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Delay before retrying a message that the quarantine rejected.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(60);
/// Initial backoff for a request, which doubles on each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Maximum retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Puts messages into quarantine until the channel is closed.
pub(super) async fn run(
    ingest: Ingest,
    mut refused: mpsc::Receiver<Refused>,
    settled: mpsc::Sender<Settled>,
) {
    while let Some(first) = refused.recv().await {
        let mut bytes = first.message.body.len();
        let mut batch = vec![first];
        while batch.len() < BATCH_MESSAGES_MAX
            && bytes < BATCH_BYTES_MAX
            && let Ok(next) = refused.try_recv()
        {
            bytes += next.message.body.len();
            batch.push(next);
        }
        put(&ingest, &settled, batch).await;
    }
}

async fn put(ingest: &Ingest, settled: &mpsc::Sender<Settled>, batch: Vec<Refused>) {
    let mut work = vec![batch];
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    while let Some(mut batch) = work.pop() {
        let sequence = ingest.config.sequence_attribute.as_deref();
        let puts: Vec<QuarantinePut> = batch.iter().map(|one| one.to_put(sequence)).collect();
        let error = match ingest.router.admin().quarantine_put(&puts).await {
            Ok(()) => {
                backoff.reset();
                for Refused { message, code, share, .. } in batch {
                    info!(message = message.message_id, code, "message quarantined");
                    ingest.stats.quarantined.add(1);
                    let handles = ingest.in_flight.finish(&message.message_id);
                    // The acker stops last, so sending fails only if the drain timed out.
                    let _ = settled.send(Settled { handles, share }).await;
                }
                continue;
            }
            Err(error) => error,
        };
        let is_full = error.problem().is_some_and(|problem| problem.code == "quarantine_full");
        match verdict::of_error(&error) {
            // Limit the retries, because later messages may belong to available shards.
            Failure::Retry if !is_full && backoff.ceiling() < BACKOFF_MAX => {
                let error = chain(&error);
                warn!(error, messages = batch.len(), "quarantining failed; retrying");
                work.push(batch);
            }
            Failure::Suspicious { .. } if batch.len() > 1 => {
                let tail = batch.split_off(batch.len() / 2);
                work.extend([tail, batch]);
                continue;
            }
            Failure::Retry | Failure::Suspicious { .. } => {
                let error = chain(&error);
                error!(error, messages = batch.len(), "failed to quarantine messages");
                ingest.stats.quarantine_refused.add(batch.len() as u64);
                let mut back = ReturnedMessages::default();
                for refused in batch {
                    back.unless_held(ingest, Waiting::Refused(refused), NOT_TAKEN_PAUSE);
                }
                back.hide(ingest).await;
                continue;
            }
        }
        sleep(backoff.next_delay(rand::random())).await;
    }
}
