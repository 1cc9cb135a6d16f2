//! The status of a cluster's nodes, shards and replicas.

use serde::{Deserialize, Serialize};

use super::json::{decimal, decimal_or_null, or_error, or_unknown};
use crate::replication::ReplicaLag;
use crate::{NodeId, ReplicaId, ShardId, TimeMs};

/// The response of `GET /v1/cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster ID, as 32 hexadecimal digits.
    pub cluster: String,
    /// Changes when the change history is discontinued, for example by a restore.
    pub incarnation: u64,
    /// The version of the shard map.
    pub epoch: u64,
    /// The format level.
    pub format: u32,
    /// `clocked` or `sequenced`.
    pub ordering: String,
    /// The cluster time, once the router has learned it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now: Option<TimeMs>,
    /// The newest compression dictionary, or 0 before the first.
    pub dictionary: u32,
    /// `healthy`, `degraded` or `unavailable`.
    pub health: String,
    /// The shards that cannot serve requests.
    pub unavailable_shards: Vec<ShardId>,
    /// One sentence per fault.
    pub problems: Vec<String>,
    /// All nodes, ordered by ID.
    pub nodes: Vec<NodeStatus>,
    /// All shards, starting with the system shard.
    pub shards: Vec<ShardStatus>,
    /// The lag of each replica for which it is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replication: Vec<ReplicaLag>,
}

impl ClusterStatus {
    /// Counts the replicas that are assigned to `node`.
    pub fn replicas_on(&self, node: NodeId) -> usize {
        let replicas = self.shards.iter().flat_map(|shard| &shard.replicas);
        replicas.filter(|replica| replica.node == node).count()
    }
}

/// A storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node ID.
    pub id: NodeId,
    /// The `host:port` at which routers reach the node.
    pub address: String,
    /// The availability zone, or empty.
    pub zone: String,
    /// Whether its replicas are being moved to other nodes.
    pub draining: bool,
    /// Whether the node responded to the router.
    pub reachable: bool,
    /// The node's response, or the error of the call.
    #[serde(flatten, with = "or_error")]
    pub report: Result<NodeReport, String>,
}

/// What a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// How far its clock is ahead of the cluster time.
    pub clock_offset_ms: i64,
    /// Whether it refuses writes because its disk is nearly full.
    pub read_only: bool,
    /// The number of log syncs since it started.
    pub fsyncs: u64,
    /// When the last scrub finished.
    #[serde(deserialize_with = "Option::deserialize")]
    pub scrubbed: Option<TimeMs>,
    /// The corruption that was found on its disk.
    #[serde(deserialize_with = "Option::deserialize")]
    pub damage: Option<String>,
}

/// A shard and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// The shard ID.
    pub id: ShardId,
    /// The shard's slots, or `None` for the system shard.
    #[serde(deserialize_with = "Option::deserialize")]
    pub slots: Option<Slots>,
    /// The node that leads the shard, if it is known.
    #[serde(deserialize_with = "Option::deserialize")]
    pub leader: Option<NodeId>,
    /// The split that created the shard.
    pub split_from: Option<SplitOrigin>,
    /// Whether the shard is the parent or child of a split in progress.
    pub splitting: bool,
    /// Whether it has a quorum and a leader.
    pub available: bool,
    /// All replicas, including those that are joining or leaving.
    pub replicas: Vec<ReplicaStatus>,
}

impl ShardStatus {
    /// Returns the parent's last sequence number, if a completed split created this shard.
    pub fn split_at(&self) -> Option<u64> {
        self.split_from?.seq
    }
}

/// The slots `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    /// The first slot.
    pub first: u16,
    /// The last slot.
    pub last: u16,
}

/// The split that created a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitOrigin {
    /// The parent.
    pub shard: ShardId,
    /// The parent's last sequence number, or `None` until the split has been applied.
    #[serde(with = "decimal_or_null")]
    pub seq: Option<u64>,
}

/// One replica of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The replica ID.
    pub replica: ReplicaId,
    /// The node that holds it.
    pub node: NodeId,
    /// `coming` or `leaving` during a move.
    pub change: Option<String>,
    /// Its state, or `None` if the node is unreachable or does not run it.
    #[serde(flatten, with = "or_unknown")]
    pub report: Option<ReplicaReport>,
}

impl ReplicaStatus {
    /// Returns the Raft role, or `unknown` without a report.
    pub fn role(&self) -> &str {
        self.report.as_ref().map_or("unknown", |report| &report.role)
    }

    /// Returns whether the replica is still being added to its shard.
    pub fn is_joining(&self) -> bool {
        self.change.as_deref() == Some("coming")
    }
}

/// The Raft state of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The Raft role, such as `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// The current term.
    pub term: u64,
    /// The node that this replica regards as the leader.
    #[serde(deserialize_with = "Option::deserialize")]
    pub leader: Option<NodeId>,
    /// The index of the last log entry.
    pub last_log: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The sequence number of the last change.
    #[serde(with = "decimal")]
    pub seq: u64,
    /// The fault that stopped the replica.
    #[serde(deserialize_with = "Option::deserialize")]
    pub fault: Option<String>,
    /// The hash of its data, if it was requested.
    #[serde(deserialize_with = "Option::deserialize")]
    pub content: Option<Content>,
}

/// The hash of a replica's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The log index at which the hash was computed.
    pub applied: u64,
    /// The hash, as 32 hexadecimal digits.
    pub hash: String,
}
