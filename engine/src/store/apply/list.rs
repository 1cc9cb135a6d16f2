//! Maintains the quarantine, a bounded list of messages that cannot be applied.

use platbook_protocol::codec;
use platbook_protocol::command::Outcome;
use platbook_protocol::rpc::QuarantineRecord;

use super::{ApplyBatch, Scope};
use crate::command::CommandError;
use crate::error::StoreError;
use crate::store::key::Key;
use crate::store::layout::LayoutError;
use crate::store::value::list::encode_quarantined;

/// Maximum quarantined messages per shard. This is not configurable, because all replicas must
/// reject the same messages.
pub const QUARANTINE_COUNT_MAX: u64 = 100_000;
/// Maximum total size of the IDs and records in a shard's quarantine.
pub const QUARANTINE_BYTES_MAX: u64 = 256 << 20;

impl ApplyBatch<'_> {
    pub(super) fn quarantine(
        &mut self,
        scope: &Scope,
        message_id: &str,
        record: &[u8],
    ) -> Result<Outcome, StoreError> {
        let key = Key::Quarantine(message_id);
        // A duplicate succeeds even if the quarantine has filled up since the original.
        if self.overlay.get(&key, |value| Ok(value.len()))?.is_some() {
            return Ok(Outcome::Noted);
        }
        let ordinal = scope.ordinal;
        let record: QuarantineRecord = codec::decode(record).map_err(|source| {
            let index = self.state.position.map_or(0, |position| position.index + 1);
            self.bad_entry(index, CommandError::Codec { ordinal, source })
        })?;
        let value = encode_quarantined(&record);
        let count = self.state.quarantine_count + 1;
        let bytes = self.state.quarantine_bytes + (message_id.len() + value.len()) as u64;
        if count > QUARANTINE_COUNT_MAX || bytes > QUARANTINE_BYTES_MAX {
            return Ok(Outcome::QuarantineFull);
        }
        self.state.quarantine_count = count;
        self.state.quarantine_bytes = bytes;
        self.journal(&key, &value);
        self.overlay.put(&key, value);
        Ok(Outcome::Noted)
    }

    pub(super) fn unquarantine(&mut self, message_id: &str) -> Result<Outcome, StoreError> {
        let key = Key::Quarantine(message_id);
        let Some(value_bytes) = self.overlay.get(&key, |value| Ok(value.len()))? else {
            return Ok(Outcome::Noted);
        };
        let wrong = || {
            key.corrupt(LayoutError::Contradiction {
                what: "the quarantine's contents exceed its recorded total",
            })
        };
        let bytes = (message_id.len() + value_bytes) as u64;
        self.state.quarantine_count =
            self.state.quarantine_count.checked_sub(1).ok_or_else(wrong)?;
        self.state.quarantine_bytes =
            self.state.quarantine_bytes.checked_sub(bytes).ok_or_else(wrong)?;
        self.journal(&key, &[]);
        self.overlay.delete(&key);
        Ok(Outcome::Noted)
    }
}
