//! The private table with the inbox of late reports and the records of listings.
//!
//! Unlike the state of the derived tables, it cannot be rebuilt from `listing_changes`. Its files
//! have the same layout as that state: a ZIP, an ID and an encoded value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::RecordBatch;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_delta::action::{Action, Add, Domain};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{SlotRange, TimeMs};
use tokio::task::spawn_blocking;

use super::record::{Record, Report};
use crate::compact::{distribute, removed, rows_of};
use crate::error::WarehouseError;
use crate::file::encode_batch;
use crate::keys::Keys;
use crate::market::state::{StateBuilder, decode, records, schema};
use crate::month::Month;
use crate::ranges::{self, Layout};
use crate::scan::{self, ZipRange};
use crate::table::{Committed, Table};

/// The directory of the table. The last component is its format level.
pub(crate) const TABLE: &str = "_late/1";
/// The partition value that marks a file of the inbox. It is the arrival of its oldest report.
const WAITING_SINCE: &str = "waiting-since";
/// Domain key for a time before which the writers have committed everything that the store had.
const CAUGHT_UP: &str = "platbook.caught-up";
/// The number of files of similar size that are merged.
const TIER_FILES: usize = 8;
/// Files with this many records are not merged again, which bounds the memory of a merge.
const MERGED_ROWS: usize = 32_768;
/// The number of commits that are read concurrently.
const READS_MAX: usize = 16;

/// Records by listing ID.
pub(crate) type Records = BTreeMap<String, Record>;

/// One version of the table.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) table: Table,
    /// Files with records that this process has added after that version.
    pub(crate) added: Vec<Add>,
}

fn waiting_since(file: &Add) -> Option<TimeMs> {
    file.partition_values.get(WAITING_SINCE)?.parse().ok().map(TimeMs)
}

fn caught_up_at(table: &Snapshot) -> Option<TimeMs> {
    table.domains.get(CAUGHT_UP)?.parse().ok().map(TimeMs)
}

impl Ledger {
    /// Opens or creates the table next to `changes`.
    pub(crate) async fn open(changes: &Table) -> Result<Ledger, WarehouseError> {
        let storage = changes.storage().clone();
        let clock = changes.clock().clone();
        let scope = Scope::files(|_| true);
        let table = Table::open_or_create(storage, TABLE, clock, [].into_iter(), scope).await?;
        Ok(Ledger { table, added: Vec::new() })
    }

