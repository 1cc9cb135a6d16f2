//! The consumer group handler. It passes batches to a task that owns the [`Writer`] and decides
//! when to commit. Batches stay unacknowledged until their commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use platbook_client::Token;
use platbook_client::group::{AckGuard, Batch, Handler};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::writer::Writer;

/// The number of queued batches. Each has about a thousand changes.
const INBOX: usize = 8;
/// A first load is committed this many times as often, but not more often than `LOADING_MIN`.
const LOADING_FACTOR: u32 = 6;
const LOADING_MIN: Duration = Duration::from_secs(10);
const TASK_ENDED: &str = "the writer task has ended unexpectedly";

/// The commit schedule.
#[derive(Clone, Debug)]
pub(crate) struct Pace {
    /// The time within which a received change becomes visible.
    pub(crate) every: Duration,
    /// A pause in the stream of this length triggers a commit.
    pub(crate) idle: Duration,
    /// Whether a [first load](crate::first_load) is running or awaited.
    pub(crate) is_loading: Arc<AtomicBool>,
}

impl Pace {
    /// Returns when to commit, given the arrival of the first and the last batch. A tenth of the
    /// interval is reserved for writing.
    fn due(&self, first: Instant, last: Instant) -> Instant {
        let mut every = self.every;
        if self.is_loading.load(Ordering::Relaxed) {
            every = (every / LOADING_FACTOR).max(LOADING_MIN).min(every);
        }
        (first + every * 9 / 10).min(last + self.idle)
    }
}

enum Message {
    Batch(Batch, AckGuard),
    /// A connection is about to open and needs the resume tokens.
    Begin(oneshot::Sender<anyhow::Result<Vec<Token>>>),
    /// The connection is ending, so commit now.
    Finish(oneshot::Sender<anyhow::Result<()>>),
}

/// A handle to the writer task, which ends when the handle is dropped.
pub(crate) struct Member(mpsc::Sender<Message>);

impl Member {
    pub(crate) fn start(writer: Writer, pace: Pace) -> Member {
        let (sender, inbox) = mpsc::channel(INBOX);
        let task = Task { writer, pace, guards: Vec::new(), arrivals: None, is_connected: false };
        tokio::spawn(task.run(inbox));
        Member(sender)
    }

    async fn send(&self, message: Message) -> anyhow::Result<()> {
        self.0.send(message).await.ok().context(TASK_ENDED)
    }
}

impl Handler for Member {
    type Error = anyhow::Error;

    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        let guard = batch.hold();
        self.send(Message::Batch(batch, guard)).await
    }

    async fn positions(&mut self) -> anyhow::Result<Vec<Token>> {
        let (reply, positions) = oneshot::channel();
        self.send(Message::Begin(reply)).await?;
        positions.await.context(TASK_ENDED)?
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        let (reply, finished) = oneshot::channel();
        self.send(Message::Finish(reply)).await?;
        finished.await.context(TASK_ENDED)?
    }
}

struct Task {
    writer: Writer,
    pace: Pace,
    guards: Vec<AckGuard>,
    /// When the first and the last uncommitted batch arrived.
    arrivals: Option<(Instant, Instant)>,
    /// False after an error, so that the remaining batches of that connection are ignored.
    is_connected: bool,
}

impl Task {
    async fn run(mut self, mut inbox: mpsc::Receiver<Message>) {
        loop {
            let arrivals = self.arrivals.filter(|_| !self.writer.is_resyncing());
            let due = arrivals.map(|(first, last)| self.pace.due(first, last));
            let result = tokio::select! {
                message = inbox.recv() => match message {
                    Some(message) => self.process(message).await,
                    None => return,
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.commit().await
                }
            };
            if let Err(error) = result {
                self.writer.fail(error);
                self.disconnect();
            }
        }
    }

    async fn process(&mut self, message: Message) -> anyhow::Result<()> {
        match message {
            Message::Batch(batch, guard) if self.is_connected => {
                self.guards.push(guard);
                let is_due = self.writer.receive(&batch).await?;
                let now = Instant::now();
                self.arrivals = Some((self.arrivals.map_or(now, |(first, _)| first), now));
                if is_due {
                    self.commit().await?;
                }
            }
            Message::Batch(..) => {}
            Message::Begin(reply) => {
                self.disconnect();
                let tokens = self.writer.begin().await;
                self.is_connected = tokens.is_ok();
                // The receiver is gone only if the member is stopping.
                let _ = reply.send(tokens);
            }
            Message::Finish(reply) => {
                let result = self.commit().await;
                self.writer.discard();
                self.disconnect();
                // The receiver is gone only if the member is stopping.
                let _ = reply.send(result);
            }
        }
        Ok(())
    }

    async fn commit(&mut self) -> anyhow::Result<()> {
        if self.writer.commit().await? {
            self.arrivals = None;
            self.guards.drain(..).for_each(AckGuard::release);
        }
        Ok(())
    }

    /// Drops the guards, which makes the client reconnect and receive their batches again.
    fn disconnect(&mut self) {
        self.is_connected = false;
        self.arrivals = None;
        self.guards.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_begins_early_enough_to_be_read_in_time() {
        let every = Duration::from_secs(60);
        let pace = Pace { every, idle: every, is_loading: Arc::default() };
        let now = Instant::now();
        let due = pace.due(now, now + Duration::from_secs(50));
        assert!(due <= now + Duration::from_secs(55), "{:?}", due - now);
        pace.is_loading.store(true, Ordering::Relaxed);
        assert_eq!(pace.due(now, now), now + Duration::from_secs(9));
        let pace = Pace { idle: Duration::from_secs(1), ..pace };
        assert_eq!(pace.due(now, now), now + Duration::from_secs(1));
    }
}
