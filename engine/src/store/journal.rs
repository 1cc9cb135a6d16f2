//! Exports the registers and the quarantine for backups: a scan, followed by a journal of updates.
//!
//! Like effects, the journal is local to the replica, keyed by log index and trimmed with the log.
//!
//! # Invariants
//!
//! - The journal has every update from the index in `JournalStart` on. A reader whose position is
//!   earlier gets a new scan, so it never misses an update.
//! - The pages of a scan come from different snapshots. The reader then replays the journal from
//!   the first of them, after which its last record of each key is current.
//! - After a split, the reader gets the child's cursor only at the end of the parent's journal, so
//!   the records of a key stay in order.

use platbook_protocol::TimeMs;
use platbook_protocol::backup::{
    OrderingCursor, OrderingPage, OrderingRecord, SavedMessage, SavedRegister,
};
use platbook_protocol::{Slot, SlotRange};

use super::contents::KEYS_DIFFER;
use super::contents::ledger::{BUCKETS, Ledger, bucket_range};
use super::db::{Access, Batch, Snapshot};
use super::key::{self, Key, KeyRange, SlotList};
use super::shard::{ShardStore, read_at};
use super::value::journal;
use super::value::list::decode_quarantined;
use super::value::register::RegisterRecord;
use super::value::state::State;
use crate::error::StoreError;

impl ShardStore {
    /// Reads about `bytes_max` bytes of ordering state after `cursor`. Returns `None` unless the
    /// shard begins at the cursor's first slot and lies within its range.
    ///
    /// # Errors
    ///
    /// Fails if the database is unreadable or corrupt.
    pub fn ordering_page(
        &self,
        cursor: &OrderingCursor,
        bytes_max: usize,
    ) -> Result<Option<OrderingPage>, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let state = read_at(&snapshot, &Key::State(self.id()), State::decode)?.unwrap_or_default();
        let matches = |own: &SlotRange| own.first.0 == cursor.first && own.last.0 <= cursor.last;
        let Some(slots) = self.inner.slots_in(&state).filter(matches) else { return Ok(None) };
        let end = state.position.map_or(0, |position| position.index + 1);
        let start = read_at(&snapshot, &Key::JournalStart(self.id()), journal::decode_start)?;
        let retained = cursor.index.filter(|index| (start.unwrap_or(end)..=end).contains(index));
        let mut page = OrderingPage {
            records: Vec::new(),
            is_scan: retained.is_none() || cursor.scan.is_some(),
            has_more: true,
            next: cursor.clone(),
            remainder: None,
        };
        match (retained, &cursor.scan) {
            (Some(index), None) => self.replay(&snapshot, index..end, bytes_max, &mut page)?,
            (Some(_), Some(from)) => scan(&snapshot, slots, from, bytes_max, &mut page)?,
            (None, _) => {
                page.records
                    .push(OrderingRecord::Reset { first: cursor.first, last: slots.last.0 });
                page.next.index = Some(end);
                scan(&snapshot, slots, &[], bytes_max, &mut page)?;
            }
        }
        if page.is_scan {
            let lower = cursor.scan.clone().filter(|_| retained.is_some()).unwrap_or_default();
            let upper = page.next.scan.clone().unwrap_or_else(|| key::END.to_vec());
            self.check_buckets(&snapshot, (&state, slots), &KeyRange { lower, upper })?;
        }
        if slots.last.0 < cursor.last && (page.is_scan || !page.has_more) {
            page.next.last = slots.last.0;
            // The child's journal continues the parent's, but a scan must be repeated there.
            let index = (!page.is_scan).then_some(0);
            let remainder = OrderingCursor::start(slots.last.0 + 1, cursor.last);
            page.remainder = Some(OrderingCursor { index, ..remainder });
        }
        Ok(Some(page))
    }

    /// Recounts the buckets that begin within a page. Their other pages come from later snapshots,
    /// so the pages themselves cannot be added up.
    fn check_buckets(
        &self,
        snapshot: &Snapshot,
        (state, slots): (&State, SlotRange),
        page: &KeyRange,
    ) -> Result<(), StoreError> {
        let ledger = Ledger::load(snapshot, self.id())?;
        self.inner.doubt.unless(ledger.verify(state.contents))?;
        for at in 0..BUCKETS {
            if let Some(range) = bucket_range(at, slots).filter(|keys| page.contains(&keys.lower)) {
                let found = ledger.recount(snapshot, &range)?.buckets[at];
                self.inner.doubt.require(found == ledger.buckets[at], KEYS_DIFFER)?;
            }
        }
        Ok(())
    }

    fn replay(
        &self,
        snapshot: &Snapshot,
        indexes: std::ops::Range<u64>,
        bytes_max: usize,
        page: &mut OrderingPage,
    ) -> Result<(), StoreError> {
        let lower = Key::Journal(self.id(), indexes.start).encode();
        let upper = Key::Journal(self.id(), u64::MAX).encode();
        let mut cursor = snapshot.cursor(&lower, &upper, Access::Serve)?;
        let mut bytes = 0;
        while let Some((key, value)) = cursor.entry() {
            let stored = key::decode_stored(key)?;
            if let Key::Journal(_, index) = stored
                && bytes > bytes_max
            {
                page.next.index = Some(index);
                return Ok(());
            }
            bytes += value.len();
            let (clock, updates) = journal::decode(value).map_err(|error| stored.corrupt(error))?;
            for (key, value) in updates {
                if key::slot_of(&key).is_some_and(|slot| page.next.contains(slot)) {
                    page.records.extend(record(key::decode_stored(&key)?, &value, clock)?);
                }
            }
            cursor.advance()?;
        }
        page.next.index = Some(indexes.end);
        page.has_more = false;
        Ok(())
    }

    /// Deletes the journal below `index`. The write lock keeps a snapshot installation, which
    /// clears the journal, from being followed by an outdated start index.
    pub(super) fn trim_journal(&self, index: u64) -> Result<(), StoreError> {
        let trimmed = self.inner.write_alone(|| {
            let lower = Key::Journal(self.id(), 0).encode();
            let upper = Key::Journal(self.id(), index).encode();
            let mut cursor = self.inner.db().cursor(&lower, &upper, Access::Serve)?;
            cursor.seek_to_last()?;
            let last = cursor.entry().map(|(key, _)| key::decode_stored(key)).transpose()?;
            let Some(Key::Journal(_, last)) = last else { return Ok(()) };
            let mut batch = Batch::default();
            batch.delete_range(&lower, &upper);
            batch.put(&Key::JournalStart(self.id()).encode(), &journal::encode_start(last + 1));
            self.inner.db().write(batch)
        });
        match trimmed {
            Err(StoreError::Destroyed { .. }) => Ok(()),
            trimmed => trimmed,
        }
    }
}

