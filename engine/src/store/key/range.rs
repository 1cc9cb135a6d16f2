//! Key ranges that are read or deleted together.

use platbook_protocol::{ShardId, Slot, SlotRange, TimeMs, Zip};

use super::{
    CHECKPOINT, COUNTED, DUE, DueKind, EFFECTS, GROUP, Key, MAP, OFFSET, QUARANTINE, REGISTER, ROW,
    ROW_METADATA, SCOPES_END, SHARD_SCOPE, SLOT_SCOPE, SUSPECT, TALLIES, WITNESS, ZIP, join,
    shard_key, slot_key,
};

/// An upper bound for all keys.
pub(in crate::store) const END: &[u8] = &[SCOPES_END];

/// A key range with an exclusive upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct KeyRange {
    pub(in crate::store) lower: Vec<u8>,
    pub(in crate::store) upper: Vec<u8>,
}

impl KeyRange {
    /// A range without keys.
    pub(in crate::store) fn nothing() -> KeyRange {
        KeyRange { lower: vec![SCOPES_END], upper: vec![SCOPES_END] }
    }

    pub(in crate::store) fn contains(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && key < self.upper.as_slice()
    }
}

/// All keys of a shard's own scope.
pub(in crate::store) fn shard_range(shard: ShardId) -> KeyRange {
    let lower = [&[SHARD_SCOPE][..], &shard.0.to_be_bytes()].concat();
    let upper = match shard.0.checked_add(1) {
        Some(next) => [&[SHARD_SCOPE][..], &next.to_be_bytes()].concat(),
        None => vec![SLOT_SCOPE],
    };
    KeyRange { lower, upper }
}

/// All shard-scoped keys.
pub(in crate::store) fn all_shards() -> KeyRange {
    KeyRange { lower: vec![SHARD_SCOPE], upper: vec![SLOT_SCOPE] }
}

/// Returns the shard of a shard-scoped key.
pub(in crate::store) fn shard_of(key: &[u8]) -> Option<ShardId> {
    Some(ShardId(u32::from_be_bytes(*key.strip_prefix(&[SHARD_SCOPE])?.first_chunk()?)))
}

/// All keys of the slots.
pub(in crate::store) fn slots_range(slots: SlotRange) -> KeyRange {
    let lower = [&[SLOT_SCOPE][..], &slots.first.0.to_be_bytes()].concat();
    let upper = match slots.last.0.checked_add(1) {
        Some(next) => [&[SLOT_SCOPE][..], &next.to_be_bytes()].concat(),
        None => vec![SCOPES_END],
    };
    KeyRange { lower, upper }
}

/// Returns the ranges of replicated keys, in order. They skip the numerous effects records; use
/// [`Key::is_local`] to exclude the remaining local keys.
pub(in crate::store) fn replicated_ranges(
    shard: ShardId,
    slots: Option<SlotRange>,
) -> Vec<KeyRange> {
    // Only the journal precedes the state.
    let lower = Key::State(shard).encode();
    let upper = shard_range(shard).upper;
    let effects = effects_range(shard, 0, u64::MAX);
    let scope =
        [KeyRange { lower, upper: effects.lower }, KeyRange { lower: effects.upper, upper }];
    scope.into_iter().chain(slots.map(slots_range)).collect()
}

/// All keys.
pub(in crate::store) fn everything() -> KeyRange {
    KeyRange { lower: vec![SHARD_SCOPE], upper: vec![SCOPES_END] }
}

/// The key ranges of a shard, in order.
pub(in crate::store) fn ranges_of(shard: ShardId, slots: Option<SlotRange>) -> Vec<KeyRange> {
    std::iter::once(shard_range(shard)).chain(slots.map(slots_range)).collect()
}

/// All effects of the shard whose log index is in `first..end`.
pub(in crate::store) fn effects_range(shard: ShardId, first: u64, end: u64) -> KeyRange {
    KeyRange {
        lower: Key::Effects(shard, first).encode(),
        upper: match end {
            u64::MAX => shard_key(shard, EFFECTS + 1),
            end => Key::Effects(shard, end).encode(),
        },
    }
}

/// The part `kind` of the time index, for times before `before`.
pub(in crate::store) fn due_range(shard: ShardId, kind: DueKind, before: TimeMs) -> KeyRange {
    let lower = join(shard_key(shard, DUE), &[&[kind.byte()]]);
    let upper = join(lower.clone(), &[&before.0.to_be_bytes()]);
    KeyRange { lower, upper }
}

/// The unconfirmed decisions of the log entries up to and including `through`.
pub(in crate::store) fn unconfirmed_range(shard: ShardId, through: u64) -> KeyRange {
    let upper = join(Key::Unconfirmed(shard, through).encode(), &[&[0]]);
    KeyRange { lower: Key::Unconfirmed(shard, 0).encode(), upper }
}

/// The offsets of all groups in the shard.
pub(in crate::store) fn offsets_range(shard: ShardId) -> KeyRange {
    KeyRange { lower: shard_key(shard, OFFSET), upper: shard_key(shard, OFFSET + 1) }
}

/// All consumer groups.
pub(in crate::store) fn groups_range(shard: ShardId) -> KeyRange {
    KeyRange { lower: shard_key(shard, GROUP), upper: shard_key(shard, GROUP + 1) }
}

/// All checkpoints.
pub(in crate::store) fn checkpoints_range(shard: ShardId) -> KeyRange {
    KeyRange { lower: shard_key(shard, CHECKPOINT), upper: shard_key(shard, CHECKPOINT + 1) }
}

