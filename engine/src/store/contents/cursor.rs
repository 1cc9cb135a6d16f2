//! A cursor that fails instead of moving past missing rows.
//!
//! A reader resumes on another replica after the last key that it received. The totals of a ZIP
//! follow its rows, and would reveal a gap too late for that. A second cursor therefore walks the
//! metadata in step with the rows.

use platbook_protocol::{ShardId, Slot, SlotRange};

use super::audit::Audit;
use super::doubt::Doubt;
use super::{ROWS_DIFFER, ZIP_DIFFERS};
use crate::error::StoreError;
use crate::store::db::{Access, Cursor, KeyValue, Snapshot};
use crate::store::key::{self, Key, KeyRange, SlotList};
use crate::store::shard::{Inner, read_at};
use crate::store::value::row::RowRecord;
use crate::store::value::tally::decode_counted;

pub(in crate::store) struct CheckedCursor {
    cursor: Cursor,
    checks: Option<Box<Checks>>,
}

struct Checks {
    doubt: Doubt,
    audit: Option<Audit>,
    metadata: Option<Metadata>,
    /// The listings that are still to come, if the cursor reads one whole ZIP.
    listings: Option<u64>,
}

impl CheckedCursor {
    /// Wraps a cursor whose owner checks what it reads.
    pub(in crate::store) fn unchecked(cursor: Cursor) -> CheckedCursor {
        CheckedCursor { cursor, checks: None }
    }

    /// Opens the keys of `slots`, or the system shard's records, from the key `from` on.
    pub(in crate::store) fn of_shard(
        inner: &Inner,
        snapshot: &Snapshot,
        slots: Option<SlotRange>,
        from: &[u8],
    ) -> Result<CheckedCursor, StoreError> {
        let doubt = inner.doubt.clone();
        let mut range = key::counted_range(inner.shard, slots);
        range.lower = from.clamp(&range.lower, &range.upper).to_vec();
        let mut audit = Audit::default();
        let state = Key::State(inner.shard).encode();
        doubt.unless(snapshot.get(&state, |value| audit.pass(&state, value))?.unwrap_or(Ok(())))?;
        let lower = key::witnesses_range(inner.shard, Slot(0)).lower;
        let upper = key::ledger_range(inner.shard).upper;
        let mut ledger = snapshot.cursor(&lower, &upper, Access::Serve)?;
        while let Some((bytes, value)) = ledger.entry() {
            doubt.unless(audit.pass(bytes, value))?;
            ledger.advance()?;
        }
        if let Some(slots) = slots {
            audit.skip_to(slots, &range.lower);
        }
        let metadata = Metadata::open(snapshot, inner.shard, &range)?;
        Checks { doubt, audit: Some(audit), metadata, listings: None }.open(snapshot, &range)
    }

    /// Opens a range within the rows of one ZIP, which holds `listings` if that is known.
    pub(in crate::store) fn of_zip(
        inner: &Inner,
        snapshot: &Snapshot,
        range: &KeyRange,
        listings: Option<u64>,
    ) -> Result<CheckedCursor, StoreError> {
        let metadata = Metadata::open(snapshot, inner.shard, range)?;
        Checks { doubt: inner.doubt.clone(), audit: None, metadata, listings }.open(snapshot, range)
    }

    pub(in crate::store) fn entry(&self) -> Option<KeyValue<'_>> {
        self.cursor.entry()
    }

    pub(in crate::store) fn advance(&mut self) -> Result<(), StoreError> {
        self.cursor.advance()?;
        self.checks.as_mut().map_or(Ok(()), |checks| checks.arrive(self.cursor.entry()))
    }

    pub(in crate::store) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        assert!(self.checks.is_none(), "skipped keys would count as missing");
        self.cursor.seek(key)
    }
}

impl Checks {
    fn open(mut self, snapshot: &Snapshot, range: &KeyRange) -> Result<CheckedCursor, StoreError> {
        let cursor = snapshot.cursor(&range.lower, &range.upper, Access::Bulk)?;
        self.arrive(cursor.entry())?;
        Ok(CheckedCursor { cursor, checks: Some(Box::new(self)) })
    }

    /// Checks an entry, or the end, before the reader sees it.
    fn arrive(&mut self, entry: Option<KeyValue<'_>>) -> Result<(), StoreError> {
        if let Some(audit) = &mut self.audit {
            self.doubt.unless(match entry {
                Some((key, value)) => audit.pass(key, value),
                None => audit.finish(),
            })?;
        }
        if let Some(metadata) = &mut self.metadata {
            self.doubt.require(metadata.keeps_step(entry.map(|(key, _)| key))?, ROWS_DIFFER)?;
        }
        match (&mut self.listings, entry) {
            (Some(left), None) => self.doubt.require(*left == 0, ZIP_DIFFERS)?,
            (Some(left), Some((_, value))) if !RowRecord::is_marker(value) => {
                *left = left.wrapping_sub(1);
            }
            (Some(_) | None, _) => {}
        }
        Ok(())
    }
}

struct Metadata {
    cursor: Cursor,
    /// The slot whose rows are being read.
    slot: Option<Slot>,
}

impl Metadata {
    /// Returns `None` unless every row is known to have a metadata key.
    fn open(
        snapshot: &Snapshot,
        shard: ShardId,
        rows: &KeyRange,
    ) -> Result<Option<Metadata>, StoreError> {
        if read_at(snapshot, &Key::Counted(shard), decode_counted)?.as_deref() != Some(key::END) {
            return Ok(None);
        }
        let bound = |key: &[u8]| match row_of(key) {
            Some((slot, name)) => [&SlotList::RowMetadata.range(slot).lower, name].concat(),
            None => key.to_vec(),
        };
        let cursor = snapshot.cursor(&bound(&rows.lower), &bound(&rows.upper), Access::Sparse)?;
        Ok(Some(Metadata { cursor, slot: row_of(&rows.lower).map(|(slot, _)| slot) }))
    }

    /// Returns whether the metadata agrees that `key`, or the end, comes next.
    fn keeps_step(&mut self, key: Option<&[u8]>) -> Result<bool, StoreError> {
        let (slot, name) = key.and_then(row_of).unzip();
        if slot != self.slot {
            if self.name().is_some() {
                return Ok(false);
            }
            self.slot = slot;
            if let Some(slot) = slot {
                self.cursor.seek(&SlotList::RowMetadata.range(slot).lower)?;
            }
        }
        let is_next = self.name() == name;
        if is_next && name.is_some() {
            self.cursor.advance()?;
        }
        Ok(is_next)
    }

    /// Returns the name of the next row that the current slot should have.
    fn name(&self) -> Option<&[u8]> {
        let (list, slot, name) = SlotList::of(self.cursor.entry()?.0)?;
        (list == SlotList::RowMetadata && Some(slot) == self.slot).then_some(name)
    }
}

fn row_of(key: &[u8]) -> Option<(Slot, &[u8])> {
    let (list, slot, name) = SlotList::of(key)?;
    (list == SlotList::Rows).then_some((slot, name))
}
