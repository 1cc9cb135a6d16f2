//! The requests, responses and errors exchanged by routers and nodes.
//!
//! Each request is an HTTP/2 `POST` to the path documented on its type, with a body encoded by
//! [`crate::codec`]. Each response is a `Result<T, RpcError>`, except for streams such as [`scan`].

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::ExpectedSlots;
use crate::map::{ClusterId, ShardMap};
use crate::register::SuspectReason;
use crate::row::Row;
use crate::{NodeId, ReplicaId, Revision, Seq, ShardId, TimeMs, Zip};

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// The read sees every write acknowledged before it began.
    #[default]
    Linearizable = 0,
    /// A node that considers itself leader reads its applied state, which may be stale. Use this
    /// only for rows whose revision is verified separately.
    // The number 1 is retired.
    Applied = 2,
}

/// An RPC error. This type defines whether a failure is retryable, final or of unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum RpcError {
    /// Another node leads the shard. No effect.
    #[error("this node is not the leader of shard {shard}")]
    NotLeader {
        /// The shard.
        shard: ShardId,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The node does not host the shard, or the shard no longer owns the slot. No effect.
    #[error("this node has no replica of shard {shard} (map epoch {epoch})")]
    WrongShard {
        /// The shard.
        shard: ShardId,
        /// The node's map epoch.
        epoch: u64,
    },
    /// Too many requests are in flight. No effect.
    #[error("node is overloaded")]
    Overloaded {
        /// The suggested delay before a retry.
        retry_after_ms: u32,
    },
    /// Read-only because its disk is nearly full. No effect.
    #[error("disk of shard {shard} is nearly full")]
    DiskFull {
        /// The shard.
        shard: ShardId,
    },
    /// No quorum, fenced, starting or draining. No effect.
    #[error("shard {shard} is unavailable: {reason}")]
    Unavailable {
        /// The shard.
        shard: ShardId,
        /// A human-readable explanation.
        reason: String,
    },
    /// The deadline passed or the entry was discarded. The request may still take effect.
    #[error("outcome in shard {shard} is unknown: {reason}")]
    Unknown {
        /// The shard.
        shard: ShardId,
        /// A human-readable explanation.
        reason: String,
    },
    /// The request is invalid. No effect.
    #[error("bad request: {reason}")]
    BadRequest {
        /// A human-readable explanation.
        reason: String,
    },
    /// A split moved a requested or expected slot to another shard. No effect.
    #[error("shard {shard} was split, and its slot range has changed")]
    Split {
        /// The shard.
        shard: ShardId,
    },
}

impl RpcError {
    /// Whether the same request may succeed later or elsewhere, and certainly had no effect.
    pub fn retryable(&self) -> bool {
        match self {
            RpcError::NotLeader { .. }
            | RpcError::WrongShard { .. }
            | RpcError::Overloaded { .. }
            | RpcError::Unavailable { .. }
            | RpcError::Split { .. } => true,
            RpcError::DiskFull { .. } | RpcError::Unknown { .. } | RpcError::BadRequest { .. } => {
                false
            }
        }
    }
}

/// `POST /rpc/propose`: proposes operations to a shard and responds once they are applied.
#[derive(Clone, Copy, Debug, Encode, BorrowDecode)]
pub struct Propose<'a> {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// Number of operations.
    pub count: u32,
    /// An encoded [`crate::op::OpList`].
    pub ops: &'a [u8],
}

/// `POST /rpc/registers`: reads the registers of the given IDs.
#[derive(Clone, Debug, Encode, BorrowDecode)]
pub struct ReadRegisters<'a> {
    /// The shard of all the ids.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The required read consistency.
    pub consistency: Consistency,
    /// The ids.
    pub ids: Vec<&'a str>,
}

/// The fields of a register that readers need.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RegisterView {
    /// Whether the listing exists.
    pub alive: bool,
    /// The listing's current ZIP.
    pub zip: Option<Zip>,
    /// Revision of the last decision.
    pub revision: Revision,
    /// The revision of the last deletion.
    pub died: Revision,
    /// Previous ZIPs that may still hold a row.
    pub old: Vec<Zip>,
}

/// `POST /rpc/rows`: reads rows from one shard.
#[derive(Clone, Debug, Encode, BorrowDecode)]
pub struct ReadRows<'a> {
    /// The shard of all the ZIPs.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The required read consistency.
    pub consistency: Consistency,
    /// Whether to include listing bodies.
    pub with_bodies: bool,
    /// ZIP and id of each row.
    pub rows: Vec<(Zip, &'a str)>,
}

