//! Operations with a single step: quarantine and suspects.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use platbook_protocol::command::{Operation, Outcome};
use platbook_protocol::problem::Code;
use platbook_protocol::{ShardId, Slot};
use tokio::time::Instant;

use crate::batch::{RequestNumber, Shards};
use crate::error::Failure;
use crate::nodes::split::SPLIT_PAUSE;
use crate::problem::ApiError;

/// One encoded operation and its slot.
#[derive(Clone)]
pub(crate) struct SlotOp {
    slot: Slot,
    op: Bytes,
}

impl SlotOp {
    /// Encodes `op`, which belongs to the slot of `key`.
    pub(crate) fn new(key: &str, op: Operation<'_>) -> SlotOp {
        SlotOp { slot: Slot::of(key.as_bytes()), op: op.encode() }
    }
}

/// Proposes each of `ops`; results are in the same order.
pub(crate) async fn propose_each(
    shards: Arc<Shards>,
    request: RequestNumber,
    ops: Vec<SlotOp>,
    deadline: Instant,
) -> Vec<Result<(), ApiError>> {
    let mut results: Vec<Result<Outcome, Failure>> = Vec::new();
    let mut left: Vec<usize> = (0..ops.len()).collect();
    loop {
        let asked = left.iter().map(|index| ops[*index].clone()).collect();
        let responses = propose_once(&shards, request, asked, deadline).await;
        if results.is_empty() {
            results = responses;
        } else {
            left.iter().zip(responses).for_each(|(index, response)| results[*index] = response);
        }
        // Retry operations whose shard was split, using the next map.
        left.retain(|index| matches!(results[*index], Err(Failure::Split { .. })));
        if left.is_empty() || Instant::now() + SPLIT_PAUSE >= deadline {
            return results.into_iter().map(conclude).collect();
        }
        tokio::time::sleep(SPLIT_PAUSE).await;
    }
}

async fn propose_once(
    shards: &Arc<Shards>,
    request: RequestNumber,
    ops: Vec<SlotOp>,
    deadline: Instant,
) -> Vec<Result<Outcome, Failure>> {
    let count = ops.len();
    let mut by_shard: BTreeMap<Option<ShardId>, (Vec<usize>, Vec<Bytes>)> = BTreeMap::new();
    for (index, SlotOp { slot, op }) in ops.into_iter().enumerate() {
        let shard = shards.leaders().cluster_view().shard_of(slot);
        let (indices, ops) = by_shard.entry(shard).or_default();
        indices.push(index);
        ops.push(op);
    }
    let calls = by_shard.into_iter().map(|(shard, (indices, ops))| async move {
        let results = match shard {
            Some(shard) => shards.propose(shard, request, ops, deadline).await,
            None => {
                let reason = "no shard owns the slot".into();
                let failure = Failure::Unavailable { shard: ShardId::SYSTEM, reason };
                vec![Err(failure); ops.len()]
            }
        };
        indices.into_iter().zip(results)
    });
    let mut results: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
    debug_assert_eq!(results.len(), count, "each operation has a result");
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

fn conclude(result: Result<Outcome, Failure>) -> Result<(), ApiError> {
    match result? {
        Outcome::Noted => Ok(()),
        Outcome::QuarantineFull => {
            Err(ApiError::new(Code::QuarantineFull, "the quarantine of the shard is full"))
        }
        Outcome::WrongShard => {
            Err(ApiError::new(Code::ShardUnavailable, "the slot moved to another shard"))
        }
        Outcome::Admitted(_)
        | Outcome::Delivered { .. }
        | Outcome::Protected { .. }
        | Outcome::LostToFuture { .. }
        | Outcome::BodyNeeded
        | Outcome::Reported
        | Outcome::Written(_)
        | Outcome::Erased
        | Outcome::Settled(_)
        | Outcome::Swept { .. }
        | Outcome::Migrated { .. }
        | Outcome::Offset(_) => {
            Err(ApiError::new(Code::OutcomeUnknown, "unexpected response type for this operation"))
        }
    }
}
