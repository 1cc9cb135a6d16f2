//! Repositions a group whose position has expired in a shard that has since been split. Some of the
//! affected listings are now in other shards, which other members may be reading.

use std::collections::BTreeSet;

use platbook_protocol::group::owner::GroupAction;
use platbook_protocol::group::{ConsumerGroup, GroupChange};
use platbook_protocol::lineage::{self, Positions};
use platbook_protocol::map::ShardMap;
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId};
use tokio::time::Instant;

use crate::app::App;
use crate::changes::newest;
use crate::error::Failure;
use crate::groups::membership::Member;
use crate::groups::offsets;
use crate::groups::shard_progress::progress_by_shard;
use crate::problem::ApiError;

/// Seeks the whole group if repositioning this member also affects other shards, and returns
/// whether it did.
///
/// A new snapshot must cover all shards that are related by splits. Members drop a shard's rows
/// when its snapshot begins, and rows received before a split are still filed under the parent even
/// if a child now owns them. Similarly, a catch-up must include the shards that were split off
/// during the gap.
pub(crate) async fn start_again(
    app: &App,
    member: &Member,
    group: &ConsumerGroup,
    map: &ShardMap,
    (before, now): (&Positions, &Positions),
    deadline: Instant,
) -> Result<bool, ApiError> {
    let name = &member.group;
    let again: BTreeSet<ShardId> = now.keys().copied().filter(|s| begins(before, now, s)).collect();
    let family: BTreeSet<ShardId> =
        family(map, &again).into_iter().filter(|shard| group.start.contains_key(shard)).collect();
    let caught_up = caught_up(before, now);
    let is_passed_on = caught_up.iter().any(|(shard, from)| {
        let mut births = map.births().into_iter();
        births.any(|birth| birth.parent == *shard && birth.seq > *from)
    });
    if family.is_subset(&again) && !is_passed_on {
        return Ok(false);
    }
    let shards: Vec<ShardId> = family.iter().copied().collect();
    let newest = newest::newest(app, &shards, deadline).await?;
    let read = offsets::read(app, group.start.keys().copied(), Some(name), deadline).await;
    let mut start = Positions::new();
    for (shard, progress) in progress_by_shard(group, &read) {
        let unknown = |reason: String| Failure::Unavailable { shard, reason: reason.into() };
        let position = match newest.get(&shard) {
            Some(seq) => Position::State { seq: *seq, cursor: Vec::new() },
            None => progress.map_err(unknown)?.position,
        };
        start.insert(shard, position);
    }
    for (shard, from) in caught_up {
        if !family.contains(&shard) {
            lineage::replace(map, &mut start, (shard, from), now[&shard].clone());
        }
    }
    let action = GroupAction::Restart(GroupChange::Seek { start });
    let group = app.groups.change_present(name, &member.requester, action, deadline).await?;
    offsets::create(app, name, &group, deadline).await?;
    Ok(true)
}

/// Returns whether the shard was repositioned to a snapshot.
fn begins(before: &Positions, now: &Positions, shard: &ShardId) -> bool {
    let is_state =
        |positions: &Positions| matches!(positions.get(shard), Some(Position::State { .. }));
    is_state(now) && !is_state(before)
}

/// Returns the shards that were repositioned to a catch-up, with their original positions.
fn caught_up(before: &Positions, now: &Positions) -> Vec<(ShardId, Seq)> {
    let replaced = |(shard, now): (&ShardId, &Position)| match (before.get(shard)?, now) {
        (Position::Follow { seq }, Position::CatchUp { .. }) => Some((*shard, *seq)),
        _ => None,
    };
    now.iter().filter_map(replaced).collect()
}

/// Returns the shards in `of` and every shard related to them by splits.
fn family(map: &ShardMap, of: &BTreeSet<ShardId>) -> BTreeSet<ShardId> {
    let mut family = of.clone();
    loop {
        let known = family.len();
        for (child, origin) in &map.transitions.origins {
            if family.contains(child) || family.contains(&origin.parent) {
                family.extend([*child, origin.parent]);
            }
        }
        if family.len() == known {
            return family;
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::NodeId;
    use platbook_protocol::map::{ClusterId, Node, Origin};

    use super::*;

    #[test]
    fn shards_related_by_splits_restart_together() {
        let node = Node { id: NodeId(1), address: "127.0.0.1:1".into(), zone: String::new() };
        let mut map = ShardMap::initial(ClusterId(1), vec![node], 4);
        let origin = |parent| Origin { parent: ShardId(parent), seq: Some(Seq(1)), epoch: 2 };
        map.transitions.origins = [(ShardId(3), origin(1)), (ShardId(4), origin(3))].into();
        assert_eq!(family(&map, &[ShardId(4)].into()), [1, 3, 4].map(ShardId).into());
        assert_eq!(family(&map, &[ShardId(2)].into()), [ShardId(2)].into());
        let state = || Position::State { seq: Seq(1), cursor: Vec::new() };
        let now = [(ShardId(1), state()), (ShardId(2), state())].into();
        let follow = Position::Follow { seq: Seq(1) };
        let before = [(ShardId(1), follow), (ShardId(2), state())].into();
        assert!(begins(&before, &now, &ShardId(1)) && !begins(&before, &now, &ShardId(2)));
        assert_eq!(caught_up(&before, &now), []);
        let rows = Position::CatchUp { after: Seq(1), seq: Seq(9), cursor: Vec::new() };
        let now = [(ShardId(1), rows.clone()), (ShardId(2), rows)].into();
        assert_eq!(caught_up(&before, &now), [(ShardId(1), Seq(1))]);
    }
}