/// A row. The summary and frame are empty for tombstones and if bodies were not requested.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RowView {
    /// The row's state.
    pub row: Row,
    /// Encoded summary.
    pub summary: Vec<u8>,
    /// Compressed listing.
    pub frame: Vec<u8>,
}

/// `POST /rpc/zip-eras`: reads a ZIP's totals, for example to validate a cached copy.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct ReadZipState {
    /// The shard of the ZIP.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The required read consistency.
    pub consistency: Consistency,
    /// The ZIP.
    pub zip: Zip,
}

/// The totals and sequence numbers of a ZIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ZipState {
    /// Live listings.
    pub count: u64,
    /// Bytes of their frames.
    pub bytes: u64,
    /// The sequence number of the ZIP's last change.
    pub seq: Seq,
    /// The sequence number of the shard's last change, in the same snapshot.
    pub shard_seq: Seq,
}

/// A filter on listing summaries. Unset conditions match every listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Filter {
    /// The minimum price, in whole currency units.
    pub min_price: Option<u64>,
    /// The maximum price.
    pub max_price: Option<u64>,
    /// The minimum number of bedrooms.
    pub min_beds: Option<u16>,
    /// The required status, compared case-insensitively.
    pub status: Option<String>,
    /// The required property type, compared case-insensitively.
    pub property_type: Option<String>,
}

/// What a [`scan::Rescan`] reads: every live listing of a ZIP in id order, from one snapshot.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Scan {
    /// The shard of the ZIP.
    pub shard: ShardId,
    /// The timeout for the first byte, in milliseconds.
    pub deadline_ms: u32,
    /// The required read consistency.
    pub consistency: Consistency,
    /// The ZIP.
    pub zip: Zip,
    /// Start after this id.
    pub after: Option<String>,
    /// The maximum number of listings.
    pub limit: Option<u64>,
    /// The filter that listings must match.
    pub filter: Filter,
}

pub mod lookup;
pub mod scan;

/// A message that could not be applied, as kept in the quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct QuarantineRecord {
    /// Stable code of the reason.
    pub code: String,
    /// A human-readable description of the reason.
    pub detail: String,
    /// The body as received, possibly not UTF-8.
    pub body: Vec<u8>,
    /// Message attributes, names and text values.
    pub attributes: Vec<(String, String)>,
    /// The queue's clock of the original message.
    pub sent: TimeMs,
    /// The time of quarantine, by the clock of the process that quarantined the message.
    pub quarantined: TimeMs,
}

/// `POST /rpc/list`: quarantined messages or suspects of one shard, in key order.
#[derive(Clone, Debug, Encode, Decode)]
pub struct List {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The list to read.
    pub kind: ListKind,
    /// Start after this key.
    pub after: Option<String>,
    /// The maximum number of entries.
    pub limit: u32,
    /// The slots that the caller expects the shard to own.
    pub slots: ExpectedSlots,
}

/// Selects the list to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ListKind {
    /// Messages that could not be applied.
    Quarantine,
    /// IDs flagged for review.
    Suspects,
}

/// The response to [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ListPage {
    /// Message id and record.
    Quarantine(Vec<(String, QuarantineRecord)>),
    /// The listing ID, reason and detection time of each suspect.
    Suspects(Vec<(String, SuspectReason, TimeMs)>),
}

/// `POST /rpc/map`: returns the node's shard map, optionally waiting for it to change.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetMap {
    /// The node responds immediately if its epoch differs from this one.
    pub known_epoch: u64,
    /// The maximum time to wait otherwise.
    pub wait_ms: u32,
}

/// The response to [`GetMap`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MapAnswer {
    /// The map; `None` while the cluster is not formed.
    pub map: Option<ShardMap>,
    /// The leaders known to this node, which may be stale.
    pub leaders: Vec<(ShardId, Option<NodeId>)>,
    /// Newest dictionary for frames; 0 before one is trained.
    pub dictionary: u32,
}

/// `POST /rpc/dictionary`: returns a compression dictionary as an `Option<Vec<u8>>`.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetDictionary {
    /// Its id, never 0.
    pub id: u32,
}

/// `POST /rpc/put-dictionary`: stores a dictionary unless one newer than `latest` exists, and
/// returns the newest ID. Sent to the system shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PutDictionary {
    /// The newest id that the caller knows; 0 for none.
    pub latest: u32,
    /// The trained dictionary.
    pub bytes: Vec<u8>,
}

/// `POST /rpc/put-map`: replaces the map if it still has the expected epoch. Sent to the system
/// shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PutMap {
    /// The epoch of the map from which the new one was derived.
    pub expected_epoch: u64,
    /// The new map.
    pub map: ShardMap,
}

