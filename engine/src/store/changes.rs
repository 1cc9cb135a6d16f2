//! Reads effects records, which map the change stream to log indexes.

use platbook_protocol::{Seq, TimeMs};

use super::db::{Access, Batch, KeyValue};
use super::key::{self, Key};
use super::shard::{ShardStore, read};
use super::value::effects::{Effects, EffectsRecord};
use crate::error::StoreError;

impl ShardStore {
    /// Returns up to `limit` effects records for the log indexes in `range`, in order. A replica
    /// only has effects for entries that it applied itself and has not trimmed.
    pub fn effects(
        &self,
        range: std::ops::Range<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Effects)>, StoreError> {
        let records = self.effects_records(range, limit)?.into_iter();
        Ok(records.map(|(index, record)| (index, record.without_reports())).collect())
    }

    /// Like [`ShardStore::effects`], but includes late reports.
    pub(crate) fn effects_records(
        &self,
        range: std::ops::Range<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, EffectsRecord)>, StoreError> {
        let mut found = Vec::new();
        if range.is_empty() {
            return Ok(found);
        }
        let range = key::effects_range(self.inner.shard, range.start, range.end);
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        while let Some((bytes, value)) = cursor.entry()
            && found.len() < limit
        {
            let stored = key::decode_stored(bytes)?;
            if let Key::Effects(_, index) = stored {
                let effects =
                    EffectsRecord::decode(value).map_err(|source| stored.corrupt(source))?;
                found.push((index, effects));
            }
            cursor.advance()?;
        }
        Ok(found)
    }

    /// Returns the first change at or after log index `first`, if any.
    pub fn first_change(&self, first: u64) -> Result<Option<Seq>, StoreError> {
        let range = key::effects_range(self.inner.shard, first, u64::MAX);
        let cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        Ok(head_here(cursor.entry())?.map(|(_, _, first)| first))
    }

    /// Returns up to `limit` indexes of entries with changes, starting at `first`. Unlike
    /// [`ShardStore::effects`], this does not decode the records.
    pub fn changing_entries(&self, first: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
        let range = key::effects_range(self.inner.shard, first, u64::MAX);
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        let mut found = Vec::new();
        while let Some((bytes, _)) = cursor.entry()
            && found.len() < limit
        {
            if let Key::Effects(_, index) = key::decode_stored(bytes)? {
                found.push(index);
            }
            cursor.advance()?;
        }
        Ok(found)
    }

    /// Returns the log index of change `seq` if its effects are retained.
    pub fn index_of_change(&self, seq: Seq) -> Result<Option<u64>, StoreError> {
        // Read this first, so that the effects read below include every change up to `newest`.
        let newest = self.applied().seq;
        match seq <= newest {
            true => self.last_entry(|_, first| first <= seq),
            false => Ok(None),
        }
    }

    /// Returns the last change proposed before `at`, or `None` if that history has been trimmed.
    pub fn change_before(&self, at: TimeMs) -> Result<Option<Seq>, StoreError> {
        let newest = self.applied().seq;
        let Some(earlier) = self.last_entry(|clock, _| clock < at)? else {
            // All retained changes are later. The result is known only if they start at the shard's
            // first change.
            let first = self.first_change(0)?.unwrap_or(Seq(newest.0 + 1));
            let before = self.inner.shown_state().split.map_or(Seq(0), |split| split.born);
            return Ok((first.0 == before.0 + 1).then_some(before));
        };
        let next = self.first_change(earlier + 1)?;
        Ok(Some(next.map_or(newest, |next| Seq(next.0 - 1))))
    }

    /// Returns the leader's timestamp for an entry, if the entry changed any rows.
    pub fn clock_of(&self, index: u64) -> Result<Option<TimeMs>, StoreError> {
        let key = Key::Effects(self.inner.shard, index);
        Ok(read(self.inner.db(), &key, EffectsRecord::decode_head)?.map(|(clock, _)| clock))
    }

    /// Binary-searches for the last entry whose timestamp and first change satisfy `is_early`.
    /// Matching entries must precede all others.
    fn last_entry(
        &self,
        is_early: impl Fn(TimeMs, Seq) -> bool,
    ) -> Result<Option<u64>, StoreError> {
        let range = key::effects_range(self.inner.shard, 0, u64::MAX);
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        let early = |entry: Option<KeyValue<'_>>| {
            let head = head_here(entry)?;
            Ok::<_, StoreError>(head.map(|(index, clock, first)| (index, is_early(clock, first))))
        };
        let Some((mut low, true)) = early(cursor.entry())? else { return Ok(None) };
        cursor.seek_to_last()?;
        let Some((last, is_last_early)) = early(cursor.entry())? else { return Ok(None) };
        if is_last_early {
            return Ok(Some(last));
        }
        // Invariant: the entry at `low` satisfies `is_early`, and no entry from `high` onwards
        // does.
        let mut high = last;
        // Most consumers are within a few entries of the end, however long the log is.
        let mut step = 1_u64;
        while low + 1 < high {
            let middle = (low + (high - low) / 2).max(high.saturating_sub(step));
            step = step.saturating_mul(4);
            cursor.seek(&Key::Effects(self.inner.shard, middle).encode())?;
            match early(cursor.entry())? {
                Some((index, true)) => low = index,
                Some((_, false)) | None => high = middle,
            }
        }
        Ok(Some(low))
    }

    /// Deletes the effects below `index` after a log purge. The last such record is kept, because
    /// its timestamp shows since when the history is complete. The journal is trimmed too.
    pub fn trim_effects(&self, index: u64) -> Result<(), StoreError> {
        self.trim_journal(index)?;
        let range = key::effects_range(self.inner.shard, 0, index);
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        cursor.seek_to_last()?;
        let Some((last, _)) = cursor.entry() else { return Ok(()) };
        let mut batch = Batch::default();
        batch.delete_range(&range.lower, last);
        self.inner.db().write(batch)
    }
}

/// Decodes the log index, timestamp and first sequence number of an effects record.
fn head_here(entry: Option<KeyValue<'_>>) -> Result<Option<(u64, TimeMs, Seq)>, StoreError> {
    let Some((bytes, value)) = entry else { return Ok(None) };
    let stored = key::decode_stored(bytes)?;
    let Key::Effects(_, index) = stored else { return Ok(None) };
    let (clock, first) =
        EffectsRecord::decode_head(value).map_err(|source| stored.corrupt(source))?;
    Ok(Some((index, clock, first)))
}
