//! The handle through which the rest of the node uses a replica's Raft instance.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::base::BoxStream;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::raft::ClientWriteResult;
use openraft::{Raft, RaftMetrics, ServerState, SnapshotPolicy};
use platbook_engine::error::StoreError;
use platbook_engine::log::GroupLog;
use platbook_engine::store::{Installer, Reply, ShardStore};
use platbook_protocol::planted::Bug;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use platbook_server::trace::Span;
use tokio::sync::mpsc;

use super::appends::{self, LocalReplica};
use super::commits::Commits;
use super::holds::LogHolds;
use super::lease::Lease;
use super::liveness::Liveness;
use super::log::{RaftLog, Truncation};
use super::machine::{Machine, SnapshotData};
use super::network::Network;
use super::quorum::{QuorumTimeout, SILENT};
use super::reads::AnnouncedCommit;
use super::syncs::Syncs;
use super::timing::Timing;
use super::types::{Command, Types};
use super::wire;
use crate::health::Health;
use crate::observer::ObservedReplica;
use crate::peer::Peers;
use crate::peer::pieces::Pieces;

/// Maximum entries per append request. The log reader limits their total size.
const APPEND_ENTRIES_MAX: u64 = 64;
/// How long one snapshot may take to send and install.
const SNAPSHOT_TIMEOUT_MS: u64 = 30 * 60 * 1000;

/// A handle to a running Raft replica. Clones refer to the same replica.
#[derive(Clone)]
pub(crate) struct RaftGroup(Arc<RunningGroup>);

impl std::ops::Deref for RaftGroup {
    type Target = RunningGroup;

    fn deref(&self) -> &RunningGroup {
        &self.0
    }
}

/// The parts share one reference count, because every call and periodic check clones the handle.
pub(crate) struct RunningGroup {
    pub(super) shard: ShardId,
    pub(super) replica: ReplicaId,
    pub(super) raft: Raft<Types, Machine>,
    pub(super) log: GroupLog,
    pub(super) store: ShardStore,
    pub(super) health: Health,
    pub(super) timing: Timing,
    pub(super) liveness: Liveness,
    recovery: Arc<Recovery>,
    quorum_timeout: QuorumTimeout,
    pub(super) peers: Peers,
    pub(super) announced: AnnouncedCommit,
    pub(super) lease: Lease,
    pub(super) commits: Commits,
    pub(super) holds: LogHolds,
    pub(super) observer: ObservedReplica,
    syncs: Syncs,
    truncation: Truncation,
    is_split: bool,
}

/// Tracks the replay of the entries that were in the log at startup.
struct Recovery {
    last: u64,
    is_over: AtomicBool,
}

/// The local view of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RaftState {
    pub(crate) role: Role,
    pub(crate) term: u64,
    pub(crate) leader: Option<(ReplicaId, NodeId)>,
    pub(crate) last_log: u64,
    pub(crate) applied: u64,
    pub(crate) voters: Vec<ReplicaId>,
    pub(crate) fault: Option<String>,
}

/// The current Raft role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Candidate,
    Follower,
    Learner,
    Stopped,
}

