//! Decides what follows from the hashes of a step, and how long to rest. Performs no I/O.

use std::time::Duration;

use platbook_protocol::map::{Replica, ShardMap};
use platbook_protocol::{NodeId, ShardId};

/// A node rests this many times as long as it works, so that it spends at most 0.5% of one core.
const REST_FACTOR: u32 = 200;
/// An allowance for the RPCs of a step, and for the entries that are applied singly during it.
const STEP_OVERHEAD: Duration = Duration::from_millis(1);

/// The result of a step in which all replicas took part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Same,
    /// A majority agrees, and this replica differs from it. Others may differ too.
    Minority(Replica),
    NoMajority,
}

/// Judges the hashes of all replicas of a shard.
pub(super) fn judge(hashes: &[(Replica, u128)]) -> Verdict {
    let count = |wanted: u128| hashes.iter().filter(|(_, hash)| *hash == wanted).count();
    let Some((_, majority)) = hashes.iter().find(|(_, hash)| 2 * count(*hash) > hashes.len())
    else {
        return Verdict::NoMajority;
    };
    let differing = hashes.iter().find(|(_, hash)| hash != majority);
    differing.map_or(Verdict::Same, |(replica, _)| Verdict::Minority(*replica))
}

/// Returns a shard's replicas, unless it is being moved or split. The map then does not say which
/// of them vote.
pub(super) fn settled_replicas(map: &ShardMap, id: ShardId) -> Option<&[Replica]> {
    let replicas = &map.shard(id)?.replicas;
    let transitions = &map.transitions;
    let is_moving = |replica: &Replica| {
        transitions.coming.contains(&replica.id) || transitions.leaving.contains(&replica.id)
    };
    (!replicas.iter().any(is_moving) && map.split_under_way(id).is_none()).then_some(replicas)
}

/// Returns the pause after a step that took its slowest replica `spent`.
///
/// Leaders do not coordinate, so each shard uses only its share of the budget of the node that has
/// the most replicas.
pub(super) fn rest(map: &ShardMap, replicas: &[Replica], spent: Duration) -> Duration {
    let hosted = |node: NodeId| {
        map.shards.iter().flat_map(|shard| &shard.replicas).filter(|one| one.node == node).count()
    };
    let shares = replicas.iter().map(|replica| hosted(replica.node)).max().unwrap_or(1);
    (spent + STEP_OVERHEAD) * REST_FACTOR * shares as u32
}

#[cfg(test)]
mod tests {
    use platbook_placement::Change;
    use platbook_protocol::ReplicaId;
    use platbook_protocol::map::{ClusterId, Node};

    use super::*;

    fn replica(id: u64) -> Replica {
        Replica { id: ReplicaId(id), node: NodeId(id) }
    }

    fn map(shards: u32) -> ShardMap {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), shards)
    }

    #[test]
    fn a_minority_needs_a_majority_that_agrees() {
        for (hashes, expected) in [
            (&[7, 7, 7][..], Verdict::Same),
            (&[8, 7, 7], Verdict::Minority(replica(1))),
            (&[7, 7, 8], Verdict::Minority(replica(3))),
            (&[7, 8, 9], Verdict::NoMajority),
            (&[7, 8], Verdict::NoMajority),
            (&[7, 7, 8, 8], Verdict::NoMajority),
            (&[7, 8, 7, 8, 7], Verdict::Minority(replica(2))),
            (&[7, 7, 8, 8, 9], Verdict::NoMajority),
        ] {
            let hashes: Vec<_> = (1..).map(replica).zip(hashes.iter().copied()).collect();
            assert_eq!(judge(&hashes), expected, "{hashes:?}");
        }
    }

    #[test]
    fn a_shard_is_not_compared_during_a_move_or_a_split() {
        let (shard, other) = (ShardId(1), ShardId(2));
        let from = Some(settled_replicas(&map(2), shard).expect("it is settled")[0].id);
        for change in [Change::Move { shard, from, to: None }, Change::Split { shard }] {
            let mut map = map(2);
            change.apply(&mut map);
            assert_eq!(settled_replicas(&map, shard), None, "{change:?}");
            assert!(settled_replicas(&map, other).is_some());
        }
    }

    #[test]
    fn all_shards_together_use_at_most_half_a_percent_of_a_core() {
        for (shards, spent_ms) in [(1, 0), (1, 10), (16, 10), (256, 3_000)] {
            let (map, spent) = (map(shards), Duration::from_millis(spent_ms));
            let rests = map.shards.iter().map(|shard| rest(&map, &shard.replicas, spent));
            let used: f64 = rests.map(|rest| (spent + STEP_OVERHEAD).div_duration_f64(rest)).sum();
            assert!((0.004..0.005_001).contains(&used), "{shards} shards: {used}");
        }
    }
}
