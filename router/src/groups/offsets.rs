//! Claims, acknowledges and reads group offsets. Each offset is stored in the shard it refers to.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use platbook_protocol::command::{Operation, Outcome};
use platbook_protocol::group::calls::{Offsets, ReadOffsets};
use platbook_protocol::group::offset::progress;
use platbook_protocol::group::{Claim, ConsumerGroup, OffsetOutcome};
use platbook_protocol::lineage::Positions;
use platbook_protocol::token::Position;
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;

use super::committed::{Division, Scope};
use crate::app::App;
use crate::error::Failure;

/// The results of claims or acknowledgements, by shard: the group's position, or `None` where a
/// later generation has claimed the shard.
pub(crate) type Outcomes = BTreeMap<ShardId, Option<Position>>;

/// Creates the first offsets of a group, so that shards keep their changes for it before a member
/// reads. Offsets that a member has already claimed stay as they are.
pub(crate) async fn create(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    deadline: Instant,
) -> Result<(), Failure> {
    // Claim with the oldest generation, so that no member is fenced.
    let group = ConsumerGroup { generation: group.origin, ..group.clone() };
    let shards: Vec<ShardId> = group.start.keys().copied().collect();
    claim(app, name, &group, &shards, deadline).await.map(drop)
}

/// Claims shards for a member, in this generation of the group.
pub(crate) async fn claim(
    app: &App,
    name: &str,
    group: &ConsumerGroup,
    shards: &[ShardId],
    deadline: Instant,
) -> Result<Outcomes, Failure> {
    let ops = shards.iter().filter_map(|shard| {
        let start = group.start.get(shard)?.clone();
        let (origin, generation, lease) = (group.origin, group.generation, group.settings.lease);
        let claim = codec::encode(&Claim { origin, generation, start, lease });
        Some((*shard, Operation::Claim { group: name, claim: &claim }.encode()))
    });
    let claimed = propose(app, ops.collect(), deadline).await;
    // A member that has lost one of these shards then learns it from its next acknowledgement.
    app.committed.forget(name);
    claimed
}

/// Acknowledges everything up to these positions, for a member of `generation`.
pub(crate) async fn acknowledge(
    app: &App,
    name: &str,
    generation: u64,
    positions: &BTreeMap<ShardId, Position>,
    deadline: Instant,
) -> Result<Outcomes, Failure> {
    let ops = positions.iter().map(|(shard, position)| {
        let position = codec::encode(position);
        let op = Operation::Acknowledge { group: name, generation, position: &position };
        (*shard, op.encode())
    });
    propose(app, ops.collect(), deadline).await
}

/// Divides the positions of an acknowledgement into those to propose and those that are committed.
pub(crate) async fn divide(
    app: &App,
    name: &str,
    scope: Scope,
    positions: Positions,
    deadline: Instant,
) -> Result<(Positions, Positions), Failure> {
    let Division { mut moved, mut unmoved, needs_reading } =
        app.committed.divide(name, scope, positions);
    if !needs_reading {
        return Ok((moved, unmoved));
    }
    let shards: Vec<ShardId> = unmoved.keys().copied().collect();
    for (shard, report) in read(app, shards.into_iter(), Some(name), deadline).await {
        let is_committed = report?.offsets.iter().any(|(_, found)| {
            found.offset.generation == scope.generation
                && progress(&found.offset.position) >= progress(&unmoved[&shard])
        });
        if !is_committed {
            moved.extend(unmoved.remove_entry(&shard));
        }
    }
    app.committed.record(name, scope, unmoved.clone());
    Ok((moved, unmoved))
}

async fn propose(
    app: &App,
    ops: Vec<(ShardId, Bytes)>,
    deadline: Instant,
) -> Result<Outcomes, Failure> {
    let request = app.next_request_number();
    let asked = ops.into_iter().map(|(shard, op)| async move {
        let mut outcomes = app.shards.propose(shard, request, vec![op], deadline).await;
        let unexpected = || Failure::Unknown { shard, reason: "unexpected response type".into() };
        match outcomes.pop().ok_or_else(unexpected)?? {
            Outcome::Offset(OffsetOutcome::Stands(position)) => Ok((shard, Some(position))),
            Outcome::Offset(OffsetOutcome::Stale { .. }) => Ok((shard, None)),
            _ => Err(unexpected()),
        }
    });
    // Waits for all of them, since each shard has its own result.
    join_all(asked).await.into_iter().collect()
}

/// Deletes a deleted group's offsets from all reachable shards; the others detect the deletion
/// later. The offsets of a newer group with the same name are preserved.
pub(crate) async fn delete(app: &App, name: &str, group: &ConsumerGroup, deadline: Instant) {
    let request = app.next_request_number();
    let found = read(app, group.start.keys().copied(), Some(name), deadline).await;
    let found = found.into_iter().filter_map(|(shard, report)| Some((shard, report.ok()?)));
    join_all(found.flat_map(|(shard, report)| {
        let offsets = report.offsets.into_iter().map(|(_, found)| found.offset);
        offsets.filter(|offset| offset.origin == group.origin).map(move |offset| {
            let op =
                Operation::ForgetOffset { group: name, generation: offset.generation }.encode();
            app.shards.propose(shard, request, vec![op], deadline)
        })
    }))
    .await;
}

/// Reads the offsets of one group, or of all groups, and returns a result for each shard.
pub(crate) async fn read(
    app: &App,
    shards: impl Iterator<Item = ShardId>,
    group: Option<&str>,
    deadline: Instant,
) -> BTreeMap<ShardId, Result<Offsets, Failure>> {
    let asked = shards.map(|shard| async move {
        let encode = |deadline_ms| {
            let group = group.map(str::to_string);
            codec::encode(&ReadOffsets { shard, deadline_ms, group }).into()
        };
        let found = app.shards.leaders().read(shard, "offsets", deadline, encode).await;
        (shard, found)
    });
    join_all(asked).await.into_iter().collect()
}
