//! The last stage, which deletes finished messages from the queue in batches of ten.
//!
//! Only failed entries are retried. If a delete is abandoned, the message is redelivered and has no
//! further effect.

use std::mem::take;
use std::time::Duration;

use platbook_protocol::backoff::Backoff;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::ingester::Ingest;
use super::memory_budget::BudgetShare;
use super::message::Settled;
use crate::queue::{BATCH_ENTRIES_MAX, QueueError};

/// Maximum number of concurrent delete calls.
const CALLS_MAX: usize = 256;
/// Beyond this many calls, only full batches are sent, because SQS charges per request.
const PARTIAL_CALLS_MAX: usize = 16;
/// How long a partial batch waits while other calls are in flight. The messages of one response
/// from the router arrive one by one.
const LINGER: Duration = Duration::from_millis(5);
/// Attempts for one batch, including the retries of its failed entries.
const ATTEMPTS_MAX: u32 = 8;
/// Initial backoff for failed entries, which doubles on each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Maximum retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Deletes until the channel is closed.
pub(super) async fn run(ingest: Ingest, mut settled: mpsc::Receiver<Settled>) {
    let mut calls = JoinSet::new();
    let (mut handles, mut shares) = (Vec::new(), Vec::new());
    // A message whose handles do not fit in the current batch.
    let mut left: Option<Settled> = None;
    let mut is_open = true;
    let mut has_lingered = false;
    while is_open || left.is_some() || !handles.is_empty() {
        while calls.try_join_next().is_some() {}
        while let Some(next) = left.take().or_else(|| settled.try_recv().ok()) {
            if handles.len() + next.handles.len() > BATCH_ENTRIES_MAX {
                left = Some(next);
                break;
            }
            if !next.handles.is_empty() {
                handles.extend(next.handles);
                shares.push(next.share);
            }
        }
        let is_full = left.is_some() || handles.len() == BATCH_ENTRIES_MAX;
        let calls_max = if is_full { CALLS_MAX } else { PARTIAL_CALLS_MAX };
        if !handles.is_empty() && calls.len() < calls_max {
            if !is_full && !calls.is_empty() && !has_lingered {
                has_lingered = true;
                sleep(LINGER).await;
                continue;
            }
            has_lingered = false;
            let (ingest, handles, shares) = (ingest.clone(), take(&mut handles), take(&mut shares));
            calls.spawn(async move { delete(&ingest, handles, shares).await });
            continue;
        }
        tokio::select! {
            next = settled.recv(), if is_open && !is_full => {
                (is_open, left) = (next.is_some(), next);
            }
            Some(_) = calls.join_next() => {}
            else => {}
        }
    }
    while calls.join_next().await.is_some() {}
}

async fn delete(ingest: &Ingest, mut handles: Vec<String>, shares: Vec<BudgetShare>) {
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    for attempt in 1..=ATTEMPTS_MAX {
        match try_delete(ingest, &mut handles).await {
            Ok(()) => ingest.stats.delete_refusal.clear(),
            Err(error) => {
                warn!(%error, attempt, messages = handles.len(), "delete failed");
                if !error.retryable() {
                    ingest.stats.delete_refusal.set(&error);
                }
                // Waiting for a policy to change would hold up the messages behind these.
                if error.is_denial() {
                    break;
                }
            }
        }
        if handles.is_empty() {
            break;
        }
        ingest.stats.delete_retries.add(handles.len() as u64);
        sleep(backoff.next_delay(rand::random())).await;
    }
    // A message that was not deleted counts after its next delivery.
    ingest.stats.done.add(shares.len().saturating_sub(handles.len()) as u64);
}

/// Makes one call, and leaves the handles that are still to be deleted.
async fn try_delete(ingest: &Ingest, handles: &mut Vec<String>) -> Result<(), QueueError> {
    let entries: Vec<&str> = handles.iter().map(String::as_str).collect();
    let failed = ingest.queue.delete(&entries).await?;
    let denial = failed.iter().find_map(|entry| entry.denial("DeleteMessageBatch"));
    let mut index = 0..;
    handles.retain(|_| {
        let index: Option<usize> = index.next();
        // The queue will never accept an invalid handle.
        failed.iter().any(|f| Some(f.index) == index && (denial.is_some() || !f.is_senders_fault))
    });
    denial.map_or(Ok(()), Err)
}