impl RaftGroup {
    pub(crate) async fn start(
        (shard, replica): (ShardId, ReplicaId),
        timing: Timing,
        peers: Peers,
        LocalReplica { log, store, health, lease, liveness, commits, is_split }: LocalReplica,
        observer: ObservedReplica,
    ) -> Result<RaftGroup, String> {
        let config = openraft::Config {
            cluster_name: format!("shard-{shard}"),
            heartbeat_interval: timing.heartbeat_ms,
            heartbeat_min_interval: Some(timing.heartbeat_ms_min),
            election_timeout_min: timing.election_ms_min,
            election_timeout_max: timing.election_ms_max,
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            max_payload_entries: APPEND_ENTRIES_MAX,
            max_append_entries: Some(APPEND_ENTRIES_MAX),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // The node's timer triggers the heartbeats.
            enable_tick: false,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        };
        let config = Arc::new(config.validate().map_err(|e| e.to_string())?);
        let last = log.state().last.map_or(0, |(_, index)| index);
        let recovery = Arc::new(Recovery { last, is_over: AtomicBool::new(false) });
        let machine = Machine::new(store.clone(), Some(log.clone()), observer.clone());
        let announced = AnnouncedCommit::default();
        let holds = LogHolds::default();
        let network = Network {
            peers: peers.clone(),
            shard,
            announced: announced.clone(),
            lease: lease.clone(),
            commits: commits.clone(),
            holds: holds.clone(),
            timing,
        };
        observer.synced(log.state().last.map_or(0, |(_, index)| index));
        let syncs = Syncs::default();
        let raft_log = RaftLog::new(log.clone(), observer.clone(), lease.clone(), syncs.clone());
        let truncation = raft_log.truncation.clone();
        let raft = Raft::new(replica, config, network, raft_log, machine)
            .await
            .map_err(|e| e.to_string())?;
        if observer.is_observed() {
            tokio::spawn(watch_leadership(raft.clone(), observer.clone()));
        }
        let quorum_timeout = QuorumTimeout::new(timing.election_ms);
        let group = RaftGroup(Arc::new(RunningGroup {
            shard,
            replica,
            raft,
            log,
            store,
            health,
            timing,
            liveness,
            recovery,
            quorum_timeout,
            peers,
            announced,
            lease,
            commits,
            holds,
            observer,
            syncs,
            truncation,
            is_split,
        }));
        Ok(group)
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    pub(crate) fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Returns the replica's store. Reads may be stale unless they follow [`RaftGroup::barrier`].
    pub(crate) fn store(&self) -> &ShardStore {
        &self.store
    }

    /// Returns the replica's log, from which the change stream is read.
    pub(crate) fn log(&self) -> &GroupLog {
        &self.log
    }

    /// Returns whether all entries that were in the log at startup are applied. A replica can be
    /// elected during replay, but cannot serve requests until it finishes.
    pub(crate) fn has_recovered(&self) -> bool {
        let recovery = &self.recovery;
        if recovery.is_over.load(Ordering::Relaxed) {
            return true;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        // The log is shorter if a leader has since truncated uncommitted entries.
        let last = recovery.last.min(metrics.last_log_index.unwrap_or(0));
        let is_over = metrics.last_applied.map_or(0, |id| id.index) >= last;
        recovery.is_over.store(is_over, Ordering::Relaxed);
        is_over
    }

    /// Returns the index of the last entry that was in the log at startup.
    pub(crate) fn last_index_at_start(&self) -> u64 {
        self.recovery.last
    }

    /// Returns the lowest index after which the log has been truncated since the last call.
    pub(crate) fn take_truncation(&self) -> Option<u64> {
        self.truncation.take()
    }

    /// Returns how often a leader has been heard after a silence.
    pub(crate) fn leader_silences(&self) -> u64 {
        self.lease.silences()
    }

    /// Records a failed read. If the cause is corruption, the node stops leading shards.
    pub(crate) fn on_read_error(&self, error: &StoreError) {
        if error.is_damage() {
            self.health.on_damage(format!("tables of shard {}: {error}", self.shard));
        }
    }

    /// Fails while the replica contradicts its ledger, so that the caller turns to another.
    pub(crate) fn check_trusted(&self) -> Result<(), RpcError> {
        if self.store.doubt().withholds() {
            return Err(self.unavailable("the contents of this replica are in doubt".into()));
        }
        Ok(())
    }

    /// Initialises the Raft group. Does nothing if it is already initialised.
    pub(crate) async fn bootstrap(&self, members: &[(ReplicaId, NodeId)]) -> Result<(), RpcError> {
        let members: std::collections::BTreeMap<_, _> = members.iter().copied().collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => {
                Ok(())
            }
            Err(e) => Err(self.unavailable(e.to_string())),
        }
    }

    /// Proposes a command in submission order. The result is available once it is applied locally.
    pub(crate) async fn propose(&self, command: Bytes) -> Result<Pending, RpcError> {
        self.check_trusted()?;
        if self.is_isolated(&self.raft.metrics().borrow_watched()) {
            return Err(self.unavailable(SILENT.into()));
        }
        if self.is_sidelined() {
            return Err(self.redirection());
        }
        self.wake().await;
        let (responder, response) = openraft::impls::ProgressResponder::complete_only();
        let submitted = self.raft.client_write_ff(Command(command), Some(responder)).await;
        submitted.map_err(|e| self.unavailable(e.to_string()))?;
        Ok(Pending { group: self.clone(), response })
    }

    /// Waits until a local read satisfies `consistency`. Except for `Applied`, this means that all
    /// writes acknowledged before the call are visible.
    pub(crate) async fn barrier(&self, consistency: Consistency) -> Result<(), RpcError> {
        self.check_trusted()?;
        let needs_leader_only = match consistency {
            Consistency::Linearizable => Bug::StaleRead.is_planted_for_test(),
            Consistency::Applied => true,
        };
        let may_respond = match needs_leader_only {
            true => self.raft.is_leader(),
            false => self.is_fresh().await,
        };
        if may_respond {
            return Ok(());
        }
        // Fall back to ReadIndex, which also identifies the leader if this replica is a follower.
        self.read_index().await
    }

    /// Returns whether this replica is a leader that has lost contact with its quorum.
    fn is_isolated(&self, metrics: &RaftMetrics<Types>) -> bool {
        self.quorum_timeout.is_over(metrics, self.last_beat(metrics))
    }

    pub(crate) fn raft_state(&self) -> RaftState {
        let fenced = self.health.fenced_replicas().reason(self.replica);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let role = match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Candidate => Role::Candidate,
            ServerState::Follower => Role::Follower,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        };
        let membership = metrics.membership_config.membership();
        let leader =
            metrics.current_leader.and_then(|id| membership.get_node(&id).map(|node| (id, *node)));
        // A leader that has lost its quorum must not report itself as leader.
        let leader = leader.filter(|_| !self.is_isolated(&metrics));
        let fault = metrics.running_state.as_ref().err().map(ToString::to_string);
        let fault = fenced.or(fault);
        RaftState {
            role: if fault.is_some() { Role::Stopped } else { role },
            term: metrics.current_term,
            leader,
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            voters: membership.voter_ids().collect(),
            fault,
        }
    }

