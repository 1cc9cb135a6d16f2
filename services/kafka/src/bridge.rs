//! Turns batches of changes into transactions.
//!
//! A transaction costs several round trips however few messages it has, and a part owns only a
//! fraction of each batch. The group handler therefore only queues batches. A worker combines all
//! that are waiting, commits them together and then allows their acknowledgement.

use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;

use anyhow::anyhow;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use platbook_client::changes::ChangeOp;
use platbook_client::group::{AckGuard, Batch, Handler};
use platbook_client::{Change, Event, Revision, Seq, ShardId, Token};
use platbook_runtime::{Backoff, Gap, Monitor, decode_token};
use platbook_server::panics::contained;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::message::ListingUpdate;
use crate::publisher::{Failure, Publisher};
use crate::topic::{CONCURRENT_READS, Repair, repair};

/// The capacity of the queue. A batch has up to 1,000 changes, without their listings.
const QUEUED_BATCHES_MAX: usize = 32;
/// No further batch joins a transaction that has this many changes.
const TRANSACTION_CHANGES: usize = 1_000;

/// The signals between a worker and its session.
#[derive(Clone)]
pub(crate) struct Signals {
    /// Cancelled at shutdown, after which nothing is retried.
    pub(crate) stop: CancellationToken,
    /// Ends the session.
    pub(crate) restart: CancellationToken,
    /// Cancelled before `restart` if the producer was fenced.
    pub(crate) fenced: CancellationToken,
}

/// A queued batch.
struct Job {
    batch: Batch,
    guard: AckGuard,
    /// Dropped when the batch has been committed or abandoned.
    _done: oneshot::Sender<()>,
}

pub(crate) struct Bridge {
    queue: mpsc::Sender<Job>,
    last_job: Option<oneshot::Receiver<()>>,
    _worker: AbortOnDropHandle<()>,
}

impl Bridge {
    /// Starts the worker. `is_following` is whether the group has completed a snapshot.
    pub(crate) fn start(
        publisher: Publisher,
        monitor: Monitor,
        signals: Signals,
        is_following: bool,
    ) -> Bridge {
        let (queue, jobs) = mpsc::channel(QUEUED_BATCHES_MAX);
        let worker = Worker { publisher, monitor, signals, is_following, swept: HashSet::new() };
        let worker = AbortOnDropHandle::new(tokio::spawn(worker.run(jobs)));
        Bridge { queue, last_job: None, _worker: worker }
    }
}

impl Handler for Bridge {
    type Error = anyhow::Error;

    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        let (done, last_job) = oneshot::channel();
        self.last_job = Some(last_job);
        let job = Job { guard: batch.hold(), batch, _done: done };
        self.queue.send(job).await.map_err(|_| anyhow!("the producer has stopped"))
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        if let Some(last_job) = self.last_job.take() {
            // A job that is sent while the worker exits stays in the closed queue and is never
            // dropped. An abandoned batch is delivered again.
            tokio::select! {
                _ = last_job => {}
                () = self.queue.closed() => {}
            }
        }
        Ok(())
    }
}

/// One retryable step of the worker.
#[derive(Clone, Copy)]
enum Step<'a> {
    Sweep(&'a Batch),
    Publish(&'a [Change], &'a Token),
    Repair,
}

struct Worker {
    publisher: Publisher,
    monitor: Monitor,
    signals: Signals,
    /// Whether the group has completed a snapshot, so that another one indicates a gap.
    is_following: bool,
    /// The snapshots whose deletes have been sent. A reconnect announces a snapshot again.
    swept: HashSet<(ShardId, Seq)>,
}

