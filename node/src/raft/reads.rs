//! Linearizable reads from the leader's local state.
//!
//! A read is linearizable if the replica is still the leader and has applied every entry that any
//! client could have observed before the read began.
//!
//! Leadership is confirmed when a majority reports that it has not voted in a later term, because a
//! newer leader would need one of those votes. The check is skipped while the [lease](super::lease)
//! holds.
//!
//! A client can have observed three kinds of entry:
//!
//! - Writes acknowledged by this leader, which are applied before they are acknowledged.
//! - Writes acknowledged by earlier leaders, which are covered once this leader has applied an
//!   entry of its term.
//! - Entries exposed by followers, which never exceed the commit index that this leader announced.
//!   The read waits until that index is applied.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{RaftMetrics, ReadPolicy, ServerState};
use platbook_protocol::ReplicaId;
use platbook_protocol::planted::serving::ServingBug;
use platbook_protocol::rpc::RpcError;
use tokio::sync::mpsc;

use super::group::RaftGroup;
use super::types::Types;
use super::{quorum, wire};
use crate::peer::confirm::{self, PendingQuery, TermQuery};
use crate::peer::link::Link;

/// How long to wait for confirmation, or for entries to be applied, before falling back to
/// ReadIndex.
const TIMEOUT: Duration = Duration::from_millis(250);

/// The highest commit index announced to any follower. Clones share the same value.
#[derive(Clone, Default)]
pub(super) struct AnnouncedCommit(Arc<AtomicU64>);

impl AnnouncedCommit {
    /// Records a commit index. Must be called before the index is sent.
    pub(super) fn note(&self, index: u64) {
        self.0.fetch_max(index, Ordering::SeqCst);
    }
}

/// The voters that can confirm this replica's leadership.
struct Voters {
    term: u64,
    /// The voter sets that each need a majority. There are two during joint consensus.
    majorities_of: Vec<BTreeSet<ReplicaId>>,
    /// The other voters, with responsive peers first.
    others: Vec<(ReplicaId, Link)>,
}

impl RaftGroup {
    /// Returns `true` if the state includes every write acknowledged before the call. `false` is
    /// inconclusive: the caller must fall back to openraft, which can also identify the leader.
    pub(super) async fn is_fresh(&self) -> bool {
        let needed = self.announced.0.load(Ordering::SeqCst);
        if !self.has_lease() {
            let Some(voters) = self.voters() else { return false };
            let confirmed = tokio::time::timeout(TIMEOUT, self.is_confirmed(&voters)).await;
            if confirmed != Ok(true) {
                return false;
            }
        }
        if self.store.applied().position.is_some_and(|applied| applied.index >= needed) {
            return true;
        }
        let wait = self.raft.wait(Some(TIMEOUT));
        wait.applied_index_at_least(Some(needed), "a read").await.is_ok()
    }

    /// Like a linearizable [`RaftGroup::barrier`], but never relies on a lease.
    pub(crate) async fn read_index(&self) -> Result<(), RpcError> {
        self.end_quiet();
        tokio::select! {
            biased;
            () = self.sidelined(), if !ServingBug::WaitingRead.is_planted_for_test() => {
                Err(self.redirection())
            }
            applied = self.await_read_index() => applied,
        }
    }

    async fn await_read_index(&self) -> Result<(), RpcError> {
        // openraft's task may be stuck. The wait for the entries has no such limit, because each
        // retry would wait for later ones, and a busy leader might then never answer.
        let asked = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        let reason = match tokio::time::timeout(self.timing.election(), asked).await {
            Ok(Ok(linearizer)) => match linearizer.await_ready(&self.raft).await {
                Ok(_) => return Ok(()),
                Err(fatal) => fatal.to_string(),
            },
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                return Err(self.not_leader(to.leader_node));
            }
            Ok(Err(RaftError::APIError(error))) => error.to_string(),
            Ok(Err(RaftError::Fatal(fatal))) => fatal.to_string(),
            Err(_) => "leadership was not confirmed within an election timeout".to_string(),
        };
        Err(self.unavailable(reason))
    }

    /// Returns the latest term in which this replica voted, or `None` if the vote is unreadable. A
    /// vote is visible here before it is sent to any peer.
    pub(super) fn voted_term(&self) -> Option<u64> {
        match self.log.state().vote {
            None => Some(0),
            Some(vote) => wire::decode_vote(&vote).ok().map(|vote| vote.leader_id().term),
        }
    }

    /// Returns whether this replica holds a valid leader lease.
    fn has_lease(&self) -> bool {
        // Read the clock first, so that the checks below see any vote cast before that time.
        let now = self.lease.now();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.current_term;
        let voters = metrics.membership_config.membership().get_joint_config();
        let holds = self.lease.holds(now, term, self.replica, voters) && self.leads(&metrics);
        if holds {
            self.observer.trusts_lease(term);
        }
        holds
    }

    /// Returns whether this replica considers itself leader and has applied an entry of its term.
    fn leads(&self, metrics: &RaftMetrics<Types>) -> bool {
        let term = metrics.current_term;
        let members = metrics.membership_config.log_id().map_or(0, |id| id.index);
        metrics.state == ServerState::Leader
            && self.voted_term() == Some(term)
            && self.lease.are_newest(term, members)
            && self.store.applied().position.is_some_and(|applied| applied.term == term)
    }

    /// Returns the voters, or `None` if this replica is not the leader.
    fn voters(&self) -> Option<Voters> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !self.leads(&metrics) {
            return None;
        }
        let term = metrics.current_term;
        let membership = metrics.membership_config.membership();
        let link = |id| Some((id, self.peers.link(*membership.get_node(&id)?)));
        let others = membership.voter_ids().filter(|id| *id != self.replica);
        let mut others: Vec<_> = others.filter_map(link).collect();
        others.sort_by_key(|(_, link)| !link.is_prompt());
        Some(Voters { term, majorities_of: membership.get_joint_config().clone(), others })
    }

    /// Queries just enough voters for a majority, and the rest only if confirmation is slow.
    async fn is_confirmed(&self, voters: &Voters) -> bool {
        let (term, others) = (voters.term, &voters.others);
        let (yes, mut responses) = mpsc::channel(others.len().max(1));
        let ask = |others: &[(ReplicaId, Link)], yes: &mpsc::Sender<ReplicaId>| {
            for (replica, link) in others {
                let question = TermQuery { shard: self.shard, replica: *replica, term };
                link.ask(PendingQuery { question, yes: yes.clone() });
            }
        };
        let is_joint = voters.majorities_of.len() > 1;
        let enough = if is_joint { others.len() } else { others.len().div_ceil(2) };
        let (first, rest) = others.split_at(enough);
        let mut confirmed = BTreeSet::from([self.replica]);
        ask(first, &yes);
        let heard = majorities(&voters.majorities_of, &mut confirmed, &mut responses);
        if tokio::time::timeout(confirm::PROMPT, heard).await == Ok(true) {
            return true;
        }
        first.iter().for_each(|(_, link)| link.note_prompt(false));
        ask(rest, &yes);
        drop(yes);
        majorities(&voters.majorities_of, &mut confirmed, &mut responses).await
    }
}

/// Collects confirmations until they form a quorum or no queries remain outstanding.
async fn majorities(
    of: &[BTreeSet<ReplicaId>],
    confirmed: &mut BTreeSet<ReplicaId>,
    responses: &mut mpsc::Receiver<ReplicaId>,
) -> bool {
    while !quorum::has_majorities(of, |id| confirmed.contains(id)) {
        match responses.recv().await {
            Some(replica) => confirmed.insert(replica),
            None => return false,
        };
    }
    true
}
