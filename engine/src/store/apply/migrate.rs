//! Adds metadata keys to rows that were written before format level 4.
//!
//! Each step is a log entry, so all replicas migrate the same rows while they keep serving. A row
//! without a metadata key remains valid: lookups fall back to the row itself.

use platbook_protocol::Zip;
use platbook_protocol::command::Outcome;

use super::ApplyBatch;
use super::overlay::KnownRow;
use super::sweep::behind;
use crate::error::StoreError;
use crate::store::key::{self, Key};
use crate::store::value::row::{RowRecord, decode_migration, encode_migration};

/// Number of keys visited per step, which bounds the delay for writes behind it.
const STEP_KEYS: usize = 512;

impl ApplyBatch<'_> {
    pub(super) fn migrate_rows(&mut self) -> Result<Outcome, StoreError> {
        let cursor = Key::Migration(self.shard);
        let mut range = match (self.slots, self.overlay.get(&cursor, decode_migration)?) {
            (Some(slots), None) => key::slots_range(slots),
            (Some(slots), Some(next)) if !next.is_empty() => {
                let range = key::slots_range(slots);
                key::KeyRange { lower: range.lower.max(next), upper: range.upper }
            }
            (Some(_) | None, _) => return Ok(Outcome::Migrated { more: false }),
        };
        // The ledger follows this cursor, which must then not depend on where the batch began.
        if self.state.contents.is_some() {
            self.write_totals();
        }
        let page = self.overlay.keys(&range, STEP_KEYS)?;
        for bytes in &page {
            let Key::Row(zip, id) = key::decode_stored(bytes)? else { continue };
            self.migrate_row(zip, id)?;
        }
        range.lower = page.get(STEP_KEYS - 1).map(|last| behind(last)).unwrap_or_default();
        self.overlay.put(&cursor, encode_migration(&range.lower));
        Ok(Outcome::Migrated { more: !range.lower.is_empty() })
    }

    pub(super) fn migrate_row(&mut self, zip: Zip, id: &str) -> Result<(), StoreError> {
        if let Some(known) = self.overlay.row(zip, id)?.filter(|known| !known.has_metadata) {
            let KnownRow { row, seq, moved_to, summary, frame_bytes, .. } = known;
            let record = RowRecord { row, seq, moved_to, summary: &summary };
            self.overlay.put(&Key::RowMetadata(zip, id), record.encode_metadata(frame_bytes));
        }
        Ok(())
    }
}
