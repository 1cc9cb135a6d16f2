//! The consumer loop for sinks that store their own resume token.
//!
//! The loop reads the stream's token only after applying every event received so far, so a
//! committed token never covers an unapplied change. It never commits between detecting a gap and
//! the sink's decision, so a crash at that point reports the same gap again.

use std::time::Duration;

use anyhow::anyhow;
use futures_util::FutureExt;
use platbook_client::changes::{ChangeOp, Filter, Start};
use platbook_client::{Changes, Client, Error, Event, TimeMs, Token};
use platbook_protocol::correction::follow_time;
use platbook_protocol::problem::Code;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    Backoff, Flow, Gap, GapPolicy, Monitor, Progress, Sink, SinkError, StreamOptions, restore,
};

const BATCH_EVENTS: usize = 1_000;
const BATCH_BYTES: usize = 8 << 20;
/// How often an idle loop checks for a token that arrived without an event.
const IDLE_POLL: Duration = Duration::from_millis(250);
/// How long the client reconnects silently before the outage is logged and counted.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The reason why [`consume`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Shutdown was requested.
    Stopped,
    /// A commit returned [`Flow::Done`].
    Done,
    /// The sink responded to this gap with [`GapPolicy::Stop`].
    Gap(Gap),
}

/// Consumes the change stream and applies it to `sink`.
///
/// On shutdown, the loop makes one attempt to commit the events that it has received.
///
/// # Errors
///
/// Returns the sink's fatal errors, and refused requests if `options.fail_on_refusal` is set. All
/// other errors are retried with exponential backoff.
pub async fn consume<S: Sink>(
    sink: &mut S,
    client: &Client,
    options: StreamOptions,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> anyhow::Result<Ended> {
    let mut consumer =
        Consumer { sink, client, options, monitor, stop, backoff: Backoff::default() };
    loop {
        match consumer.run_from_checkpoint().await {
            Ok(ended) => return Ok(ended),
            Err(SinkError::Fatal(error)) => return Err(error),
            Err(SinkError::Transient(error)) => monitor.record_error(&error),
        }
        if !consumer.backoff.wait(stop).await {
            return Ok(Ended::Stopped);
        }
    }
}

struct Consumer<'a, S> {
    sink: &'a mut S,
    client: &'a Client,
    options: StreamOptions,
    monitor: &'a Monitor,
    stop: &'a CancellationToken,
    backoff: Backoff,
}

/// One stream and the events that were received from it but not yet committed.
struct Session {
    changes: Changes,
    start: Start,
    /// Whether no snapshot boundary or change has been received yet.
    is_at_start: bool,
    skips_state_rows: bool,
    events: Vec<Event>,
    bytes: usize,
    has_changes: bool,
    resolved: Option<TimeMs>,
    committed: Option<Progress>,
    /// The earliest time of the next commit.
    due: Instant,
}

impl<S: Sink> Consumer<'_, S> {
    async fn run_from_checkpoint(&mut self) -> Result<Ended, SinkError> {
        let initial = if self.options.snapshot { Start::Beginning } else { Start::Now };
        let start = self.sink.checkpoint().await?.map_or(initial, Start::Token);
        let mut session = self.open(start)?;
        loop {
            let gap = match session.receive(self.stop).await {
                Ok(gap) => gap,
                Err(error) => return self.on_stream_error(&mut session, error).await,
            };
            if let Some(gap) = gap {
                if let Some(ended) = self.on_gap(&mut session, gap).await? {
                    return Ok(ended);
                }
                continue;
            }
            if session.is_full() {
                self.apply(&mut session).await?;
            }
            let is_stopping = self.stop.is_cancelled();
            let is_due = is_stopping || self.sink.is_full() || Instant::now() >= session.due;
            if is_due && self.commit(&mut session).await? == Flow::Done {
                return Ok(Ended::Done);
            }
            if is_stopping {
                return Ok(Ended::Stopped);
            }
        }
    }

    /// Reports a gap and repositions the session. Returns the reason if the loop must end instead.
    async fn on_gap(
        &mut self,
        session: &mut Session,
        gap: Gap,
    ) -> Result<Option<Ended>, SinkError> {
        self.apply(session).await?;
        let mut restored = None;
        if gap == Gap::ClusterReplaced && self.sink.waits_for_restore() {
            match self.stop.run_until_cancelled(restore::wait(self.client, self.monitor)).await {
                Some(end) => restored = end?,
                None => return Ok(Some(Ended::Stopped)),
            }
        }
        self.monitor.record_gap(gap);
        match (self.sink.on_gap(gap).await?, gap) {
            (GapPolicy::Stop, _) => return Ok(Some(Ended::Gap(gap))),
            (policy, Gap::CatchUp) => session.skips_state_rows = policy == GapPolicy::Skip,
            (GapPolicy::Resync, _) => {
                let start = restored.as_ref().and_then(restore::snapshot_at);
                *session = self.reopen(session, start.unwrap_or(Start::Beginning))?;
                // To the sink this is a new snapshot, not a resumed one.
                session.start = Start::Beginning;
            }
            (GapPolicy::Skip, _) => {
                *session = self.reopen(session, restored.map_or(Start::Now, Start::Token))?;
            }
        }
        Ok(None)
    }

    fn open(&self, start: Start) -> Result<Session, SinkError> {
        let filter = self.sink.shards().iter().copied().fold(Filter::new(), Filter::shard);
        let mut request = self.client.changes().filter(filter).from(start.clone());
        request = request.heartbeat(self.options.heartbeat).give_up_after(RECONNECT_TIMEOUT);
        if !self.options.bodies {
            request = request.without_bodies();
        }
        Ok(Session {
            changes: request.follow().map_err(SinkError::fatal)?,
            start,
            is_at_start: true,
            skips_state_rows: false,
            events: Vec::new(),
            bytes: 0,
            has_changes: false,
            resolved: None,
            committed: None,
            due: Instant::now(),
        })
    }

    fn reopen(&self, previous: &Session, start: Start) -> Result<Session, SinkError> {
        Ok(Session { has_changes: previous.has_changes, ..self.open(start)? })
    }

    /// Commits the events received before the error, which are valid, and classifies the error.
    async fn on_stream_error(
        &mut self,
        session: &mut Session,
        error: Error,
    ) -> Result<Ended, SinkError> {
        if session.has_changes && self.commit(session).await? == Flow::Done {
            return Ok(Ended::Done);
        }
        let is_split = !self.sink.shards().is_empty()
            && error.problem().is_some_and(|problem| problem.is(Code::TokenScope));
        let is_fatal = self.options.fail_on_refusal && !error.retryable() && !is_split;
        let error = anyhow!(error).context("cannot read the change stream");
        Err(if is_fatal { SinkError::Fatal(error) } else { SinkError::Transient(error) })
    }

    async fn apply(&mut self, session: &mut Session) -> Result<(), SinkError> {
        if session.events.is_empty() {
            return Ok(());
        }
        session.bytes = 0;
        self.sink.apply(std::mem::take(&mut session.events)).await
    }

    async fn commit(&mut self, session: &mut Session) -> Result<Flow, SinkError> {
        self.apply(session).await?;
        let Some(progress) = session.uncommitted() else { return Ok(Flow::Continue) };
        let flow = self.sink.commit(&progress).await?;
        if progress.has_changes {
            session.due = Instant::now() + self.sink.commit_interval();
        }
        // A commit without changes does not show that the destination is healthy: it may still
        // reject every change.
        if progress.has_changes || progress.resolved.is_some() {
            self.monitor.record_success(progress.resolved);
            self.backoff.reset();
        }
        session.has_changes = false;
        session.committed = Some(progress);
        Ok(flow)
    }
}

