//! The files of the derived tables during a round, with copy-on-write operations by ZIP range.
//!
//! Every file is sorted by ZIP. Within a role and month, files are either *replaced*, and then
//! cover disjoint ranges, or *appended*, and then merged in size tiers. Files are cut at the
//! boundaries of parts, so a change to one part rewrites few rows of others. Only the files of
//! [`settled`] listings are independent of the parts.

mod settled;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int32Type;
use arrow_array::{RecordBatch, UInt32Array};
use arrow_schema::{ArrowError, SchemaRef};
use arrow_select::concat::concat_batches;
use arrow_select::take::take_record_batch;
use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use platbook_delta::action::Add;
use platbook_protocol::{SlotRange, TimeMs};
use serde_json::Value;
use tokio::task::spawn_blocking;

use super::plan::{self, Part};
use super::tables::{ROLE, Role, Tables};
use super::{Limits, recall};
use crate::column::{Column, Kind};
use crate::compact::distribute;
use crate::error::WarehouseError;
use crate::file::encode_batch;
use crate::keys::Keys;
use crate::market::settled::LAST_DAY;
use crate::month::Month;
use crate::ranges;
use crate::scan::{self, ZipRange, filter_zips};

/// Parts grow with the number of listings to keep about this many in all ranges together, which
/// keeps the logs small.
const PARTS: usize = 512;
/// Parts do not grow beyond this target, which limits memory use.
const PART_ROWS_MAX: usize = 200_000;
/// The weight of a ZIP in the state, in addition to its listings: one row of statistics per day.
const ZIP_ROWS: usize = 31;
/// The number of appended files of similar size that triggers a merge.
const TIER_FILES: usize = 4;
/// The factor by which the other files can grow with the parts.
const GROWTH_MAX: usize = 4;

/// Returns the partition of the listings' state, which does not belong to any month.
pub(super) fn listings_month() -> Month {
    Month::of(TimeMs(0))
}

#[derive(Clone, Debug)]
pub(super) struct File {
    add: Add,
    zips: ZipRange,
    rows: usize,
}

impl File {
    fn of(add: Add) -> Result<File, WarehouseError> {
        let stats: Value =
            serde_json::from_str(add.stats.as_deref().unwrap_or("")).unwrap_or_default();
        let zip = |bound: &str| stats[bound]["zip"].as_str().map(str::to_string);
        match (zip("minValues"), zip("maxValues"), stats["numRecords"].as_u64()) {
            (Some(first), Some(last), Some(rows)) => {
                Ok(File { add, zips: ZipRange { first, last }, rows: rows as usize })
            }
            _ => Err(WarehouseError::State(format!("{} has no statistics", add.path))),
        }
    }

    fn overlaps(&self, zips: &ZipRange) -> bool {
        zips.overlaps(self.zips.first.as_bytes(), self.zips.last.as_bytes())
    }

    fn is_within(&self, zips: &ZipRange) -> bool {
        zips.contains(&self.zips.first) && zips.contains(&self.zips.last)
    }
}

pub(super) struct Catalog {
    tables: Tables,
    limits: Limits,
    /// The files of each role and month, sorted by their first ZIP.
    files: BTreeMap<(Role, Month), Vec<File>>,
    /// The paths of the files that this round has written, which no reader can know yet.
    written: BTreeSet<String>,
}

impl Catalog {
    /// Starts from the files that the state table lists if `is_continued`, and otherwise from none.
    pub(super) fn load(
        tables: &Tables,
        limits: Limits,
        is_continued: bool,
    ) -> Result<Catalog, WarehouseError> {
        let mut files: BTreeMap<(Role, Month), Vec<File>> = BTreeMap::new();
        for (month, add) in tables.state.files().filter(|_| is_continued) {
            let unknown = || WarehouseError::State(format!("{} has no role or month", add.path));
            let key = Role::of(add).zip(month).ok_or_else(unknown)?;
            files.entry(key).or_default().push(File::of(add.clone())?);
        }
        for files in files.values_mut() {
            files.sort_by(|a, b| a.zips.first.cmp(&b.zips.first));
        }
        Ok(Catalog { tables: tables.clone(), limits, files, written: BTreeSet::new() })
    }

