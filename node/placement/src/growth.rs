//! Selects shards to split because of their size or write rate.

use platbook_protocol::ShardId;
use platbook_protocol::map::{SHARD_BYTES_MAX, Shard, shards_for};
use platbook_protocol::token::SHARDS_MAX;

use crate::change::{Change, PlannedChange, Reason};
use crate::model::Model;

/// Changes per second at which a shard is considered busy.
const BUSY_CHANGES_PER_S: f64 = 2_000.0;

/// Returns the next split, if any. Only one split runs at a time.
pub(crate) fn due(model: &Model<'_>) -> Option<PlannedChange> {
    let is_splitting = model.map.transitions.origins.values().any(|origin| origin.seq.is_none());
    // The system shard does not count towards the limit.
    if is_splitting || model.map.shards.len() > SHARDS_MAX {
        return None;
    }
    let data = || model.map.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM);
    let may_split = |shard: &&Shard| {
        shard.slots.is_some_and(|slots| slots.first < slots.last)
            && !model.is_changing(shard)
            && shard.replicas.iter().all(|r| model.has_capacity(r.node))
    };
    let planned = |shard: &Shard, reason| {
        Some(PlannedChange { change: Change::Split { shard: shard.id }, reason })
    };
    let large = data().filter(may_split).max_by_key(|shard| model.bytes(shard.id))?;
    if model.bytes(large.id) >= SHARD_BYTES_MAX {
        return planned(large, Reason::Large { gib: model.bytes(large.id) >> 30 });
    }
    let wanted = shards_for(model.cores());
    let rate = |shard: &Shard| model.changes_per_s(shard.id);
    let busy = data().filter(may_split).max_by(|a, b| rate(a).total_cmp(&rate(b)))?;
    let has_cores = (data().count() as u32) < wanted;
    (has_cores && rate(busy) >= BUSY_CHANGES_PER_S)
        .then(|| planned(busy, Reason::Busy { shards: wanted }))?
}
