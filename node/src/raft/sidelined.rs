//! Releases the callers that wait for a replica whose disk hangs.
//!
//! A replica normally answers its callers even after it has lost its leadership: it applies their
//! entries, or redirects them. With a hung disk it does neither, and openraft's task may be stuck
//! storing a vote. Such a replica is *sidelined*. Its callers are told to turn to the new leader,
//! instead of waiting until their deadlines while later calls queue behind them in the router.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use platbook_protocol::rpc::RpcError;

use super::group::RaftGroup;

/// How often the callers of a hindered replica check whether it still leads.
const POLL: Duration = Duration::from_millis(50);

impl RaftGroup {
    /// Returns the applied and the committed index, if the first is behind the second.
    pub(crate) fn unapplied(&self) -> Option<(u64, u64)> {
        let committed = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.local_committed.filter(|id| Some(*id) > metrics.last_applied)?.index
        };
        // openraft learns of progress only after all the entries that it has passed on together.
        let applied = self.store.applied().position.map_or(0, |position| position.index);
        (applied < committed).then_some((applied, committed))
    }

    /// Returns whether the node's log is slow, or this replica cannot apply its entries.
    pub(super) fn is_hindered(&self) -> bool {
        self.health.is_disk_slow() || self.health.stalls().has(self.replica)
    }

    /// Returns whether this replica leads, and has neither handed over nor voted for a successor.
    pub(crate) fn keeps_lead(&self) -> bool {
        let (state, term) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state, metrics.current_term)
        };
        state == ServerState::Leader
            && self.voted_term() == Some(term)
            && !self.lease.is_handed_over(term)
    }

    pub(super) fn is_sidelined(&self) -> bool {
        self.is_hindered() && !self.keeps_lead()
    }

    /// Completes once the replica is sidelined. Needs no timer while the disk works.
    pub(crate) async fn sidelined(&self) {
        loop {
            let hindered = self.health.hindered();
            if self.is_sidelined() {
                return;
            }
            if self.is_hindered() {
                tokio::time::sleep(POLL).await;
            } else {
                hindered.await;
            }
        }
    }

    /// Waits for a read of the tables, but at most for an election timeout after the replica is
    /// sidelined. A disk that is merely slow thus still serves the reads that need no leader.
    pub(crate) async fn unless_hung<T>(
        &self,
        read: impl Future<Output = T>,
    ) -> Result<T, RpcError> {
        let hung = async {
            self.sidelined().await;
            tokio::time::sleep(self.timing.election()).await;
        };
        tokio::select! {
            biased;
            done = read => Ok(done),
            () = hung => Err(self.redirection()),
        }
    }

    /// Returns the refusal of a sidelined replica, which names the leader if it knows another.
    pub(super) fn redirection(&self) -> RpcError {
        let other = self.raft_state().leader.filter(|(replica, _)| *replica != self.replica);
        self.not_leader(other.map(|(_, node)| node))
    }
}
