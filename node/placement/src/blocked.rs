//! Explains why a missing replica is not being rebuilt.

use platbook_protocol::map::{REPLICAS_WANTED, Shard, ShardMap};
use platbook_protocol::{NodeId, ShardId};

use crate::measures::{Measures, Presence};
use crate::model::{DISK_USED_PERCENT_MAX, Model};

/// The number of nodes that one explanation names.
const NODES_NAMED_MAX: usize = 3;

/// Returns the shards that lack a replica which no node can take, each with the reason. A repair
/// that only waits for its turn is not blocked.
pub fn blocked_repairs(map: &ShardMap, measures: &Measures) -> Vec<(ShardId, String)> {
    let model = Model::new(map, measures);
    map.shards.iter().filter_map(|shard| Some((shard.id, explain(&model, shard)?))).collect()
}

fn explain(model: &Model<'_>, shard: &Shard) -> Option<String> {
    let intact = || model.staying(shard).filter(|replica| !model.is_lost(replica));
    let wanted = model.wanted(shard.id).min(REPLICAS_WANTED).max(model.staying(shard).count());
    if intact().count() >= wanted {
        return None;
    }
    let nodes = model.map.nodes.iter().map(|node| node.id);
    let candidates = nodes.filter(|id| model.is_usable(*id) && intact().all(|it| it.node != *id));
    let obstacles: Option<Vec<_>> = candidates.map(|id| obstacle(model, id, shard.id)).collect();
    let mut obstacles = obstacles?;
    if obstacles.is_empty() {
        return Some("no other node can take its lost replica; add a node".into());
    }
    obstacles.truncate(NODES_NAMED_MAX);
    Some(obstacles.join("; "))
}

/// Returns what keeps a node from taking a replica of `shard`, now and after its current copies.
fn obstacle(model: &Model<'_>, id: NodeId, shard: ShardId) -> Option<String> {
    let cause = match model.node(id).filter(|node| node.presence == Presence::Here) {
        None => "is unreachable".to_string(),
        Some(_) if !model.has_space(id, model.bytes(shard)) => {
            format!("would have more than {DISK_USED_PERCENT_MAX}% of its disk in use")
        }
        Some(node) if !node.is_sound => "is full, slow, damaged or stopping".to_string(),
        Some(_) if model.can_receive(id, shard) || model.is_receiving(id) => return None,
        Some(_) => "has too many replicas".to_string(),
    };
    Some(format!("node {id} {cause}"))
}

#[cfg(test)]
mod tests {
    use platbook_protocol::ReplicaId;
    use platbook_protocol::map::{ClusterId, Node};

    use super::*;
    use crate::{NodeMeasures, due};

    #[test]
    fn a_lost_replica_is_either_rebuilt_or_explained() {
        let node = |id| Node { id: NodeId(id), address: id.to_string(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), (1..=3).map(node).collect(), 1);
        let sound = NodeMeasures {
            presence: Presence::Here,
            disk_bytes: 1 << 40,
            free_bytes: 1 << 40,
            cores: 1,
            fresh_from: ReplicaId(0),
            is_sound: true,
        };
        let wiped = NodeMeasures { fresh_from: map.next_replica, ..sound };
        for (third, expected) in [
            (wiped, None),
            (NodeMeasures { free_bytes: 1, ..wiped }, Some("node 3 would have more than 80%")),
            (NodeMeasures { is_sound: false, ..wiped }, Some("node 3 is full, slow")),
            (NodeMeasures { presence: Presence::Gone, ..sound }, Some("no other node")),
        ] {
            let nodes = (1..).map(NodeId).zip([sound, sound, third]).collect();
            let measures = Measures { nodes, ..Measures::default() };
            let reason = blocked_repairs(&map, &measures).pop().map(|(_, reason)| reason);
            let is_rebuilt = due(&map, &measures).iter().any(|planned| planned.change.copies());
            assert_eq!([is_rebuilt, reason.is_none()], [expected.is_none(); 2], "{reason:?}");
            assert!(reason.unwrap_or_default().starts_with(expected.unwrap_or_default()));
        }
    }
}