    /// Waits until the replica stops. Returns the fatal error, or `None` after a normal shutdown.
    pub(crate) async fn fault(&self) -> Option<String> {
        // The metrics contain the error but change on every heartbeat. Wait on the vote instead,
        // which rarely changes and whose channel closes at the same time.
        let mut seldom = self.raft.watch_vote_progress();
        while seldom.changed().await.is_ok() {}
        match self.raft.metrics().borrow_watched().running_state.as_ref() {
            Ok(()) | Err(Fatal::Stopped) => None,
            Err(fault) => Some(fault.to_string()),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Returns whether this replica is the leader and `other` is a voter that is nearly caught up.
    pub(crate) fn can_lead(&self, other: ReplicaId) -> bool {
        self.successors().iter().any(|(id, _)| *id == other)
    }

    /// Returns the most up-to-date voter on `nodes`, excluding this replica.
    pub(crate) fn best_successor(&self, nodes: &[NodeId]) -> Option<ReplicaId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let is_there = |id: &ReplicaId| membership.get_node(id).is_some_and(|n| nodes.contains(n));
        let successors = self.successors().into_iter().filter(|(id, _)| is_there(id));
        successors.max_by_key(|(_, matched)| *matched).map(|(id, _)| id)
    }

    /// Returns the other voters that are nearly caught up, with their match indexes. The result is
    /// empty on a follower.
    fn successors(&self) -> Vec<(ReplicaId, u64)> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: Vec<ReplicaId> = metrics.membership_config.membership().voter_ids().collect();
        let replication = metrics.replication.unwrap_or_default();
        replication
            .into_iter()
            .filter(|(id, _)| *id != self.replica && voters.contains(id))
            .filter_map(|(id, matched)| Some((id, matched?.index)))
            .filter(|(id, _)| self.has_state(*id))
            .collect()
    }

    pub(crate) async fn hand_over(&self, to: ReplicaId) -> Result<(), RpcError> {
        // A replica whose vote is unreadable has no lease to release.
        if let Some(term) = self.voted_term() {
            self.lease.forgo(term);
        }
        let asked = self.raft.trigger().transfer_leader(to).await;
        asked.map_err(|e| self.unavailable(e.to_string()))
    }

    /// Purges log entries up to `index`. openraft requires a snapshot first, which is cheap here.
    pub(crate) async fn purge(&self, index: u64) -> Result<(), RpcError> {
        let trigger = self.raft.trigger();
        let asked = async {
            trigger.snapshot().await?;
            trigger.purge_log(index).await
        };
        asked.await.map_err(|e| self.unavailable(e.to_string()))
    }

