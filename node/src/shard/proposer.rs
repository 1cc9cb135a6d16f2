//! Batches operations from many callers into Raft entries.
//!
//! Per-entry overhead dominates for small entries, so at most [`ENTRIES_IN_FLIGHT_MAX`] are in
//! flight while the next batch accumulates. An idle shard proposes immediately.

use std::sync::Arc;

use bytes::Bytes;
use platbook_engine::store::Reply;
use platbook_protocol::command::{Header, Outcome};
use platbook_protocol::history::Era;
use platbook_protocol::level::Level;
use platbook_protocol::op::{BATCH_BYTES_MAX, BATCH_OPS_MAX, Stamp};
use platbook_protocol::row::CATCH_UP_RETENTION_MS;
use platbook_protocol::rpc::RpcError;
use platbook_server::ClusterClock;
use platbook_server::trace::{Span, Traces};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::{Rules, ShardClient};
use crate::raft::{Pending, RaftGroup};

/// Maximum number of queued proposals.
pub(super) const QUEUE_MAX: usize = 1024;
/// Maximum number of entries proposed but not yet applied.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;

type Outcomes = Result<Vec<Outcome>, RpcError>;

/// Operations of one caller, already encoded.
pub(crate) struct Proposal {
    pub(super) ops: Bytes,
    pub(super) count: usize,
    pub(super) deadline: Instant,
    pub(super) response: oneshot::Sender<Outcomes>,
    pub(super) queued: Queued,
}

/// The time at which a traced proposal was queued.
pub(crate) struct Queued(Option<(std::time::Instant, Traces)>);

impl Queued {
    pub(super) fn now() -> Queued {
        Queued(Traces::current().map(|traces| (std::time::Instant::now(), traces)))
    }
}

/// Runs until every handle of the shard is gone.
pub(super) async fn run(
    group: RaftGroup,
    rules: Rules,
    clock: ClusterClock,
    client: ShardClient,
    mut queue: mpsc::Receiver<Proposal>,
) {
    let capacity = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
    // Terms repeat if the disks return to an earlier state, but a random number does not.
    let era = Era(rand::random::<u32>().max(1));
    let mut carried: Option<Proposal> = None;
    loop {
        let first = match carried.take() {
            Some(proposal) => proposal,
            None => match queue.recv().await {
                Some(proposal) => proposal,
                None => return,
            },
        };
        // More proposals accumulate in the queue during this wait.
        let permit = capacity.clone().acquire_owned().await.expect("the semaphore is never closed");
        // Only a leader waits. It has a peer to compare clocks with, whereas a follower may not.
        if group.is_leader() {
            let _in_time = tokio::time::timeout_at(first.deadline, clock.agreed()).await;
        }
        let mut batch = Batch::default();
        batch.push(first);
        while let Ok(next) = queue.try_recv() {
            if !batch.has_capacity_for(&next) {
                carried = Some(next);
                break;
            }
            batch.push(next);
        }
        batch.refuse_late(&group, Instant::now());
        if batch.proposals.is_empty() {
            continue;
        }
        let Some(stamp) = clock.now().map(|now| rules.stamp(now)) else {
            let reason = "the node has not compared its clock with another yet".into();
            batch.respond(Err(RpcError::Unavailable { shard: group.shard(), reason }));
            continue;
        };
        let sections: Vec<&[u8]> = batch.proposals.iter().map(|p| p.ops.as_ref()).collect();
        let span = batch.on_proposed();
        match group.propose(payload(client.level(), stamp, era, &sections)).await {
            Err(refusal) => batch.respond(Err(refusal)),
            Ok(pending) => {
                tokio::spawn(async move {
                    batch.respond(outcomes_of(pending, span).await);
                    drop(permit);
                });
            }
        }
    }
}

/// Encodes an entry that every replica of a cluster at `level` can apply.
fn payload(level: Level, stamp: Stamp, era: Era, sections: &[&[u8]]) -> Bytes {
    Header { level, stamp, marker_retention_ms: CATCH_UP_RETENTION_MS, era }.encode_batch(sections)
}

pub(super) async fn outcomes_of(pending: Pending, span: Option<Span>) -> Outcomes {
    let shard = pending.shard();
    match pending.outcome(span).await? {
        Reply::Outcomes(outcomes) => Ok(outcomes),
        Reply::Blank | Reply::System(_) | Reply::Split(_) => {
            Err(RpcError::Unknown { shard, reason: "unexpected response type".into() })
        }
    }
}

#[derive(Default)]
struct Batch {
    proposals: Vec<Proposal>,
    ops: usize,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, proposal: Proposal) {
        self.ops += proposal.count;
        self.bytes += proposal.ops.len();
        self.proposals.push(proposal);
    }

    fn has_capacity_for(&self, next: &Proposal) -> bool {
        self.ops + next.count <= BATCH_OPS_MAX && self.bytes + next.ops.len() <= BATCH_BYTES_MAX
    }

    /// Records the queueing spans and starts a span that lasts until the batch is applied.
    fn on_proposed(&self) -> Option<Span> {
        let queued = self.proposals.iter().filter_map(|proposal| proposal.queued.0.as_ref());
        for (since, traces) in queued.clone() {
            drop(Span::since(*since, "wait for earlier batches", traces));
        }
        let traces = Traces::join(queued.map(|(_, traces)| traces.clone()))?;
        let mut span = Span::begin("replicate and apply", &traces);
        span.note("platbook.items", self.ops);
        Some(span)
    }

    /// Rejects expired proposals. They have not been proposed, so they are known to have no effect.
    fn refuse_late(&mut self, group: &RaftGroup, now: Instant) {
        let shard = group.shard();
        for proposal in self.proposals.extract_if(.., |p| p.deadline <= now) {
            let reason = "deadline passed in the queue".into();
            let _ = proposal.response.send(Err(RpcError::Unavailable { shard, reason }));
        }
    }

    /// Sends each caller its results, ignoring callers that have stopped waiting.
    fn respond(self, outcome: Outcomes) {
        match outcome {
            Err(refusal) => {
                for proposal in self.proposals {
                    let _ = proposal.response.send(Err(refusal.clone()));
                }
            }
            Ok(outcomes) => {
                let mut outcomes = outcomes.into_iter();
                for proposal in self.proposals {
                    let share = outcomes.by_ref().take(proposal.count).collect();
                    let _ = proposal.response.send(Ok(share));
                }
            }
        }
    }
}
