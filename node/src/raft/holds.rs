//! Tracks which entries a leader's followers need in order to finish catching up.
//!
//! If the log were trimmed during a transfer, the follower would need another snapshot as soon as
//! it had installed this one. Only a follower that makes progress holds the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use platbook_protocol::ReplicaId;
use tokio::time::Instant;

/// A follower that accepts no entry for this long releases the log.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The last index that a follower has.
#[derive(Clone, Copy)]
struct Reached {
    index: u64,
    at: Instant,
    /// Such a follower holds the log before it is a member, and while its link reconnects.
    has_installed: bool,
}

#[derive(Default)]
struct State {
    /// The index of each snapshot in transit. A transfer that stalls ends by itself.
    transfers: Vec<Weak<u64>>,
    followers: BTreeMap<ReplicaId, Reached>,
}

/// The holds on one replica's log. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LogHolds(Arc<Mutex<State>>);

impl LogHolds {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the entries after `index` while `transfer` runs, and longer if it succeeds.
    pub(super) async fn during<T, E>(
        &self,
        to: ReplicaId,
        index: u64,
        transfer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let hold = Arc::new(index);
        self.state().transfers.retain(|other| other.strong_count() > 0);
        self.state().transfers.push(Arc::downgrade(&hold));
        let response = transfer.await?;
        let reached = Reached { index, at: Instant::now(), has_installed: true };
        self.state().followers.insert(to, reached);
        Ok(response)
    }

    /// Returns the last index that may be purged, given the match index of each connected follower.
    pub(super) fn purge_limit(
        &self,
        connected: &BTreeMap<ReplicaId, u64>,
        purged: u64,
        now: Instant,
    ) -> Option<u64> {
        let mut state = self.state();
        for (&id, &index) in connected {
            let first = Reached { index, at: now, has_installed: false };
            let reached = state.followers.entry(id).or_insert(first);
            if index > reached.index {
                *reached = Reached { index, at: now, ..*reached };
            }
        }
        let advances = |reached: &Reached| now - reached.at < STALL_MAX;
        state.followers.retain(|id, reached| {
            connected.contains_key(id) || (reached.has_installed && advances(reached))
        });
        let followers = state.followers.values().filter(|one| advances(one) && one.index >= purged);
        let transfers = state.transfers.iter().filter_map(Weak::upgrade).map(|index| *index);
        followers.map(|reached| reached.index).chain(transfers).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: ReplicaId = ReplicaId(2);

    #[tokio::test]
    async fn only_a_successful_transfer_holds_the_log_after_its_end() {
        let holds = LogHolds::default();
        let limit = |later| holds.purge_limit(&BTreeMap::new(), 5, Instant::now() + later);
        for (result, afterwards) in [(Err(()), None), (Ok(()), Some(40))] {
            let transfer = async {
                assert_eq!(limit(STALL_MAX * 100), Some(40));
                result
            };
            assert_eq!(holds.during(FOLLOWER, 40, transfer).await, result);
            assert_eq!(limit(Duration::ZERO), afterwards);
        }
        assert_eq!(limit(STALL_MAX), None);
    }

    #[test]
    fn a_follower_holds_the_log_while_it_is_connected_and_advances() {
        let holds = LogHolds::default();
        let began = Instant::now();
        for (second, matched, limit) in [
            (0, Some(4), None),
            (1, Some(10), Some(10)),
            (30, Some(10), Some(10)),
            (31, Some(10), None),
            (32, Some(11), Some(11)),
            (33, None, None),
        ] {
            let connected = matched.map(|index| (FOLLOWER, index)).into_iter().collect();
            let now = began + Duration::from_secs(second);
            assert_eq!(holds.purge_limit(&connected, 5, now), limit, "{second}");
        }
    }
}
