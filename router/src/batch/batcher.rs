//! Batches items of one kind for one shard.
//!
//! The next batch accumulates while earlier calls are in flight. There is no linger time, so an
//! item that reaches an idle batcher is sent immediately. A small batch is delayed only if calls to
//! other shards would slow it down anyway; see [`ConcurrencyLimiter`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use platbook_protocol::ShardId;
use platbook_server::trace::{Span, SpanKind, Traces, within};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::concurrency_limiter::{CallPermit, ConcurrencyLimiter};
use super::fair_queue::{BatchLimits, FairQueue, RequestNumber};
use super::submission::Submission;
use crate::error::Failure;
use crate::metrics::{BatchMetrics, Metrics};
use crate::nodes::PossibleEffect;

/// Capacity of the batcher task's submission channel.
const INBOX_MAX: usize = 256;
/// Fixed overhead charged for each queued item in addition to its size.
const ITEM_OVERHEAD_BYTES: usize = 256;
/// A submission with at least this many items is part of a bulk write.
const BULK_ITEMS_MIN: usize = 16;
/// `Retry-After` of a full queue.
const RETRY_AFTER_MS: u32 = 1_000;

/// The context of one batched call.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    /// The shard to call.
    pub(crate) shard: ShardId,
    /// The latest deadline of its items.
    pub(crate) deadline: Instant,
    /// Records whether the call may have been sent.
    pub(crate) effect: &'a PossibleEffect,
    /// Returns whether the request is still waiting for the item at this index. A request that
    /// timed out has already reported an outcome, so retries must omit its items.
    pub(crate) is_waiting: &'a (dyn Fn(usize) -> bool + Sync),
}

/// A kind of item, and how to send a batch of them.
pub(crate) trait Kind: Sized + Send + Sync + 'static {
    /// One operation or read.
    type Item: Send + 'static;
    /// Its result.
    type Output: Send + 'static;
    /// The limits of one call.
    const LIMITS: BatchLimits;
    /// Maximum number of concurrent calls per shard.
    const IN_FLIGHT_MAX: usize;

    /// Returns whether a single item for `shard` may be sent by its own request, which saves two
    /// task switches but ends the call if the request is cancelled. `is_alone` is true if the
    /// batcher has no other item.
    fn may_send_directly(&self, _shard: ShardId, _is_alone: bool) -> bool {
        false
    }

    /// Waits until a call that serves only bulk submissions may be sent.
    fn yield_to_reads(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The size of an item.
    fn bytes(item: &Self::Item) -> usize;

    /// Sends `items` in one call and returns the responses in the same order.
    fn ask(
        &self,
        items: Vec<Self::Item>,
        call: Call<'_>,
    ) -> impl Future<Output = Result<Vec<Self::Output>, Failure>> + Send;

    /// Converts a response into the item's result. `is_lost` is true if an earlier attempt received
    /// no response and may already have been applied.
    fn conclude(
        response: Self::Output,
        _shard: ShardId,
        _is_lost: bool,
    ) -> Result<Self::Output, Failure> {
        Ok(response)
    }

    /// The metrics of the kind.
    fn metrics(metrics: &Metrics) -> &BatchMetrics;
}

type Submitted<K> =
    (RequestNumber, Arc<Submission<<K as Kind>::Item, <K as Kind>::Output>>, Vec<usize>);

/// Limits on a shard's queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueLimits {
    /// Capacity in bytes, including the per-item overhead.
    pub(crate) bytes_max: usize,
    /// How long a request waits for free capacity.
    pub(crate) wait: Duration,
}

/// A cheap handle to the batcher of one shard. Its task ends with the last handle.
pub(crate) struct Batcher<K: Kind> {
    kind: Arc<K>,
    metrics: Arc<Metrics>,
    shard: ShardId,
    inbox: mpsc::Sender<Submitted<K>>,
    capacity: Arc<Semaphore>,
    limits: QueueLimits,
}