    /// Returns the contents of the state table after this round.
    pub(super) fn files(&self) -> BTreeMap<String, Add> {
        self.files
            .values()
            .flatten()
            .map(|file| (file.add.path.clone(), file.add.clone()))
            .collect()
    }

    /// Returns the number of months in which this round has changed a public table.
    pub(super) fn changed_months(&self) -> usize {
        let is_monthly = |role: Role| role.is_public() && role != Role::Corrections;
        let public = self.files.iter().filter(|((role, _), _)| is_monthly(*role));
        let mut months = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for ((_, month), files) in public {
            for File { add, .. } in files {
                kept.insert(&add.path);
                months.extend(self.written.contains(&add.path).then_some(*month));
            }
        }
        for (month, add) in self.tables.state.files() {
            if Role::of(add).is_some_and(is_monthly) && !kept.contains(&add.path) {
                months.extend(month);
            }
        }
        months.len()
    }

    fn listed(&self, role: Role, month: Month) -> &[File] {
        self.files.get(&(role, month)).map_or(&[], Vec::as_slice)
    }

    fn overlapping(&self, role: Role, month: Month, zips: &ZipRange) -> Vec<File> {
        self.listed(role, month).iter().filter(|file| file.overlaps(zips)).cloned().collect()
    }

    pub(super) fn parts(&self) -> Vec<Part> {
        let files = self.listed(Role::Listings, listings_month()).iter();
        files.map(|file| Part { first: file.zips.first.clone(), rows: file.rows }).collect()
    }

    /// Returns every ZIP that has a state.
    pub(super) async fn zips(&self) -> Result<BTreeSet<String>, WarehouseError> {
        let columns = [Column::new("zip", Kind::Text)];
        let mut all = BTreeSet::new();
        for file in self.listed(Role::Listings, listings_month()) {
            let batches = scan::rows(&self.tables.state, &file.add, &columns, None, scan::ROWS);
            for batch in batches.await?.try_collect::<Vec<RecordBatch>>().await? {
                all.extend(runs(&batch).into_iter().map(|(zip, _)| zip.to_string()));
            }
        }
        Ok(all)
    }

    /// Reads the rows of a ZIP range.
    pub(super) async fn read(
        &self,
        role: Role,
        month: Month,
        zips: &ZipRange,
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        let mut rows = Vec::new();
        for file in self.overlapping(role, month, zips) {
            for batch in self.read_file(role, &file).await? {
                rows.push(filter_zips(&batch, |zip| zips.contains(zip))?);
            }
        }
        Ok(rows)
    }

    /// Replaces the rows of a ZIP range with sorted `rows`.
    pub(super) async fn replace(
        &mut self,
        role: Role,
        month: Month,
        zips: &ZipRange,
        rows: RecordBatch,
    ) -> Result<(), WarehouseError> {
        let mut files = self.overlapping(role, month, zips);
        if files.is_empty() && rows.num_rows() > 0 {
            // Join a neighbour, so that each new ZIP does not get its own file.
            let listed = self.listed(role, month);
            let index = listed.partition_point(|file| file.zips.first < zips.first);
            let neighbour = listed.get(index.saturating_sub(1));
            files.extend(neighbour.filter(|file| file.rows < self.part_rows() * 2).cloned());
        }
        let mut batches = Vec::new();
        let mut after = Vec::new();
        for file in files.iter().filter(|file| !file.is_within(zips)) {
            for batch in self.read_file(role, file).await? {
                batches.push(filter_zips(&batch, |zip| *zip < *zips.first)?);
                after.push(filter_zips(&batch, |zip| *zip > *zips.last)?);
            }
        }
        batches.push(rows);
        batches.extend(after);
        batches.retain(|batch| batch.num_rows() > 0);
        let rows = concat_batches(&role.schema(), &batches)?;
        drop(batches);
        let pieces = self.cut(role, &rows, self.grown(self.limits.file_rows_min));
        self.exchange(role, month, &files, pieces).await
    }

