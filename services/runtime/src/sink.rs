//! The interface of a sink that stores its own resume token.

use std::time::Duration;

use platbook_client::{Error, Event, ShardId, TimeMs, Token};

use crate::{Gap, GapPolicy};

/// A destination that commits its data together with a resume token.
///
/// The runtime never cancels these methods, so every outbound call in them needs its own deadline.
/// After a transient error it backs off, calls [`checkpoint`](Sink::checkpoint) and redelivers the
/// events after that position.
pub trait Sink: Send {
    /// Discards uncommitted work and returns the last committed token, if any.
    fn checkpoint(&mut self) -> impl Future<Output = Result<Option<Token>, SinkError>> + Send;

    /// Processes up to 1,000 events or about 8 MiB of listings, in stream order. The effects need
    /// not be durable before the next commit.
    fn apply(&mut self, events: Vec<Event>) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Makes all applied events durable, atomically with `progress.token` or before it.
    ///
    /// An idle stream also commits on every heartbeat; the sink may skip the write in that case.
    fn commit(
        &mut self,
        progress: &Progress,
    ) -> impl Future<Output = Result<Flow, SinkError>> + Send;

    /// Chooses how to continue after a gap, which the runtime has already logged and counted.
    ///
    /// All earlier events have been applied, but may be uncommitted. Unless the sink stops, its
    /// next commit replaces the stored token.
    fn on_gap(&mut self, gap: Gap) -> impl Future<Output = Result<GapPolicy, SinkError>> + Send;

    /// Returns the minimum time between two commits that contain changes. The first change after
    /// an idle period is committed immediately.
    fn commit_interval(&self) -> Duration;

    /// Returns the shards to read, or nothing to read all. After a split, the runtime calls
    /// [`checkpoint`](Sink::checkpoint) again, where the sink must add the new shard.
    fn shards(&self) -> &[ShardId] {
        &[]
    }

    /// Returns whether [`Gap::ClusterReplaced`] is withheld while the new cluster is empty or being
    /// restored. Only a sink that never follows another cluster should return `false`.
    fn waits_for_restore(&self) -> bool {
        true
    }

    /// Returns `true` to commit before the interval has elapsed, for example to bound a buffer.
    fn is_full(&self) -> bool {
        false
    }
}

/// The stream position that a commit covers.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The position after all applied events.
    pub token: Token,
    /// Every change acknowledged before this time has been applied. `None` until the store reports
    /// such a time on this connection, which it does not do during a snapshot.
    pub resolved: Option<TimeMs>,
    /// Whether a change or the end of a snapshot was applied since the previous commit.
    pub has_changes: bool,
}

/// Whether the consumer loop continues after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Keep consuming.
    Continue,
    /// Return [`Ended::Done`](crate::Ended::Done).
    Done,
}

/// The parameters of a sink's change stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamOptions {
    /// Whether a sink without a checkpoint starts with a snapshot (the default) or with the next
    /// change.
    pub snapshot: bool,
    /// Whether changes carry the listing (the default) or only its summary.
    pub bodies: bool,
    /// How often an idle stream reports its resolved time. The default is one second.
    pub heartbeat: Duration,
    /// Whether a request that the store refuses, for example with 403, ends the loop. By default it
    /// is retried, so that a server keeps serving while its credentials are renewed.
    pub fail_on_refusal: bool,
}

impl Default for StreamOptions {
    fn default() -> StreamOptions {
        StreamOptions {
            snapshot: true,
            bodies: true,
            heartbeat: Duration::from_secs(1),
            fail_on_refusal: false,
        }
    }
}

/// An error of a sink, classified by whether a retry can succeed.
#[derive(Debug)]
pub enum SinkError {
    /// The operation is retried indefinitely: timeouts, throttling, a full or read-only disk.
    Transient(anyhow::Error),
    /// The loop ends: invalid configuration, corrupt data, or a newer process that took over.
    Fatal(anyhow::Error),
}

impl SinkError {
    /// Wraps an error that a retry may resolve.
    pub fn transient(error: impl Into<anyhow::Error>) -> SinkError {
        SinkError::Transient(error.into())
    }

    /// Wraps an error that no retry can resolve.
    pub fn fatal(error: impl Into<anyhow::Error>) -> SinkError {
        SinkError::Fatal(error.into())
    }
}

impl From<Error> for SinkError {
    fn from(error: Error) -> SinkError {
        if error.retryable() { SinkError::transient(error) } else { SinkError::fatal(error) }
    }
}

impl From<SinkError> for anyhow::Error {
    fn from(error: SinkError) -> anyhow::Error {
        let (SinkError::Transient(error) | SinkError::Fatal(error)) = error;
        error
    }
}
