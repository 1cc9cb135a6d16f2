//! Heartbeat intervals and election timeouts.

use std::time::Duration;

/// Timeouts of all groups of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(super) heartbeat_ms: u64,
    /// A heartbeat is skipped if the follower acknowledged an append within this time.
    pub(super) heartbeat_ms_min: u64,
    pub(super) election_ms: u64,
    pub(super) election_ms_min: u64,
    pub(super) election_ms_max: u64,
}

impl Timing {
    /// Derives timeouts so that a follower campaigns after 1 to 1.5 times `election_ms` of silence.
    ///
    /// openraft starts the election timeout when its leader lease ends, and that lease equals the
    /// maximum timeout. The lease is therefore 75% of `election_ms`, and the timeouts range from
    /// 25% to 75%.
    pub(crate) fn new(heartbeat_ms: u64, election_ms: u64) -> Timing {
        let quarter = election_ms / 4;
        let (election_ms_min, election_ms_max) = (quarter, election_ms - quarter);
        // openraft requires a gap between heartbeats below the shortest timeout. A quarter of an
        // interval is left for a late timer.
        let heartbeat_ms_min = election_ms_min.saturating_sub(heartbeat_ms + heartbeat_ms / 4);
        Timing { heartbeat_ms, heartbeat_ms_min, election_ms, election_ms_min, election_ms_max }
    }

    pub(super) fn election(self) -> Duration {
        Duration::from_millis(self.election_ms)
    }

    /// How long after a heartbeat openraft refuses votes, and its leader accepts writes.
    pub(super) fn raft_lease(self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// How long a heartbeat waits for its response. openraft sends no other one meanwhile, so the
    /// wait must end well before the lease does.
    pub(super) fn heartbeat_timeout(self) -> Duration {
        self.raft_lease() / 2
    }

    /// Returns a silence after which a follower campaigns. The last fifth of the range is left for
    /// the delay of the node's timer.
    pub(super) fn patience(self, random: u64) -> Duration {
        Duration::from_millis(self.election_ms + random % (self.election_ms * 2 / 5 + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::Timing;

    #[test]
    fn elections_start_within_one_to_one_and_a_half_timeouts() {
        for election_ms in [375, 400, 1_000, 4_001] {
            let timing = Timing::new(75, election_ms);
            let Timing { heartbeat_ms, heartbeat_ms_min, election_ms_min, election_ms_max, .. } =
                timing;
            // openraft waits for the lease and then for an election timeout.
            let lease_ms = election_ms_max;
            assert_eq!(lease_ms + election_ms_min, election_ms);
            assert!(lease_ms + election_ms_max <= election_ms * 3 / 2 + 2);
            assert!(heartbeat_ms < election_ms_min, "openraft refuses it otherwise");
            let longest = heartbeat_ms_min + heartbeat_ms;
            assert!(heartbeat_ms_min == 0 || longest < election_ms_min, "and this");
            let gap = timing.heartbeat_timeout().as_millis() as u64 + heartbeat_ms;
            assert!(gap < lease_ms, "one lost heartbeat would end the lease");
        }
    }
}
