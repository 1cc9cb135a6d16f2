//! Lists quarantined messages, suspects and unsettled registers for administrators and the sweeper.

use platbook_protocol::op::Body;
use platbook_protocol::register::{Register, SuspectReason};
use platbook_protocol::rpc::QuarantineRecord;
use platbook_protocol::rpc::lookup::Winners;
use platbook_protocol::{Slot, TimeMs};

use super::db::Access;
use super::key::{self, Due, DueKind, Key, SlotList};
use super::layout::LayoutError;
use super::shard::{ShardStore, read_at};
use super::value::list::{SuspectRecord, decode_quarantined};
use super::value::register::{RegisterRecord, decode_held};
use super::value::unconfirmed::{self, Unconfirmed};
use crate::error::StoreError;

/// A register whose decision has not been fully carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsettled {
    /// The proposer's clock when the register last changed.
    pub since: TimeMs,
    /// The listing ID.
    pub id: String,
    /// The listing's register.
    pub register: Register,
    /// The body to write, if it was stored with the register.
    pub held: Option<HeldBody>,
}

/// A body held with a register until it is settled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldBody {
    /// Encoded summary.
    pub summary: Vec<u8>,
    /// Compressed listing.
    pub frame: Vec<u8>,
}

impl ShardStore {
    /// Returns the winning messages of a listing ID and its entry among the suspects.
    pub fn winners(&self, id: &str) -> Result<Winners, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let record = read_at(&snapshot, &Key::Register(id), RegisterRecord::decode)?;
        let suspect = read_at(&snapshot, &Key::Suspect(id), SuspectRecord::decode)?;
        let Register { upsert, delete, alive, zip, revision, .. } =
            record.unwrap_or_default().register;
        let suspect = suspect.map(|record| (record.suspicion, record.noticed));
        // A register gets its ZIP when it first becomes live. Until then, its revision is a floor.
        Ok(Winners { upsert, delete, alive, revision: zip.and(Some(revision)), suspect })
    }

    /// Returns one quarantined message.
    pub fn find_quarantined(&self, id: &str) -> Result<Option<QuarantineRecord>, StoreError> {
        super::shard::read(self.inner.db(), &Key::Quarantine(id), decode_quarantined)
    }

    /// Quarantined messages after the message id `after`, in the order of their keys.
    pub fn quarantined(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, QuarantineRecord)>, StoreError> {
        let after = after.map(Key::Quarantine);
        self.slot_list(SlotList::Quarantine, after, limit, |key, value| match key {
            Key::Quarantine(id) => Ok(Some((id.to_string(), decode_quarantined(value)?))),
            _ => Ok(None),
        })
    }

    /// Returns the suspects after `after` in key order, each with its reason and detection time.
    pub fn suspects(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, SuspectReason, TimeMs)>, StoreError> {
        self.slot_list(SlotList::Suspects, after.map(Key::Suspect), limit, |key, value| match key {
            Key::Suspect(id) => {
                let record = SuspectRecord::decode(value)?;
                Ok(Some((id.to_string(), record.suspicion, record.noticed)))
            }
            _ => Ok(None),
        })
    }

    /// Returns registers that have been unsettled since before `before`, oldest first. `after` is
    /// the time and ID of the last result of the previous page.
    /// A page also ends once its held bodies reach `bytes_max`.
    pub fn unsettled(
        &self,
        before: TimeMs,
        after: Option<(TimeMs, &str)>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Unsettled>, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let range = self.unsettled_range(before, after);
        let mut held_bytes = 0;
        let mut found = Vec::new();
        if range.lower >= range.upper {
            return Ok(found);
        }
        let mut cursor = snapshot.cursor(&range.lower, &range.upper, Access::Serve)?;
        while let Some((bytes, _)) = cursor.entry()
            && found.len() < limit
            && held_bytes < bytes_max
        {
            if let Key::Due(_, Due::Unsettled { touched, id }) = key::decode_stored(bytes)? {
                let record = read_at(&snapshot, &Key::Register(id), RegisterRecord::decode)?;
                let held = read_at(&snapshot, &Key::Held(id), |value| {
                    decode_held(value).map(HeldBody::from)
                })?;
                held_bytes += held.as_ref().map_or(0, |held| held.summary.len() + held.frame.len());
                let register = record.unwrap_or_default().register;
                found.push(Unsettled { since: touched, id: id.to_string(), register, held });
            }
            cursor.advance()?;
        }
        Ok(found)
    }

    /// Counts the registers that [`ShardStore::unsettled`] would return without a limit.
    pub fn count_unsettled(
        &self,
        before: TimeMs,
        after: Option<(TimeMs, &str)>,
    ) -> Result<u64, StoreError> {
        let range = self.unsettled_range(before, after);
        if range.lower >= range.upper {
            return Ok(0);
        }
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        let mut count = 0;
        while cursor.entry().is_some() {
            count += 1;
            cursor.advance()?;
        }
        Ok(count)
    }

    /// Returns the unconfirmed decisions of the oldest log entries, up to the index `through`, and
    /// the index of the last of those entries. The entry that reaches `limit` is included in full.
    pub fn unconfirmed(
        &self,
        through: u64,
        limit: usize,
    ) -> Result<Option<(Vec<Unconfirmed>, u64)>, StoreError> {
        let range = key::unconfirmed_range(self.inner.shard, through);
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        let (mut found, mut last) = (Vec::new(), None);
        while let Some((bytes, value)) = cursor.entry()
            && found.len() < limit
        {
            let stored = key::decode_stored(bytes)?;
            if let Key::Unconfirmed(_, index) = stored {
                found.extend(unconfirmed::decode(value).map_err(|source| stored.corrupt(source))?);
                last = Some(index);
            }
            cursor.advance()?;
        }
        Ok(last.map(|last| (found, last)))
    }

    fn unsettled_range(&self, before: TimeMs, after: Option<(TimeMs, &str)>) -> key::KeyRange {
        let mut range = key::due_range(self.inner.shard, DueKind::Unsettled, before);
        if let Some((touched, id)) = after {
            let seen = Key::Due(self.inner.shard, Due::Unsettled { touched, id }).encode();
            range.lower = [&seen[..], &[0]].concat();
        }
        range
    }

    /// Reads a list that is partitioned by slot, seeking past the other keys of each slot.
    fn slot_list<T>(
        &self,
        list: SlotList,
        after: Option<Key<'_>>,
        limit: usize,
        read: impl Fn(Key<'_>, &[u8]) -> Result<Option<T>, LayoutError>,
    ) -> Result<Vec<T>, StoreError> {
        let mut found = Vec::new();
        let Some(slots) = self.inner.slots() else { return Ok(found) };
        let all = key::slots_range(slots);
        let mut cursor =
            self.inner.db().snapshot().cursor(&all.lower, &all.upper, Access::Serve)?;
        let mut range = list.range(slots.first);
        if let Some(after) = after {
            let after = [&after.encode()[..], &[0]].concat();
            range = list.range(key::slot_of(&after).unwrap_or(slots.first));
            range.lower = after;
        }
        cursor.seek(&range.lower)?;
        while found.len() < limit {
            let Some((bytes, value)) = cursor.entry() else { break };
            if range.contains(bytes) {
                let stored = key::decode_stored(bytes)?;
                found.extend(read(stored, value).map_err(|source| stored.corrupt(source))?);
                cursor.advance()?;
                continue;
            }
            // The cursor has left the list. Seek to the list in the current slot or the next one.
            let slot = key::slot_of(bytes).unwrap_or(slots.last);
            let next = match bytes < list.range(slot).upper.as_slice() {
                true => Some(slot),
                false => slot.0.checked_add(1).map(Slot),
            };
            let Some(next) = next else { break };
            range = list.range(next);
            cursor.seek(&range.lower)?;
        }
        Ok(found)
    }
}

impl From<Body<'_>> for HeldBody {
    fn from(body: Body<'_>) -> HeldBody {
        HeldBody { summary: body.summary.to_vec(), frame: body.frame.to_vec() }
    }
}
