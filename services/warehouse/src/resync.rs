//! Compares snapshot rows with the table, so that only differences are written.
//!
//! The store sends current rows instead of changes during the first load, after a gap and after a
//! restore, and it can repeat rows when a shard splits. A [`Baseline`] holds the table's latest
//! version of each listing in the affected slots. Listings are assigned to shards by the slot of
//! their ZIP, never by the `shard` column, which names the owner at the time of writing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use platbook_protocol::{Slot, SlotRange, TimeMs};

use crate::changes::{Op, Reason, Row, digest};
use crate::derive::latest::{self, Source};
use crate::error::WarehouseError;
use crate::stored::{StoredRow, key};
use crate::table::Table;

/// A listing that is live in the table but no longer exists in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Deletion {
    /// The shard and sequence number of the snapshot, or `None` if only an import had the listing.
    pub(crate) position: Option<(u32, u64)>,
    pub(crate) zip: String,
    pub(crate) id: String,
    /// The last live revision.
    pub(crate) revision: u64,
}

impl Deletion {
    /// Returns the row. The actual time of the deletion is unknown, but not later than `now`.
    pub(crate) fn row(&self, now: TimeMs) -> Row<'_> {
        Row {
            zip: &self.zip,
            id: &self.id,
            revision: self.revision + 1,
            changed_at: now,
            op: Op::Delete,
            reason: Reason::Resync,
            shard: self.position.map(|(shard, _)| shard),
            seq: self.position.map(|(_, seq)| seq),
            before: None,
            effective_at: None,
            origin: None,
        }
    }
}

/// The decision about a received row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The table already has this version.
    Skip,
    Write,
    /// Write it under this revision, to supersede a later version that the store does not have.
    WriteAs(u64),
    /// Write it under this revision, if any, as a version with which a replacing cluster
    /// contradicts the table.
    Restore(Option<u64>),
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    revision: u64,
    digest: i64,
    /// The highest revision received on this connection, or 0.
    received: u64,
    slot: u16,
    is_live: bool,
}

impl Entry {
    fn equals(&self, row: &Row<'_>) -> bool {
        match row.op {
            Op::Upsert(body) => self.is_live && self.digest == digest(body),
            Op::Delete | Op::MovedTo(_) => !self.is_live,
        }
    }
}

/// The table's latest version of each listing in some slots.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    slots: Vec<SlotRange>,
    scanned: BTreeMap<String, Source>,
    entries: HashMap<u128, Entry>,
}

impl Baseline {
    /// Prepares the baseline for a new connection.
    ///
    /// Files that were scanned for an earlier connection are not read again. Scanning a large table
    /// can outlast the connection, and the next attempt must not start over.
    pub(crate) async fn load(
        &mut self,
        table: &Table,
        slots: Vec<SlotRange>,
    ) -> Result<(), WarehouseError> {
        let files = latest::sources(table, &slots).await?;
        let is_reusable =
            slots == self.slots && self.scanned.keys().all(|path| files.contains_key(path));
        if !is_reusable {
            *self = Baseline { slots, ..Baseline::default() };
        }
        self.entries.values_mut().for_each(|entry| entry.received = 0);
        for (path, file) in files {
            if self.scanned.contains_key(&path) {
                continue;
            }
            file.visit(|row| self.insert(&row)).await?;
            self.scanned.insert(path, file);
        }
        Ok(())
    }

    /// Returns the files from which the baseline was read.
    pub(crate) fn files(&self) -> Vec<Source> {
        self.scanned.values().cloned().collect()
    }

    fn covered_slot(&self, zip: &str) -> Option<Slot> {
        let slot = Slot::of(zip.as_bytes());
        self.slots.iter().any(|range| range.contains(slot)).then_some(slot)
    }

    fn insert(&mut self, row: &StoredRow<'_>) {
        let Some(Slot(slot)) = self.covered_slot(row.zip).filter(|_| row.is_from_store()) else {
            return;
        };
        let StoredRow { revision, digest, is_live, .. } = *row;
        let entry = self.entries.entry(key(row.zip, row.id)).or_default();
        if (revision, is_live) > (entry.revision, entry.is_live) {
            *entry = Entry { revision, digest, received: 0, slot, is_live };
        }
    }

    /// Returns the slots of the live listings that this connection has not delivered.
    pub(crate) fn unconfirmed_slots(&self) -> BTreeSet<Slot> {
        let entries = self.entries.values().filter(|entry| entry.is_live && entry.received == 0);
        let mut slots = BTreeSet::new();
        slots.extend(entries.map(|entry| Slot(entry.slot)));
        slots
    }

    /// Notes a change. A snapshot omits listings that change while it is read, and the snapshot of
    /// a new shard repeats changes that its parent has delivered.
    pub(crate) fn observe_change(&mut self, row: &Row<'_>) {
        if self.covered_slot(row.zip).is_some() {
            let entry = self.entries.entry(key(row.zip, row.id)).or_default();
            entry.received = entry.received.max(row.revision);
        }
    }