impl Worker {
    async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        while let Some(first) = queue.recv().await {
            let mut changes = self.owned(&first.batch);
            let mut token = first.batch.token().clone();
            let mut jobs = vec![first];
            while changes.len() < TRANSACTION_CHANGES
                && jobs.len() < QUEUED_BATCHES_MAX
                && let Ok(job) = queue.try_recv()
            {
                changes.extend(self.owned(&job.batch));
                token = job.batch.token().clone();
                jobs.push(job);
            }
            let changes = newest_of_each_listing(changes);
            let work = contained(self.process(&jobs, &changes, &token));
            // Only a failure may ask for a restart. A session that has caught up also drops its
            // worker, and would otherwise be opened again.
            if !matches!(AssertUnwindSafe(work).catch_unwind().await, Ok(Some(()))) {
                self.signals.restart.cancel();
                return;
            }
            jobs.into_iter().for_each(|job| job.guard.release());
        }
    }

    fn owned(&self, batch: &Batch) -> Vec<Change> {
        batch.changes().filter(|change| self.publisher.owns(&change.id)).cloned().collect()
    }

    /// Returns `None` if the session must end.
    async fn process(&mut self, jobs: &[Job], changes: &[Change], token: &Token) -> Option<()> {
        for Job { batch, .. } in jobs {
            self.retry(Step::Sweep(batch)).await?;
            let is_resolved = |event: &Event| matches!(event, Event::Resolved { .. });
            self.is_following |= batch.events().iter().any(is_resolved);
        }
        self.retry(Step::Publish(changes, token)).await?;
        while std::mem::take(&mut self.publisher.is_rolled_back) {
            self.monitor.record_gap(Gap::RolledBack);
            self.retry(Step::Repair).await?;
        }
        Some(())
    }

    async fn retry(&mut self, step: Step<'_>) -> Option<()> {
        let mut backoff = Backoff::default();
        loop {
            let result = match step {
                Step::Sweep(batch) => self.sweep_before_snapshot(batch).await,
                Step::Publish(changes, token) => self.publish(changes, token).await,
                Step::Repair => repair(&mut self.publisher, Repair::All).await.map(drop),
            };
            let Err(error) = result else { return Some(()) };
            match self.publisher.failure() {
                Some(Failure::Fenced) => self.signals.fenced.cancel(),
                Some(Failure::Broken) => {
                    self.monitor.record_error(&error.context("replacing the Kafka producer"));
                }
                None => {
                    self.monitor.record_error(&error);
                    if backoff.wait(&self.signals.stop).await {
                        continue;
                    }
                }
            }
            return None;
        }
    }

    /// A snapshot omits deleted listings, so their tombstones come from a comparison with the
    /// store. It completes before the snapshot's first batch is acknowledged.
    async fn sweep_before_snapshot(&mut self, batch: &Batch) -> anyhow::Result<()> {
        let start = decode_token(batch.opened_at()).map(|token| token.shards).unwrap_or_default();
        let snapshot = |event: &Event| match event {
            Event::ShardBegin { shard } => Some((*shard, start.get(shard)?.seq())),
            _ => None,
        };
        let snapshots: HashSet<_> = batch.events().iter().filter_map(snapshot).collect();
        if snapshots.is_subset(&self.swept) {
            return Ok(());
        }
        if std::mem::take(&mut self.is_following) {
            self.monitor.record_gap(Gap::Expired);
        }
        repair(&mut self.publisher, Repair::Deletes).await?;
        self.swept = snapshots;
        Ok(())
    }

    async fn publish(&mut self, changes: &[Change], token: &Token) -> anyhow::Result<()> {
        self.publisher.fence_rivals().await?;
        let store = &self.publisher.topic.store;
        let reads: Vec<_> = changes.iter().map(|change| store.get(change.id.clone())).collect();
        let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        let mut updates = Vec::new();
        let mut redundant = None;
        for (change, found) in changes.iter().zip(found) {
            // The removal of a listing that this change wrote is still ahead in the stream, with a
            // more accurate revision.
            let is_premature = found.is_none() && is_upsert(change);
            let mut update = ListingUpdate::new(change, found);
            update.revision = Revision(update.revision.0 + u64::from(is_premature));
            self.publisher.recent.order_tombstone(&mut update);
            if self.publisher.recent.contains(&update) {
                redundant = Some(update);
            } else if is_premature {
                redundant.get_or_insert(update);
            } else {
                updates.push(update);
            }
        }
        if updates.is_empty() {
            // At least one message must carry the position of these changes.
            updates.extend(redundant);
        }
        Ok(self.publisher.send(&updates, Some(token)).await?)
    }
}

fn is_upsert(change: &Change) -> bool {
    matches!(change.what, ChangeOp::Upsert(_))
}

/// Keeps the change with the highest revision, in stream order. The others are redundant, because
/// the bridge sends current state. Of the two halves of a move it keeps the removal, which shows
/// that the listing existed before.
fn newest_of_each_listing(mut changes: Vec<Change>) -> Vec<Change> {
    let version = |change: &Change| (change.revision, !is_upsert(change));
    let mut newest = HashMap::new();
    for change in &changes {
        let known = newest.entry(change.id.clone()).or_insert_with(|| version(change));
        *known = version(change).max(*known);
    }
    changes.retain(|change| {
        newest.get(&change.id) == Some(&version(change)) && newest.remove(&change.id).is_some()
    });
    changes
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn finish_waits_for_the_last_job_only_while_the_worker_runs() {
        let (queue, jobs) = mpsc::channel(1);
        let (_queued, last_job) = oneshot::channel();
        let worker = AbortOnDropHandle::new(tokio::spawn(async {}));
        let mut bridge = Bridge { queue, last_job: Some(last_job), _worker: worker };
        let mut finish = std::pin::pin!(bridge.finish());
        assert!(finish.as_mut().now_or_never().is_none());
        drop(jobs);
        assert!(finish.now_or_never().is_some());
    }
}
