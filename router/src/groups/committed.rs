//! Remembers the positions that shards have accepted, so that they are not proposed again.
//!
//! A token covers all shards of a member, although few of them may have moved. An offset never goes
//! back within a generation, so the memory stays true whatever other routers do. Forgetting is
//! always safe.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::ShardId;
use platbook_protocol::group::roster::GROUPS_MAX;
use platbook_protocol::lineage::Positions;
use platbook_protocol::token::Position;
use tokio::time::Instant;

/// A rewind that loses only an acknowledgement is not noticed, so a position is proposed again
/// after this time.
const LIFETIME: Duration = Duration::from_secs(60);

/// The circumstances within which an accepted position stays accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    pub(crate) incarnation: u64,
    /// The epoch of the shard map, because a split creates offsets.
    pub(crate) epoch: u64,
    pub(crate) generation: u64,
}

struct Accepted {
    scope: Scope,
    position: Position,
    at: Instant,
}

type ByGroup = HashMap<String, BTreeMap<ShardId, Accepted>>;

/// The latest position that each shard has accepted for each group through this router.
#[derive(Default)]
pub(crate) struct Committed(Mutex<ByGroup>);

impl Committed {
    /// Divides `positions` into those to propose and those that are known to be committed.
    pub(crate) fn divide(
        &self,
        group: &str,
        scope: Scope,
        positions: Positions,
    ) -> (Positions, Positions) {
        let groups = self.groups();
        let shards = groups.get(group);
        let (moved, unmoved): (Positions, Positions) =
            positions.into_iter().partition(|(shard, position)| {
                shards.and_then(|shards| shards.get(shard)).is_none_or(|known| {
                    known.scope != scope
                        || known.position != *position
                        || known.at.elapsed() >= LIFETIME
                })
            });
        // Only a shard can tell that a member is fenced, so a repeated token goes to all of them.
        if moved.is_empty() { (unmoved, moved) } else { (moved, unmoved) }
    }

    /// Records positions that their shards have accepted.
    pub(crate) fn record(&self, group: &str, scope: Scope, positions: Positions) {
        let mut groups = self.groups();
        if groups.len() > GROUPS_MAX {
            // Some of them have been deleted.
            groups.clear();
        }
        let shards = groups.entry(group.to_string()).or_default();
        for (shard, position) in positions {
            shards.insert(shard, Accepted { scope, position, at: Instant::now() });
        }
    }

    /// Makes the next acknowledgement of each member go to all of its shards.
    pub(crate) fn forget(&self, group: &str) {
        self.groups().remove(group);
    }

    fn groups(&self) -> MutexGuard<'_, ByGroup> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;

    use super::*;

    const SCOPE: Scope = Scope { incarnation: 1, epoch: 1, generation: 1 };

    fn at(seqs: [u64; 2]) -> Positions {
        (1..).map(ShardId).zip(seqs.map(|seq| Position::Follow { seq: Seq(seq) })).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_position_that_was_recently_accepted_in_the_same_scope_is_skipped() {
        let committed = Committed::default();
        let proposed = |group, scope, seqs| -> Vec<u32> {
            committed.divide(group, scope, at(seqs)).0.keys().map(|shard| shard.0).collect()
        };
        committed.record("g", SCOPE, at([5, 5]));
        assert_eq!(proposed("g", SCOPE, [5, 6]), [2]);
        assert_eq!(proposed("g", SCOPE, [5, 5]), [1, 2], "a repeated token");
        assert_eq!(proposed("h", SCOPE, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { incarnation: 3, ..SCOPE }, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { epoch: 2, ..SCOPE }, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { generation: 2, ..SCOPE }, [5, 6]), [1, 2]);
        tokio::time::advance(LIFETIME).await;
        assert_eq!(proposed("g", SCOPE, [5, 6]), [1, 2]);
        committed.record("g", SCOPE, at([5, 5]));
        committed.forget("g");
        assert_eq!(proposed("g", SCOPE, [5, 6]), [1, 2]);
    }
}
