//! Combines surviving replicas in one store and rebuilds the metadata of its shards.

use std::sync::Arc;

use bytes::Bytes;
use platbook_protocol::map::{Shard, ShardMap};
use platbook_protocol::{Revision, ShardId, TimeMs};

use super::repair::Repair;
use crate::error::StoreError;
use crate::store::db::{Access, Batch, Db, Snapshot};
use crate::store::key::{self, Key, KeyRange};
use crate::store::value::map;
use crate::store::value::state::{Membership, State, encode_replica};
use crate::store::{Position, ShardStore, Store};

/// The position of a rebuilt shard. As after a split, no log entry exists at this position, so new
/// replicas start from a snapshot.
const START: Position = Position { term: 0, index: 0 };
/// A write batch is applied once it reaches this size.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The origin of one shard of the new cluster.
#[derive(Debug)]
pub struct ShardSource {
    /// A replica that owns at least the shard's slots, or `None` to leave the shard empty.
    pub replica: Option<ShardStore>,
    /// The shard's new Raft membership.
    pub membership: Bytes,
}

/// The content of a rebuilt shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SalvagedShard {
    /// Live listings.
    pub listings: u64,
    /// The greatest revision that the source had received, or zero if there is none.
    pub newest: Revision,
}

/// The result of [`Store::assemble`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// The shards, in the order of the map.
    pub shards: Vec<SalvagedShard>,
    /// Listings whose latest version was lost, and which reverted to an earlier one.
    pub reverted: u64,
    /// Listings of which no version survived.
    pub missing: u64,
    /// Listings whose row survived without its timestamps, so that older messages can replace it.
    pub unordered: u64,
    /// The consumer groups that were dropped, because their positions are meaningless now.
    pub groups: Vec<String>,
}

impl Store {
    /// Turns this fork into the only node of `map`. `sources` has one element per shard of the map,
    /// whose data shards must be in slot order. Handles to this store's shards become invalid.
    pub fn assemble(
        &self,
        map: &ShardMap,
        sources: Vec<ShardSource>,
        now: TimeMs,
    ) -> Result<SalvageReport, StoreError> {
        assert_eq!(map.shards.len(), sources.len(), "every shard has a source");
        let db = &self.shared.db;
        let system = sources[0].replica.as_ref().map(|system| system.inner.db().snapshot());
        clear(db, &key::all_shards())?;
        let groups = system.map(|system| copy_system(&system, db)).transpose()?;
        for (shard, source) in map.shards.iter().zip(&sources) {
            self.copy_slots(shard, source.replica.as_ref())?;
        }
        let mut states: Vec<State> = sources.iter().map(|one| initial_state(one, now)).collect();
        let mut report = Repair::run(db, map, &mut states, now)?;
        report.groups = groups.unwrap_or_default();

        // New revisions must exceed every surviving one, even if a lost node's clock was ahead.
        let newest = report.shards.iter().map(|shard| shard.newest).max().unwrap_or_default();
        let mut batch = Batch::default();
        batch.put(&Key::Map(ShardId::SYSTEM).encode(), &map::encode(map));
        for ((shard, source), mut state) in map.shards.iter().zip(sources).zip(states) {
            state.floor = state.floor.max(newest.next());
            let membership = Membership { position: Some(START), bytes: source.membership };
            batch.put(&Key::State(shard.id).encode(), &state.encode());
            batch.put(&Key::Membership(shard.id).encode(), &membership.encode());
            batch.put(&Key::Replica(shard.id).encode(), &encode_replica(shard.replicas[0].id));
        }
        db.write(batch)?;
        Ok(report)
    }

    fn copy_slots(&self, shard: &Shard, source: Option<&ShardStore>) -> Result<(), StoreError> {
        let Some(range) = shard.slots.map(key::slots_range) else { return Ok(()) };
        if source.is_some_and(|source| Arc::ptr_eq(&source.inner.shared, &self.shared)) {
            return Ok(());
        }
        let db = &self.shared.db;
        clear(db, &range)?;
        let Some(source) = source else { return Ok(()) };
        rewrite(&source.inner.db().snapshot(), &range, db, |key, value, batch| {
            batch.put(key, value);
            Ok(())
        })
    }
}

/// Returns a shard's state before its quarantine is counted. Sequence numbers continue, because
/// rows record them.
fn initial_state(source: &ShardSource, now: TimeMs) -> State {
    let mut old = source.replica.as_ref().map(|old| old.inner.shown_state()).unwrap_or_default();
    let horizons = old.horizons();
    if horizons.error_ms(now) > Some(0) {
        // The configured retention is unknown here, but the last sweep applied it.
        let retention_ms = horizons.swept_at().0.saturating_sub(horizons.registers.0);
        old.set_horizons(horizons.reset(now, retention_ms));
    }
    State {
        position: Some(START),
        quarantine_count: 0,
        quarantine_bytes: 0,
        markers_behind: old.seq,
        split: None,
        // The repair bypasses the ledger, so the new cluster counts again.
        contents: None,
        horizon_before_reset: None,
        command_sum: None,
        ..old
    }
}

/// Copies the dictionaries and settings, and returns the names of the consumer groups.
fn copy_system(from: &Snapshot, to: &Db) -> Result<Vec<String>, StoreError> {
    let mut groups = Vec::new();
    rewrite(from, &key::shard_range(ShardId::SYSTEM), to, |bytes, value, batch| {
        let key = key::decode_stored(bytes)?;
        if let Key::Dictionary(..) | Key::Setting(..) = key {
            batch.put(bytes, value);
        } else if let Key::Group(_, name) = key {
            groups.push(name.to_string());
        }
        Ok(())
    })?;
    Ok(groups)
}

pub(super) fn clear(db: &Db, range: &KeyRange) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    batch.delete_range(&range.lower, &range.upper);
    db.write(batch)
}

/// Calls `visit` for each key and value in `range`, and applies its writes to `to`.
pub(super) fn rewrite(
    from: &Snapshot,
    range: &KeyRange,
    to: &Db,
    mut visit: impl FnMut(&[u8], &[u8], &mut Batch) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut cursor = from.cursor(&range.lower, &range.upper, Access::Bulk)?;
    let mut batch = Batch::default();
    while let Some((key, value)) = cursor.entry() {
        visit(key, value, &mut batch)?;
        if batch.bytes() >= BATCH_BYTES_MAX {
            to.write(std::mem::take(&mut batch))?;
        }
        cursor.advance()?;
    }
    to.write(batch)
}