    /// Decides whether a snapshot row is new.
    ///
    /// `is_current` means that the table has no change of this cluster that is later than the
    /// snapshot. A higher revision in the table then comes from a replaced cluster, and must yield.
    pub(crate) fn judge(&mut self, row: &Row<'_>, is_current: bool) -> Verdict {
        let Some(entry) = self.entries.get_mut(&key(row.zip, row.id)) else {
            return Verdict::Write;
        };
        if entry.received >= row.revision {
            return Verdict::Skip;
        }
        entry.received = row.revision;
        if entry.revision < row.revision {
            return Verdict::Write;
        }
        let is_known = entry.equals(row) || !is_current;
        if is_known { Verdict::Skip } else { Verdict::WriteAs(entry.revision + 1) }
    }

    /// Like [`Baseline::judge`], for the first snapshot of a cluster that has replaced another.
    pub(crate) fn judge_restored(&mut self, row: &Row<'_>, is_current: bool) -> Verdict {
        let entry = self.entries.get(&key(row.zip, row.id));
        let differs = entry.is_some_and(|entry| !entry.equals(row));
        match self.judge(row, is_current) {
            Verdict::Write if differs => Verdict::Restore(None),
            Verdict::WriteAs(revision) => Verdict::Restore(Some(revision)),
            verdict => verdict,
        }
    }

    /// Returns `true`, once per listing, if `row` is live but was not delivered on this connection.
    pub(crate) fn take_missing(&mut self, row: &StoredRow<'_>) -> bool {
        let Some(entry) = self.entries.get_mut(&key(row.zip, row.id)) else { return false };
        let is_missing = entry.is_live && entry.received == 0 && entry.revision == row.revision;
        if is_missing {
            entry.received = row.revision;
        }
        is_missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{append, row, table};
    use crate::stored::visit;

    fn state(id: &str, ms: u64) -> Row<'_> {
        row(id, ms, Reason::State, Some(2))
    }

    async fn baseline(ids: &[&str]) -> (Table, Baseline) {
        let mut table = table().await;
        append(&mut table, ids.iter().map(|id| row(id, 5, Reason::Feed, Some(1))).collect()).await;
        let mut baseline = Baseline::default();
        baseline.load(&table, SlotRange::partition(1)).await.unwrap();
        (table, baseline)
    }

    #[tokio::test]
    async fn rows_that_the_parent_shard_delivered_are_neither_repeated_nor_deleted() {
        let (table, mut baseline) = baseline(&["same", "updated", "deleted", "deleted"]).await;
        baseline.observe_change(&row("uncommitted", 6, Reason::Feed, Some(1)));
        assert_eq!(baseline.judge(&state("uncommitted", 6), true), Verdict::Skip);
        assert_eq!(baseline.judge(&state("same", 5), true), Verdict::Skip);
        assert_eq!(baseline.judge(&state("updated", 6), true), Verdict::Write);
        let mut missing = Vec::new();
        let collect = |row: StoredRow<'_>| {
            missing.extend(baseline.take_missing(&row).then(|| row.id.to_string()));
        };
        visit(&table, collect).await.unwrap();
        assert_eq!(missing, ["deleted"]);

        // A new connection starts again from the committed rows.
        baseline.load(&table, SlotRange::partition(1)).await.unwrap();
        assert_eq!(baseline.judge(&state("uncommitted", 6), true), Verdict::Write);
    }

    #[tokio::test]
    async fn only_the_rows_with_which_a_new_cluster_contradicts_the_table_are_marked() {
        let (_, mut baseline) = baseline(&["same", "other", "rewound"]).await;
        let other = |id, ms| Row { op: Op::Upsert(b"[]"), ..state(id, ms) };
        let rows = [state("same", 9), other("new", 9), other("other", 9), other("rewound", 3)];
        let next = Some(state("rewound", 5).revision + 1);
        assert_eq!(
            rows.map(|row| baseline.judge_restored(&row, true)),
            [Verdict::Write, Verdict::Write, Verdict::Restore(None), Verdict::Restore(next)]
        );
    }

    #[tokio::test]
    async fn a_restored_version_supersedes_a_later_one_of_the_old_cluster() {
        let (_, mut baseline) = baseline(&["a", "b", "c"]).await;
        let restored = |id| Row { op: Op::Upsert(b"[]"), ..state(id, 3) };
        let next = state("a", 5).revision + 1;
        assert_eq!(baseline.judge(&restored("a"), true), Verdict::WriteAs(next));
        assert_eq!(baseline.judge(&restored("b"), false), Verdict::Skip);
        assert_eq!(baseline.judge(&state("c", 3), true), Verdict::Skip);
    }
}
