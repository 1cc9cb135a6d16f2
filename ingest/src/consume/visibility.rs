//! Keeps messages in flight hidden from other consumers, and returns messages to the queue.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{debug, warn};

use super::ingester::Ingest;
use crate::config::IngestConfig;
use crate::queue::{BATCH_ENTRIES_MAX, FailedEntry, QueueError};

/// Number of checks per visibility timeout.
const LOOKS: u32 = 4;

/// Maximum number of concurrent calls.
const CALLS_MAX: usize = 8;

/// Returns the visibility timeout.
pub(super) fn period(config: &IngestConfig) -> Duration {
    Duration::from_secs(u64::from(config.visibility_seconds))
}

/// Extends the visibility timeout of messages in flight, until it is dropped.
pub(super) async fn keep_hidden(ingest: Ingest) {
    let period = period(&ingest.config);
    let mut ticks = interval(period / LOOKS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let now = ticks.tick().await;
        // Extend at half of the timeout, which leaves time for another attempt.
        let due = ingest.in_flight.due(now, now + period / 2);
        stream::iter(due.chunks(BATCH_ENTRIES_MAX))
            .for_each_concurrent(CALLS_MAX, |chunk| hide(&ingest, chunk, period))
            .await;
    }
}

async fn hide(ingest: &Ingest, chunk: &[(String, String)], period: Duration) {
    let handles: Vec<&str> = chunk.iter().map(|(_, handle)| handle.as_str()).collect();
    let asked = Instant::now();
    match change(ingest, &handles, ingest.config.visibility_seconds).await {
        // An entry fails if a newer delivery has replaced it, with a new handle.
        Ok(failed) => {
            for (index, (id, _)) in chunk.iter().enumerate() {
                if !failed.iter().any(|entry| entry.index == index) {
                    ingest.in_flight.extend(id, asked + period);
                    ingest.stats.extended.add(1);
                }
            }
        }
        Err(error) => warn!(%error, messages = chunk.len(), "extending visibility timeouts failed"),
    }
}

/// Makes one call, and records whether a policy has denied it.
async fn change(
    ingest: &Ingest,
    handles: &[&str],
    seconds: u32,
) -> Result<Vec<FailedEntry>, QueueError> {
    let result = ingest.queue.change_visibility(handles, seconds).await;
    let refusal = &ingest.stats.visibility_refusal;
    match &result {
        Ok(failed) => match failed.iter().find_map(|one| one.denial("ChangeMessageVisibility")) {
            Some(denial) => refusal.set(&denial),
            None => refusal.clear(),
        },
        Err(error) if error.is_denial() => refusal.set(error),
        Err(_) => {}
    }
    result
}

/// Makes messages visible after this many seconds. If that fails, they become
/// visible when their timeout ends.
pub(super) async fn set(ingest: &Ingest, handles: &[String], seconds: u32) {
    for chunk in handles.chunks(BATCH_ENTRIES_MAX) {
        let chunk: Vec<&str> = chunk.iter().map(String::as_str).collect();
        if let Err(error) = change(ingest, &chunk, seconds).await {
            debug!(%error, messages = chunk.len(), "returning messages early failed");
        }
    }
}
