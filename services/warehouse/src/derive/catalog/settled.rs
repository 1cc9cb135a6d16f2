//! The files of the [settled](crate::derive::settling) listings.
//!
//! Listings that settle together are added as a *run* of new files, so the earlier ones are not
//! rewritten. Runs can overlap, and are merged once too many of them cover one ZIP.

use std::sync::Arc;

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::concat::concat_batches;
use arrow_select::filter::filter_record_batch;
use futures_util::TryStreamExt;
use tokio::task::spawn_blocking;

use super::{Catalog, File, listings_month, runs, slices, sorted, split};
use crate::column::{Column, Kind, arrow_schema};
use crate::derive::plan::Part;
use crate::derive::recall::Reader;
use crate::derive::tables::Role;
use crate::error::WarehouseError;
use crate::history::{self, Sequence};
use crate::keys::Keys;
use crate::month::Month;
use crate::scan::{self, ZipRange, filter_zips};

/// The number of files that can cover one ZIP. A lookup opens each of them.
const DEPTH_MAX: usize = 8;
/// The same after a sweep, which leaves room for the runs of a month.
const SWEPT_DEPTH_MAX: usize = 3;

impl Catalog {
    /// Reads the unsettled records of a ZIP range, and takes those of `listings` out of the settled
    /// files. The caller must store the result.
    pub(in crate::derive) async fn gather(
        &mut self,
        role: Role,
        zips: &ZipRange,
        listings: &Keys,
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        let mut rows = self.read(role, listings_month(), zips).await?;
        let taken = self.take(role.settled(), listings_month(), listings.not_in(&rows)).await?;
        if taken.is_empty() {
            return Ok(rows);
        }
        let schema = role.schema();
        let columns: Vec<usize> = (0..schema.fields().len()).collect();
        for batch in taken {
            rows.push(batch.project(&columns)?);
        }
        Ok(vec![sorted(&concat_batches(&schema, &rows)?)?])
    }

    /// Removes the rows of some listings from the files of a settled role, and returns them.
    pub(in crate::derive) async fn take(
        &mut self,
        role: Role,
        month: Month,
        listings: Keys,
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        let listings = Arc::new(listings);
        let keys = arrow_schema(["zip", "id"].map(|name| Column::new(name, Kind::Text)));
        let mut taken = Vec::new();
        for (file, found) in self.find(role, month, &keys, &listings).await? {
            if found.num_rows() == 0 {
                continue;
            }
            let rows = concat_batches(&role.schema(), &self.read_file(role, &file).await?)?;
            let mask = listings.mask(&rows);
            taken.push(filter_record_batch(&rows, &mask)?);
            let rest = filter_record_batch(&rows, &BooleanArray::new(!mask.values(), None))?;
            let pieces = Vec::from_iter((rest.num_rows() > 0).then_some(rest));
            self.exchange(role, month, &[file], pieces).await?;
        }
        Ok(taken)
    }

