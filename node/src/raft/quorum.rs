//! Detects a leader that has lost contact with its quorum.
//!
//! An isolated leader cannot commit entries and may already have been replaced. It must fail
//! proposals promptly; otherwise every caller that can still reach it would wait until its deadline
//! for as long as the partition lasts.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::{Raft, RaftMetrics, ServerState};
use openraft_rt_tokio::TokioInstant;
use platbook_protocol::ReplicaId;

use super::machine::Machine;
use super::types::Types;

/// Number of election timeouts without a quorum after which a leader considers itself isolated.
/// This is longer than an election takes, because followers with stalled disks are also silent.
const ELECTIONS: u32 = 6;
/// The reason given when an isolated leader fails a proposal.
pub(super) const SILENT: &str = "the leader has lost contact with its quorum";

/// Returns whether `has` is true for a majority of each voter set. There are two sets during joint
/// consensus.
pub(super) fn has_majorities(
    voters: &[BTreeSet<ReplicaId>],
    has: impl Fn(&ReplicaId) -> bool,
) -> bool {
    voters.iter().all(|voters| voters.iter().filter(|id| has(id)).count() * 2 > voters.len())
}

/// How long a leader may go without acknowledgement from a quorum.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumTimeout(Duration);

impl QuorumTimeout {
    pub(super) fn new(election_ms: u64) -> QuorumTimeout {
        QuorumTimeout(Duration::from_millis(election_ms) * ELECTIONS)
    }

    /// Returns whether this replica is a leader whose quorum timeout has expired. `beat` is the
    /// send time of the last beat that a quorum accepted.
    pub(super) fn is_over(self, metrics: &RaftMetrics<Types>, beat: Option<TokioInstant>) -> bool {
        silence(metrics, Duration::ZERO).is_some_and(|silence| silence >= self.0)
            && beat.is_none_or(|at| at.elapsed() >= self.0)
    }

    /// Completes when the quorum timeout expires, but no sooner than one timeout from now. Beats
    /// need not be considered, because a group with a pending write sends none.
    pub(super) async fn over(self, raft: &Raft<Types, Machine>) {
        let (began, mut left) = (tokio::time::Instant::now(), self.0);
        loop {
            tokio::time::sleep(left).await;
            left = match silence(&raft.metrics().borrow_watched(), began.elapsed()) {
                Some(silence) if silence >= self.0 => return,
                Some(silence) => self.0 - silence,
                None => self.0,
            };
        }
    }
}

/// Returns the time since the last quorum acknowledgement, or `at_least` if there has been none
/// since the election. Returns `None` if this replica is not the leader or is the only voter.
fn silence(metrics: &RaftMetrics<Types>, at_least: Duration) -> Option<Duration> {
    let is_alone = metrics.membership_config.membership().voter_ids().count() <= 1;
    if metrics.state != ServerState::Leader || is_alone {
        return None;
    }
    Some(metrics.last_quorum_acked.map_or(at_least, |at| at.elapsed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_consensus_requires_both_majorities() {
        let set = |ids: &[u64]| ids.iter().map(|id| ReplicaId(*id)).collect::<BTreeSet<_>>();
        let (old, new) = (set(&[1, 2, 3]), set(&[1, 4, 5]));
        let (one, both) = ([old.clone()], [old, new]);
        let have = |voters: &[_], ids: &[u64]| has_majorities(voters, |id| ids.contains(&id.0));
        assert!(have(&one, &[1, 3]));
        assert!(!have(&one, &[1]));
        assert!(!have(&one, &[1, 4, 5]), "they have no vote");
        assert!(!have(&both, &[1, 2, 3]));
        assert!(have(&both, &[1, 2, 5]));
        assert!(!have(&[set(&[1, 2])], &[1]), "half is no majority");
        assert!(have(&[set(&[1])], &[1]));
    }
}
