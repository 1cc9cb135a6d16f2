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

/// A rewind that loses only an acknowledgement is not noticed, so the offsets are read again after
/// this time.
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

/// The positions of one acknowledgement.
#[derive(Debug, Default)]
pub(crate) struct Division {
    /// Those that must be proposed.
    pub(crate) moved: Positions,
    /// Those that their shards have accepted before.
    pub(crate) unmoved: Positions,
    /// Whether `unmoved` must be compared with the stored offsets.
    pub(crate) needs_reading: bool,
}

impl Committed {
    /// Divides `positions` into those to propose and those that are known to be committed.
    pub(crate) fn divide(&self, group: &str, scope: Scope, positions: Positions) -> Division {
        let groups = self.groups();
        let shards = groups.get(group);
        let mut division = Division::default();
        for (shard, position) in positions {
            match shards.and_then(|shards| shards.get(&shard)) {
                Some(known) if known.scope == scope && known.position == position => {
                    division.needs_reading |= known.at.elapsed() >= LIFETIME;
                    division.unmoved.insert(shard, position);
                }
                Some(_) | None => drop(division.moved.insert(shard, position)),
            }
        }
        // An idle member repeats its token, and only the shards can tell that it has been fenced.
        division.needs_reading |= division.moved.is_empty();
        division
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
            committed.divide(group, scope, at(seqs)).moved.keys().map(|shard| shard.0).collect()
        };
        committed.record("g", SCOPE, at([5, 5]));
        assert_eq!(proposed("g", SCOPE, [5, 6]), [2]);
        let needs_reading = |seqs| committed.divide("g", SCOPE, at(seqs)).needs_reading;
        assert!(!needs_reading([5, 6]));
        assert!(needs_reading([5, 5]), "a repeated token");
        assert_eq!(proposed("h", SCOPE, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { incarnation: 3, ..SCOPE }, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { epoch: 2, ..SCOPE }, [5, 6]), [1, 2]);
        assert_eq!(proposed("g", Scope { generation: 2, ..SCOPE }, [5, 6]), [1, 2]);
        tokio::time::advance(LIFETIME).await;
        assert!(needs_reading([5, 6]));
        committed.forget("g");
        assert_eq!(proposed("g", SCOPE, [5, 6]), [1, 2]);
    }
}
