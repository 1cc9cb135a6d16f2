//! The first stage, which long-polls the queue and gives each message its form.
//!
//! A poll returns at most ten messages, so throughput is proportional to the number of concurrent
//! polls divided by the queue's latency. The configured polls always run. Extra ones are added
//! while responses are full and the router keeps up, and end as soon as either stops being true.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::trace::TRACEPARENT;
use platbook_server::trace::Span;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::ingester::Ingest;
use super::memory_budget::{BudgetShare, MESSAGE_BYTES_MAX};
use super::message::{Content, Pending, memory_bytes};
use super::pointer::{Downstream, PointerMessage, fetch, on_fetched, send_downstream};
use super::visibility;
use crate::queue::{BATCH_ENTRIES_MAX, POLL_WAIT_SECONDS, QueueError, Received};

/// Initial backoff after a failed poll, which doubles on each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Maximum retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// No extra polls are added beyond this total.
const POLLS_MAX: usize = 256;
/// Number of messages waiting for the router below which polls are added. At twice this number,
/// extra polls end.
const BACKLOG: usize = 256;
/// The wait time of an extra poll. It is not zero, because a short poll queries only some servers.
const EXTRA_WAIT_SECONDS: i32 = 1;

/// The effect of a response on the number of polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    More,
    Same,
    Fewer,
}

fn demand(messages: usize, backlog: usize) -> Demand {
    if messages < BATCH_ENTRIES_MAX / 2 || backlog >= 2 * BACKLOG {
        Demand::Fewer
    } else if messages == BATCH_ENTRIES_MAX && backlog < BACKLOG {
        Demand::More
    } else {
        Demand::Same
    }
}

/// One loop of polls.
#[derive(Clone)]
struct Poller {
    ingest: Ingest,
    outlets: Downstream,
    /// Requests another poller.
    wanted: Arc<Notify>,
    is_extra: bool,
    /// The expected response size, for which memory is reserved before each poll.
    expected_bytes: usize,
}

/// Runs the pollers until the ingester stops or one of them panics.
pub(super) async fn run(ingest: Ingest, outlets: Downstream) {
    let (consumers, held_max) = (ingest.config.consumers, ingest.config.held_messages_max);
    let polls_max = POLLS_MAX.min(held_max / BATCH_ENTRIES_MAX / 2);
    let wanted = Arc::new(Notify::new());
    let first = Poller { ingest, outlets, wanted, is_extra: false, expected_bytes: 0 };
    let mut pollers: JoinSet<()> = (0..consumers).map(|_| first.clone().run()).collect();
    loop {
        first.ingest.stats.polls.set(pollers.len() as i64);
        tokio::select! {
            ended = pollers.join_next() => {
                let Some(Ok(())) = ended else { return };
            }
            () = first.wanted.notified(), if pollers.len() < polls_max => {
                pollers.spawn(Poller { is_extra: true, ..first.clone() }.run());
            }
        }
    }
}

impl Poller {
    async fn run(mut self) {
        let ingest = self.ingest.clone();
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        // The first poll does not wait, so that readiness is reported even if the queue is empty.
        let mut wait_seconds = 0;
        // Messages of a cancelled poll become visible again after their timeout.
        while let Some(polled) = ingest.stopping.run_until_cancelled(self.poll(wait_seconds)).await
        {
            let demand = match polled {
                Ok((messages, share)) => {
                    backoff.reset();
                    wait_seconds = POLL_WAIT_SECONDS;
                    ingest.stats.on_polled();
                    let oldest = messages.iter().map(|message| message.sent).min();
                    ingest.horizon.on_polled(ingest.clock.wall(), oldest);
                    let lines = &self.outlets.lines;
                    let demand = demand(messages.len(), lines.max_capacity() - lines.capacity());
                    take(&ingest, &self.outlets, messages, share).await;
                    demand
                }
                Err(error) => {
                    wait_seconds = 0;
                    ingest.stats.on_poll_failed(&error);
                    warn!(%error, "poll failed");
                    let delay = backoff.next_delay(rand::random());
                    ingest.stopping.run_until_cancelled(sleep(delay)).await;
                    Demand::Fewer
                }
            };
            match demand {
                Demand::More => self.wanted.notify_one(),
                Demand::Fewer if self.is_extra => return,
                Demand::Fewer | Demand::Same => {}
            }
        }
    }

    /// Polls once. Reserving the expected size first stops polling when memory is short, so that
    /// responses rarely have to wait for it.
    async fn poll(
        &mut self,
        wait_seconds: i32,
    ) -> Result<(Vec<Received>, BudgetShare), QueueError> {
        let (budget, visibility) = (&self.ingest.budget, self.ingest.config.visibility_seconds);
        let mut share = budget.for_poll(self.expected_bytes).await;
        let wait_seconds = if self.is_extra { EXTRA_WAIT_SECONDS } else { wait_seconds };
        let response = self.ingest.queue.poll(wait_seconds, visibility).await?;
        budget.grow(&mut share, response.length().unwrap_or(usize::MAX)).await;
        self.expected_bytes = response.length().unwrap_or(0);
        Ok((response.read().await?, share))
    }
}

async fn take(
    ingest: &Ingest,
    outlets: &Downstream,
    messages: Vec<Received>,
    mut share: BudgetShare,
) {
    let now = Instant::now();
    let hidden_until = now + visibility::period(&ingest.config);
    ingest.stats.received.add(messages.len() as u64);
    // Register all messages before processing any, so that their visibility is extended.
    let is_new = |message: &Received| ingest.in_flight.insert(message, now, hidden_until);
    let mut fresh = messages;
    fresh.retain(is_new);
    // A slow object must not hold up other objects, nor messages without one.
    let mut objects = FuturesUnordered::new();
    for mut message in fresh {
        if let Some(form) = ingest.form(&message) {
            trace(ingest, &message);
            let share = share.for_message(memory_bytes(&message));
            let pending = Pending { message, form, object: None, share, tries: 0 };
            // Sending fails only after the drain has timed out.
            let _ = outlets.lines.send(pending).await;
            continue;
        }
        let content = ingest.read(&mut message, None);
        trace(ingest, &message);
        match content {
            Ok(Content::Pointer(object)) => {
                objects.push(fetch(ingest, PointerMessage::new(message, object)));
            }
            content => send_downstream(outlets, message, content, None, &mut share).await,
        }
    }
    if !objects.is_empty() {
        ingest.budget.grow(&mut share, objects.len() * MESSAGE_BYTES_MAX).await;
    }
    while let Some(fetched) = objects.next().await {
        on_fetched(ingest, outlets, fetched, &mut share).await;
    }
}

/// Starts the message's span, if it is traced, backdated to when it was enqueued.
fn trace(ingest: &Ingest, message: &Received) {
    let traceparent = message.attributes.iter().find(|(name, _)| name == TRACEPARENT);
    let traceparent = traceparent.map(|(_, value)| value.as_str());
    let Some(mut span) = Span::of_message("message", traceparent) else { return };
    let waited = ingest.clock.wall().0.saturating_sub(message.sent.0);
    span.began_before(Duration::from_millis(waited));
    span.note("messaging.message.id", &message.message_id);
    drop(span.first_part("wait in the queue"));
    ingest.in_flight.trace(&message.message_id, span);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_are_added_only_while_the_queue_is_the_bottleneck() {
        assert_eq!(demand(10, 0), Demand::More);
        assert_eq!([demand(7, 0), demand(10, BACKLOG)], [Demand::Same; 2]);
        assert_eq!([demand(0, 0), demand(10, 2 * BACKLOG)], [Demand::Fewer; 2]);
    }
}
