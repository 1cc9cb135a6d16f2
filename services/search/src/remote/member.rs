//! Applies this process's share of the change stream to one index.
//!
//! Batches are written as they arrive, but stay unacknowledged until a commit has refreshed the
//! index and updated its checkpoint. After any error the member leaves the group, so that a process
//! that cannot reach the engine does not keep its shards from one that can.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use platbook_client::group::{AckGuard, Batch, Group, Handler};
use platbook_client::{Client, Token};
use platbook_protocol::problem::Code;
use platbook_runtime::{ClusterIdentity, GroupSink, Monitor, SinkError, Until, consume_group};
use platbook_server::blocking::blocking;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::bulk::Operation;
use super::checkpoint::{Fault, Received};
use super::indexes::Indexes;
use super::reader::Index;
use super::writer::Writer;
use crate::document::Entry;

/// The time after which the shards of a dead indexer are reassigned.
const SESSION: Duration = Duration::from_secs(5);
/// Minimum time between commits, each of which creates a segment. It is slightly below the interval
/// at which the store ends batches, so that a batch under light load is committed immediately.
const COMMIT_INTERVAL: Duration = Duration::from_millis(900);
/// Time allowed for a request that is in progress at shutdown.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// How long a member stays out of the group after an error.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
/// A connection that was silent for longer is not trusted. The process may have been paused, and
/// its buffered changes could revive documents whose tombstones have expired (`gc_deletes`).
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// One membership in the consumer group of an index.
pub(super) struct Member {
    indexes: Indexes,
    pub(super) index: Index,
    group: Group,
    monitor: Monitor,
    /// Ends the membership after a final commit.
    pub(super) stop: CancellationToken,
    shutdown: CancellationToken,
    /// While two indexes consume the stream, only one of them counts warnings.
    pub(super) counts_warnings: AtomicBool,
    has_failed: AtomicBool,
    uncommitted: Mutex<Uncommitted>,
    has_batch: Notify,
    /// Lets `finish` wait for a commit that is in progress.
    committing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Uncommitted {
    guards: Vec<AckGuard>,
    received: Received,
}

impl Member {
    pub(super) fn new(
        indexes: Indexes,
        index: Index,
        group: Group,
        monitor: Monitor,
        shutdown: CancellationToken,
    ) -> Arc<Member> {
        Arc::new(Member {
            indexes,
            index,
            group: group.session(SESSION),
            monitor,
            stop: shutdown.child_token(),
            shutdown,
            counts_warnings: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            uncommitted: Mutex::default(),
            has_batch: Notify::new(),
            committing: Default::default(),
        })
    }

    /// Consumes changes until the member is stopped or fails. The supervisor starts its successor.
    pub(super) async fn run(self: Arc<Member>, client: Client) {
        let mut sink = MemberSink(self.clone());
        let consume = consume_group(&mut sink, &client, Until::Stopped, &self.monitor, &self.stop);
        let result = tokio::select! {
            result = Box::pin(consume) => result,
            never = self.commit_continuously() => match never {},
        };
        if let Err(mut error) = result {
            if is_expired(&error)
                && let Err(cause) = self.indexes.set_fault(&self.index, Fault::Expired).await
            {
                error = cause.into();
            }
            self.monitor.record_error(&error.context("cannot read the change stream"));
            self.fail();
        }
        if self.has_failed.load(Ordering::Relaxed) {
            self.shutdown.run_until_cancelled(sleep(FAILURE_PAUSE)).await;
        }
    }

    async fn commit_continuously(&self) -> Infallible {
        loop {
            self.has_batch.notified().await;
            let next = Instant::now() + COMMIT_INTERVAL;
            if let Err(error) = self.attempt(self.commit()).await {
                self.monitor.record_error(&error);
            }
            sleep_until(next).await;
        }
    }

