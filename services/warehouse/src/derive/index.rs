//! The index: one record per listing and ZIP, with its latest revision and the times of its price
//! and status changes. It answers questions that would otherwise read a range's whole history.
//! This module performs no I/O.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::DataType;
use platbook_protocol::{TimeMs, codec};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::partition::Rows;
use crate::error::WarehouseError;
use crate::late::{Fact, Lead, facts};
use crate::market::state::{StateBuilder, decode, records};
use crate::month::Month;
use crate::stored::{self, StoredRow};

/// A version is marked if it differs from the previous one in any of these columns.
const SIGNIFICANT: [&str; 8] = [
    "list_price",
    "close_price",
    "standard_status",
    "visibility",
    "market",
    "lease_frequency",
    "status_on",
    "price_change_timestamp",
];
/// Beyond this number, the oldest marks except the first are dropped.
const MARKS_MAX: usize = 64;

/// The stored value. Changing its encoding requires a new format level.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    /// The revision of the latest row from the store, whether it is live, and its digest.
    pub(crate) latest: Option<(u64, bool, i64)>,
    /// The start of the partition and the `changed_at` of each marked version, in milliseconds.
    pub(crate) marks: Vec<(u64, u64)>,
    /// The hash of the significant columns of the last marked version.
    terms: u64,
    has_moved: bool,
    /// The latest time at which a row takes effect, late rows aside. Level 4 has added it.
    pub(super) dated: Option<TimeMs>,
    /// Level 5 has added it. It is omitted if it has the default value.
    pub(super) lead: Lead,
    /// Whether a version that [may precede](Fact::may_precede) a deletion has followed it, or
    /// could do so unnoticed because that deletion is a late row. Level 5 has added it. It is
    /// omitted if it is false.
    pub(super) is_revived: bool,
}

