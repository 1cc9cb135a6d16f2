//! The batchers of all shards, started on demand.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use platbook_protocol::command::Outcome;
use platbook_protocol::read_by_id::ListingView;
use platbook_protocol::rpc::{Consistency, RegisterView, RowView};
use platbook_protocol::{ListingId, ShardId, Zip};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::batcher::{Batcher, Kind, QueueLimits};
use super::concurrency_limiter::{ActiveRequest, ConcurrencyLimiter};
use super::fair_queue::RequestNumber;
use super::kinds::{AnswerById, Ids, ProposalOutcome, Proposals, Rows};
use super::zip_hints::ZipHints;
use crate::config::Limits;
use crate::dictionaries::Dictionaries;
use crate::error::Failure;
use crate::metrics::Metrics;
use crate::nodes::Leaders;
use crate::read_priority::ReadPriority;

/// Maximum number of body releases running in the background.
const RELEASES_MAX: u32 = 4_096;

/// A call has a single consistency level, so each level needs its own batcher.
const CONSISTENCIES: [Consistency; 2] = [Consistency::Linearizable, Consistency::Applied];

/// The batchers of one kind, by shard.
struct BatcherPool<K: Kind> {
    kind: Arc<K>,
    limits: QueueLimits,
    limiter: Option<ConcurrencyLimiter>,
    metrics: Arc<Metrics>,
    started: Mutex<HashMap<ShardId, Batcher<K>>>,
}

impl<K: Kind> BatcherPool<K> {
    fn new(kind: K, limits: QueueLimits, metrics: Arc<Metrics>) -> BatcherPool<K> {
        BatcherPool {
            kind: Arc::new(kind),
            limits,
            limiter: None,
            metrics,
            started: Mutex::default(),
        }
    }

    /// Limits small calls to all shards together.
    fn with_limiter(self, limiter: ConcurrencyLimiter) -> BatcherPool<K> {
        BatcherPool { limiter: Some(limiter), ..self }
    }

    fn of(&self, shard: ShardId) -> Batcher<K> {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        let start = || {
            let (kind, limiter, metrics) =
                (self.kind.clone(), self.limiter.clone(), self.metrics.clone());
            Batcher::start(kind, shard, self.limits, limiter, metrics)
        };
        started.entry(shard).or_insert_with(start).clone()
    }
}

/// A shard client that batches the operations of many requests into one call. Results are returned
/// in item order.
pub(crate) struct Shards {
    leaders: Leaders,
    limiter: ConcurrencyLimiter,
    proposals: BatcherPool<Proposals>,
    listings: [BatcherPool<Ids<ListingView>>; 2],
    registers: [BatcherPool<Ids<Option<RegisterView>>>; 2],
    rows: BatcherPool<Rows<false>>,
    bodies: [BatcherPool<Rows<true>>; 2],
    releases: Arc<Semaphore>,
    zip_hints: ZipHints,
}

impl Shards {
    /// Creates batchers that respect `limits` and send their calls through `leaders`.
    pub(crate) fn new(
        leaders: Leaders,
        dictionaries: &Arc<Dictionaries>,
        limits: &Limits,
        metrics: &Arc<Metrics>,
        priority: ReadPriority,
    ) -> Shards {
        let queue = QueueLimits {
            bytes_max: limits.queue_bytes_max,
            wait: Duration::from_millis(limits.queue_wait_ms_max),
        };
        let bodies = |consistency| {
            let kind = Rows::<true> { leaders: leaders.clone(), consistency };
            BatcherPool::new(kind, queue, metrics.clone())
        };
        let consistency = Consistency::Linearizable;
        let rows = Rows::<false> { leaders: leaders.clone(), consistency };
        let limiter = ConcurrencyLimiter::new();
        let proposals =
            Proposals { priority, leaders: leaders.clone(), dictionaries: dictionaries.clone() };
        Shards {
            proposals: BatcherPool::new(proposals, queue, metrics.clone())
                .with_limiter(limiter.clone()),
            limiter,
            listings: by_id(&leaders, queue, metrics),
            registers: by_id(&leaders, queue, metrics),
            rows: BatcherPool::new(rows, queue, metrics.clone()),
            bodies: CONSISTENCIES.map(bodies),
            zip_hints: ZipHints::new(),
            releases: Arc::new(Semaphore::new(RELEASES_MAX as usize)),
            leaders,
        }
    }

