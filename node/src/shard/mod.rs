//! A locally hosted shard: its Raft group, proposal queue and reads.
//!
//! [`proposer`] batches operations into entries. [`resolved`] caches the resolved timestamp for all
//! consumers. [`sweeper`] completes abandoned writes and collects expired tombstones. [`consumers`]
//! monitors consumer groups, whose [`backlogs`] are cached while the shard is idle.
//! [`agreement`] compares rows with registers.

mod agreement;
mod backlogs;
mod client;
mod consumers;
mod proposer;
mod resolved;
mod shards;
mod shared_read;
mod sweeper;

pub(crate) use client::ShardClient;
pub(crate) use consumers::Lag;
pub(crate) use resolved::ResolvedTimestamp;
pub(crate) use shards::Shards;
pub(crate) use sweeper::turns::Turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use platbook_engine::follow::events::Events;
use platbook_engine::store::{Reply, ShardStore};
use platbook_engine::system::SystemAnswer;
use platbook_protocol::command::{Command, Outcome, SystemOperation};
use platbook_protocol::op::Stamp;
use platbook_protocol::register::Recreate;
use platbook_protocol::repair::Repair;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{Seq, ShardId, TimeMs};
use platbook_server::ClusterClock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::health::Health;
use crate::raft::RaftGroup;

/// The settings that a leader records in every batch along with the time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) skew_ms: u64,
    pub(crate) recreate: Recreate,
    pub(crate) tombstone_retention_ms: u64,
}

impl Rules {
    fn stamp(&self, clock: TimeMs) -> Stamp {
        let Rules { skew_ms, recreate, tombstone_retention_ms } = *self;
        Stamp { clock, skew_ms, recreate, tombstone_retention_ms }
    }
}

/// How long a command waits for the node's first comparison of clocks.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a timestamp is resolved while changes are delivered.
const RESOLVED_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum age of a resolved timestamp that is sent to consumers of a busy shard.
const RESOLVED_AGE_MAX: Duration = Duration::from_secs(5);
/// Time allowed for the shard's background tasks to finish.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);

/// The running read of a shard's changes, by the position that it starts after.
type ChangeReads = shared_read::SharedRead<Seq, Result<Arc<Events>, RpcError>>;

/// A handle to a locally hosted shard. Clones refer to the same shard.
#[derive(Clone)]
pub(crate) struct Shard(Arc<RunningShard>);

impl std::ops::Deref for Shard {
    type Target = RunningShard;

    fn deref(&self) -> &RunningShard {
        &self.0
    }
}

/// The parts share one reference count, because every call and periodic check clones the handle.
pub(crate) struct RunningShard {
    group: RaftGroup,
    rules: Rules,
    clock: ClusterClock,
    client: ShardClient,
    proposals: mpsc::Sender<proposer::Proposal>,
    resolved: resolved::LastResolved,
    change_reads: ChangeReads,
    lag: Lag,
    caught_up: backlogs::CaughtUp,
    abandoned: Arc<AtomicU64>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Shard {
    pub(crate) fn start(
        group: RaftGroup,
        rules: Rules,
        clock: ClusterClock,
        client: ShardClient,
        health: Health,
    ) -> Shard {
        let (proposals, proposed) = mpsc::channel(proposer::QUEUE_MAX);
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let resolved = resolved::LastResolved::default();
        let lag = Lag::default();
        let abandoned = Arc::default();
        let change_reads = ChangeReads::default();
        let shard = Shard(Arc::new(RunningShard {
            group,
            rules,
            clock,
            client: client.clone(),
            proposals,
            resolved,
            change_reads,
            lag,
            caught_up: Arc::default(),
            abandoned,
            stop,
            tasks,
        }));
        let (group, clock) = (shard.group.clone(), shard.clock.clone());
        shard.spawn(proposer::run(group, rules, clock, client.clone(), proposed));
        shard.spawn(sweeper::abandoned::run(shard.clone(), client.clone()));
        shard.spawn(sweeper::future::run(shard.clone(), client.clone()));
        shard.spawn(sweeper::unconfirmed::run(shard.clone(), client.clone()));
        shard.spawn(sweeper::run(shard.clone(), client, health));
        shard
    }

    /// Spawns a task that is cancelled when the shard stops, so that it cannot keep the database
    /// open.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    pub(crate) fn id(&self) -> ShardId {
        self.group.shard()
    }

    pub(crate) fn group(&self) -> &RaftGroup {
        &self.group
    }

