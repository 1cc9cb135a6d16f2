//! Holds messages that cannot be applied yet because of an outage or a transient failure.
//!
//! They stay in memory, invisible in the queue, and are retried with backoff. Returning a message
//! to the queue would increase its receive count and eventually move it to the dead-letter queue.
//! Messages are therefore returned only when the retry budget is exhausted, with a visibility
//! timeout that grows each time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::backoff::Backoff;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::ingester::Ingest;
use super::memory_budget::{BudgetShare, MESSAGE_BYTES_MAX, RetryPermit};
use super::message::{Pending, Refused};
use super::pointer::{self, Downstream, PointerMessage};
use super::visibility;
use crate::queue::Received;

/// Maximum backoff for a message that is held in memory.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum visibility timeout of a returned message, in seconds. The timeout starts at the
/// message's backoff and doubles with each receive.
pub(super) const BACK_SECONDS_MAX: u32 = 900;

/// A message that waits for a retry, and its stage.
#[derive(Debug)]
pub(super) enum Waiting {
    /// Waiting to be posted to the router.
    Line(Pending),
    /// Waiting for its object to be fetched.
    Object(PointerMessage, BudgetShare),
    /// Waiting to be quarantined.
    Refused(Refused),
}

impl Waiting {
    fn message_and_share(&self) -> (&Received, &BudgetShare) {
        match self {
            Waiting::Line(Pending { message, share, .. })
            | Waiting::Object(PointerMessage { message, .. }, share)
            | Waiting::Refused(Refused { message, share, .. }) => (message, share),
        }
    }
}

/// The waiting messages, ordered by due time.
#[derive(Debug, Default)]
pub(super) struct Retries {
    table: Mutex<Table>,
    /// Notified when a message may be due earlier than before.
    added: Notify,
}

#[derive(Debug, Default)]
struct Table {
    waiting: BTreeMap<(Instant, u64), (Waiting, RetryPermit)>,
    /// Distinguishes messages that are due at the same instant.
    number: u64,
}

impl Retries {
    fn add(&self, due: Instant, waiting: Waiting, permit: RetryPermit) {
        let mut table = self.lock();
        table.number += 1;
        let place = (due, table.number);
        table.waiting.insert(place, (waiting, permit));
        drop(table);
        self.added.notify_one();
    }

    /// The number of waiting messages.
    pub(super) fn len(&self) -> usize {
        self.lock().waiting.len()
    }

    /// Waits until the next one is due. Cancel-safe.
    async fn next(&self) -> Waiting {
        loop {
            let due = {
                let mut table = self.lock();
                match table.waiting.first_entry() {
                    Some(first) if first.key().0 <= Instant::now() => return first.remove().0,
                    Some(first) => Some(first.key().0),
                    None => None,
                }
            };
            let added = self.added.notified();
            match due {
                Some(due) => tokio::select! { () = sleep_until(due) => {} () = added => {} },
                None => added.await,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // No code under the lock can panic halfway through a change.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The handles of messages to return to the queue, grouped by visibility timeout in seconds.
#[derive(Debug, Default)]
pub(super) struct ReturnedMessages(BTreeMap<u32, Vec<String>>);

impl ReturnedMessages {
    /// Schedules a retry after `pause`, or marks the message for return if the budget is full.
    pub(super) fn unless_held(&mut self, ingest: &Ingest, waiting: Waiting, pause: Duration) {
        let (message, share) = waiting.message_and_share();
        if let Some(permit) = ingest.budget.for_retry(share) {
            ingest.retries.add(Instant::now() + pause, waiting, permit);
            return;
        }
        // Invisible messages count towards the queue's in-flight limit, so do not lengthen the
        // timeout when that limit is near.
        let doublings = match ingest.stats.is_much_in_flight() {
            true => 0,
            false => message.receive_count.saturating_sub(1),
        };
        let seconds = back_seconds(pause, doublings);
        if let Some(sent) = ingest.in_flight.enqueued(&message.message_id) {
            ingest.horizon.on_returned(ingest.clock.wall(), sent, seconds);
        }
        let handles = ingest.in_flight.release(&message.message_id);
        ingest.stats.given_back.add(1);
        self.0.entry(seconds).or_default().extend(handles);
    }

    /// Sets the visibility timeouts of the returned messages.
    pub(super) async fn hide(self, ingest: &Ingest) {
        for (seconds, handles) in self.0 {
            visibility::set(ingest, &handles, seconds).await;
        }
    }
}

/// Returns the backoff after `tries` attempts. It doubles each time, so that messages for an
/// unavailable shard do not crowd out the others. It has no jitter, so that messages that failed
/// together are retried in one batch.
pub(super) fn pause(first: Duration, tries: u32) -> Duration {
    Backoff::new(first, PAUSE_MAX).ceiling_after(tries)
}

fn back_seconds(pause: Duration, doublings: u32) -> u32 {
    let max = Duration::from_secs(BACK_SECONDS_MAX.into());
    Backoff::new(pause, max).ceiling_after(doublings).as_secs() as u32
}

/// Passes due messages back to their stage, until the ingester stops. The remaining ones are
/// returned to the queue with everything else in flight.
pub(super) async fn run(ingest: Ingest, outlets: Downstream) {
    // The memory budget bounds the number of these tasks.
    let mut fetches = JoinSet::new();
    loop {
        let waiting = tokio::select! {
            waiting = ingest.retries.next() => waiting,
            () = ingest.stopping.cancelled() => break,
        };
        match waiting {
            // Downstream stages outlive this one, so sending fails only if the drain timed out.
            Waiting::Line(pending) => drop(outlets.lines.send(pending).await),
            Waiting::Refused(refused) => drop(outlets.refused.send(refused).await),
            Waiting::Object(pointed, mut share) => {
                let (ingest, outlets) = (ingest.clone(), outlets.clone());
                fetches.spawn(async move {
                    // Memory for the object is reserved before the first fetch, and then kept.
                    if pointed.tries == 0 {
                        ingest.budget.grow(&mut share, MESSAGE_BYTES_MAX).await;
                    }
                    let fetched = pointer::fetch(&ingest, pointed).await;
                    pointer::on_fetched(&ingest, &outlets, fetched, &mut share).await;
                });
            }
        }
        while fetches.try_join_next().is_some() {}
    }
    while fetches.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_is_held_is_tried_at_least_once_a_minute() {
        let seconds = |tries| pause(Duration::from_secs(10), tries).as_secs();
        assert_eq!([0, 1, 2, 3, u32::MAX].map(seconds), [10, 20, 40, 60, 60]);
    }

    #[test]
    fn returned_messages_stay_invisible_longer_each_time() {
        let pause = Duration::from_secs(10);
        let seconds: Vec<u32> = (0..9).map(|count| back_seconds(pause, count)).collect();
        assert_eq!(seconds, [10, 20, 40, 80, 160, 320, 640, 900, 900]);
        assert_eq!(back_seconds(Duration::from_secs(60), u32::MAX), BACK_SECONDS_MAX);
    }
}
