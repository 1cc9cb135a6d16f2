//! The registry of Raft replicas on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};

use platbook_protocol::{ReplicaId, ShardId};

use super::RaftGroup;
use super::beats::Beat;

/// The running replicas by shard. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct RaftGroups {
    by_shard: Arc<RwLock<BTreeMap<ShardId, RaftGroup>>>,
}

impl RaftGroups {
    pub(crate) fn insert(&self, group: RaftGroup) {
        self.by_shard.write().expect("never poisoned").insert(group.shard(), group);
    }

    pub(crate) fn remove(&self, shard: ShardId) -> Option<RaftGroup> {
        self.by_shard.write().expect("never poisoned").remove(&shard)
    }

    /// Removes the shard's replica only if its ID is `replica`.
    pub(crate) fn remove_replica(&self, shard: ShardId, replica: ReplicaId) {
        let mut groups = self.by_shard.write().expect("never poisoned");
        if groups.get(&shard).is_some_and(|group| group.replica() == replica) {
            groups.remove(&shard);
        }
    }

    /// Returns the shard's replica if its ID is `replica`.
    pub(crate) fn get(&self, shard: ShardId, replica: ReplicaId) -> Option<RaftGroup> {
        let groups = self.by_shard.read().expect("never poisoned");
        groups.get(&shard).filter(|group| group.replica() == replica).cloned()
    }

    pub(crate) fn for_each(&self, visit: impl FnMut(&RaftGroup)) {
        self.by_shard.read().expect("never poisoned").values().for_each(visit);
    }

    /// Returns for each beat whether its replica is here and accepts it.
    pub(super) fn on_beats(&self, beats: &[Beat]) -> Vec<bool> {
        let groups = self.by_shard.read().expect("never poisoned");
        let accepts = |beat: &Beat| {
            let group = groups.get(&beat.shard).filter(|group| group.replica() == beat.follower);
            group.is_some_and(|group| group.on_beat(beat))
        };
        beats.iter().map(accepts).collect()
    }

    /// The latest term in which this replica has voted; `None` if it is not here.
    pub(crate) fn voted_term(&self, shard: ShardId, replica: ReplicaId) -> Option<u64> {
        let groups = self.by_shard.read().expect("never poisoned");
        groups.get(&shard).filter(|group| group.replica() == replica)?.voted_term()
    }
}
