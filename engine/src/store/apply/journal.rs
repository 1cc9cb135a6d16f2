//! Writes the journal that `store/journal.rs` reads.

use platbook_protocol::TimeMs;

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::key::Key;
use crate::store::layout::Writer;
use crate::store::value::journal;

/// The journal's state within a batch.
#[derive(Default)]
pub(super) struct Journal {
    /// Whether the replica keeps a journal, once that has been looked up.
    is_started: Option<bool>,
    /// The updates of the current entry.
    updates: Writer,
}

impl ApplyBatch<'_> {
    /// Notes the new value of a register or a quarantine entry. An empty value is a deletion.
    pub(super) fn journal(&mut self, key: &Key<'_>, value: &[u8]) {
        let earlier = std::mem::take(&mut self.journal.updates);
        self.journal.updates = journal::push(earlier, &key.encode(), value);
    }

    /// Stores the updates of an entry. The first entry of format level 3 starts the journal. It
    /// then includes every entry, because a new leader may briefly use an earlier level.
    pub(super) fn write_journal(
        &mut self,
        index: u64,
        clock: TimeMs,
        may_start: bool,
    ) -> Result<(), StoreError> {
        let updates = std::mem::take(&mut self.journal.updates).done();
        let start = Key::JournalStart(self.shard);
        let was_started = match self.journal.is_started {
            Some(is_started) => is_started,
            None => self.overlay.get(&start, journal::decode_start)?.is_some(),
        };
        if may_start && !was_started {
            self.overlay.put(&start, journal::encode_start(index));
        }
        let is_started = was_started || may_start;
        self.journal.is_started = Some(is_started);
        if is_started && !updates.is_empty() {
            self.overlay.put(&Key::Journal(self.shard, index), journal::encode(clock, &updates));
        }
        Ok(())
    }
}
