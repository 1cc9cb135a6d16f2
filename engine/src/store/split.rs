//! Applies a shard split, which moves the upper slots to a child shard in one atomic batch.
//!
//! Registers and rows are keyed by slot rather than by shard, so none is rewritten. The child
//! receives a copy of the parent's metadata, positioned before its first log entry, and the
//! consumer group offsets. Only the time index entries for the moved slots are rewritten, so that
//! cost depends on the number of tombstones and of deleted or unsettled listings. The ledger and
//! the witnesses are divided too, which reads at most one bucket without its rows.
//!
//! # Invariants
//!
//! - After a crash, either both shards exist or the parent is unchanged.
//! - The split is flushed before the child starts, because the child's log cannot rebuild it.
//! - The child inherits the horizons and continues the parent's sequence numbers.
//! - Applying the same split again has no effect.

use std::sync::PoisonError;

use bytes::Bytes;
use platbook_protocol::command::{Command, Split};
use platbook_protocol::lineage::at_birth;
use platbook_protocol::{ReplicaId, Seq, ShardId, Slot, SlotRange, TimeMs};

use super::Reply;
use super::apply::ApplyBatch;
use super::command_sum::CommandSum;
use super::contents::ledger::Ledger;
use super::db::{Access, Batch, MayWait};
use super::key::{self, Due, DueKind, Key, SlotList};
use super::layout::LayoutError;
use super::shard::Inner;
use super::value::row::TotalsByZip;
use super::value::state::{Membership, SplitState, State, encode_replica};
use super::value::{group, journal};
use super::{Entry, EntryBody, Position};
use crate::error::StoreError;

/// The initial position of a child shard. No log entry exists at this position.
const BIRTH: Position = Position { term: 0, index: 0 };

impl Inner {
    /// Applies and flushes a split, after which the child may vote and write. A duplicate split has
    /// no effect.
    pub(super) fn split(&self, entry: &Entry) -> Result<Reply, StoreError> {
        let (before, known) = (self.shown_state(), TotalsByZip::new());
        let ledger = self.ledger();
        let stored = (&known, &*ledger);
        let mut applying =
            ApplyBatch::new((self.shard, self.slots()), self.db(), before, stored, MayWait::Yes);
        applying.entry(entry)?;
        let outcome = applying.finish()?;
        let Some((command, slots)) = self.due_split(entry) else {
            self.db().write(outcome.batch)?;
            self.show(outcome.state, outcome.ledger);
            return Ok(Reply::Split(false));
        };
        let (mut batch, mut state) = (outcome.batch, outcome.state);
        let born = state.seq;
        let (count, bytes) = match state.quarantine_count {
            0 => (0, 0),
            _ => self.quarantined_in(command.slots)?,
        };
        let mut child = State {
            position: Some(BIRTH),
            quarantine_count: count,
            quarantine_bytes: bytes,
            split: Some(SplitState { slots: command.slots, born, parted: born }),
            command_sum: state.command_sum.map(CommandSum::for_child),
            ..state
        };
        state.quarantine_count -= count;
        state.quarantine_bytes -= bytes;
        let kept = SlotRange { last: Slot(command.slots.first.0 - 1), ..slots };
        let earlier = state.split.map_or(Seq(0), |split| split.born);
        state.split = Some(SplitState { slots: kept, born: earlier, parted: born });
        let (lower, upper) = self.divide_ledger(&command, kept, &mut batch)?;
        // If a part of the ledger has been lost, both sums must still show it.
        state.contents = before.contents.map(|sum| sum - ledger.sum() + lower.sum());
        child.contents = before.contents.map(|sum| sum - ledger.sum() + upper.sum());
        batch.put(&Key::State(self.shard).encode(), &state.encode());
        batch.put(&Key::State(command.child).encode(), &child.encode());
        self.found(&command, &mut batch);
        if self.db().get(&Key::JournalStart(self.shard).encode(), |_| ())?.is_some() {
            batch.put(&Key::JournalStart(command.child).encode(), &journal::encode_start(0));
        }
        let agreement = [Key::Tenure, Key::EarlierTenures, Key::Comparison];
        for inherited in [Key::Migration, Key::Eras, Key::Fences].into_iter().chain(agreement) {
            if let Some(value) = self.db().get(&inherited(self.shard).encode(), <[u8]>::to_vec)? {
                batch.put(&inherited(command.child).encode(), &value);
            }
        }
        self.move_time_index(&command, &mut batch)?;
        self.copy_offsets(command.child, born, &mut batch)?;
        self.db().write(batch)?;
        self.db().flush()?;
        self.forget_totals();
        self.counter.reset();
        self.show(state, lower);
        self.shared.splits.send_modify(|count| *count += 1);
        Ok(Reply::Split(true))
    }

    /// Returns the command and the current slots, or `None` if the split no longer applies.
    fn due_split(&self, entry: &Entry) -> Option<(Split, SlotRange)> {
        let EntryBody::Command(payload) = &entry.body else { return None };
        let Ok(Command::Split(command)) = Command::decode(payload) else { return None };
        let slots = self.slots()?;
        let is_due = command.slots.first > slots.first
            && command.slots.first <= command.slots.last
            && command.slots.last == slots.last;
        is_due.then_some((command, slots))
    }

