//! Beats, which replace the heartbeats of a quiet group.
//!
//! A group is quiet if its leader has applied its whole log and every connected follower has that
//! log. A heartbeat would then tell a follower nothing but that its leader is alive. A beat says
//! the same without waking openraft on either side, and one message carries the beats of all groups
//! from one node to another.
//!
//! A follower accepts a beat only if its vote, log and state are exactly what the beat names.
//! Otherwise the leader sends a real heartbeat, so openraft and [`super::appends`] still handle
//! every disagreement.

use bincode::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use openraft_rt_tokio::TokioInstant as Instant;
use platbook_engine::log::GroupState;
use platbook_engine::store::Position;
use platbook_protocol::{NodeId, ReplicaId, ShardId};

use super::group::RaftGroup;
use super::types::{self, Types, Vote};
use super::wire;

/// Tells `follower` that `leader` still leads `term`, and has committed its log up to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Beat {
    pub(super) shard: ShardId,
    pub(super) follower: ReplicaId,
    leader: ReplicaId,
    pub(super) term: u64,
    /// The index of the last entry, which belongs to `term`.
    pub(super) index: u64,
}

impl Beat {
    fn is_news_to(&self, log: &GroupState, applied: Option<Position>) -> bool {
        let Beat { leader, term, index, .. } = *self;
        let vote = log.vote.as_deref().and_then(|vote| wire::decode_vote(vote).ok());
        vote != Some(Vote::new_committed(term, leader))
            || log.last.max(log.purged) != Some((term, index))
            || applied != Some(Position { term, index })
    }
}

fn acknowledged(metrics: &RaftMetrics<Types>) -> Option<Instant> {
    metrics.last_quorum_acked.map(|at| at.into_inner())
}

impl RaftGroup {
    /// Returns a leader's beats with their destinations, or `None` if the group is not quiet.
    pub(super) fn beats(
        &self,
        metrics: &RaftMetrics<Types>,
        now: Instant,
    ) -> Option<Vec<(NodeId, Beat)>> {
        let (term, index) = types::parts(metrics.last_applied.as_ref()?);
        let membership = metrics.membership_config.membership();
        // A leader that hands over or has been removed must fall silent when openraft does.
        if term != metrics.current_term
            || metrics.last_log_index != Some(index)
            || self.lease.is_handed_over(term)
            || !membership.get_joint_config().iter().all(|voters| voters.contains(&self.replica))
            || !self.liveness.contacts().may_be_quiet(acknowledged(metrics), now)
        {
            return None;
        }
        let (shard, leader) = (self.shard, self.replica);
        let mut beats = Vec::new();
        for (&follower, &node) in membership.nodes().filter(|(id, _)| **id != leader) {
            if metrics.replication.as_ref()?.get(&follower) == Some(&metrics.last_applied) {
                beats.push((node, Beat { shard, follower, leader, term, index }));
            } else if self.peers.link(node).stands() {
                return None;
            }
        }
        self.commits.note_index(term, index);
        Some(beats)
    }

    /// Returns whether this replica accepts the beat, and has thereby renewed its promise.
    pub(super) fn on_beat(&self, beat: &Beat) -> bool {
        let applied = self.store.applied().position;
        let accepts = self.liveness.contacts().knows_leader()
            && self.lease.promise_if(|| !beat.is_news_to(&self.log.state(), applied));
        if accepts {
            self.liveness.contacts().on_beat(Instant::now(), rand::random());
            self.commits.note_index(beat.term, beat.index);
            self.commits.note_applied(|| beat.index);
        }
        accepts
    }

    /// Returns the send time of the last beat that a quorum accepted, if this replica leads.
    pub(super) fn last_beat(&self, metrics: &RaftMetrics<Types>) -> Option<Instant> {
        let voters = metrics.membership_config.membership().get_joint_config();
        let at = self.liveness.contacts().quorum_at(metrics.current_term, self.replica, voters);
        at.filter(|_| metrics.state == ServerState::Leader)
    }

    /// Returns whether beats show that the group has a leader, which no candidate should depose.
    pub(super) fn is_led_quietly(&self) -> bool {
        let sent = self.last_beat(&self.raft.metrics().borrow_watched());
        sent.is_some_and(|at| at.elapsed() < self.timing.raft_lease())
            || self.liveness.contacts().hears_beats(Instant::now())
    }

    /// Resumes real heartbeats until a quorum has answered a request that is sent after this call.
    pub(super) fn end_quiet(&self) {
        self.liveness.contacts().on_request(Instant::now());
    }

    /// Prepares for a write, which openraft refuses unless it has recently heard from a quorum.
    pub(super) async fn wake(&self) {
        let lease = self.timing.raft_lease();
        let deadline = |metrics: &RaftMetrics<Types>| {
            let real = acknowledged(metrics).filter(|at| at.elapsed() > lease / 2)?;
            // With heartbeats in place of the beats, openraft would refuse from this time on.
            self.last_beat(metrics).filter(|beat| *beat > real).map(|beat| beat + lease)
        };
        let mut metrics = self.raft.metrics();
        let until = deadline(&metrics.borrow_watched());
        if let Some(until) = until {
            self.end_quiet();
            let answered = async {
                // A stopped group also closes its metrics.
                let _ = self.raft.trigger().heartbeat().await;
                while { deadline(&metrics.borrow_watched()).is_some() }
                    && metrics.changed().await.is_ok()
                {}
            };
            // After a timeout, openraft refuses the write itself.
            let _ = tokio::time::timeout(until - Instant::now(), answered).await;
        }
        self.end_quiet();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_difference_needs_a_real_heartbeat() {
        let leader = ReplicaId(1);
        let beat = Beat { shard: ShardId(1), follower: ReplicaId(2), leader, term: 3, index: 9 };
        let is_news = |vote: Vote, purged, last, index| {
            let log = GroupState { vote: Some(wire::encode_vote(&vote)), purged, last };
            beat.is_news_to(&log, Some(Position { term: 3, index }))
        };
        let (vote, end) = (Vote::new_committed(3, leader), Some((3, 9)));
        assert!(!is_news(vote, None, end, 9) && !is_news(vote, end, None, 9));
        assert!(is_news(vote, None, end, 8), "it may not know the commit index");
        for last in [None, Some((3, 8)), Some((3, 10)), Some((2, 9))] {
            assert!(is_news(vote, None, last, 9), "{last:?}");
        }
        let rival = Vote::new_committed(3, ReplicaId(3));
        for vote in [rival, Vote::new(3, leader), Vote::new_committed(4, leader)] {
            assert!(is_news(vote, None, end, 9), "{vote}");
        }
    }
}