    /// Returns the latest version, and keeps it in `cache` for the next call.
    pub(crate) async fn cached<'a>(
        cache: &'a mut Option<Ledger>,
        changes: &Table,
    ) -> Result<&'a mut Ledger, WarehouseError> {
        match cache {
            Some(ledger) => ledger.table.refresh().await.map(|()| ledger),
            None => Ok(cache.insert(Ledger::open(changes).await?)),
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.table.snapshot().version
    }

    pub(crate) fn caught_up_at(&self) -> Option<TimeMs> {
        caught_up_at(self.table.snapshot())
    }

    /// Records that the writers have committed everything that the store had at the time `at`.
    pub(crate) async fn set_caught_up(&mut self, at: TimeMs) -> Result<(), WarehouseError> {
        let domain =
            Domain { domain: CAUGHT_UP.into(), configuration: at.0.to_string(), removed: false };
        self.commit(&[], vec![Action::DomainMetadata(domain)]).await.map(drop)
    }

    /// Returns the time before which every message that reached the store is a row or resolved.
    pub(crate) fn complete_until(&self) -> Option<TimeMs> {
        let waiting = self.table.snapshot().files.values().filter_map(waiting_since);
        Some(waiting.fold(self.caught_up_at()?, TimeMs::min))
    }

    /// Returns the files of the inbox whose range starts in `slots`, oldest first.
    pub(crate) fn inbox(&self, slots: SlotRange) -> Vec<Add> {
        let files = self.table.snapshot().files.values();
        let own = files.filter(|file| slots.contains(ranges::of(&file.path).first));
        let mut inbox: Vec<Add> = own.filter(|f| waiting_since(f).is_some()).cloned().collect();
        inbox.sort_by_key(waiting_since);
        inbox
    }

    fn record_files(&self) -> impl Iterator<Item = &Add> {
        let files = self.table.snapshot().files.values().chain(&self.added);
        files.filter(|file| waiting_since(file).is_none())
    }

    async fn read(
        &self,
        file: &Add,
        zips: Option<&ZipRange>,
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        scan::rows_as(&self.table, file, schema(), zips, scan::ROWS).await?.try_collect().await
    }

    pub(crate) async fn reports(&self, file: &Add) -> Result<Vec<Report>, WarehouseError> {
        records(&self.read(file, None).await?).map(|(.., value)| decode(value)).collect()
    }

    /// Calls `visitor` with the ZIP and ID of every copy of a record in `slots` and `zips`.
    pub(crate) async fn visit(
        &self,
        slots: SlotRange,
        zips: Option<&ZipRange>,
        mut visitor: impl FnMut(&str, &str, Record),
    ) -> Result<(), WarehouseError> {
        for file in self.record_files().filter(|file| ranges::touches(&file.path, &[slots])) {
            for (zip, id, value) in records(&self.read(file, zips).await?) {
                if zips.is_none_or(|zips| zips.contains(zip)) && ranges::has_zip(slots, zip) {
                    visitor(zip, id, decode(value)?);
                }
            }
        }
        Ok(())
    }

    /// Merges the stored copies into `wanted`, following the ZIPs that they name in turn.
    pub(crate) async fn complete(&self, wanted: &mut Records) -> Result<(), WarehouseError> {
        let mut done = Keys::default();
        loop {
            let mut keys = Keys::default();
            for (id, record) in &*wanted {
                let new = record.zips.iter().filter(|zip| done.insert(zip, id));
                keys.extend(new.map(|zip| (zip.as_str(), id.as_str())));
            }
            if keys.is_empty() {
                return Ok(());
            }
            let keys = Arc::new(keys);
            for file in self.record_files() {
                let batches = scan::listings(&self.table, file, schema(), &keys).await?;
                for (_, id, value) in records(&batches) {
                    wanted.entry(id.to_string()).or_default().merge(decode(value)?);
                }
            }
        }
    }

    /// Returns the listings in `slots` whose history the commits after `version` have changed,
    /// ignoring the `skipped` ones. Returns `None` if the log does not continue that version.
    pub(crate) async fn changed_since(
        &self,
        version: u64,
        skipped: &[u64],
        slots: SlotRange,
    ) -> Result<Option<Keys>, WarehouseError> {
        let versions = (version + 1..=self.version()).filter(|version| !skipped.contains(version));
        let mut commits = stream::iter(Vec::from_iter(versions))
            .map(|version| self.table.commit_actions(version))
            .buffered(READS_MAX);
        let mut keys = Keys::default();
        while let Some(actions) = commits.try_next().await? {
            let Some(actions) = actions else { return Ok(None) };
            for action in actions {
                if let Action::Add(file) = action
                    && file.data_change
                    && ranges::touches(&file.path, &[slots])
                {
                    let batches = self.read(&file, None).await?;
                    let own = records(&batches).filter(|(zip, ..)| ranges::has_zip(slots, zip));
                    keys.extend(own.map(|(zip, id, _)| (zip, id)));
                }
            }
        }
        Ok((version <= self.version()).then_some(keys))
    }

    async fn write(
        &self,
        rows: StateBuilder,
        pieces: &[SlotRange],
    ) -> Result<Vec<Add>, WarehouseError> {
        let mut files = Vec::new();
        for (range, rows) in distribute(rows.finish()?, pieces)? {
            if rows.num_rows() > 0 {
                let encoded = spawn_blocking(move || encode_batch(&rows)).await??;
                let file = self.table.write_in(Month::of(TimeMs(0)), range, false, encoded).await?;
                files.push(Add { data_change: false, ..file });
            }
        }
        Ok(files)
    }

    /// Writes files for the inbox. The range of a report's first ZIP resolves it.
    pub(crate) async fn write_reports(
        &self,
        reports: &[Report],
        layout: &Layout,
    ) -> Result<Vec<Add>, WarehouseError> {
        let mut rows = StateBuilder::default();
        for report in reports {
            rows.push(&report.zips().min().unwrap_or_default(), &report.id, report);
        }
        let oldest = reports.iter().map(|report| report.at.0).min().unwrap_or(0);
        let mut files = self.write(rows, &layout.divide(ranges::ALL)).await?;
        for file in &mut files {
            file.partition_values.insert(WAITING_SINCE.to_string(), oldest.to_string());
        }
        Ok(files)
    }

    /// Writes a copy of each record for each of its ZIPs. If `changes_history`, the next round of
    /// those ZIPs derives the listings again.
    pub(crate) async fn write_records(
        &self,
        all: &Records,
        layout: &Layout,
        changes_history: bool,
    ) -> Result<Vec<Add>, WarehouseError> {
        let copies = all.iter().flat_map(|(id, one)| one.zips.iter().map(move |zip| (zip, id)));
        let mut rows = StateBuilder::default();
        for (zip, id) in BTreeSet::from_iter(copies) {
            rows.push(zip, id, &all[id]);
        }
        let files = self.write(rows, &layout.divide(ranges::ALL)).await?;
        Ok(files.into_iter().map(|file| Add { data_change: changes_history, ..file }).collect())
    }

    /// Replaces files, unless another process has removed one of them.
    pub(crate) async fn replace(
        &mut self,
        old: &[Add],
        new: Vec<Add>,
    ) -> Result<Committed, WarehouseError> {
        self.commit(old, new.into_iter().map(Action::Add).collect()).await
    }

    pub(crate) async fn commit(
        &mut self,
        old: &[Add],
        mut actions: Vec<Action>,
    ) -> Result<Committed, WarehouseError> {
        let now = self.table.clock().wall().0 as i64;
        actions.extend(old.iter().map(|file| removed(file, now, false)));
        let is_same = |table: &Snapshot| old.iter().all(|f| table.files.contains_key(&f.path));
        self.table.commit("WRITE", &actions, is_same).await
    }

    /// Merges the small files with records whose range starts in `slots`.
    pub(crate) async fn compact(&mut self, slots: SlotRange) -> Result<(), WarehouseError> {
        while let Some(files) = self.full_tier(slots) {
            let mut merged: BTreeMap<(String, String), Record> = BTreeMap::new();
            for file in &files {
                for (zip, id, value) in records(&self.read(file, None).await?) {
                    merged.entry((zip.into(), id.into())).or_default().merge(decode(value)?);
                }
            }
            let mut rows = StateBuilder::default();
            merged.iter().for_each(|((zip, id), record)| rows.push(zip, id, record));
            let new = self.write(rows, &[ranges::of(&files[0].path)]).await?;
            self.replace(&files, new).await?;
        }
        Ok(())
    }

    fn full_tier(&self, slots: SlotRange) -> Option<Vec<Add>> {
        let mut tiers: BTreeMap<_, Vec<Add>> = BTreeMap::new();
        for file in self.record_files() {
            let SlotRange { first, last } = ranges::of(&file.path);
            let rows = rows_of(file).unwrap_or(MERGED_ROWS).max(1);
            if slots.contains(first) && rows < MERGED_ROWS {
                let tier = (MERGED_ROWS / rows).ilog(TIER_FILES).min(2);
                let files = tiers.entry((first, last, tier)).or_default();
                files.push(file.clone());
                if files.len() == TIER_FILES {
                    return Some(std::mem::take(files));
                }
            }
        }
        None
    }

    /// Removes the reports and the record of a listing.
    pub(crate) async fn erase(&mut self, id: &str) -> Result<(), WarehouseError> {
        let mut done = BTreeSet::new();
        // A concurrent merge can move the listing into a new file, which the next pass finds.
        loop {
            self.table.refresh().await?;
            let files = self.table.snapshot().files.values();
            let files: Vec<Add> = files.filter(|f| done.insert(f.path.clone())).cloned().collect();
            if files.is_empty() {
                return Ok(());
            }
            for file in files {
                let batches = self.read(&file, None).await?;
                if records(&batches).all(|row| row.1 != id) {
                    continue;
                }
                let mut rows = StateBuilder::default();
                let others = records(&batches).filter(|row| row.1 != id);
                others.for_each(|(zip, id, value)| rows.push_encoded(zip, id, value));
                let mut new = self.write(rows, &[ranges::of(&file.path)]).await?;
                new.iter_mut().for_each(|it| it.partition_values = file.partition_values.clone());
                self.replace(&[file], new).await?;
            }
        }
    }
}
