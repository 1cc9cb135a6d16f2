//! RPCs for node administration and replica placement.

use bincode::{Decode, Encode};

use crate::map::Node;
use crate::{NodeId, ReplicaId, Seq, ShardId};

/// `POST /rpc/measures`: returns the node's capacity and usage as a [`NodeReport`].
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetMeasures {}

/// The response to [`GetMeasures`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NodeReport {
    /// Disk space used by the node plus free space. Other programs' usage is excluded.
    pub disk_bytes: u64,
    /// Free disk space, in bytes.
    pub free_bytes: u64,
    /// Number of CPU cores.
    pub cores: u32,
    /// Replicas with lower IDs were lost when the node's previous disk was replaced.
    pub fresh_from: ReplicaId,
    /// Whether the node can accept replicas.
    pub is_sound: bool,
    /// The node's running replicas.
    pub replicas: Vec<ReplicaReport>,
}

/// One replica, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReplicaReport {
    /// The shard.
    pub shard: ShardId,
    /// The Raft id.
    pub replica: ReplicaId,
    /// The approximate size on disk.
    pub bytes: u64,
    /// The oldest change that the replica retains.
    pub oldest: Seq,
    /// The last change applied.
    pub newest: Seq,
}

/// `POST /rpc/order`: executes an administrative command and returns the epoch of the resulting
/// map. Sent to the system shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Order {
    /// Add a node to the map, before its process is started.
    Add(Node),
    /// Move all replicas off a node.
    Drain(NodeId),
    /// Cancel a drain, so that the node can receive replicas again.
    Resume(NodeId),
    /// Remove a node that has no replicas.
    Remove(NodeId),
    /// Move the upper half of a shard's slots to a new shard. This is idempotent.
    Split {
        /// The shard.
        shard: ShardId,
        /// The new shard's ID, which must be the highest existing ID plus one.
        new: ShardId,
    },
}

/// `POST /rpc/prepare-split`: flushes the node's store to shorten the flush during the split.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct PrepareSplit {
    /// The shard.
    pub shard: ShardId,
}

/// `POST /rpc/plan`: returns the running and forecast placement changes as a [`Plan`]. Sent to the
/// system shard's leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetPlan {
    /// The maximum number of steps to forecast.
    pub steps_max: u32,
}

/// The response to [`GetPlan`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Plan {
    /// The steps in progress.
    pub running: Vec<PlannedStep>,
    /// The steps that would follow, assuming no external events.
    pub next: Vec<PlannedStep>,
}

/// The kind of a placement step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum StepKind {
    /// A replica is moved, added or removed.
    Replica,
    /// Only the leadership moves.
    Leadership,
    /// The shard is split.
    Split,
}

/// One step of a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PlannedStep {
    /// The shard.
    pub shard: ShardId,
    /// The node that loses the replica or leadership.
    pub from: Option<NodeId>,
    /// The node that receives the replica or leadership.
    pub to: Option<NodeId>,
    /// The kind of step.
    pub kind: StepKind,
    /// A human-readable reason, which is empty for moves in progress.
    pub reason: String,
}