/// The response to [`PutMap`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MapPut {
    /// Whether the new map was accepted.
    pub accepted: bool,
    /// The current map.
    pub map: Option<ShardMap>,
}

/// `POST /rpc/clock`: returns the node's time in a [`ClockAnswer`].
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct Clock {}

/// The response to [`Clock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ClockAnswer {
    /// The wall clock of the node.
    pub now: TimeMs,
    /// Whether the node would accept leadership: its disk and clock are healthy, and it is not
    /// draining.
    pub may_lead: bool,
}

/// `POST /rpc/hello`: exchanges identities and settings during cluster formation.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Hello {
    /// The calling node.
    pub from: NodeId,
    /// The caller's configured peers.
    pub peers: Vec<(NodeId, String)>,
    /// The caller's configured shard count, or 0 if it is not set.
    pub shards: u32,
}

/// The response to [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct HelloAnswer {
    /// The responding node.
    pub node: NodeId,
    /// Its zone.
    pub zone: String,
    /// The node's advertised address.
    pub address: String,
    /// The node's cluster, or `None` if it has not joined one.
    pub cluster: Option<ClusterId>,
    /// Whether the node is about to send [`BootstrapRequest`] to the caller, which should wait for
    /// it.
    pub invites: bool,
    /// The reason the node refuses to form a cluster with the caller, if any.
    pub objection: Option<String>,
}

/// `POST /rpc/form`: instructs a node to adopt the initial map of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BootstrapRequest {
    /// The first map.
    pub map: ShardMap,
}

/// `POST /rpc/status`: returns the [`NodeStatus`] of a node and its replicas.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetStatus {
    /// Whether to compute content hashes, which reads all data.
    pub with_hashes: bool,
}

/// The response to [`GetStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NodeStatus {
    /// The responding node.
    pub node: NodeId,
    /// Its replicas, ordered by shard.
    pub replicas: Vec<ReplicaStatus>,
    /// The offset of the node's clock from the cluster median, in milliseconds.
    pub clock_offset_ms: i64,
    /// Whether it refuses writes because its disk is nearly full.
    pub read_only: bool,
    /// The number of fsync calls since the node started.
    pub fsyncs: u64,
    /// When a scrub last completed without finding corruption.
    pub scrubbed: Option<TimeMs>,
    /// A description of any corruption found on disk.
    pub damage: Option<String>,
}

/// `POST /rpc/transfer`: hand the leadership of a shard to another node.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct Transfer {
    /// The shard, which the receiving node must lead.
    pub shard: ShardId,
    /// The node that should become leader.
    pub to: NodeId,
}

/// `POST /rpc/scan-shard`: streams every live listing of a shard, in the format of a [`Scan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ScanShard {
    /// The shard.
    pub shard: ShardId,
    /// The timeout for the first byte, in milliseconds.
    pub deadline_ms: u32,
    /// The required read consistency.
    pub consistency: Consistency,
    /// The slots that the caller expects the shard to own.
    pub slots: ExpectedSlots,
}

/// `POST /rpc/replace-replica`: replaces a lost or corrupt replica while the shard stays available.
/// Sent to the shard's leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct ReplaceReplica {
    /// The shard.
    pub shard: ShardId,
    /// The replica to replace.
    pub replica: ReplicaId,
    /// The node for the new replica.
    pub on: NodeId,
}

/// One replica's state, for `cluster status` and the content check.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReplicaStatus {
    /// The shard.
    pub shard: ShardId,
    /// The Raft id.
    pub replica: ReplicaId,
    /// `leader`, `follower`, `learner`, `candidate`, `fenced`, `starting`.
    pub role: String,
    /// Raft term.
    pub term: u64,
    /// The leader known to this replica.
    pub leader: Option<NodeId>,
    /// Last index in its log.
    pub last_log: u64,
    /// Last applied index.
    pub applied: u64,
    /// The sequence number of the last change.
    pub seq: Seq,
    /// The error that fenced the replica, if any.
    pub fault: Option<String>,
    /// The applied index and the hash of the replicated state at that index, if requested.
    pub content: Option<(u64, u128)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn consistencies_keep_their_numbers() {
        for (consistency, number) in [(Consistency::Linearizable, 0_u8), (Consistency::Applied, 2)]
        {
            assert_eq!(codec::encode(&consistency), codec::encode(&number));
            assert_eq!(codec::decode(&codec::encode(&number)), Ok(consistency));
        }
        assert!(codec::decode::<Consistency>(&codec::encode(&1_u8)).is_err());
    }
}