    /// Adds sorted `rows`, and merges small files of similar size.
    pub(super) async fn append(
        &mut self,
        role: Role,
        month: Month,
        rows: RecordBatch,
    ) -> Result<(), WarehouseError> {
        let pieces = self.cut(role, &rows, self.grown(self.limits.merged_rows));
        self.exchange(role, month, &[], pieces).await?;
        while let Some(files) = self.full_tier(role, month) {
            let mut batches = Vec::new();
            for file in &files {
                batches.extend(self.read_file(role, file).await?);
            }
            let sort = move || sorted(&concat_batches(&role.schema(), &batches)?);
            let rows = spawn_blocking(sort).await??;
            let pieces = self.cut(role, &rows, self.grown(self.limits.merged_rows));
            self.exchange(role, month, &files, pieces).await?;
        }
        Ok(())
    }

    fn full_tier(&self, role: Role, month: Month) -> Option<Vec<File>> {
        let mut tiers: BTreeMap<u32, Vec<File>> = BTreeMap::new();
        let merged_rows = self.grown(self.limits.merged_rows);
        for file in self.listed(role, month).iter().filter(|file| file.rows < merged_rows) {
            let tier = (merged_rows / file.rows.max(1)).ilog(TIER_FILES).min(3);
            let files = tiers.entry(tier).or_default();
            files.push(file.clone());
            if files.len() == TIER_FILES {
                return Some(std::mem::take(files));
            }
        }
        None
    }

    /// Rewrites the files that overlap `zips` and from which `filter` drops rows.
    pub(super) async fn retain(
        &mut self,
        role: Role,
        month: Month,
        zips: &ZipRange,
        filter: impl Fn(&RecordBatch) -> Result<RecordBatch, ArrowError>,
    ) -> Result<(), WarehouseError> {
        for file in self.overlapping(role, month, zips) {
            self.retain_in(role, month, file, &filter).await?;
        }
        Ok(())
    }

    /// Rewrites one file if `filter` drops any of its rows.
    pub(super) async fn retain_in(
        &mut self,
        role: Role,
        month: Month,
        file: File,
        filter: &impl Fn(&RecordBatch) -> Result<RecordBatch, ArrowError>,
    ) -> Result<(), WarehouseError> {
        let batches = self.read_file(role, &file).await?;
        let rows = filter(&concat_batches(&role.schema(), &batches)?)?;
        if rows.num_rows() < file.rows {
            let pieces = Vec::from_iter((rows.num_rows() > 0).then_some(rows));
            self.exchange(role, month, &[file], pieces).await?;
        }
        Ok(())
    }

    /// Returns the rows of some listings in each file that can have any.
    pub(super) async fn find(
        &self,
        role: Role,
        month: Month,
        schema: &SchemaRef,
        listings: &Arc<Keys>,
    ) -> Result<Vec<(File, RecordBatch)>, WarehouseError> {
        let mut found = Vec::new();
        let Some(zips) = listings.hull() else { return Ok(found) };
        for file in self.overlapping(role, month, &zips) {
            let rows =
                scan::listings(self.tables.of(role), &file.add, schema.clone(), listings).await?;
            found.push((file, concat_batches(schema, &rows)?));
        }
        Ok(found)
    }

    /// Returns the range of the `zips` in each part.
    pub(super) fn by_part(&self, zips: &BTreeSet<&str>) -> Vec<ZipRange> {
        plan::by_part(zips.iter().copied(), &self.parts())
    }

