//! Preserves per-listing order for consumer groups across shard splits.
//!
//! A child shard is withheld until the group has acknowledged its ancestors' changes up to the
//! split. Otherwise one member could process a change before another member has processed an
//! earlier change to the same listing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::group::ConsumerGroup;
use platbook_protocol::lineage::Positions;
use platbook_protocol::map::ShardMap;
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId};
use tokio::time::Instant;

use super::offsets;
use crate::app::App;

/// How often the group's offsets are polled while a member waits for other members.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The sequence number that must be acknowledged in each shard.
pub(crate) type Needs = BTreeMap<ShardId, Seq>;

/// Returns the changes that other members must acknowledge before the owner of `own` may read
/// `shard`.
fn needs_of(map: &ShardMap, group: &ConsumerGroup, own: &Positions, shard: ShardId) -> Needs {
    let (mut needs, mut at) = (Needs::new(), shard);
    while let Some(origin) = map.transitions.origins.get(&at) {
        if let Some(born) = origin.seq
            && group.start.contains_key(&origin.parent)
            && !own.contains_key(&origin.parent)
        {
            let need = needs.entry(origin.parent).or_insert(born);
            *need = born.max(*need);
        }
        at = origin.parent;
    }
    needs
}

/// Removes from `positions` the shards that must wait for other members, and returns the
/// outstanding acknowledgements.
pub(crate) async fn hold_back(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    (map, positions): (&ShardMap, &mut Positions),
    deadline: Instant,
) -> Needs {
    let needs_of = |shard: &ShardId| (*shard, needs_of(map, group, positions, *shard));
    let needs: Vec<(ShardId, Needs)> = positions.keys().map(needs_of).collect();
    let asked: BTreeSet<ShardId> =
        needs.iter().flat_map(|(_, needs)| needs.keys().copied()).collect();
    if asked.is_empty() {
        return Needs::new();
    }
    let acknowledged = acknowledged(app, name, group, asked, deadline).await;
    let mut open = Needs::new();
    for (shard, needs) in needs {
        let is_open = |(shard, born): &(ShardId, Seq)| acknowledged.get(shard) < Some(born);
        let left: Needs = needs.into_iter().filter(is_open).collect();
        if !left.is_empty() {
            positions.remove(&shard);
            open.extend(left);
        }
    }
    open
}

/// Returns the last acknowledged change in each shard, omitting shards that are unreachable or
/// still in a snapshot or catch-up.
async fn acknowledged(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    shards: BTreeSet<ShardId>,
    deadline: Instant,
) -> BTreeMap<ShardId, Seq> {
    let read = offsets::read(app, shards.into_iter(), Some(name), deadline).await;
    let position = |(shard, report): (ShardId, Result<_, _>)| {
        let report: platbook_protocol::group::calls::Offsets = report.ok()?;
        let mut offsets = report.offsets.into_iter().map(|(_, found)| found.offset);
        match offsets.find(|offset| offset.origin == group.origin)?.position {
            Position::Follow { seq } => Some((shard, seq)),
            Position::State { .. } | Position::CatchUp { .. } => None,
        }
    };
    read.into_iter().filter_map(position).collect()
}

/// Completes when the group has acknowledged all of `needs`. Never completes if it is empty.
pub(crate) async fn until_acknowledged(
    app: Arc<App>,
    name: String,
    group: ConsumerGroup,
    needs: Needs,
) {
    if needs.is_empty() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let deadline = Instant::now() + 4 * LOOK_INTERVAL;
        let shards = needs.keys().copied().collect();
        let acknowledged = acknowledged(&app, &name, &group, shards, deadline).await;
        if needs.iter().all(|(shard, born)| acknowledged.get(shard) >= Some(born)) {
            return;
        }
    }
}

/// Returns the shards in `positions` that are parents of others in it, with their split points.
/// They are acknowledged first, so that a crash cannot leave a child ahead of its parent.
pub(crate) fn parents(map: &ShardMap, positions: &Positions) -> Needs {
    let both = map.births().into_iter().filter(|birth| {
        positions.contains_key(&birth.parent) && positions.contains_key(&birth.child)
    });
    let mut needs = Needs::new();
    for birth in both {
        let need = needs.entry(birth.parent).or_insert(birth.seq);
        *need = birth.seq.max(*need);
    }
    needs
}

#[cfg(test)]
mod tests {
    use platbook_protocol::NodeId;
    use platbook_protocol::group::{GroupSettings, Lease};
    use platbook_protocol::map::{ClusterId, Node, Origin};

    use super::*;

    #[test]
    fn a_member_waits_for_the_ancestors_of_its_shards_that_others_read() {
        let node = Node { id: NodeId(1), address: "127.0.0.1:1".into(), zone: String::new() };
        let mut map = ShardMap::initial(ClusterId(1), vec![node], 4);
        let origin =
            |parent, seq| Origin { parent: ShardId(parent), seq: Some(Seq(seq)), epoch: seq };
        map.transitions.origins = [(2, origin(1, 5)), (3, origin(1, 7)), (4, origin(2, 9))]
            .map(|(shard, origin)| (ShardId(shard), origin))
            .into();
        let follow = || Position::Follow { seq: Seq(0) };
        let of = |shards: &[u32]| -> Positions {
            shards.iter().map(|shard| (ShardId(*shard), follow())).collect()
        };
        let group = ConsumerGroup {
            settings: GroupSettings { query: Vec::new(), lease: Lease { ms: 1, bytes: 1 } },
            ownership: platbook_protocol::group::Ownership::Adoptable,
            secret: [0; 32],
            start: of(&[1, 2, 3, 4]),
            origin: 1,
            generation: 1,
            is_paused: false,
            members: BTreeMap::new(),
        };
        let needs = |own: &[u32], shard| needs_of(&map, &group, &of(own), ShardId(shard));
        assert_eq!(needs(&[4], 4), [(ShardId(1), Seq(5)), (ShardId(2), Seq(9))].into());
        assert_eq!(needs(&[2, 4], 4), [(ShardId(1), Seq(5))].into());
        assert_eq!(needs(&[1, 3], 3), Needs::new());
        assert_eq!(needs(&[1], 1), Needs::new());
        let first = [(ShardId(1), Seq(7)), (ShardId(2), Seq(9))].into();
        assert_eq!(parents(&map, &of(&[1, 2, 3, 4])), first);
        assert_eq!(parents(&map, &of(&[1, 4])), Needs::new());
    }
}