    /// Adds sorted `rows` to a settled role.
    pub(in crate::derive) async fn settle(
        &mut self,
        role: Role,
        month: Month,
        mut rows: RecordBatch,
    ) -> Result<(), WarehouseError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        // Join a small file of the previous slice, so that each slice does not get its own.
        let target = self.target_rows(role, month);
        let last = self.listed(role, month).iter().rfind(|file| {
            self.written.contains(&file.add.path) && file.rows + rows.num_rows() < target
        });
        let joined = Vec::from_iter(last.cloned());
        for file in &joined {
            let mut batches = self.read_file(role, file).await?;
            batches.push(rows);
            rows = sorted(&concat_batches(&role.schema(), &batches)?)?;
        }
        self.exchange(role, month, &joined, cut(&rows, target)).await
    }

    /// Ends the settled intervals of each month from `month` on, and continues them in the next
    /// one, up to the `present`.
    pub(in crate::derive) async fn carry_settled(
        &mut self,
        mut month: Month,
        present: Month,
    ) -> Result<(), WarehouseError> {
        let role = Role::SettledIntervals;
        while month < present {
            for file in self.listed(role, month).to_vec() {
                let open = self.read_file(role, &file).await?;
                let fold = move |month: Month| {
                    let until = history::end_of(month, present);
                    history::fold(&[], Sequence::ByRevision, &open, month, until)
                };
                let [ended, continued] =
                    spawn_blocking(move || [month, month.next()].map(fold)).await?;
                self.exchange(role, month, &[file], vec![ended?.open]).await?;
                self.exchange(role, month.next(), &[], vec![continued?.open]).await?;
            }
            month = month.next();
        }
        Ok(())
    }

    /// Merges the settled files that overlap too many others. A sweep names the present month.
    pub(in crate::derive) async fn merge_settled(
        &mut self,
        swept: Option<Month>,
    ) -> Result<(), WarehouseError> {
        let keys = self.files.keys().filter(|(role, _)| role.is_settled());
        for (role, month) in keys.copied().collect::<Vec<_>>() {
            let is_swept = swept.is_some_and(|present| !role.is_public() || month == present);
            let depth_max = if is_swept { SWEPT_DEPTH_MAX } else { DEPTH_MAX };
            let files = self.listed(role, month);
            let bounds: Vec<&ZipRange> = files.iter().map(|file| &file.zips).collect();
            let crowded = crowded(&bounds, depth_max).into_iter().map(|at| files[at].clone());
            self.merge(role, month, &crowded.collect::<Vec<File>>()).await?;
        }
        Ok(())
    }

    /// Replaces `files`, which are sorted by their first ZIP, with disjoint ones. It holds only
    /// about as many of them in memory as cover one ZIP.
    async fn merge(
        &mut self,
        role: Role,
        month: Month,
        files: &[File],
    ) -> Result<(), WarehouseError> {
        let target = self.target_rows(role, month);
        let mut pending = Vec::new();
        let mut complete = Vec::new();
        for (at, file) in files.iter().enumerate() {
            pending.extend(self.read_file(role, file).await?);
            // No later file has a ZIP before the first one of the next.
            let next = files.get(at + 1).map(|next| next.zips.first.as_str());
            let is_complete = |zip: &str| next.is_none_or(|next| zip < next);
            for rows in std::mem::take(&mut pending) {
                complete.push(filter_zips(&rows, is_complete)?);
                pending.push(filter_zips(&rows, |zip| !is_complete(zip))?);
            }
            pending.retain(|rows| rows.num_rows() > 0);
            let mut pieces = Vec::new();
            if next.is_none() || complete.iter().map(RecordBatch::num_rows).sum::<usize>() >= target
            {
                let batches = std::mem::take(&mut complete);
                let sort = move || sorted(&concat_batches(&role.schema(), &batches)?);
                pieces = cut(&spawn_blocking(sort).await??, target);
            }
            self.exchange(role, month, std::slice::from_ref(file), pieces).await?;
        }
        Ok(())
    }

    /// Returns a reader of the settled state of a ZIP range.
    pub(in crate::derive) fn recall(&self, zips: &ZipRange) -> Reader<'_> {
        let files = self.overlapping(Role::SettledListings, listings_month(), zips);
        Reader::new(&self.tables.state, files.into_iter().map(|file| (file.zips, file.add)))
    }

    /// Divides the ZIPs at the start of each file of the listings' state, settled or not.
    pub(in crate::derive) fn all_parts(&self) -> Vec<Part> {
        let mut parts = self.parts();
        let settled = self.listed(Role::SettledListings, listings_month()).iter();
        parts.extend(settled.map(|file| Part { first: file.zips.first.clone(), rows: file.rows }));
        parts.sort_by(|a, b| a.first.cmp(&b.first));
        parts.dedup_by(|a, b| a.first == b.first);
        parts
    }

    /// Reads some columns of the unsettled open intervals of a ZIP range.
    pub(in crate::derive) async fn read_open(
        &self,
        month: Month,
        zips: &ZipRange,
        columns: &[Column],
    ) -> Result<Vec<RecordBatch>, WarehouseError> {
        let role = Role::OpenIntervals;
        let mut rows = Vec::new();
        for file in self.overlapping(role, month, zips) {
            let batches =
                scan::rows(self.tables.of(role), &file.add, columns, Some(zips), scan::ROWS);
            rows.extend(batches.await?.try_collect::<Vec<RecordBatch>>().await?);
        }
        Ok(rows)
    }
}

/// Cuts sorted rows between ZIPs, into pieces of at least `target` rows.
fn cut(rows: &RecordBatch, target: usize) -> Vec<RecordBatch> {
    let zips: Vec<usize> = runs(rows).into_iter().map(|(_, count)| count).collect();
    slices(rows, split(&zips, target))
}

/// Returns the indexes of the `files` with a ZIP that more than `depth_max` of them cover. They are
/// sorted by their first ZIP.
fn crowded(files: &[&ZipRange], depth_max: usize) -> Vec<usize> {
    let mut is_crowded = vec![false; files.len()];
    // The depth only rises where a file starts.
    let mut covering: Vec<usize> = Vec::new();
    for (at, file) in files.iter().enumerate() {
        covering.retain(|other| files[*other].last >= file.first);
        covering.push(at);
        if covering.len() > depth_max {
            covering.iter().for_each(|other| is_crowded[*other] = true);
        }
    }
    (0..files.len()).filter(|at| is_crowded[*at]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_that_cover_a_crowded_zip_are_merged() {
        let files = [("1", "2"), ("1", "9"), ("3", "5"), ("5", "6"), ("7", "8")]
            .map(|(first, last)| ZipRange { first: first.into(), last: last.into() });
        // ZIP 5 is in three files, and no other is in more than two.
        assert_eq!(crowded(&files.each_ref(), 2), [1, 2, 3]);
        assert_eq!(crowded(&files.each_ref(), 3), [] as [usize; 0]);
    }
}
