//! Compares a whole replica with its ledger, in steps.

use platbook_protocol::{Slot, SlotRange};

use super::cursor::CheckedCursor;
use crate::error::StoreError;
use crate::store::Store;
use crate::store::db::Batch;
use crate::store::key::{self, Key};
use crate::store::shard::{ShardStore, read_at};
use crate::store::value::state::State;

/// After this many steps, a check takes a new snapshot at the next bucket. A snapshot keeps
/// overwritten values on disk, and a scrub may take days.
const SNAPSHOT_STEPS: u32 = 16;

/// A pass over a replica, which may keep applying entries meanwhile.
pub struct Check {
    store: ShardStore,
    /// Where the next snapshot is opened, or `None` at the end.
    from: Option<Vec<u8>>,
    /// Where the scrub of the shard's own scope continues.
    own_scope: Option<Vec<u8>>,
    cursor: Option<CheckedCursor>,
    steps: u32,
}

impl Check {
    /// Prepares a check without reading anything.
    pub fn new(store: ShardStore) -> Check {
        Check { store, from: Some(Vec::new()), own_scope: None, cursor: None, steps: 0 }
    }

    /// Like [`Check::new`], but also reads the keys that only their checksums protect.
    pub fn scrubbing(store: ShardStore) -> Check {
        Check { own_scope: Some(Vec::new()), ..Check::new(store) }
    }

    /// Reads up to about `bytes_max` bytes and returns their number, or `None` after the end.
    ///
    /// # Errors
    ///
    /// Fails if the replica is unreadable, or [contradicts](StoreError::is_contradiction) itself.
    pub fn step(&mut self, bytes_max: u64) -> Result<Option<u64>, StoreError> {
        if let Some(from) = &self.own_scope {
            let scrubbed = self.store.scrub(Some(from), bytes_max)?;
            self.own_scope = scrubbed.next.filter(|next| key::shard_of(next).is_some());
            return Ok(Some(scrubbed.bytes));
        }
        let mut cursor = match (self.cursor.take(), &self.from) {
            (Some(cursor), _) => cursor,
            (None, Some(from)) => self.open(from)?,
            (None, None) => return Ok(None),
        };
        self.steps += 1;
        let bucket_start = |key: &[u8]| key::slot_of(key).map(|slot| Slot(slot.0 & 0xff00));
        let begun = cursor.entry().and_then(|(key, _)| bucket_start(key));
        let mut bytes = 0;
        while let Some((key, value)) = cursor.entry() {
            // Arriving in a bucket has verified all earlier ones.
            if let Some(first) = bucket_start(key).filter(|first| Some(*first) != begun)
                && self.steps >= SNAPSHOT_STEPS
            {
                self.from = Some(key::slots_range(SlotRange { first, last: first }).lower);
                self.steps = 0;
                return Ok(Some(bytes));
            }
            if bytes > bytes_max {
                self.cursor = Some(cursor);
                return Ok(Some(bytes));
            }
            key::decode_stored(key)?;
            bytes += (key.len() + value.len()) as u64;
            cursor.advance()?;
        }
        self.from = None;
        Ok(Some(bytes))
    }

    fn open(&self, from: &[u8]) -> Result<CheckedCursor, StoreError> {
        let inner = &self.store.inner;
        let snapshot = inner.db().snapshot();
        let state = read_at(&snapshot, &Key::State(inner.shard), State::decode)?;
        // Any keys in the slots of an empty replica are left over from another.
        let slots = state.and_then(|state| inner.slots_in(&state));
        CheckedCursor::of_shard(inner, &snapshot, slots, from)
    }
}

impl ShardStore {
    /// Reads a whole replica, and returns whether it agrees with its ledger.
    pub fn is_intact(&self) -> Result<bool, StoreError> {
        let mut check = Check::new(self.clone());
        loop {
            match check.step(u64::MAX) {
                Ok(Some(_)) => {}
                Ok(None) => return Ok(true),
                Err(error) if error.is_contradiction() => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether a replica's ledger covers all its keys, as it does soon after an upgrade.
    pub fn is_counted(&self) -> bool {
        self.inner.ledger().is_complete()
    }
}

impl Store {
    /// Deletes the keys of `slots` outside the log, as a fault of the database would.
    pub fn lose_slots_for_test(&self, slots: SlotRange) -> Result<(), StoreError> {
        let range = key::slots_range(slots);
        let mut batch = Batch::default();
        batch.delete_range(&range.lower, &range.upper);
        self.shared.db.write(batch)?;
        self.flush()
    }
}