    /// Makes the written batches searchable, records them and allows their acknowledgement.
    async fn commit(&self) -> anyhow::Result<()> {
        let _turn = self.committing.lock().await;
        let (guards, received) = {
            let mut uncommitted = self.uncommitted();
            (std::mem::take(&mut uncommitted.guards), uncommitted.received.clone())
        };
        if guards.is_empty() {
            return Ok(());
        }
        self.index.refresh().await?;
        let checkpoint = self.indexes.commit(&self.index, &received).await?;
        if checkpoint.fault().is_some() {
            // The observer reports the gap.
            self.fail();
            return Ok(());
        }
        self.uncommitted().received.confirm(received);
        guards.into_iter().for_each(AckGuard::release);
        Ok(())
    }

    /// Runs `work` unless it delays shutdown, and ends the membership if it fails.
    async fn attempt(&self, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let abandoned = async {
            self.shutdown.cancelled().await;
            sleep(STOP_GRACE).await;
        };
        let result = tokio::select! {
            result = work => result,
            () = abandoned => Err(anyhow!("the search engine did not respond in time")),
        };
        result.inspect_err(|_| self.fail())
    }

    fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
        self.stop.cancel();
    }

    fn uncommitted(&self) -> MutexGuard<'_, Uncommitted> {
        self.uncommitted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_expired(error: &anyhow::Error) -> bool {
    let problem = error.downcast_ref().and_then(platbook_client::Error::problem);
    problem.is_some_and(|problem| problem.is(Code::TokenTooOld) || problem.is(Code::TokenFuture))
}

struct MemberSink(Arc<Member>);

impl GroupSink for MemberSink {
    type Handler = BatchWriter;

    async fn open(
        &mut self,
        cluster: ClusterIdentity,
        _restart: CancellationToken,
    ) -> Result<(Group, BatchWriter), SinkError> {
        let member = self.0.clone();
        let open = async {
            // The runtime creates a missing group, which must not happen for a deleted index.
            let (checkpoint, _) = member.indexes.own_checkpoint(&member.index).await?;
            if checkpoint.is_foreign_to(cluster) {
                bail!("the index belongs to another cluster");
            }
            Ok(Writer::open(member.index.clone()).await?)
        };
        let writer = open.await.map_err(SinkError::Fatal)?;
        Ok((member.group.clone(), BatchWriter { member, writer, heard: Instant::now() }))
    }
}

struct BatchWriter {
    member: Arc<Member>,
    writer: Writer,
    /// When the connection was opened or delivered its last batch.
    heard: Instant,
}

impl BatchWriter {
    async fn write(&mut self, batch: Batch) -> anyhow::Result<()> {
        let counts_warnings = self.member.counts_warnings.load(Ordering::Relaxed);
        let source = batch.clone();
        let convert = move || {
            let entries = source.changes().filter_map(|change| Entry::of(change, counts_warnings));
            entries.map(|entry| Operation::of(&entry)).collect::<Vec<_>>()
        };
        let operations = blocking(convert).await?;
        let silence = std::mem::replace(&mut self.heard, Instant::now()).elapsed();
        ensure!(silence < SILENCE_MAX, "no changes were processed for {silence:?}; reconnecting");
        self.writer.apply(operations).await?;
        let mut uncommitted = self.member.uncommitted();
        uncommitted.received.add(batch.opened_at(), batch.token());
        uncommitted.guards.push(batch.hold());
        self.member.has_batch.notify_one();
        Ok(())
    }
}

impl Handler for BatchWriter {
    type Error = anyhow::Error;

    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        let member = self.member.clone();
        member.attempt(self.write(batch)).await
    }

    async fn positions(&mut self) -> anyhow::Result<Vec<Token>> {
        self.heard = Instant::now();
        Ok(Vec::new())
    }

    async fn seen(&mut self) -> anyhow::Result<Vec<Token>> {
        let Member { indexes, index, .. } = &*self.member;
        let (checkpoint, _) =
            indexes.own_checkpoint(index).await.inspect_err(|_| self.member.fail())?;
        Ok(checkpoint.source.map(|source| source.seen).unwrap_or_default())
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        self.member.attempt(self.member.commit()).await
    }
}
