//! A replica's side of a comparison, and the messages that it answers.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use platbook_engine::error::StoreError;
use platbook_engine::store::Capture;
use platbook_protocol::planted::repair::RepairBug;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{ReplicaId, ShardId};
use tokio::time::Instant;

use crate::contents;
use crate::node::Node;
use crate::shard::Shard;

/// Bytes hashed per step. This is several times the readahead, and takes milliseconds.
const STEP_BYTES: u64 = 8 << 20;
/// How long a capture waits for the choice of an index, and then for that index.
pub(super) const CAPTURE_TIMEOUT: Duration = Duration::from_secs(3);

/// `POST /rpc/capture`: starts a step and returns [`Captured`].
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Target {
    pub(super) shard: ShardId,
    pub(super) replica: ReplicaId,
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct Captured {
    /// The first index that the replica can hash.
    pub(super) index: u64,
    /// Where the last step that this process saw started.
    pub(super) cursor: Option<Vec<u8>>,
}

/// `POST /rpc/hash-range`: ends a step and returns [`Hashed`]. A change to what is hashed needs a
/// new path, or replicas of different releases would differ.
#[derive(Debug, Encode, Decode)]
pub(crate) struct HashRange {
    pub(super) target: Target,
    pub(super) index: u64,
    pub(super) from: Vec<u8>,
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct Hashed {
    pub(super) hash: u128,
    /// Where the next step starts; `None` at the end of the shard.
    pub(super) next: Option<Vec<u8>>,
    pub(super) spent_us: u64,
}

/// `POST /rpc/diverged`: tells a replica that a majority disagrees with it at `index`. Only earlier
/// releases send it, because their replicas respond by having themselves deleted.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Diverged {
    pub(super) target: Target,
    pub(super) index: u64,
}

impl Target {
    /// Returns the replica if it is running here and may be compared.
    fn find(self, node: &Node) -> Result<Shard, RpcError> {
        if node.tuning().comparison_interval.is_zero() {
            return Err(self.unavailable("comparisons are disabled on this node"));
        }
        let runs = |shard: &Shard| {
            shard.group().replica() == self.replica && shard.group().raft_state().fault.is_none()
        };
        let found = node.shards().get(self.shard).filter(runs);
        found.ok_or_else(|| self.unavailable("the replica is not running"))
    }

    fn unavailable(self, reason: &str) -> RpcError {
        RpcError::Unavailable { shard: self.shard, reason: reason.into() }
    }

    /// Runs a read that may find nothing. Shutdown waits for it, since it keeps the database open.
    async fn read<T: Send + 'static>(
        self,
        node: &Node,
        shard: &Shard,
        read: impl FnOnce() -> Result<Option<T>, StoreError> + Send + 'static,
    ) -> Result<T, RpcError> {
        let found = node.write(read).await.map_err(|lost| self.unavailable(&lost.to_string()))?;
        let found = found.map_err(|error| {
            shard.group().on_read_error(&error);
            self.unavailable(&error.to_string())
        })?;
        found.ok_or_else(|| self.unavailable("the replica does not have that state"))
    }
}

pub(crate) async fn capture(node: &Node, target: Target) -> Result<Captured, RpcError> {
    let shard = target.find(node)?;
    let store = shard.store().clone();
    let (capture, index) = target.read(node, &shard, move || Capture::start(&store)).await?;
    let capture = Arc::new(capture);
    let started = Arc::downgrade(&capture);
    let comparisons = node.health().comparisons().clone();
    let mut state = node.health().comparisons().state();
    state.captures.insert(target.shard, capture);
    // The leader abandons the step if another replica fails to respond.
    node.spawn(async move {
        tokio::time::sleep(CAPTURE_TIMEOUT).await;
        comparisons.state().captures.retain(|_, other| Arc::as_ptr(other) != started.as_ptr());
    });
    Ok(Captured { index, cursor: state.cursors.get(&target.shard).cloned() })
}

pub(crate) async fn hash_range(node: &Node, request: HashRange) -> Result<Hashed, RpcError> {
    let HashRange { target, index, from } = request;
    let shard = target.find(node)?;
    let comparisons = node.health().comparisons();
    let capture = comparisons.state().captures.remove(&target.shard);
    let capture = capture.ok_or_else(|| target.unavailable("the capture has expired"))?;
    comparisons.state().cursors.insert(target.shard, from.clone());
    let reached = tokio::time::timeout(CAPTURE_TIMEOUT, capture.choose(index)).await;
    reached.map_err(|_| target.unavailable("the replica did not reach the index"))?;
    let hash = move || {
        // Elapsed time includes waiting for the disk, so a node with a busy disk rests longer.
        let began = Instant::now();
        Ok(capture.hash(index, &from, STEP_BYTES)?.map(|range| (range, began.elapsed())))
    };
    let (range, spent) = target.read(node, &shard, hash).await?;
    node.health().contents().on_compared(target.replica);
    let mut state = comparisons.state();
    state.bytes += range.bytes;
    state.spent += spent;
    Ok(Hashed { hash: range.hash, next: range.next, spent_us: spent.as_micros() as u64 })
}

pub(crate) fn diverged(node: &Node, request: Diverged) -> Result<(), RpcError> {
    let Diverged { target, index } = request;
    target.find(node)?;
    if RepairBug::FalseMajority.is_planted_for_test() {
        let reason = format!("its data differs from the majority's at log index {index}");
        node.health().fenced_replicas().fence(target.replica, reason);
    } else {
        contents::on_outvoted(node, target.replica);
    }
    Ok(())
}
