//! Reads what is needed to compare rows with registers, and the progress of that comparison.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use platbook_protocol::agreement::Tenure;
use platbook_protocol::agreement::calls::ComparisonCursor;
use platbook_protocol::late::Received;
use platbook_protocol::register::Register;
use platbook_protocol::row::Row;
use platbook_protocol::{Slot, TimeMs, Zip, codec};

use super::db::{Access, MayWait};
use super::key::{self, Key, KeyRange, SlotList};
use super::layout::{LayoutError, Reader, Writer};
use super::lists::{HeldBody, Unsettled};
use super::shard::{ShardStore, read_at};
use super::value::register::{RegisterRecord, decode_held};
use super::value::row::RowRecord;
use crate::error::StoreError;

const VERSION: u8 = 1;

/// A comparison that the shard has yet to finish.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DueComparison {
    /// The time at which it was ordered, which identifies it.
    pub begun: TimeMs,
    /// Where it continues.
    pub next: ComparisonCursor,
}

/// `[version][length u32][value]`, for tenures and due comparisons.
pub(super) fn encode(value: &impl Encode) -> Vec<u8> {
    Writer::versioned(VERSION).bytes32(&codec::encode(value)).done()
}

pub(super) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let value = reader.encoded()?;
    reader.end()?;
    Ok(value)
}

impl ShardStore {
    /// Returns the comparison that the shard has yet to finish, if any.
    pub fn due_comparison(&self, may_wait: MayWait) -> Result<Option<DueComparison>, StoreError> {
        let key = Key::Comparison(self.id());
        let found = self.inner.db().get_with(may_wait, &key.encode(), decode::<DueComparison>)?;
        found.transpose().map_err(|source| key.corrupt(source))
    }

    /// Returns the shard's tenures.
    pub fn tenures(&self) -> Result<Vec<Tenure>, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let earlier = read_at(&snapshot, &Key::EarlierTenures(self.id()), decode::<Vec<Tenure>>)?;
        let current = read_at(&snapshot, &Key::Tenure(self.id()), decode::<Tenure>)?;
        Ok(earlier.into_iter().flatten().chain(current).collect())
    }
}

/// Some consecutive rows and registers of a shard.
#[derive(Debug, Default)]
pub struct ComparisonPage {
    /// Live rows and markers.
    pub rows: Vec<(String, Zip, Row)>,
    /// The row that each live register has decided on.
    pub expected: Vec<(String, Zip, Row)>,
    /// The next position, which is in another shard after the last page.
    pub next: Option<ComparisonCursor>,
}

impl ShardStore {
    /// Reads up to `keys_max` keys from `from` on. Returns `None` if the slot is not the shard's.
    pub fn comparison_page(
        &self,
        from: &ComparisonCursor,
        keys_max: usize,
    ) -> Result<Option<ComparisonPage>, StoreError> {
        // The metadata is much smaller than the rows, but older rows get theirs only gradually.
        let rows = if self.is_migrated()? { SlotList::RowMetadata } else { SlotList::Rows };
        let snapshot = self.inner.db().snapshot();
        let Some(slots) = self.slots().filter(|slots| slots.contains(Slot(from.slot))) else {
            return Ok(None);
        };
        let all = key::slots_range(slots);
        let mut cursor = snapshot.cursor(&all.lower, &all.upper, Access::Sparse)?;
        cursor.seek(&key::within_slot(Slot(from.slot), &from.key))?;
        let mut page =
            ComparisonPage { next: ComparisonCursor::after(slots.last), ..Default::default() };
        for visited in 0.. {
            let Some((bytes, value)) = cursor.entry() else { break };
            let (slot, rest) = key::split_slot(bytes).unwrap_or((slots.last, &[]));
            if visited >= keys_max {
                page.next = Some(ComparisonCursor { slot: slot.0, key: rest.to_vec() });
                break;
            }
            let lists = [key::registers_range(slot), rows.range(slot)];
            let ends_later = |list: &KeyRange| bytes < list.upper.as_slice();
            match lists.into_iter().find(ends_later) {
                Some(list) if list.contains(bytes) => {
                    page.push(bytes, value)?;
                    cursor.advance()?;
                }
                Some(list) => cursor.seek(&list.lower)?,
                None if slot >= slots.last => break,
                None => cursor.seek(&key::registers_range(Slot(slot.0 + 1)).lower)?,
            }
        }
        Ok(Some(page))
    }
}