    pub(crate) fn store(&self) -> &ShardStore {
        self.group.store()
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// Shortens a pause so that it ends on a multiple of itself or of a second, whichever is less.
    /// The periodic tasks of all shards then share a wake-up, and their messages share a write.
    pub(crate) fn aligned(&self, pause: Duration) -> Duration {
        let pause_ms = pause.as_millis() as u64;
        let end_ms = self.clock.local().steady().0 + pause_ms;
        pause - Duration::from_millis(end_ms % pause_ms.clamp(1, 1_000))
    }

    /// Returns the cluster time for a command.
    pub(crate) async fn time(&self) -> Result<TimeMs, RpcError> {
        let unknown = |_| self.refusal("the node has not compared its clock with another yet");
        tokio::time::timeout(CLOCK_TIMEOUT, self.clock.agreed()).await.map_err(unknown)
    }

    pub(crate) fn change_reads(&self) -> &ChangeReads {
        &self.change_reads
    }

    /// Returns the consumer group lag.
    pub(crate) fn lag(&self) -> &Lag {
        &self.lag
    }

    /// Returns the number of abandoned writes that this leader has yet to complete.
    pub(crate) fn abandoned_writes(&self) -> u64 {
        self.abandoned.load(Ordering::Relaxed)
    }

    /// Cancelled when the shard leaves this node or the node stops.
    pub(crate) fn stopped(&self) -> &CancellationToken {
        &self.stop
    }

    /// Proposes encoded operations and waits until they are applied.
    pub(crate) async fn propose(
        &self,
        ops: Bytes,
        count: usize,
        deadline: Instant,
    ) -> Result<Vec<Outcome>, RpcError> {
        self.client.check_level(self.id())?;
        let (response, responded) = oneshot::channel();
        let queued = proposer::Queued::now();
        let proposal = proposer::Proposal { ops, count, deadline, response, queued };
        let late = |_| self.refusal("the proposal queue stayed full until the deadline");
        tokio::time::timeout_at(deadline, self.proposals.send(proposal))
            .await
            .map_err(late)?
            .map_err(|_| self.refusal("the shard stopped"))?;
        // A queued proposal may reach the log, so a missing result now means an unknown outcome.
        let unknown = |reason: &str| RpcError::Unknown { shard: self.id(), reason: reason.into() };
        match tokio::time::timeout_at(deadline, responded).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(unknown("the shard stopped")),
            Err(_) => Err(unknown("not applied within the deadline")),
        }
    }

    /// Proposes repair commands and waits until they are applied.
    pub(crate) async fn repair(
        &self,
        repairs: Vec<Repair>,
        deadline: Instant,
    ) -> Result<Vec<Outcome>, RpcError> {
        self.client.check_level(self.id())?;
        let payload = Command::Repairs(self.rules.stamp(self.time().await?), repairs).encode();
        let applied = proposer::outcomes_of(self.group.propose(payload).await?, None);
        let reason = "not applied within the deadline".into();
        let unknown = Err(RpcError::Unknown { shard: self.id(), reason });
        tokio::time::timeout_at(deadline, applied).await.unwrap_or(unknown)
    }

    /// Proposes one operation of the system shard.
    pub(crate) async fn propose_system(
        &self,
        operation: SystemOperation,
        timeout: Duration,
    ) -> Result<SystemAnswer, RpcError> {
        let unknown = |reason: &str| RpcError::Unknown { shard: self.id(), reason: reason.into() };
        let pending = self.group.propose(Command::System(operation).encode()).await?;
        match tokio::time::timeout(timeout, pending.outcome(None)).await {
            Ok(Ok(Reply::System(response))) => Ok(*response),
            Ok(Ok(Reply::Blank | Reply::Outcomes(_) | Reply::Split(_))) => {
                Err(unknown("unexpected response type"))
            }
            Ok(Err(refusal)) => Err(refusal),
            Err(_) => Err(unknown("not applied within the deadline")),
        }
    }

    /// Returns when a read of [`Shard::store`] sees everything acknowledged before this call.
    pub(crate) async fn barrier(
        &self,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<(), RpcError> {
        let late = |_| self.refusal("leadership was not confirmed within the deadline");
        tokio::time::timeout_at(deadline, self.group.barrier(consistency)).await.map_err(late)?
    }

    /// Returns a resolved timestamp no older than `age_max`. Returns `None` if none is cached and
    /// this replica cannot confirm that it is the leader by the deadline.
    pub(crate) async fn resolved(
        &self,
        age_max: Duration,
        deadline: Instant,
    ) -> Option<ResolvedTimestamp> {
        if let Some(known) = self.resolved.fresh(age_max, self.clock.estimate()) {
            return Some(known);
        }
        if !self.group.is_leader() {
            return None;
        }
        let at = self.clock.now()?;
        self.barrier(Consistency::Linearizable, deadline).await.ok()?;
        let resolved = ResolvedTimestamp { at, seq: self.store().applied().seq };
        self.resolved.keep(resolved);
        Some(resolved)
    }

    /// Returns the cached resolved timestamp without waiting. A leader refreshes it in the
    /// background.
    pub(crate) fn last_resolved(&self) -> Option<ResolvedTimestamp> {
        if self.group.is_leader() && self.resolved.is_due(RESOLVED_INTERVAL) {
            let shard = self.clone();
            let deadline = Instant::now() + RESOLVED_INTERVAL;
            self.spawn(async move {
                shard.resolved(RESOLVED_INTERVAL, deadline).await;
            });
        }
        self.resolved.fresh(RESOLVED_AGE_MAX, self.clock.estimate())
    }

    pub(crate) async fn stop(&self) {
        // Stop the group first, so that it fails the pending proposals.
        self.group.stop().await;
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(TASKS_TIMEOUT, self.tasks.wait()).await.is_err() {
            warn!(shard = %self.id(), left = self.tasks.len(), "task shutdown timed out");
        }
    }

    fn refusal(&self, reason: &str) -> RpcError {
        RpcError::Unavailable { shard: self.id(), reason: reason.into() }
    }
}
