//! Overlays a batch's pending writes on the database, so that each operation sees the writes of
//! earlier ones.

use std::cell::RefCell;

use platbook_protocol::row::Row;
use platbook_protocol::{Seq, Slot, Zip};

use crate::error::StoreError;
use crate::store::contents::ledger::Ledger;
use crate::store::db::{Access, Batch, Db, MayWait, Snapshot};
use crate::store::headcount::Headcount;
use crate::store::key::{Key, KeyRange, SlotList};
use crate::store::layout::LayoutError;
use crate::store::ordering_cache::Cause;
use crate::store::value::row::RowRecord;
use crate::store::value::tally::Tally;
use crate::store::working_set::{CellId, WorkingSet, Write};

/// The database as a batch sees it.
pub(super) struct Overlay<'a> {
    db: &'a Db,
    may_wait: MayWait,
    /// Whether a row without metadata cannot exist.
    has_all_metadata: bool,
    pub(super) set: RefCell<WorkingSet<'a>>,
}

/// The state of a row before an operation.
#[derive(Clone, Debug)]
pub(super) struct KnownRow {
    pub(super) row: Row,
    pub(super) seq: Seq,
    pub(super) summary: Vec<u8>,
    pub(super) frame_bytes: u64,
    pub(super) moved_to: Option<Zip>,
    /// Whether the row has a metadata key.
    pub(super) has_metadata: bool,
}

impl KnownRow {
    fn new(record: &RowRecord<'_>, frame_bytes: u64, has_metadata: bool) -> KnownRow {
        let RowRecord { row, seq, moved_to, summary } = *record;
        KnownRow { row, seq, summary: summary.to_vec(), frame_bytes, moved_to, has_metadata }
    }
}