    /// Returns the leader client, for calls that bypass batching.
    pub(crate) fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// The ZIPs in which listings were last seen.
    pub(crate) fn zip_hints(&self) -> &ZipHints {
        &self.zip_hints
    }

    /// Reserves capacity for `count` background releases. Returns `None` if there is not enough, in
    /// which case the request must await its releases itself.
    pub(crate) fn try_reserve_cleanup(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        let count = u32::try_from(count).ok()?;
        self.releases.clone().try_acquire_many_owned(count).ok()
    }

    /// Returns once no release is in flight.
    pub(crate) async fn cleanups_done(&self) {
        // The semaphore is never closed.
        drop(self.releases.acquire_many(RELEASES_MAX).await);
    }

    /// Counts a request as an active proposer until the returned guard is dropped.
    pub(crate) fn begin(&self) -> ActiveRequest {
        self.limiter.begin()
    }

    /// Proposes encoded operations.
    pub(crate) async fn propose(
        &self,
        shard: ShardId,
        request: RequestNumber,
        ops: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Outcome, Failure>> {
        let results = self.propose_with_losses(shard, request, ops, deadline).await;
        results.into_iter().map(|result| result.map(|proposed| proposed.outcome)).collect()
    }

    /// Like [`Shards::propose`], but also reports which operations may have been applied twice.
    pub(crate) async fn propose_with_losses(
        &self,
        shard: ShardId,
        request: RequestNumber,
        ops: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<ProposalOutcome, Failure>> {
        self.proposals.of(shard).submit(request, ops, deadline).await
    }

    /// Reads rows without their bodies, linearizably.
    pub(crate) async fn rows(
        &self,
        shard: ShardId,
        request: RequestNumber,
        rows: Vec<(Zip, ListingId)>,
        deadline: Instant,
    ) -> Vec<Result<Option<RowView>, Failure>> {
        self.rows.of(shard).submit(request, rows, deadline).await
    }

    /// Reads rows with their bodies.
    pub(crate) async fn bodies(
        &self,
        shard: ShardId,
        request: RequestNumber,
        consistency: Consistency,
        rows: Vec<(Zip, ListingId)>,
        deadline: Instant,
    ) -> Vec<Result<Option<RowView>, Failure>> {
        self.bodies[index(consistency)].of(shard).submit(request, rows, deadline).await
    }

    /// Reads listings by ID, including any rows that are stored in `shard`.
    pub(crate) async fn listings(
        &self,
        shard: ShardId,
        request: RequestNumber,
        consistency: Consistency,
        ids: Vec<ListingId>,
        deadline: Instant,
    ) -> Vec<Result<ListingView, Failure>> {
        self.listings[index(consistency)].of(shard).submit(request, ids, deadline).await
    }

    /// Reads registers.
    pub(crate) async fn registers(
        &self,
        shard: ShardId,
        request: RequestNumber,
        consistency: Consistency,
        ids: Vec<ListingId>,
        deadline: Instant,
    ) -> Vec<Result<Option<RegisterView>, Failure>> {
        self.registers[index(consistency)].of(shard).submit(request, ids, deadline).await
    }
}

/// Creates a pool of ID lookup batchers for each consistency level.
fn by_id<A: AnswerById>(
    leaders: &Leaders,
    limits: QueueLimits,
    metrics: &Arc<Metrics>,
) -> [BatcherPool<Ids<A>>; 2] {
    CONSISTENCIES.map(|consistency| {
        let kind = Ids { leaders: leaders.clone(), consistency, response: PhantomData };
        BatcherPool::new(kind, limits, metrics.clone())
    })
}

fn index(consistency: Consistency) -> usize {
    match consistency {
        Consistency::Linearizable => 0,
        Consistency::Applied => 1,
    }
}
