//! Bulk writes with batching, concurrent requests and bounded memory.
//!
//! [`Bulk`] accepts each [`Message`] and queues it for the `sender` task, which sends batches.
//! `verdict` classifies each line of a response, so that only unfinished lines are retried.
//! [`BulkReport`] holds the totals.

mod message;
mod report;
mod sender;
mod verdict;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use platbook_protocol::ListingId;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

pub use self::message::Message;
pub use self::report::BulkReport;
use self::sender::Entry;
use crate::client::Client;
use crate::error::{ArgumentError, AttemptError, UnknownOutcome, WriteError};
use crate::limits::{BULK_MESSAGE_BYTES_MIN, BULK_QUEUE_MESSAGES};

/// A builder for a bulk write.
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `start`"]
pub struct BulkBuilder {
    client: Client,
    batch_lines: usize,
    batch_bytes: usize,
    in_flight: usize,
    held_bytes_max: usize,
    deadline: Duration,
    is_resent: bool,
}

impl Client {
    /// Configures a bulk write, which batches messages and sends them with bounded memory.
    pub fn bulk(&self) -> BulkBuilder {
        BulkBuilder::new(self.clone())
    }
}

impl BulkBuilder {
    fn new(client: Client) -> BulkBuilder {
        BulkBuilder {
            client,
            batch_lines: 512,
            batch_bytes: 1 << 20,
            in_flight: 4,
            held_bytes_max: 32 << 20,
            deadline: Duration::from_secs(60),
            is_resent: false,
        }
    }

    /// Sets the maximum number of messages per request. The default is 512.
    pub fn batch_lines(self, lines: usize) -> BulkBuilder {
        BulkBuilder { batch_lines: lines.max(1), ..self }
    }

    /// Sets the size at which a batch is considered full. The default is 1 MiB.
    pub fn batch_bytes(self, bytes: usize) -> BulkBuilder {
        BulkBuilder { batch_bytes: bytes, ..self }
    }

    /// Sets the maximum number of concurrent requests. The default is 4.
    pub fn in_flight(self, requests: usize) -> BulkBuilder {
        BulkBuilder { in_flight: requests.max(1), ..self }
    }

    /// Sets the maximum total size of queued and in-flight messages, at which `push` waits. The
    /// default is 32 MiB.
    pub fn held_bytes_max(self, bytes: usize) -> BulkBuilder {
        BulkBuilder { held_bytes_max: bytes, ..self }
    }

    /// Sets the deadline for each batch, including retries. The default is 60 seconds.
    pub fn deadline(self, deadline: Duration) -> BulkBuilder {
        BulkBuilder { deadline, ..self }
    }

    /// Promises that the caller resends each message with the same timestamp until it succeeds,
    /// even after a crash. The store then does not hold the bodies of unfinished writes.
    pub fn will_resend(self) -> BulkBuilder {
        BulkBuilder { is_resent: true, ..self }
    }

    /// Starts the bulk writer. Must be called within a Tokio runtime.
    pub fn start(self) -> Bulk {
        let bytes = self.held_bytes_max.clamp(BULK_MESSAGE_BYTES_MIN, Semaphore::MAX_PERMITS);
        let bytes_max = u32::try_from(bytes).unwrap_or(u32::MAX);
        let capacity = Arc::new(Semaphore::new(bytes_max as usize));
        let (entries, entries_out) = mpsc::channel(BULK_QUEUE_MESSAGES);
        let sending = tokio::spawn(sender::run(self, entries_out));
        Bulk { entries, capacity, bytes_max, pushed: AtomicU64::new(0), sending }
    }
}

/// Accepts messages and writes them in batches.
///
/// `push` applies backpressure by waiting while the buffer is full. It returns an [`Ack`] that can
/// be awaited or dropped, and [`Bulk::finish`] waits for all messages and returns a report.
/// Messages for the same listing are ordered as usual: by the listing's modification time, then by
/// the message's timestamp, which has millisecond resolution.
///
/// If the writer is dropped without `finish`, pushed messages are still sent for as long as the
/// runtime is running.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let bulk = client.bulk().in_flight(8).start();
/// for price in [410_000, 420_000] {
///     let body = format!(r#"{{"ListingKey":"{price}","PostalCode":"98103"}}"#);
///     bulk.put(body).await?; // waits while too much is under way
/// }
/// let deleted = bulk.delete("7129300520").await?;
/// deleted.await?; // this one is durable
/// let report = bulk.finish().await;
/// assert!(report.is_complete(), "{report:?}");
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Bulk {
    entries: mpsc::Sender<Entry>,
    capacity: Arc<Semaphore>,
    bytes_max: u32,
    pushed: AtomicU64,
    sending: JoinHandle<BulkReport>,
}

impl Bulk {
    /// Pushes an upsert; see [`Message::upsert`].
    pub async fn put(&self, listing: impl Into<Bytes>) -> Result<Ack, ArgumentError> {
        Ok(self.push(&Message::upsert(listing)?).await)
    }

    /// Pushes a delete.
    pub async fn delete<I>(&self, id: I) -> Result<Ack, ArgumentError>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        Ok(self.push(&Message::delete(id)?).await)
    }

    /// Pushes a message. The caller keeps it and can push it again if the outcome is unknown. This
    /// method is cancel safe: if the future is dropped, nothing has been pushed.
    pub async fn push(&self, message: &Message) -> Ack {
        let line = message.line();
        let bytes = line.len().max(BULK_MESSAGE_BYTES_MIN);
        // A message larger than the limit takes the entire budget.
        let share = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        let permit = self.capacity.clone().acquire_many_owned(share).await;
        let permit = permit.expect("the semaphore is never closed");
        let (ended, ack) = oneshot::channel();
        // The receiver closes earlier only if the runtime shuts down; the ack then reports that.
        if let Ok(place) = self.entries.reserve().await {
            let number = self.pushed.fetch_add(1, Ordering::Relaxed) + 1;
            place.send(Entry { number, line, ended, permit });
        }
        Ack { ended: ack }
    }

    /// Waits until every message has an outcome, and returns the totals.
    pub async fn finish(self) -> BulkReport {
        let pushed = self.pushed.load(Ordering::Relaxed);
        drop(self.entries);
        match self.sending.await {
            Ok(report) => report,
            // The report is lost with its task: the outcome of every message is unknown.
            Err(_) => BulkReport { unknown: pushed, ..BulkReport::default() },
        }
    }
}

/// The outcome of one pushed message, as a future; it may be dropped.
#[derive(Debug)]
pub struct Ack {
    ended: oneshot::Receiver<Result<(), WriteError>>,
}

impl Future for Ack {
    type Output = Result<(), WriteError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.ended).poll(cx).map(|ended| {
            ended.unwrap_or_else(|_| {
                let last = AttemptError::Abandoned;
                Err(UnknownOutcome { attempts: 0, last, write: None }.into())
            })
        })
    }
}