/// The witnesses of the ZIPs from the slot `first` on.
pub(in crate::store) fn witnesses_range(shard: ShardId, first: Slot) -> KeyRange {
    let lower = join(shard_key(shard, WITNESS), &[&first.0.to_be_bytes()]);
    KeyRange { lower, upper: shard_key(shard, WITNESS + 1) }
}

/// The keys that store the ledger.
pub(in crate::store) fn ledger_range(shard: ShardId) -> KeyRange {
    KeyRange { lower: shard_key(shard, COUNTED), upper: shard_key(shard, TALLIES + 1) }
}

/// The range that holds the keys which the ledger counts.
pub(in crate::store) fn counted_range(shard: ShardId, slots: Option<SlotRange>) -> KeyRange {
    let system = || KeyRange { lower: shard_key(shard, MAP), ..checkpoints_range(shard) };
    slots.map_or_else(system, slots_range)
}

/// Returns the bucket of a key whose kind the ledger counts. A write reads such a key before it
/// replaces it, so the old value is at hand.
pub(in crate::store) fn bucket_of(key: &[u8]) -> Option<usize> {
    match *key {
        [SLOT_SCOPE, high, _, REGISTER | QUARANTINE | SUSPECT | ROW_METADATA, ..] => {
            Some(high.into())
        }
        [SHARD_SCOPE, 0, 0, 0, 0, MAP..=CHECKPOINT, ..] => Some(0),
        _ => None,
    }
}

/// All rows of a ZIP.
pub(in crate::store) fn zip_range(zip: Zip) -> KeyRange {
    ids_after(Key::Row(zip, "").encode())
}

/// The metadata of all rows of a ZIP.
pub(in crate::store) fn zip_metadata_range(zip: Zip) -> KeyRange {
    ids_after(Key::RowMetadata(zip, "").encode())
}

fn ids_after(lower: Vec<u8>) -> KeyRange {
    let mut upper = lower.clone();
    // The separator is 0, so replacing it with 1 bounds exactly this ZIP's rows.
    *upper.last_mut().expect("the separator ends the key") = 1;
    KeyRange { lower, upper }
}

/// A list that is partitioned by slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum SlotList {
    Quarantine,
    Suspects,
    Zips,
    Rows,
    RowMetadata,
}

impl SlotList {
    /// Splits a key into its list, its slot and the rest, without validating it.
    pub(in crate::store) fn of(key: &[u8]) -> Option<(SlotList, Slot, &[u8])> {
        let ([_, _, _, kind], name) = key.split_first_chunk()?;
        let list = match *kind {
            QUARANTINE => SlotList::Quarantine,
            SUSPECT => SlotList::Suspects,
            ZIP => SlotList::Zips,
            ROW => SlotList::Rows,
            ROW_METADATA => SlotList::RowMetadata,
            _ => return None,
        };
        Some((list, slot_of(key)?, name))
    }

    /// The keys of this list in one slot.
    pub(in crate::store) fn range(self, slot: Slot) -> KeyRange {
        let kind = match self {
            SlotList::Quarantine => QUARANTINE,
            SlotList::Suspects => SUSPECT,
            SlotList::Zips => ZIP,
            SlotList::Rows => ROW,
            SlotList::RowMetadata => ROW_METADATA,
        };
        KeyRange { lower: slot_key(slot, kind, &[]), upper: slot_key(slot, kind + 1, &[]) }
    }
}

/// The registers of one slot.
pub(in crate::store) fn registers_range(slot: Slot) -> KeyRange {
    KeyRange { lower: slot_key(slot, REGISTER, &[]), upper: slot_key(slot, REGISTER + 1, &[]) }
}

/// Splits a slot-scoped key into its slot and the rest.
pub(in crate::store) fn split_slot(key: &[u8]) -> Option<(Slot, &[u8])> {
    Some((slot_of(key)?, key.get(3..)?))
}

/// Reverses [`split_slot`].
pub(in crate::store) fn within_slot(slot: Slot, rest: &[u8]) -> Vec<u8> {
    [&[SLOT_SCOPE][..], &slot.0.to_be_bytes(), rest].concat()
}

/// Returns the slot of a slot-scoped key.
pub(in crate::store) fn slot_of(key: &[u8]) -> Option<Slot> {
    match key {
        [SLOT_SCOPE, high, low, ..] => Some(Slot(u16::from_be_bytes([*high, *low]))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZIP_A: Zip = Zip::Code(*b"94110");

    #[test]
    fn a_zip_range_contains_only_its_rows() {
        let range = zip_range(ZIP_A);
        assert!(range.contains(&Key::Row(ZIP_A, "A").encode()));
        assert!(range.contains(&Key::Row(ZIP_A, "\u{10ffff}").encode()));
        assert!(!range.contains(&Key::Zip(ZIP_A).encode()));
        assert!(!range.contains(&Key::Row(Zip::Unknown, "A").encode()));
    }

    #[test]
    fn ranges_end_where_the_next_shard_begins() {
        let all = SlotRange { first: Slot(0), last: Slot(u16::MAX) };
        assert!(slots_range(all).contains(&[SLOT_SCOPE, 0xff, 0xff, 0xff, 0xff]));
        assert_eq!(shard_range(ShardId(1)).upper, shard_range(ShardId(2)).lower);
        assert!(shard_range(ShardId(u32::MAX)).contains(&Key::State(ShardId(u32::MAX)).encode()));
    }
}
