//! The openraft type configuration. Members are identified by replica ID and carry only their node
//! ID, because addresses are stored in the shard map and may change. Commands are opaque bytes.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::vote::RaftLeaderId;
use platbook_engine::store::Reply;
use platbook_protocol::{NodeId, ReplicaId};

openraft::declare_raft_types!(
    /// One shard's Raft group.
    pub(crate) Types:
        D = Command,
        R = RaftResponse,
        NodeId = ReplicaId,
        Node = NodeId,
        Term = u64,
        // Allow at most one leader per term, as in the Raft paper. openraft's default allows
        // several.
        LeaderId = leader_id_std::LeaderId<u64, ReplicaId>,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Membership = openraft::Membership<ReplicaId, NodeId>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// An encoded engine command.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying one entry.
#[derive(Debug)]
pub(crate) struct RaftResponse(pub(crate) Reply);

impl fmt::Display for RaftResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("answer")
    }
}

/// Creates a log ID from a term and an index.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(leader_id_std::LeaderId::new(term, ReplicaId(0)).to_committed(), index)
}

/// Term and index of a log id.
pub(crate) fn parts(id: &LogId) -> (u64, u64) {
    (*id.leader_id, id.index)
}