    /// Starts an election without a pre-vote, which deposes the leader of the current term.
    pub(crate) async fn end_term(&self) {
        // This fails only if the group has stopped.
        let _ = self.raft.trigger().elect(false).await;
    }

    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(shard = %self.shard, %error, "group did not stop cleanly");
        }
    }

    /// Processes appends and yields their responses in order. The first rejection ends the stream.
    pub(crate) fn on_appends(
        &self,
        queue: mpsc::Receiver<Pieces>,
    ) -> BoxStream<'static, Result<Bytes, String>> {
        let (log, store, health) = (self.log.clone(), self.store.clone(), self.health.clone());
        let (lease, is_split) = (self.lease.clone(), self.is_split);
        let (liveness, commits) = (self.liveness.clone(), self.commits.clone());
        let own = LocalReplica { log, store, health, lease, liveness, commits, is_split };
        appends::responses(&self.raft, own, queue)
    }

    /// Installs a fully received snapshot and returns this replica's vote.
    pub(crate) async fn on_snapshot(
        &self,
        head: &[u8],
        installer: Installer,
    ) -> Result<Bytes, String> {
        let (vote, meta) = wire::decode_snapshot_head(head).map_err(|e| e.to_string())?;
        let snapshot = openraft::alias::SnapshotOf::<Types, SnapshotData> {
            meta,
            snapshot: SnapshotData::Incoming(Box::new(installer)),
        };
        let response = self.raft.install_full_snapshot(vote, snapshot).await;
        response.map(|a| wire::encode_vote(&a.vote)).map_err(|e| e.to_string())
    }

    pub(super) fn refusal_of(&self, error: ClientWriteError<Types>) -> RpcError {
        match error {
            ClientWriteError::ForwardToLeader(to) => self.not_leader(to.leader_node),
            ClientWriteError::LogEntryDiscarded(_) => self.unknown("the entry was discarded"),
            ClientWriteError::ChangeMembershipError(e) => self.unavailable(e.to_string()),
            ClientWriteError::PreconditionFailed(e) => self.unavailable(e.to_string()),
        }
    }

    pub(super) fn not_leader(&self, leader: Option<NodeId>) -> RpcError {
        RpcError::NotLeader { shard: self.shard, leader }
    }

    pub(super) fn unavailable(&self, reason: String) -> RpcError {
        RpcError::Unavailable { shard: self.shard, reason }
    }

    fn unknown(&self, reason: &str) -> RpcError {
        RpcError::Unknown { shard: self.shard, reason: reason.into() }
    }
}

/// Reports to the observer every term that this replica leads.
async fn watch_leadership(raft: Raft<Types, Machine>, observer: ObservedReplica) {
    let (mut metrics, mut observed) = (raft.metrics(), 0);
    drop(raft);
    loop {
        {
            let now = metrics.borrow_watched();
            if now.state == ServerState::Leader && now.current_term != observed {
                observed = now.current_term;
                observer.leads(observed, now.last_log_index.unwrap_or(0));
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// A proposed command. Dropping this handle does not cancel the command.
pub(crate) struct Pending {
    group: RaftGroup,
    response: openraft::alias::OneshotReceiverOf<Types, ClientWriteResult<Types>>,
}

impl Pending {
    pub(crate) fn shard(&self) -> ShardId {
        self.group.shard
    }

    /// Waits until the command is applied, and records the log sync as a child of `span`.
    pub(crate) async fn outcome(self, span: Option<Span>) -> Result<Reply, RpcError> {
        let Pending { group, response: reply } = self;
        tokio::select! {
            biased;
            reply = reply => match reply {
                Ok(Ok(response)) => {
                    if let Some(span) = span {
                        group.syncs.trace(response.log_id.index, &span);
                    }
                    Ok(response.data.0)
                }
                Ok(Err(error)) => Err(group.refusal_of(error)),
                Err(_) => Err(group.unknown("the group stopped")),
            },
            () = group.quorum_timeout.over(&group.raft) => Err(group.unknown(SILENT)),
            () = group.sidelined() => Err(group.unknown("the leader's disk is slow or hung")),
        }
    }
}