impl Session {
    /// Waits for an event, a due commit or shutdown, then buffers the events that are available
    /// immediately. Returns early at a gap.
    async fn receive(&mut self, stop: &CancellationToken) -> Result<Option<Gap>, Error> {
        let now = Instant::now();
        let wake = if self.due > now { self.due } else { now + IDLE_POLL };
        let mut next = tokio::select! {
            biased;
            () = stop.cancelled() => None,
            next = self.changes.try_next() => Some(next),
            () = tokio::time::sleep_until(wake) => None,
        };
        while let Some(result) = next {
            let event = match result {
                Ok(event) => event.expect("a live stream ends only after an error"),
                Err(error) => return Gap::of_error(&error).map(Some).ok_or(error),
            };
            let gap = self.push(event);
            if gap.is_some() || self.is_full() {
                return Ok(gap);
            }
            next = self.changes.try_next().now_or_never();
        }
        Ok(None)
    }

    fn push(&mut self, event: Event) -> Option<Gap> {
        match &event {
            Event::CatchUp { .. } => return Some(Gap::CatchUp),
            Event::StateBegin => match (std::mem::take(&mut self.is_at_start), &self.start) {
                (true, Start::Beginning) => {}
                // The token was committed before the snapshot's cursor first advanced.
                (true, Start::Token(token)) if self.is_at(token) => return None,
                _ => return Some(Gap::Expired),
            },
            Event::Change(change) if change.is_state && self.skips_state_rows => return None,
            Event::Change(change) => {
                if let ChangeOp::Upsert(Some(listing)) = &change.what {
                    self.bytes += listing.body().len();
                }
                self.is_at_start = false;
                self.has_changes = true;
            }
            Event::StateEnd { .. } => self.has_changes = true,
            Event::Resolved { at } => {
                self.resolved = Some(follow_time(self.resolved.unwrap_or_default(), *at));
            }
            Event::TrimmingSoon { shard } => {
                tracing::warn!(%shard, "the sink is close to the end of the retention window");
            }
            _ => {}
        }
        self.events.push(event);
        None
    }

    fn is_at(&self, token: &Token) -> bool {
        self.changes.token().as_ref() == Some(token)
    }

    fn is_full(&self) -> bool {
        self.events.len() >= BATCH_EVENTS || self.bytes >= BATCH_BYTES
    }

    /// Returns the current position if it differs from the last committed one.
    fn uncommitted(&self) -> Option<Progress> {
        let token = self.changes.token()?;
        let is_known = match (&self.committed, &self.start) {
            (Some(last), _) => last.token == token && last.resolved == self.resolved,
            (None, Start::Token(start)) => *start == token && self.resolved.is_none(),
            (None, _) => false,
        };
        let progress = Progress { token, resolved: self.resolved, has_changes: self.has_changes };
        (self.has_changes || !is_known).then_some(progress)
    }
}