impl ComparisonPage {
    fn push(&mut self, bytes: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let key = key::decode_stored(bytes)?;
        match key {
            Key::Row(zip, id) | Key::RowMetadata(zip, id) => {
                let (record, _) = RowRecord::decode(value).map_err(|source| key.corrupt(source))?;
                self.rows.push((id.to_string(), zip, record.row));
            }
            Key::Register(id) => {
                let record = RegisterRecord::decode(value).map_err(|source| key.corrupt(source))?;
                let Register { alive, upsert, revision, .. } = record.register;
                if let Some(upsert) = upsert.filter(|_| alive) {
                    let row = Row::Live { revision, digest: upsert.version.digest };
                    self.expected.push((id.to_string(), upsert.zip, row));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// A register, with what else its record says about the listing's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expectation {
    /// The register, which is the default for an unknown ID.
    pub register: Register,
    /// Whether its row is known to be missing.
    pub is_half_written: bool,
    /// Every ZIP in which the listing is known to have been.
    pub zips: BTreeSet<Zip>,
}

impl ShardStore {
    /// Returns what the shard expects of a listing's rows.
    pub fn expectation(&self, id: &str) -> Result<Expectation, StoreError> {
        let record =
            super::shard::read(self.inner.db(), &Key::Register(id), RegisterRecord::decode)?;
        let RegisterRecord { register, is_half_written, trail, .. } = record.unwrap_or_default();
        let known = register.zip.into_iter().chain(register.upsert.map(|upsert| upsert.zip));
        let zips = known.chain(register.old.iter().chain(trail.zips()).copied()).collect();
        Ok(Expectation { register, is_half_written, zips })
    }

    /// Returns what the sweeper needs to complete a register, or `None` if it is settled.
    pub fn unsettled_register(
        &self,
        id: &str,
    ) -> Result<Option<(Option<Received>, Unsettled)>, StoreError> {
        let snapshot = self.inner.db().snapshot();
        let record = read_at(&snapshot, &Key::Register(id), RegisterRecord::decode)?;
        let Some(record) = record.filter(|record| record.register.is_unsettled()) else {
            return Ok(None);
        };
        let held =
            read_at(&snapshot, &Key::Held(id), |value| decode_held(value).map(HeldBody::from))?;
        let register = record.register;
        let unsettled = Unsettled { since: record.touched, id: id.to_string(), register, held };
        Ok(Some((self.deciding_message(id)?, unsettled)))
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::history::Era;

    use super::*;

    #[test]
    fn tenures_and_due_comparisons_match_the_stored_format() {
        let tenure = Tenure { leader: (2, Era(3)), first: TimeMs(4), last: TimeMs(5) };
        assert_eq!(encode(&tenure), [1, 5, 0, 0, 0, 1, 2, 3, 4, 5]);
        assert_eq!(encode(&vec![tenure]), [1, 6, 0, 0, 0, 1, 1, 2, 3, 4, 5]);
        assert_eq!(decode(&encode(&tenure)), Ok(tenure));
        let next = ComparisonCursor { slot: 7, key: vec![8] };
        let due = DueComparison { begun: TimeMs(6), next };
        assert_eq!(encode(&due), [1, 5, 0, 0, 0, 1, 6, 7, 1, 8]);
        assert_eq!(decode(&encode(&due)), Ok(due));
    }
}