impl<'a> Overlay<'a> {
    pub(super) fn new(db: &'a Db, may_wait: MayWait, has_all_metadata: bool) -> Overlay<'a> {
        Overlay { db, may_wait, has_all_metadata, set: RefCell::default() }
    }

    /// Passes the value from before the batch to `read`.
    fn stored<T>(
        &self,
        set: &mut WorkingSet<'a>,
        id: CellId,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        if let Some(value) = set.stored(id) {
            return Ok(value.map(read));
        }
        let value = self.db.get_cached(self.may_wait, set.key(id), <[u8]>::to_vec)?;
        // The ledger needs the value again if the batch replaces it.
        set.set_stored(id, value.as_deref());
        Ok(value.as_deref().map(read))
    }

    /// Returns the state before the batch, for a scan.
    pub(super) fn before(&self) -> Result<Snapshot, StoreError> {
        match self.may_wait {
            MayWait::Yes => Ok(self.db.snapshot()),
            MayWait::No => Err(StoreError::WouldBlock),
        }
    }

    /// Enters the pending writes in `ledger`, and returns the change of its sum.
    pub(super) fn enter_in(&self, ledger: &mut Ledger) -> Result<Tally, StoreError> {
        let set = &mut *self.set.borrow_mut();
        let mut sum = Tally::default();
        for id in set.written().collect::<Vec<_>>() {
            let Some(at) = ledger.bucket_of(set.key(id)) else { continue };
            // Rows are counted by their metadata, so none of these keys has a frame.
            let new = match set.pending(id) {
                Some(Write::Put { head, .. }) => Tally::of(set.key(id), head),
                Some(Write::Delete) | None => Tally::default(),
            };
            let old = match set.stored(id) {
                Some(old) => old.map(|old| Tally::of(set.key(id), old)),
                None => {
                    self.stored(set, id, <[u8]>::to_vec)?.map(|old| Tally::of(set.key(id), &old))
                }
            };
            let change = new - old.unwrap_or_default();
            ledger.buckets[at] = ledger.buckets[at] + change;
            sum = sum + change;
        }
        Ok(sum)
    }

    /// Returns the changes in the numbers of suspects.
    pub(super) fn suspect_changes(&self) -> Result<Vec<(Slot, Headcount)>, StoreError> {
        let set = &mut *self.set.borrow_mut();
        let suspects = set.written().filter_map(|id| match SlotList::of(set.key(id)) {
            Some((SlotList::Suspects, slot, _)) => Some((id, slot)),
            Some(_) | None => None,
        });
        let count = |exists: bool| Headcount { listings: 0, suspects: exists.into() };
        let mut changes = Vec::new();
        for (id, slot) in suspects.collect::<Vec<_>>() {
            let after = count(matches!(set.pending(id), Some(Write::Put { .. })));
            changes.push((slot, after - count(self.stored(set, id, |_| ())?.is_some())));
        }
        Ok(changes)
    }

    /// Like [`Overlay::get`], but ignores the pending writes.
    pub(super) fn get_before<T>(
        &self,
        key: &Key<'_>,
        read: impl FnOnce(&[u8]) -> Result<T, LayoutError>,
    ) -> Result<Option<T>, StoreError> {
        let set = &mut *self.set.borrow_mut();
        let id = set.cell(key);
        self.stored(set, id, read)?.transpose().map_err(|source| key.corrupt(source))
    }

    /// Decodes the value of `key` with `read`. Use [`Overlay::row`] for rows.
    pub(super) fn get<T>(
        &self,
        key: &Key<'_>,
        read: impl FnOnce(&[u8]) -> Result<T, LayoutError>,
    ) -> Result<Option<T>, StoreError> {
        self.get_in_parts(key, |value, _| read(value))
    }

    /// Like [`Overlay::get`], but also passes the frame of a pending row, which follows its value.
    fn get_in_parts<T>(
        &self,
        key: &Key<'_>,
        read: impl FnOnce(&[u8], &[u8]) -> Result<T, LayoutError>,
    ) -> Result<Option<T>, StoreError> {
        let set = &mut *self.set.borrow_mut();
        let id = set.cell(key);
        let found = match set.pending(id) {
            Some(Write::Put { head, frame, .. }) => Some(read(head, frame)),
            Some(Write::Delete) => None,
            None => self.stored(set, id, |value| read(value, &[]))?,
        };
        found.transpose().map_err(|source| key.corrupt(source))
    }

    /// Looks up a row, without reading its frame if it has a metadata key.
    pub(super) fn row(&self, zip: Zip, id: &str) -> Result<Option<KnownRow>, StoreError> {
        let metadata = self.get(&Key::RowMetadata(zip, id), |value| {
            let (record, frame_bytes) = RowRecord::decode_metadata(value)?;
            Ok(KnownRow::new(&record, frame_bytes, true))
        })?;
        if metadata.is_some() || self.has_all_metadata {
            return Ok(metadata);
        }
        self.get_in_parts(&Key::Row(zip, id), |value, pending| {
            let (record, frame) = RowRecord::decode(value)?;
            Ok(KnownRow::new(&record, (frame.len() + pending.len()) as u64, false))
        })
    }

    pub(super) fn put(&mut self, key: &Key<'_>, value: Vec<u8>) {
        self.put_for(Cause::Other, key, &value);
    }

    /// Writes a register or a row's metadata.
    pub(super) fn put_for(&mut self, cause: Cause, key: &Key<'_>, value: &[u8]) {
        self.set.get_mut().write(key, Write::Put { head: value, frame: &[], cause });
    }

    pub(super) fn put_row(&mut self, zip: Zip, id: &str, record: &RowRecord<'_>, frame: &'a [u8]) {
        let write = Write::Put { head: &record.encode_head(), frame, cause: Cause::Other };
        self.set.get_mut().write(&Key::Row(zip, id), write);
    }

    pub(super) fn delete(&mut self, key: &Key<'_>) {
        self.set.get_mut().write(key, Write::Delete);
    }

    /// Returns up to `max` keys of the range, in order. Pending writes are merged in so that sweeps
    /// do not depend on batch boundaries.
    pub(super) fn keys(&self, range: &KeyRange, max: usize) -> Result<Vec<Vec<u8>>, StoreError> {
        let mut keys = Vec::new();
        if range.lower >= range.upper {
            return Ok(keys);
        }
        if self.may_wait == MayWait::No {
            return Err(StoreError::WouldBlock);
        }
        let mut stored = self.db.cursor(&range.lower, &range.upper, Access::Serve)?;
        let set = self.set.borrow();
        let mut pending = set.sorted_writes(|key| range.contains(key)).into_iter().peekable();
        while keys.len() < max {
            let next_stored = stored.entry().map(|(key, _)| key);
            let (key, from_stored) = match (next_stored, pending.peek()) {
                (None, None) => break,
                (Some(key), Some((overlaid, _))) if key < *overlaid => (key, true),
                (Some(key), None) => (key, true),
                (found, Some((overlaid, _))) => (*overlaid, found == Some(*overlaid)),
            };
            let key = key.to_vec();
            let overlaid = pending.next_if(|(overlaid, _)| **overlaid == *key);
            let deleted = matches!(overlaid, Some((_, Write::Delete)));
            if from_stored {
                stored.advance()?;
            }
            if !deleted {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Converts the pending writes to a batch. They are in key order, so that the batch is the same
    /// on every replica.
    pub(super) fn into_batch(self) -> Batch {
        let set = self.set.into_inner();
        let writes = set.sorted_writes(|_| true);
        let bytes = |(key, write): &(&[u8], Write<'_, '_>)| match write {
            Write::Put { head, frame, .. } => key.len() + head.len() + frame.len(),
            Write::Delete => key.len(),
        };
        let mut batch = Batch::of(writes.len(), writes.iter().map(bytes).sum());
        let mut value = Vec::new();
        for (key, write) in writes {
            match write {
                Write::Put { head, frame: [], cause } => batch.put_applied(key, head, cause),
                Write::Put { head, frame, .. } => {
                    // RocksDB requires a contiguous value.
                    value.clear();
                    value.extend_from_slice(head);
                    value.extend_from_slice(frame);
                    batch.put(key, &value);
                }
                Write::Delete => batch.delete(key),
            }
        }
        batch
    }
}