impl<K: Kind> Clone for Batcher<K> {
    fn clone(&self) -> Batcher<K> {
        Batcher {
            kind: self.kind.clone(),
            metrics: self.metrics.clone(),
            shard: self.shard,
            inbox: self.inbox.clone(),
            capacity: self.capacity.clone(),
            limits: self.limits,
        }
    }
}

impl<K: Kind> Batcher<K> {
    /// Starts the task for `shard`.
    pub(crate) fn start(
        kind: Arc<K>,
        shard: ShardId,
        limits: QueueLimits,
        limiter: Option<ConcurrencyLimiter>,
        metrics: Arc<Metrics>,
    ) -> Batcher<K> {
        let (inbox, submitted) = mpsc::channel(INBOX_MAX);
        let capacity = Arc::new(Semaphore::new(limits.bytes_max));
        let (queue, in_flight) = (FairQueue::new(), JoinSet::new());
        let batcher = Batcher {
            kind: kind.clone(),
            metrics: metrics.clone(),
            shard,
            inbox,
            capacity,
            limits,
        };
        let task = BatcherTask { kind, shard, queue, urgent: 0, in_flight, limiter, metrics };
        tokio::spawn(task.run(submitted));
        batcher
    }

    /// Submits `items` and returns their results in order, waiting no longer than `deadline`.
    pub(crate) async fn submit(
        &self,
        request: RequestNumber,
        items: Vec<K::Item>,
        deadline: Instant,
    ) -> Vec<Result<K::Output, Failure>> {
        let count = items.len();
        let shard = self.shard;
        let all = |failure: Failure| (0..count).map(|_| Err(failure.clone())).collect();
        let sizes: Vec<usize> = items.iter().map(|i| K::bytes(i) + ITEM_OVERHEAD_BYTES).collect();
        // A submission larger than the queue waits until the queue is empty.
        let weight = sizes.iter().sum::<usize>().min(self.limits.bytes_max);
        let weight = u32::try_from(weight).unwrap_or(u32::MAX);
        let timeout = deadline.min(Instant::now() + self.limits.wait);
        let permit = self.capacity.clone().acquire_many_owned(weight);
        let Ok(Ok(permit)) = tokio::time::timeout_at(timeout, permit).await else {
            return all(Failure::Overloaded { shard, retry_after_ms: RETRY_AFTER_MS });
        };
        let is_alone = self.capacity.available_permits() + weight as usize == self.limits.bytes_max;
        // A traced request takes the usual path, which records the span of the call.
        if count == 1 && self.kind.may_send_directly(shard, is_alone) && Traces::current().is_none()
        {
            let (started, effect) = (Instant::now(), PossibleEffect::default());
            let call = Call { shard, deadline, effect: &effect, is_waiting: &|_| true };
            // Boxing keeps the call's large state out of the futures of all callers.
            let result = self.kind.ask(items, call).boxed().await;
            K::metrics(&self.metrics).on_batch(count, started.elapsed(), result.is_ok());
            return match result {
                Ok(responses) if responses.len() == 1 => responses.into_iter().map(Ok).collect(),
                Ok(_) => all(Failure::Refused { shard, reason: "expected one result".into() }),
                Err(failure) => all(failure),
            };
        }
        let submission = Arc::new(Submission::new(shard, items, deadline, permit));
        if self.inbox.send((request, submission.clone(), sizes)).await.is_err() {
            return all(Failure::Unavailable { shard, reason: "the router is stopping".into() });
        }
        submission.wait().await
    }
}

/// One item in the queue.
struct QueuedItem<K: Kind> {
    submission: Arc<Submission<K::Item, K::Output>>,
    index: usize,
    is_urgent: bool,
}

