//! Reads and changes the membership of a Raft group.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::Precondition;
use platbook_placement::Members;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{NodeId, ReplicaId};

use super::group::RaftGroup;
use super::machine::SnapshotData;
use super::types::{LogId, Membership};
use super::wire;
use crate::peer::snapshot;

type Change = ChangeMembers<ReplicaId, NodeId>;

/// A replica's view of the membership.
#[derive(Clone, Debug)]
pub(crate) struct KnownMembers {
    pub(crate) members: Members,
    /// The log entry that established this membership.
    since: Option<LogId>,
}

impl RaftGroup {
    pub(crate) fn members(&self) -> KnownMembers {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let members = Members {
            voters: membership.get_joint_config().clone(),
            learners: membership.non_write_voter_ids().collect(),
        };
        KnownMembers { members, since: *stored.log_id() }
    }

    /// Returns the members that have not accepted any entry from this leader.
    pub(crate) fn silent(&self) -> Vec<ReplicaId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let known = metrics.replication.into_iter().flatten();
        known.filter(|(_, matched)| matched.is_none()).map(|(id, _)| id).collect()
    }

    /// Encodes the initial membership of a new group in its stored form.
    pub(crate) fn first_members(members: &[(ReplicaId, NodeId)]) -> Result<Vec<u8>, RpcError> {
        let voters = members.iter().map(|(id, _)| *id).collect();
        let nodes: BTreeMap<ReplicaId, NodeId> = members.iter().copied().collect();
        let membership = Membership::new(vec![voters], nodes);
        let impossible = |reason: String| RpcError::BadRequest { reason };
        Ok(wire::encode_membership(&membership.map_err(|e| impossible(e.to_string()))?).to_vec())
    }

    /// Sends a snapshot to a new replica. The replica cannot replay the log from before a split,
    /// because those entries touch slots that now belong to another shard.
    pub(crate) async fn send_state(&self, to: ReplicaId, node: NodeId) -> Result<(), RpcError> {
        let failed = |reason: String| self.unavailable(reason);
        let snapshot = self.raft.get_snapshot().await.map_err(|e| failed(e.to_string()))?;
        let snapshot = snapshot.ok_or_else(|| failed("no snapshot is available yet".into()))?;
        let SnapshotData::Outgoing(data) = snapshot.snapshot else {
            return Err(failed("only this node's snapshots can be sent".into()));
        };
        let vote = self.raft.metrics().borrow_watched().vote;
        // The receiver treats this vote as a leader's, so check that it is one.
        if !vote.is_committed() || vote.leader_id().voted_for != self.replica {
            return Err(failed("this replica is no longer the leader".into()));
        }
        let head = wire::encode_snapshot_head(&vote, &snapshot.meta);
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let sending = snapshot::send(&self.peers, node, (self.shard, to), head, *data);
        let sent = self.holds.during(to, index, sending).await;
        sent.map(drop).map_err(|e| failed(e.to_string()))
    }

    /// Starts an election if no leader is known.
    pub(crate) async fn campaign(&self) {
        if self.raft_state().leader.is_none() {
            // This fails only if the group has stopped.
            let _ = self.raft.trigger().elect(true).await;
        }
    }

    /// Adds a new replica as a learner.
    pub(crate) async fn add_learner(
        &self,
        known: &KnownMembers,
        (id, node): (ReplicaId, NodeId),
    ) -> Result<(), RpcError> {
        self.change(known, ChangeMembers::AddNodes(BTreeMap::from([(id, node)]))).await
    }

    /// Removes learners from the group.
    pub(crate) async fn remove_learners(
        &self,
        known: &KnownMembers,
        ids: BTreeSet<ReplicaId>,
    ) -> Result<(), RpcError> {
        self.change(known, ChangeMembers::RemoveNodes(ids)).await
    }

    /// Makes exactly these replicas the voters; others leave the group. Joint consensus is skipped
    /// if every old quorum intersects every new one, as when one voter is added or removed.
    pub(crate) async fn change_voters(
        &self,
        known: &KnownMembers,
        voters: BTreeSet<ReplicaId>,
    ) -> Result<(), RpcError> {
        self.change(known, ChangeMembers::ReplaceAllVoters(voters)).await
    }

    /// Applies a membership change, provided that the membership is still `known`.
    async fn change(&self, known: &KnownMembers, change: Change) -> Result<(), RpcError> {
        // openraft accepts a change from a removed leader that has yet to step down, and then fails
        // an assertion.
        if !known.members.voters.iter().any(|voters| voters.contains(&self.replica)) {
            return Err(self.not_leader(None));
        }
        // openraft refuses a change, and logs an error, until an entry of this term is committed.
        if !self.has_applied_own_term() {
            return Err(self.unavailable("no entry of this term has been applied yet".into()));
        }
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: known.since };
        self.wake().await;
        match self.raft.change_membership_if(change, false, [unchanged]).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(e)) => Err(self.refusal_of(e)),
            Err(RaftError::Fatal(e)) => Err(self.unavailable(e.to_string())),
        }
    }

    fn has_applied_own_term(&self) -> bool {
        self.store.applied().position.map(|applied| applied.term) >= self.voted_term()
    }
}
