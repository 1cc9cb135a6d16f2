//! Writes many messages concurrently.
//!
//! Each step groups the operations by shard and submits each group to its batcher. Messages wait
//! briefly for the rest of their step, so that the next one is not fragmented into a small group
//! per pair of shards; see [`BatchStep`].
//!
//! A message has its verdict once its row is written, and its register releases the body in the
//! background. If too many releases are in flight, the request awaits its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use platbook_protocol::backoff::Backoff;
use platbook_protocol::op::OpList;
use platbook_protocol::rpc::RowView;
use platbook_protocol::{ShardId, Slot};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::Delivery;
use super::batch_step::BatchStep;
use super::pending_write::{NextCall, PendingWrite, Progress, WriteResult};
use super::prepare::Preparer;
use super::recheck::recheck;
use crate::batch::{ProposalOutcome, RequestNumber, Shards};
use crate::error::Failure;

/// Initial retry backoff, which doubles up to [`PAUSE_MAX`] and is jittered.
const PAUSE_MIN: Duration = Duration::from_millis(4);
/// Maximum retry backoff.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Writes `deliveries` until `deadline`, and returns their results in the same order.
pub(crate) async fn write_all(
    shards: Arc<Shards>,
    preparer: Preparer,
    request: RequestNumber,
    deliveries: Vec<Delivery>,
    deadline: Instant,
) -> Vec<WriteResult> {
    let _active = shards.begin();
    let writes = deliveries.into_iter().map(PendingWrite::new).collect();
    let groups = FuturesUnordered::new();
    let step = BatchStep::new(Instant::now());
    let backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut batch =
        WriteBatch { shards, preparer, request, deadline, writes, groups, step, backoff };
    batch.run((0..batch.writes.len()).collect()).await;
    let again = recheck(batch.shards.leaders(), &mut batch.writes, deadline).await;
    if !again.is_empty() {
        batch.run(again).await;
    }
    batch.writes.into_iter().map(PendingWrite::into_result).collect()
}

/// The results of a group of messages, by their indices.
enum Completed {
    Ops(ShardId, Vec<usize>, Vec<Result<ProposalOutcome, Failure>>),
    Rows(ShardId, Vec<usize>, Vec<Result<Option<RowView>, Failure>>),
    Compressed(Vec<usize>, Vec<Vec<u8>>),
    Paused(Vec<usize>),
    Released,
}

struct WriteBatch {
    shards: Arc<Shards>,
    preparer: Preparer,
    request: RequestNumber,
    deadline: Instant,
    writes: Vec<PendingWrite>,
    groups: FuturesUnordered<BoxFuture<'static, Completed>>,
    step: BatchStep,
    backoff: Backoff,
}

impl WriteBatch {
    /// Drives these messages until all have a result.
    async fn run(&mut self, indices: Vec<usize>) {
        self.dispatch(indices);
        loop {
            let next = self.groups.next();
            let responded = match self.step.until() {
                Some(until) => tokio::time::timeout_at(until, next).await,
                None => Ok(next.await),
            };
            match responded {
                Ok(Some(responded)) => self.on_responded(responded),
                Ok(None) => break,
                Err(_) => self.begin_step(),
            }
        }
    }

    fn on_responded(&mut self, responded: Completed) {
        let mut go = Vec::new();
        let mut pause = Vec::new();
        let mut sort = |index: usize, then: Progress| match then {
            Progress::Continue => go.push(index),
            Progress::Pause => pause.push(index),
            Progress::Done => {}
        };
        let indices = match responded {
            Completed::Ops(shard, indices, results) => {
                for (index, result) in indices.iter().copied().zip(results) {
                    sort(index, self.writes[index].on_proposed(shard, result));
                }
                indices
            }
            Completed::Rows(shard, indices, results) => {
                for (index, result) in indices.iter().copied().zip(results) {
                    sort(index, self.writes[index].on_row(shard, result));
                }
                indices
            }
            Completed::Compressed(indices, frames) => {
                let mut frames = frames.into_iter();
                indices.iter().for_each(|index| self.writes[*index].on_compressed(frames.next()));
                return self.dispatch(indices);
            }
            Completed::Paused(indices) => return self.dispatch(indices),
            Completed::Released => return,
        };
        if self.step.on_group(&indices, go, Instant::now()) {
            self.begin_step();
        }
        self.pause(pause);
    }

    /// Starts the next step of every message that received a response, and releases the bodies of
    /// the completed ones.
    fn begin_step(&mut self) {
        let (go, responded) = self.step.next(Instant::now());
        self.dispatch(go);
        self.release(&responded);
    }