struct BatcherTask<K: Kind> {
    kind: Arc<K>,
    shard: ShardId,
    queue: FairQueue<QueuedItem<K>>,
    /// The number of queued items that are not part of a bulk write.
    urgent: usize,
    in_flight: JoinSet<()>,
    /// Limits small calls to all shards together.
    limiter: Option<ConcurrencyLimiter>,
    metrics: Arc<Metrics>,
}

impl<K: Kind> BatcherTask<K> {
    async fn run(mut self, mut submitted: mpsc::Receiver<Submitted<K>>) {
        // Kept across iterations, so that it keeps its place in the limiter's queue.
        let mut acquiring: Option<BoxFuture<'static, CallPermit>> = None;
        loop {
            let may_send = self.in_flight.len() < K::IN_FLIGHT_MAX && !self.queue.is_empty();
            let permit = async {
                // A pause must not keep a place in the limiter, which other shards share.
                if self.urgent == 0 && acquiring.is_none() {
                    self.kind.yield_to_reads().await;
                }
                match &self.limiter {
                    Some(limiter) if !self.queue.is_large(&K::LIMITS) => {
                        let acquire = || limiter.clone().acquire().boxed();
                        Some(acquiring.get_or_insert_with(acquire).await)
                    }
                    Some(_) | None => None,
                }
            };
            tokio::select! {
                // Submissions first, so that the next call includes them.
                biased;
                submitted = submitted.recv() => match submitted {
                    Some((request, submission, sizes)) => {
                        let is_urgent = sizes.len() < BULK_ITEMS_MIN;
                        for (index, bytes) in sizes.into_iter().enumerate() {
                            let submission = submission.clone();
                            let item = QueuedItem { submission, index, is_urgent };
                            self.queue.push(request, item, bytes);
                            self.urgent += usize::from(is_urgent);
                        }
                    }
                    None => return,
                },
                permit = permit, if may_send => {
                    acquiring = None;
                    self.send(permit);
                }
                Some(_ended) = self.in_flight.join_next() => {}
            }
        }
    }

    fn send(&mut self, permit: Option<CallPermit>) {
        let batch = self.queue.take(&K::LIMITS);
        let effect = Arc::new(PossibleEffect::default());
        let mut items = Vec::with_capacity(batch.len());
        let mut asked = Vec::with_capacity(batch.len());
        let mut deadline = Instant::now();
        for waiting in batch {
            self.urgent -= usize::from(waiting.is_urgent);
            if let Some(item) = waiting.submission.start(waiting.index, &effect) {
                // The call lasts until the latest deadline of its items.
                deadline = deadline.max(waiting.submission.deadline());
                items.push(item);
                asked.push(waiting);
            }
        }
        if items.is_empty() {
            return;
        }
        let (kind, shard, metrics) = (self.kind.clone(), self.shard, self.metrics.clone());
        self.in_flight.spawn(async move {
            let started = Instant::now();
            let is_waiting = |at: usize| {
                asked.get(at).is_some_and(|waiting| waiting.submission.is_waiting(waiting.index))
            };
            let call = Call { shard, deadline, effect: &effect, is_waiting: &is_waiting };
            let traces = Traces::join(asked.iter().filter_map(|item| item.submission.traces()));
            let span = traces.map(|traces| {
                let mut span = Span::begin("call shard", &traces).with_kind(SpanKind::Client);
                span.note("platbook.shard", shard);
                span.note("platbook.items", asked.len());
                span
            });
            let asking = within(span.as_ref().map(Span::traces), kind.ask(items, call));
            let result = match permit {
                Some(permit) => permit.hold(asking).await,
                None => asking.await,
            };
            if let Some(span) = span {
                span.finish(result.is_err());
            }
            K::metrics(&metrics).on_batch(asked.len(), started.elapsed(), result.is_ok());
            dispatch_responses(shard, &asked, result, &effect);
        });
    }
}