struct Change<'a> {
    row: StoredRow<'a>,
    month: u64,
    terms: u64,
    is_move: bool,
    fact: Fact<'a>,
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let Entry { latest, marks, terms, has_moved, dated, lead, is_revived } = self;
        let mut bytes = Vec::new();
        codec::encode_into(&(latest, marks, terms, has_moved, dated), &mut bytes);
        if *is_revived {
            codec::encode_into(&(lead, is_revived), &mut bytes);
        } else if *lead != Lead::default() {
            codec::encode_into(lead, &mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Entry, WarehouseError> {
        let level_4 = decode(bytes).or_else(|_| decode(bytes).map(|level_3| (level_3, None)));
        let with_lead =
            level_4.map(|level_4| (level_4, Lead::default())).or_else(|_| decode(bytes));
        let ((((latest, marks, terms, has_moved), dated), lead), is_revived) =
            with_lead.map(|with_lead| (with_lead, false)).or_else(|_| decode(bytes))?;
        Ok(Entry { latest, marks, terms, has_moved, dated, lead, is_revived })
    }

    /// Returns whether the store's latest row removes the listing from the ZIP.
    pub(super) fn is_gone(&self) -> bool {
        self.latest.is_some_and(|(_, is_live, _)| !is_live)
    }

    /// Returns the start of the first partition that can have a version of the listing.
    pub(super) fn first_partition(&self) -> TimeMs {
        TimeMs(self.marks.iter().map(|(month, _)| *month).min().unwrap_or(0))
    }

    fn apply(&mut self, Change { row, month, terms, is_move, fact }: &Change<'_>) {
        if !row.is_late() {
            self.is_revived |= self.is_gone() && fact.may_precede(self.dated);
            self.lead.advance(fact, self.dated, self.latest.is_some());
            self.dated = self.dated.max(Some(fact.at));
        } else if !row.is_live {
            self.is_revived |= self.latest.is_none() || self.is_gone();
        }
        if row.is_from_store() {
            let digest = if row.is_live { row.digest } else { 0 };
            self.latest = self.latest.max(Some((row.revision, row.is_live, digest)));
        }
        self.has_moved |= is_move;
        if std::mem::replace(&mut self.terms, *terms) != *terms && row.is_live {
            if self.marks.len() == MARKS_MAX {
                self.marks.remove(1);
            }
            // An import can precede the marked versions, and the first mark must stay the earliest.
            let mark = (*month, row.changed_at.0);
            let later = self.marks.iter().position(|known| row.is_imported() && *known > mark);
            self.marks.insert(later.unwrap_or(self.marks.len()), mark);
        }
    }
}

pub(super) fn hash(column: &ArrayRef, row: usize, seed: u64) -> u64 {
    let number = match column.data_type() {
        _ if column.is_null(row) => return xxh3_64_with_seed(b"", seed),
        DataType::Utf8 => {
            return xxh3_64_with_seed(column.as_string::<i32>().value(row).as_bytes(), seed);
        }
        DataType::Int64 => column.as_primitive::<Int64Type>().value(row),
        DataType::Float64 => column.as_primitive::<Float64Type>().value(row).to_bits() as i64,
        DataType::Date32 => column.as_primitive::<Date32Type>().value(row).into(),
        _ => column.as_primitive::<TimestampMicrosecondType>().value(row),
    };
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

fn changes(month: Month, batch: &RecordBatch) -> impl Iterator<Item = Change<'_>> {
    let columns = SIGNIFICANT.map(|name| &batch[name]);
    let ops = batch["op"].as_string::<i32>();
    let facts = facts(0, month, batch);
    let month = month.start().0;
    stored::rows(batch).zip(facts).enumerate().map(move |(at, (row, fact))| Change {
        fact,
        row,
        month,
        terms: columns.iter().fold(0, |seed, column| hash(column, at, seed)),
        is_move: ops.value(at) == "moved",
    })
}

/// Applies `rows` to the `stored` index of a ZIP range. Returns the new index, a record for each
/// listing that has left its ZIP for the first time, and one for each that has been deleted.
/// `since` is the time of the previous round.
pub(super) fn update(
    stored: &[RecordBatch],
    rows: &Rows,
    since: Option<TimeMs>,
) -> Result<[RecordBatch; 3], WarehouseError> {
    let mut listings: BTreeMap<(&str, &str), Vec<Change<'_>>> = BTreeMap::new();
    for (month, batches) in rows {
        for change in batches.iter().flat_map(|batch| changes(*month, batch)) {
            listings.entry((change.row.zip, change.row.id)).or_default().push(change);
        }
    }
    let mut index = StateBuilder::default();
    let mut departures = StateBuilder::default();
    let mut deletions = StateBuilder::default();
    let mut stored = records(stored).peekable();
    for (key, mut changes) in listings {
        while let Some((zip, id, value)) = stored.next_if(|(zip, id, _)| (*zip, *id) < key) {
            index.push_encoded(zip, id, value);
        }
        let known = stored.next_if(|(zip, id, _)| (*zip, *id) == key);
        let mut entry = known.map_or(Ok(Entry::default()), |(.., value)| Entry::decode(value))?;
        entry.dated = entry.dated.or(known.and(since));
        let had_moved = entry.has_moved;
        changes.sort_by_key(|change| (change.row.changed_at, change.row.revision));
        if changes.iter().any(|change| !change.row.is_live && !change.is_move) {
            deletions.push_encoded(key.0, key.1, &[]);
        }
        // Imported rows that precede the known ones are compared only with each other.
        let is_earlier =
            |one: &Change<'_>| one.row.is_imported() && Some(one.fact.at) < entry.dated;
        let (earlier, later): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_earlier);
        let terms = std::mem::take(&mut entry.terms);
        earlier.iter().for_each(|change| entry.apply(change));
        entry.terms = terms;
        later.iter().for_each(|change| entry.apply(change));
        index.push_encoded(key.0, key.1, &entry.encode());
        if entry.has_moved && !had_moved {
            departures.push_encoded(key.0, key.1, &[]);
        }
    }
    stored.for_each(|(zip, id, value)| index.push_encoded(zip, id, value));
    Ok([index.finish()?, departures.finish()?, deletions.finish()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_revived_listing_follows_the_lead() {
        let bytes = [0, 0, 0, 0, 0, 0, 1];
        let entry = Entry { is_revived: true, ..Entry::default() };
        assert_eq!(entry.encode(), bytes);
        assert!(Entry::decode(&bytes).unwrap().is_revived);
        assert!(!Entry::decode(&bytes[..6]).unwrap().is_revived);
    }

    #[test]
    fn a_lead_has_a_time_and_can_have_a_sequence_number() {
        for (lead, bytes) in [
            (Lead::Dated(TimeMs(5)), &[0, 0, 0, 0, 0, 1, 5][..]),
            (Lead::Numbered(TimeMs(5), 7), &[0, 0, 0, 0, 0, 2, 5, 7]),
        ] {
            assert_eq!(Entry { lead, ..Entry::default() }.encode(), bytes);
            assert_eq!(Entry::decode(bytes).unwrap().lead, lead);
        }
    }
}
