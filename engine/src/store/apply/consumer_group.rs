//! Applies consumer group commands. Membership is stored in the system shard and offsets in the
//! data shards. The rules are in `protocol::group`.

use bincode::Decode;
use platbook_protocol::command::Outcome;
use platbook_protocol::group::owner::{GroupAction, GroupRequest};
use platbook_protocol::group::roster::GROUPS_MAX;
use platbook_protocol::group::{Claim, ConsumerGroup, GroupChange, GroupOutcome, OffsetOutcome};
use platbook_protocol::lineage::add_born;
use platbook_protocol::map::ShardMap;
use platbook_protocol::token::Position;
use platbook_protocol::{TimeMs, codec};

use super::{ApplyBatch, Scope};
use crate::command::CommandError;
use crate::error::StoreError;
use crate::store::key::{self, Key};
use crate::store::value::group;

impl ApplyBatch<'_> {
    /// Applies a group change without a requester. `index` is the command's log index.
    pub(super) fn change_group(
        &mut self,
        name: &str,
        mut change: GroupChange,
        now: TimeMs,
        index: u64,
    ) -> Result<GroupOutcome, StoreError> {
        let known = self.overlay.get(&Key::Group(self.shard, name), group::decode)?;
        // A router sends this command until it learns that the format level has been raised.
        if let Some(owned) = known.as_ref().filter(|group| group.owner().is_some()) {
            return Ok(GroupOutcome::Taken(Box::new(owned.clone())));
        }
        self.add_new_shards(known.as_ref(), &mut change)?;
        // Add 1 because a log may start at index 0, and generation 0 means none.
        self.store_group(name, known.is_none(), change.apply(known, now, index + 1))
    }

    /// Applies a group change on behalf of a requester. `index` is the command's log index.
    pub(super) fn request_group(
        &mut self,
        name: &str,
        mut request: GroupRequest,
        now: TimeMs,
        index: u64,
    ) -> Result<GroupOutcome, StoreError> {
        let known = self.overlay.get(&Key::Group(self.shard, name), group::decode)?;
        if let GroupAction::Change(change) | GroupAction::Restart(change) = &mut request.action {
            self.add_new_shards(known.as_ref(), change)?;
        }
        self.store_group(name, known.is_none(), request.apply(known, now, index + 1))
    }

    /// Stores the outcome of a change, unless it would exceed the limit on groups.
    fn store_group(
        &mut self,
        name: &str,
        is_new: bool,
        outcome: GroupOutcome,
    ) -> Result<GroupOutcome, StoreError> {
        if is_new && matches!(outcome, GroupOutcome::Stands(_)) {
            let all = key::groups_range(self.shard);
            if self.overlay.keys(&all, GROUPS_MAX)?.len() >= GROUPS_MAX {
                return Ok(GroupOutcome::Full);
            }
        }
        let key = Key::Group(self.shard, name);
        match &outcome {
            GroupOutcome::Stands(stands) => self.overlay.put(&key, group::encode(stands)),
            GroupOutcome::Gone => self.overlay.delete(&key),
            GroupOutcome::Missing | GroupOutcome::Taken(_) | GroupOutcome::Full => {}
        }
        Ok(outcome)
    }

    /// Adds recently split shards that the caller did not know about, unless the group selects its
    /// shards explicitly.
    fn add_new_shards(
        &self,
        known: Option<&ConsumerGroup>,
        change: &mut GroupChange,
    ) -> Result<(), StoreError> {
        let (settings, start) = match (change, known) {
            (GroupChange::Create { settings, start, .. }, _) => (&*settings, start),
            (GroupChange::Seek { start }, Some(group)) => (&group.settings, start),
            _ => return Ok(()),
        };
        if settings.query.iter().all(|(name, _)| name != "shard")
            && let Some(map) = self.map()?
        {
            add_born(&map, 0, start);
        }
        Ok(())
    }

    /// Adds each shard split off after `epoch` to the groups that consume its parent.
    pub(super) fn extend_groups(
        &mut self,
        map: &ShardMap,
        epoch: u64,
        index: u64,
    ) -> Result<(), StoreError> {
        if map.births().iter().all(|birth| birth.epoch <= epoch) {
            return Ok(());
        }
        for bytes in self.overlay.keys(&key::groups_range(self.shard), GROUPS_MAX)? {
            let key = key::decode_stored(&bytes)?;
            let Some(mut group) = self.overlay.get(&key, group::decode)? else { continue };
            let shards = group.start.len();
            add_born(map, epoch, &mut group.start);
            if group.start.len() > shards {
                // A new generation makes the members rejoin and rebalance.
                group.generation = index + 1;
                self.overlay.put(&key, group::encode(&group));
            }
        }
        Ok(())
    }

    pub(super) fn claim(
        &mut self,
        scope: &Scope,
        name: &str,
        claim: &[u8],
    ) -> Result<Outcome, StoreError> {
        let claim: Claim = self.decode(scope, claim)?;
        let key = Key::Offset(self.shard, name);
        let known = self.overlay.get(&key, group::decode_offset)?;
        Ok(Outcome::Offset(match claim.on(known, scope.stamp.clock) {
            Ok(offset) => {
                self.overlay.put(&key, group::encode_offset(&offset));
                OffsetOutcome::Stands(offset.position)
            }
            Err(generation) => OffsetOutcome::Stale { generation },
        }))
    }

    pub(super) fn acknowledge(
        &mut self,
        scope: &Scope,
        name: &str,
        generation: u64,
        position: &[u8],
    ) -> Result<Outcome, StoreError> {
        let position: Position = self.decode(scope, position)?;
        let key = Key::Offset(self.shard, name);
        let Some(mut offset) = self.overlay.get(&key, group::decode_offset)? else {
            return Ok(Outcome::Offset(OffsetOutcome::Stale { generation: 0 }));
        };
        let done = offset.acknowledge(generation, position, scope.stamp.clock);
        Ok(Outcome::Offset(match done {
            Ok(()) => {
                self.overlay.put(&key, group::encode_offset(&offset));
                OffsetOutcome::Stands(offset.position)
            }
            Err(generation) => OffsetOutcome::Stale { generation },
        }))
    }

    pub(super) fn forget_offset(
        &mut self,
        name: &str,
        generation: u64,
    ) -> Result<Outcome, StoreError> {
        let key = Key::Offset(self.shard, name);
        let known = self.overlay.get(&key, group::decode_offset)?;
        if known.is_some_and(|known| known.generation == generation) {
            self.overlay.delete(&key);
        }
        Ok(Outcome::Noted)
    }

    /// Decodes a value that was validated before it was proposed.
    fn decode<T: Decode<()>>(&self, scope: &Scope, bytes: &[u8]) -> Result<T, StoreError> {
        let ordinal = scope.ordinal;
        codec::decode(bytes).map_err(|source| {
            let index = self.state.position.map_or(0, |position| position.index + 1);
            self.bad_entry(index, CommandError::Codec { ordinal, source })
        })
    }
}