    /// Writes the child's membership and replica ID.
    fn found(&self, command: &Split, batch: &mut Batch) {
        let bytes = Bytes::copy_from_slice(&command.membership);
        let membership = Membership { position: Some(BIRTH), bytes };
        batch.put(&Key::Membership(command.child).encode(), &membership.encode());
        let own = command.replicas.iter().find(|(parent, _)| *parent == self.replica);
        // No replica has ID 0, so any replica placed here later discards this state.
        let owner = own.map_or(ReplicaId(0), |(_, child)| *child);
        batch.put(&Key::Replica(command.child).encode(), &encode_replica(owner));
    }

    /// Writes and returns the ledgers of the parent and the child, and moves the child's witnesses.
    fn divide_ledger(
        &self,
        command: &Split,
        kept: SlotRange,
        batch: &mut Batch,
    ) -> Result<(Ledger, Ledger), StoreError> {
        let snapshot = self.db().snapshot();
        let whole = self.ledger();
        let lower = whole.part(&snapshot, kept, command.slots)?;
        let upper = whole.part(&snapshot, command.slots, kept)?;
        let founded = upper.writes(command.child, &Ledger::default());
        for (key, value) in lower.writes(self.shard, &whole).into_iter().chain(founded) {
            match value {
                Some(value) => batch.put(&key.encode(), &value),
                None => batch.delete(&key.encode()),
            }
        }
        let range = key::witnesses_range(self.shard, command.slots.first);
        let mut cursor = snapshot.cursor(&range.lower, &range.upper, Access::Bulk)?;
        while let Some((bytes, value)) = cursor.entry() {
            if let Key::Witness(_, zip) = key::decode_stored(bytes)? {
                batch.put(&Key::Witness(command.child, zip).encode(), value);
                batch.delete(bytes);
            }
            cursor.advance()?;
        }
        Ok((lower, upper))
    }

    fn move_time_index(&self, command: &Split, batch: &mut Batch) -> Result<(), StoreError> {
        for kind in [DueKind::Marker, DueKind::Dead, DueKind::Unsettled] {
            let range = key::due_range(self.shard, kind, TimeMs(u64::MAX));
            let mut cursor = self.db().cursor(&range.lower, &range.upper, Access::Bulk)?;
            while let Some((bytes, value)) = cursor.entry() {
                if let Key::Due(_, due) = key::decode_stored(bytes)?
                    && command.slots.contains(slot_of(&due))
                {
                    batch.put(&Key::Due(command.child, due).encode(), value);
                    batch.delete(bytes);
                }
                cursor.advance()?;
            }
        }
        Ok(())
    }

    /// Gives each consumer group an offset at the start of the child shard.
    fn copy_offsets(&self, child: ShardId, born: Seq, batch: &mut Batch) -> Result<(), StoreError> {
        let range = key::offsets_range(self.shard);
        let mut cursor = self.db().cursor(&range.lower, &range.upper, Access::Bulk)?;
        while let Some((bytes, value)) = cursor.entry() {
            let stored = key::decode_stored(bytes)?;
            if let Key::Offset(_, name) = stored {
                let offset =
                    group::decode_offset(value).map_err(|source| stored.corrupt(source))?;
                let position = at_birth(&offset.position, born);
                let offset = platbook_protocol::group::Offset { position, ..offset };
                batch.put(&Key::Offset(child, name).encode(), &group::encode_offset(&offset));
            }
            cursor.advance()?;
        }
        Ok(())
    }

    /// Returns the number and total size of the quarantined messages in `slots`.
    fn quarantined_in(&self, slots: SlotRange) -> Result<(u64, u64), StoreError> {
        let all = key::slots_range(slots);
        let mut cursor = self.db().cursor(&all.lower, &all.upper, Access::Bulk)?;
        let (mut count, mut bytes, mut slot) = (0, 0, Some(slots.first));
        while let Some(at) = slot {
            let range = SlotList::Quarantine.range(at);
            cursor.seek(&range.lower)?;
            while let Some((key, value)) = cursor.entry().filter(|(key, _)| range.contains(key)) {
                if let Key::Quarantine(id) = key::decode_stored(key)? {
                    count += 1;
                    bytes += (id.len() + value.len()) as u64;
                }
                cursor.advance()?;
            }
            let found = cursor.entry().and_then(|(key, _)| key::slot_of(key));
            slot = found.and_then(|found| match found == at {
                true => found.0.checked_add(1).map(Slot),
                false => Some(found),
            });
        }
        let known = self.shown_state();
        match count <= known.quarantine_count && bytes <= known.quarantine_bytes {
            true => Ok((count, bytes)),
            false => {
                let what = "the quarantine's contents exceed its recorded total";
                Err(Key::State(self.shard).corrupt(LayoutError::Contradiction { what }))
            }
        }
    }

    fn forget_totals(&self) {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// Returns the slot of the row or register that a time index entry refers to.
fn slot_of(due: &Due<'_>) -> Slot {
    match due {
        Due::Marker { zip, .. } => Slot::of_zip(zip),
        Due::Dead { id, .. } | Due::Unsettled { id, .. } => Slot::of_id(id),
    }
}