    /// Removes all rows of a ZIP range.
    pub(super) async fn clear(&mut self, zips: &ZipRange) -> Result<(), WarehouseError> {
        for (role, month) in self.files.keys().copied().collect::<Vec<_>>() {
            let mut files = self.overlapping(role, month, zips);
            files.retain(|file| file.is_within(zips));
            self.exchange(role, month, &files, Vec::new()).await?;
            let outside = |rows: &RecordBatch| filter_zips(rows, |zip| !zips.contains(zip));
            self.retain(role, month, zips, outside).await?;
        }
        Ok(())
    }

    /// Removes all rows, and deletes the files of this round. They must not have been committed.
    pub(super) async fn clear_all(&mut self) -> Result<(), WarehouseError> {
        for ((role, _), files) in std::mem::take(&mut self.files) {
            self.delete_uncommitted(role, &files).await?;
        }
        Ok(())
    }

    /// Copies all rows into separate files for each of the `pieces`, and returns those files.
    pub(super) async fn divided(
        &self,
        pieces: &[SlotRange],
    ) -> Result<BTreeMap<String, Add>, WarehouseError> {
        let mut copies = BTreeMap::new();
        for (&(role, month), files) in &self.files {
            let mut batches = Vec::new();
            for (at, file) in files.iter().enumerate() {
                batches.extend(self.read_file(role, file).await?);
                // Several files are divided together, or the copies would be tiny.
                let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
                if rows < self.limits.buffer_rows && at + 1 < files.len() {
                    continue;
                }
                let rows = concat_batches(&role.schema(), &std::mem::take(&mut batches))?;
                let is_sorted = rows["zip"].as_string::<i32>().iter().is_sorted();
                let rows = if is_sorted { rows } else { sorted(&rows)? };
                for (piece, rows) in distribute(rows, pieces)? {
                    let add = self.write(role, month, piece, rows).await?;
                    copies.insert(add.path.clone(), add);
                }
            }
        }
        Ok(copies)
    }

    async fn read_file(&self, role: Role, file: &File) -> Result<Vec<RecordBatch>, WarehouseError> {
        let rows = scan::rows_as(self.tables.of(role), &file.add, role.schema(), None, scan::ROWS);
        rows.await?.try_collect().await
    }

    /// Replaces `old` files with one new file for each of the non-empty `pieces`.
    async fn exchange(
        &mut self,
        role: Role,
        month: Month,
        old: &[File],
        pieces: Vec<RecordBatch>,
    ) -> Result<(), WarehouseError> {
        let files = self.files.entry((role, month)).or_default();
        files.retain(|file| old.iter().all(|old| old.add.path != file.add.path));
        for rows in pieces {
            let add = self.write(role, month, self.tables.range, rows).await?;
            self.written.insert(add.path.clone());
            let file = File::of(add)?;
            let files = self.files.entry((role, month)).or_default();
            files.insert(files.partition_point(|other| other.zips.first <= file.zips.first), file);
        }
        self.delete_uncommitted(role, old).await
    }