/// Scans from the key `from`, seeking past the rows.
fn scan(
    snapshot: &Snapshot,
    slots: SlotRange,
    from: &[u8],
    bytes_max: usize,
    page: &mut OrderingPage,
) -> Result<(), StoreError> {
    page.next.scan = None;
    let range = key::slots_range(slots);
    if from >= range.upper.as_slice() {
        return Ok(());
    }
    let mut cursor = snapshot.cursor(from.max(&range.lower), &range.upper, Access::Bulk)?;
    let mut bytes = 0;
    while let Some((key, value)) = cursor.entry() {
        if bytes > bytes_max {
            page.next.scan = Some(key.to_vec());
            break;
        }
        bytes += key.len() + value.len();
        match key::decode_stored(key)? {
            Key::Row(zip, _) => {
                cursor.seek(&SlotList::Quarantine.range(Slot::of_zip(&zip)).lower)?
            }
            stored => {
                page.records.extend(record(stored, value, TimeMs(0))?);
                cursor.advance()?;
            }
        }
    }
    Ok(())
}

/// Decodes a register or a quarantine entry. Other keys yield `None`.
fn record(key: Key<'_>, value: &[u8], at: TimeMs) -> Result<Option<OrderingRecord>, StoreError> {
    let value = Some(value).filter(|value| !value.is_empty());
    let record = match key {
        Key::Register(id) => value.map(RegisterRecord::decode).transpose().map(|stored| {
            let state = stored.map(|stored| SavedRegister::of(&stored.register));
            OrderingRecord::Register { at, id: id.to_string(), state }
        }),
        Key::Quarantine(id) => value.map(decode_quarantined).transpose().map(|stored| {
            OrderingRecord::Quarantine { at, id: id.to_string(), message: stored.map(SavedMessage) }
        }),
        _ => return Ok(None),
    };
    record.map(Some).map_err(|source| key.corrupt(source))
}