fn dispatch_responses<K: Kind>(
    shard: ShardId,
    asked: &[QueuedItem<K>],
    result: Result<Vec<K::Output>, Failure>,
    effect: &PossibleEffect,
) {
    let count = match &result {
        Ok(responses) => responses.len(),
        Err(_) => asked.len(),
    };
    let failure = match result {
        Ok(responses) if count == asked.len() => {
            for (waiting, response) in asked.iter().zip(responses) {
                let response = K::conclude(response, shard, effect.is_lost());
                waiting.submission.finish(waiting.index, response);
            }
            return;
        }
        Ok(_) => {
            let reason = format!("received {count} results for {} items", asked.len());
            match effect.is_possible() {
                true => Failure::Unknown { shard, reason: reason.into() },
                false => Failure::Refused { shard, reason: reason.into() },
            }
        }
        Err(failure) => failure,
    };
    for waiting in asked {
        waiting.submission.finish(waiting.index, Err(failure.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const ITEMS_MAX: usize = 8;
    const WAIT: Duration = Duration::from_secs(1);

    /// Responds immediately and records the size of each batch.
    #[derive(Default)]
    struct Sizes(Mutex<Vec<usize>>);

    impl Kind for Sizes {
        type Item = u64;
        type Output = u64;
        const LIMITS: BatchLimits = BatchLimits {
            items_max: ITEMS_MAX,
            bytes_max: 1 << 20,
            turn_items_max: ITEMS_MAX,
            turn_bytes: 1 << 20,
        };
        const IN_FLIGHT_MAX: usize = 1;

        fn bytes(_item: &u64) -> usize {
            0
        }

        async fn yield_to_reads(&self) {
            std::future::pending().await
        }

        async fn ask(&self, items: Vec<u64>, _call: Call<'_>) -> Result<Vec<u64>, Failure> {
            self.0.lock().unwrap().push(items.len());
            Ok(items)
        }

        fn metrics(metrics: &Metrics) -> &BatchMetrics {
            &metrics.proposals
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_write_passes_a_paused_bulk_write() {
        let limits = QueueLimits { bytes_max: 1 << 20, wait: WAIT };
        let batcher =
            Batcher::<Sizes>::start(Arc::default(), ShardId(1), limits, None, Arc::default());
        let deadline = Instant::now() + WAIT;
        let bulk = batcher.submit(RequestNumber(1), (0..100).collect(), deadline);
        let (bulk, single) =
            tokio::join!(bulk, batcher.submit(RequestNumber(2), vec![7], deadline));
        assert_eq!(single, [Ok(7)]);
        assert!(bulk[99].is_err(), "the rest of the bulk write stays paused");
    }

    #[tokio::test(start_paused = true)]
    async fn small_batches_wait_for_a_permit_and_large_ones_need_none() {
        let kind = Arc::new(Sizes::default());
        let limiter = ConcurrencyLimiter::new();
        let mut permits: Vec<CallPermit> = Vec::new();
        let acquire = || tokio::task::unconstrained(limiter.clone().acquire()).now_or_never();
        permits.extend(std::iter::from_fn(acquire));
        let limits = QueueLimits { bytes_max: 1 << 20, wait: WAIT };
        let batcher =
            Batcher::start(kind.clone(), ShardId(1), limits, Some(limiter.clone()), Arc::default());
        let submit = |request, count| {
            let batcher = batcher.clone();
            let items = (0..count).collect();
            tokio::spawn(async move {
                batcher.submit(RequestNumber(request), items, Instant::now() + WAIT).await
            })
        };
        let mut small = [submit(1, 1), submit(2, 1)];
        for small in &mut small {
            let response = tokio::time::timeout(Duration::from_millis(10), small).await;
            assert!(response.is_err(), "there is no permit");
        }
        permits.pop();
        for small in small {
            assert_eq!(small.await.unwrap(), [Ok(0)]);
        }
        permits.push(limiter.acquire().await);
        assert_eq!(submit(3, 4).await.unwrap().len(), 4);
        assert_eq!(*kind.0.lock().unwrap(), [2, 4]);
    }
}