    /// Submits the next call of each of these messages.
    fn dispatch(&mut self, indices: Vec<usize>) {
        let mut ops: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        let mut rows: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        let (mut pause, mut compress) = (Vec::new(), Vec::new());
        let shard_of = |slot| self.shards.leaders().cluster_view().shard_of(slot);
        for index in indices {
            let write = &mut self.writes[index];
            let (slot, groups) = match write.next_call() {
                NextCall::Op(slot) => (slot, &mut ops),
                NextCall::Row(zip) => (Slot::of_zip(&zip), &mut rows),
                NextCall::Compress => {
                    compress.push(index);
                    continue;
                }
                NextCall::Nothing => continue,
            };
            match shard_of(slot) {
                Some(shard) => groups.entry(shard).or_default().push(index),
                None => match write.on_no_shard() {
                    Progress::Continue | Progress::Pause => pause.push(index),
                    Progress::Done => {}
                },
            }
        }
        for (shard, indices) in ops {
            self.submit_ops(shard, indices);
        }
        for (shard, indices) in rows {
            self.submit_rows(shard, indices);
        }
        self.compress(compress);
        self.pause(pause);
    }

    fn compress(&mut self, indices: Vec<usize>) {
        if indices.is_empty() {
            return;
        }
        let listings = indices.iter().map(|index| self.writes[*index].uncompressed()).collect();
        let preparer = self.preparer.clone();
        self.groups.push(Box::pin(async move {
            let frames = preparer.frames(listings).await;
            let frames =
                frames.inspect_err(|error| warn!(error = error.detail(), "cannot compress"));
            Completed::Compressed(indices, frames.unwrap_or_default())
        }));
    }

    fn submit_ops(&mut self, shard: ShardId, indices: Vec<usize>) {
        let mut list = OpList::default();
        let mut ends = Vec::with_capacity(indices.len());
        let mut asked = Vec::with_capacity(indices.len());
        let cluster_view = self.shards.leaders().cluster_view();
        let may_deliver = |slot| cluster_view.shard_of(slot) == Some(shard);
        for index in indices {
            let write = &mut self.writes[index];
            match write.op(may_deliver) {
                Some(op) => {
                    list.push(&op);
                    ends.push(list.bytes().len());
                    asked.push(index);
                }
                None => {
                    write.on_no_body();
                }
            }
        }
        let bytes = Bytes::from(list.into_bytes());
        let starts = std::iter::once(0).chain(ends.iter().copied());
        let ops = starts.zip(&ends).map(|(start, end)| bytes.slice(start..*end)).collect();
        self.step.on_asked();
        let (shards, request, deadline) = (self.shards.clone(), self.request, self.deadline);
        self.groups.push(Box::pin(async move {
            let results = shards.propose_with_losses(shard, request, ops, deadline).await;
            Completed::Ops(shard, asked, results)
        }));
    }

    fn submit_rows(&mut self, shard: ShardId, indices: Vec<usize>) {
        let mut rows = Vec::with_capacity(indices.len());
        let mut asked = Vec::with_capacity(indices.len());
        for index in indices {
            let write = &self.writes[index];
            if let NextCall::Row(zip) = write.next_call() {
                rows.push((zip, write.id().clone()));
                asked.push(index);
            }
        }
        self.step.on_asked();
        let (shards, request, deadline) = (self.shards.clone(), self.request, self.deadline);
        self.groups.push(Box::pin(async move {
            let results = shards.rows(shard, request, rows, deadline).await;
            Completed::Rows(shard, asked, results)
        }));
    }

    /// Records the ZIPs of the listings that were written, and releases the bodies that their
    /// registers hold.
    fn release(&mut self, indices: &[usize]) {
        let mut lists: BTreeMap<ShardId, Vec<Bytes>> = BTreeMap::new();
        for index in indices {
            let write = &mut self.writes[*index];
            if let Some(zip) = write.new_zip() {
                self.shards.zip_hints().record(write.id(), zip);
            }
            let Some((slot, op)) = write.take_release() else { continue };
            // The slot has no shard at the moment: the sweeper releases the body later.
            let Some(shard) = self.shards.leaders().cluster_view().shard_of(slot) else { continue };
            lists.entry(shard).or_default().push(op.encode());
        }
        for (shard, ops) in lists {
            let permit = self.shards.try_reserve_cleanup(ops.len());
            let (shards, request) = (self.shards.clone(), self.request);
            // If the shard has no leader until then, its sweeper releases the bodies.
            let deadline = self.deadline;
            let in_background = permit.is_some();
            let released = async move {
                let results = shards.propose(shard, request, ops, deadline).await;
                let failed = results.iter().filter(|result| result.is_err()).count();
                if failed > 0 {
                    debug!(%shard, failed, "releasing bodies failed; the sweeper will retry");
                }
                drop(permit);
            };
            match in_background {
                true => drop(tokio::spawn(released)),
                false => self.groups.push(Box::pin(released.map(|()| Completed::Released))),
            }
        }
    }

    /// Pauses these messages, or ends them if the deadline is too close.
    fn pause(&mut self, indices: Vec<usize>) {
        if indices.is_empty() {
            return;
        }
        let pause = self.backoff.next_delay(rand::random());
        if Instant::now() + pause >= self.deadline {
            for index in indices {
                self.writes[index].give_up();
            }
            return;
        }
        self.groups.push(Box::pin(async move {
            tokio::time::sleep(pause).await;
            Completed::Paused(indices)
        }));
    }
}
