//! Overlays a batch's pending writes on the database, so that each operation sees the writes of
//! earlier ones.

use std::cell::RefCell;
use std::collections::BTreeMap;

use platbook_protocol::row::Row;
use platbook_protocol::{Seq, Zip};

use crate::error::StoreError;
use crate::store::contents::ledger::Ledger;
use crate::store::db::{Access, Batch, Db, MayWait, Snapshot};
use crate::store::key::{self, Key, KeyRange};
use crate::store::layout::LayoutError;
use crate::store::prefetch::{Prefetched, VALUE_BYTES_MAX};
use crate::store::value::row::RowRecord;
use crate::store::value::tally::Tally;

/// Pending writes in key order, so that the batch is the same on every replica.
pub(super) struct Overlay<'a> {
    db: &'a Db,
    may_wait: MayWait,
    pending: BTreeMap<Vec<u8>, Pending<'a>>,
    /// Values from before the batch, which spare a lookup in `db`.
    pub(super) prefetched: RefCell<Prefetched>,
}

enum Pending<'a> {
    Put(Vec<u8>),
    /// The frame is a slice of the log entry.
    PutRow {
        head: Vec<u8>,
        frame: &'a [u8],
    },
    Delete,
}

impl Pending<'_> {
    fn value_bytes(&self) -> usize {
        match self {
            Pending::Put(value) => value.len(),
            Pending::PutRow { head, frame } => head.len() + frame.len(),
            Pending::Delete => 0,
        }
    }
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
    pub(super) fn new(db: &'a Db, may_wait: MayWait) -> Overlay<'a> {
        Overlay { db, may_wait, pending: BTreeMap::new(), prefetched: RefCell::default() }
    }

    fn stored<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        if let Some(value) = self.prefetched.borrow().get(key) {
            return Ok(value.as_deref().map(read));
        }
        if key::bucket_of(key).is_none() {
            return self.db.get_with(self.may_wait, key, read);
        }
        // The ledger needs the value again if the batch replaces it.
        let value = self.db.get_with(self.may_wait, key, <[u8]>::to_vec)?;
        let found = value.as_deref().map(read);
        if value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            self.prefetched.borrow_mut().insert(key.to_vec(), value);
        }
        Ok(found)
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
        let mut sum = Tally::default();
        for (key, pending) in &self.pending {
            let Some(at) = ledger.bucket_of(key) else { continue };
            let new = match pending {
                Pending::Put(value) => Tally::of(key, value),
                Pending::Delete => Tally::default(),
                Pending::PutRow { .. } => unreachable!("a row is counted by its metadata"),
            };
            let change = new - self.stored(key, |old| Tally::of(key, old))?.unwrap_or_default();
            ledger.buckets[at] = ledger.buckets[at] + change;
            sum = sum + change;
        }
        Ok(sum)
    }

    /// Decodes the value of `key` with `read`. Use [`Overlay::row`] for rows.
    pub(super) fn get<T>(
        &self,
        key: &Key<'_>,
        read: impl FnOnce(&[u8]) -> Result<T, LayoutError>,
    ) -> Result<Option<T>, StoreError> {
        let bytes = key.encode();
        let found = match self.pending.get(&bytes) {
            Some(Pending::Put(value)) => Some(read(value)),
            Some(Pending::PutRow { head, .. }) => Some(read(head)),
            Some(Pending::Delete) => None,
            None => self.stored(&bytes, read)?,
        };
        found.transpose().map_err(|source| key.corrupt(source))
    }

    /// Looks up a row, without reading its frame if it has a metadata key.
    pub(super) fn row(&self, zip: Zip, id: &str) -> Result<Option<KnownRow>, StoreError> {
        let metadata = self.get(&Key::RowMetadata(zip, id), |value| {
            let (record, frame_bytes) = RowRecord::decode_metadata(value)?;
            Ok(KnownRow::new(&record, frame_bytes, true))
        })?;
        if metadata.is_some() {
            return Ok(metadata);
        }
        let key = Key::Row(zip, id);
        let bytes = key.encode();
        let read = |value: &[u8], pending: &[u8]| {
            let (record, frame) = RowRecord::decode(value)?;
            Ok(KnownRow::new(&record, (frame.len() + pending.len()) as u64, false))
        };
        let found = match self.pending.get(&bytes) {
            Some(Pending::PutRow { head, frame }) => Some(read(head, frame)),
            Some(Pending::Put(value)) => Some(read(value, &[])),
            Some(Pending::Delete) => None,
            None => self.stored(&bytes, |value| read(value, &[]))?,
        };
        found.transpose().map_err(|source| key.corrupt(source))
    }

    pub(super) fn put(&mut self, key: &Key<'_>, value: Vec<u8>) {
        self.pending.insert(key.encode(), Pending::Put(value));
    }

    pub(super) fn put_row(&mut self, zip: Zip, id: &str, record: &RowRecord<'_>, frame: &'a [u8]) {
        let pending = Pending::PutRow { head: record.encode_head(), frame };
        self.pending.insert(Key::Row(zip, id).encode(), pending);
    }

    pub(super) fn delete(&mut self, key: &Key<'_>) {
        self.pending.insert(key.encode(), Pending::Delete);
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
        let mut pending = self.pending.range(range.lower.clone()..range.upper.clone()).peekable();
        while keys.len() < max {
            let next_stored = stored.entry().map(|(key, _)| key);
            let (key, from_stored) = match (next_stored, pending.peek()) {
                (None, None) => break,
                (Some(key), Some((overlaid, _))) if key < overlaid.as_slice() => (key, true),
                (Some(key), None) => (key, true),
                (found, Some((overlaid, _))) => {
                    (overlaid.as_slice(), found == Some(overlaid.as_slice()))
                }
            };
            let key = key.to_vec();
            let deleted = match pending.next_if(|(overlaid, _)| **overlaid == key) {
                Some((_, Pending::Delete)) => true,
                Some((_, Pending::Put(_) | Pending::PutRow { .. })) | None => false,
            };
            if from_stored {
                stored.advance()?;
            }
            if !deleted {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Converts the pending writes to a batch.
    pub(super) fn into_batch(self) -> Batch {
        let sizes = self.pending.iter().map(|(key, pending)| key.len() + pending.value_bytes());
        let mut batch = Batch::of(self.pending.len(), sizes.sum());
        let mut value = Vec::new();
        for (key, pending) in self.pending {
            match pending {
                Pending::Put(value) => batch.put(&key, &value),
                Pending::Delete => batch.delete(&key),
                Pending::PutRow { head, frame } => {
                    // RocksDB requires a contiguous value.
                    value.clear();
                    value.extend_from_slice(&head);
                    value.extend_from_slice(frame);
                    batch.put(&key, &value);
                }
            }
        }
        batch
    }
}