    async fn delete_uncommitted(
        &mut self,
        role: Role,
        files: &[File],
    ) -> Result<(), WarehouseError> {
        let table = self.tables.of(role);
        for file in files {
            if self.written.remove(&file.add.path) {
                table.storage().delete(&table.path_of(&file.add)).await?;
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        role: Role,
        month: Month,
        range: SlotRange,
        rows: RecordBatch,
    ) -> Result<Add, WarehouseError> {
        let group_rows = self.limits.settled_group_rows;
        let encode = move || {
            if role.is_settled() && !role.is_public() {
                return recall::encode(&rows, group_rows);
            }
            encode_batch(&rows)
        };
        let encoded = spawn_blocking(encode).await??;
        let table = self.tables.of(role);
        let mut add = table.write_in(month, range, role.is_settled(), encoded).await?;
        add.partition_values.insert(ROLE.to_string(), role.name().to_string());
        Ok(add)
    }

    /// Returns the target size of the files of a role that has one row for each listing.
    fn target_rows(&self, role: Role, month: Month) -> usize {
        let listings: usize = self.listed(role, month).iter().map(|file| file.rows).sum();
        let parts = (PARTS * ranges::width(self.tables.range)).div_ceil(ranges::width(ranges::ALL));
        (listings / parts).clamp(self.limits.part_rows, PART_ROWS_MAX)
    }

    /// Returns the target size of a part.
    fn part_rows(&self) -> usize {
        self.target_rows(Role::Listings, listings_month())
    }

    /// Scales a file size with the number of listings.
    fn grown(&self, rows: usize) -> usize {
        let target =
            self.part_rows().max(self.target_rows(Role::SettledListings, listings_month()));
        rows * (target / self.limits.part_rows).min(GROWTH_MAX)
    }

    /// Cuts sorted rows at the first boundary of a part after every `rows_min` rows. The state of
    /// the listings is also cut where a part has grown to twice its target size.
    fn cut(&self, role: Role, rows: &RecordBatch, rows_min: usize) -> Vec<RecordBatch> {
        let parts = self.listed(Role::Listings, listings_month());
        let part_of = |zip: &str| parts.partition_point(|part| *part.zips.first <= *zip);
        // Appended files must really have `rows_min` rows, or they would be merged for ever.
        let is_list = matches!(role, Role::Departures | Role::Deletions);
        let extra = if role.is_public() || is_list { 0 } else { ZIP_ROWS };
        // The number of rows of each ZIP, grouped by piece.
        let mut pieces: Vec<Vec<usize>> = Vec::new();
        let mut weight = 0;
        let mut part = 0;
        for (zip, count) in runs(rows) {
            let is_boundary = std::mem::replace(&mut part, part_of(zip)) != part;
            match pieces.last_mut() {
                Some(piece) if !is_boundary || weight < rows_min => piece.push(count),
                _ => {
                    pieces.push(vec![count]);
                    weight = 0;
                }
            }
            weight += count + extra;
        }
        let target = if role == Role::Listings { self.part_rows() } else { usize::MAX };
        slices(rows, pieces.iter().flat_map(|piece| split(piece, target)))
    }
}

/// Cuts rows into consecutive pieces of the given lengths.
fn slices(rows: &RecordBatch, lengths: impl IntoIterator<Item = usize>) -> Vec<RecordBatch> {
    let mut offset = 0;
    let slices = lengths.into_iter().map(|length| {
        offset += length;
        rows.slice(offset - length, length)
    });
    slices.collect()
}

/// Divides ZIPs with the given numbers of rows into pieces of at least `target`, and returns the
/// number of rows in each.
fn split(zips: &[usize], target: usize) -> Vec<usize> {
    let mut remaining: usize = zips.iter().map(|rows| rows + ZIP_ROWS).sum();
    let mut lengths = Vec::new();
    let mut length = 0;
    let mut weight = 0;
    for rows in zips {
        length += rows;
        weight += rows + ZIP_ROWS;
        remaining -= rows + ZIP_ROWS;
        if remaining == 0 || (weight >= target && remaining >= target) {
            lengths.push(std::mem::take(&mut length));
            weight = 0;
        }
    }
    lengths
}

/// Returns each ZIP of sorted rows with its number of rows.
fn runs(rows: &RecordBatch) -> Vec<(&str, usize)> {
    let zips: Vec<&str> =
        rows["zip"].as_string::<i32>().iter().map(Option::unwrap_or_default).collect();
    zips.chunk_by(|a, b| a == b).map(|run| (run[0], run.len())).collect()
}

/// Sorts rows by ZIP, by their last day if they have one, and by ID.
pub(super) fn sorted(rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let zips = rows["zip"].as_string::<i32>();
    let ids = rows["id"].as_string::<i32>();
    let days = rows.column_by_name(LAST_DAY).map(|days| days.as_primitive::<Int32Type>());
    let mut order: Vec<u32> = (0..rows.num_rows() as u32).collect();
    order.sort_by_key(|row| {
        let row = *row as usize;
        (zips.value(row), days.map(|days| days.value(row)), ids.value(row))
    });
    take_record_batch(rows, &UInt32Array::from(order))
}
