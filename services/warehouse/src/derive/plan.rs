//! Divides the ZIPs of a round into slices that fit in memory.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use futures_util::TryStreamExt;
use platbook_protocol::{SlotRange, TimeMs};

use super::{Input, Limits};
use crate::changes::{EFFECTIVE_AT, MODEL};
use crate::column::{Column, Kind};
use crate::error::WarehouseError;
use crate::listing::Interpreter;
use crate::ranges::has_zip;
use crate::rebuild::{Scope, warn_of_other_mapping};
use crate::scan::{self, ZipRange};
use crate::table::Table;

const COLUMNS: [Column; 3] =
    [Column::new("zip", Kind::Text), MODEL, Column::new(EFFECTIVE_AT, Kind::Time)];

/// A range of ZIPs whose listings share a state file. It extends to the start of the next part.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) first: String,
    pub(super) rows: usize,
}

/// Returns the index of the part that holds a ZIP.
fn part_of(parts: &[Part], zip: &str) -> usize {
    parts.partition_point(|part| *part.first <= *zip).saturating_sub(1)
}

/// Returns the index of the range that contains a ZIP. The ranges are sorted and disjoint.
pub(super) fn range_of(ranges: &[ZipRange], zip: &str) -> Option<usize> {
    let index = ranges.partition_point(|range| *range.last < *zip);
    ranges.get(index).filter(|range| range.contains(zip)).map(|_| index)
}

/// Returns the smallest range that contains the sorted `ranges`.
pub(super) fn hull(ranges: &[ZipRange]) -> Option<ZipRange> {
    ZipRange::around(ranges.iter().flat_map(|range| [range.first.as_str(), range.last.as_str()]))
}

/// ZIPs that are processed together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Slice {
    pub(super) zips: ZipRange,
    /// The number of new rows.
    pub(super) rows: usize,
}

/// The number of rows in each ZIP of some files.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub(super) rows: BTreeMap<String, usize>,
    pub(super) has_outdated_rows: bool,
    /// The earliest send time in the files.
    pub(super) first_sent: Option<TimeMs>,
}

impl Census {
    /// Counts the rows of `files` in `slots`, or only those in the sorted `ranges`.
    pub(super) async fn take(
        changes: &Table,
        slots: SlotRange,
        files: &[Input],
        ranges: Option<&[ZipRange]>,
    ) -> Result<Census, WarehouseError> {
        let interpreter = Interpreter::of(changes)?;
        let hull = ranges.and_then(hull);
        let mut census = Census::default();
        let mut has_other_mapping = false;
        for (_, file) in files {
            if hull.as_ref().is_some_and(|zips| !zips.may_be_in(file)) {
                continue;
            }
            let batches = scan::rows(changes, file, &COLUMNS, hull.as_ref(), scan::ROWS).await?;
            let mut batches = std::pin::pin!(batches);
            while let Some(batch) = batches.try_next().await? {
                let zips: Vec<&str> = batch["zip"].as_string::<i32>().iter().flatten().collect();
                for run in zips.chunk_by(|a, b| a == b) {
                    if has_zip(slots, run[0])
                        && ranges.is_none_or(|ranges| range_of(ranges, run[0]).is_some())
                    {
                        *census.rows.entry(run[0].to_string()).or_default() += run.len();
                    }
                }
                let times = batch[EFFECTIVE_AT].as_primitive::<TimestampMicrosecondType>().iter();
                let times = times.flatten().map(|micros| TimeMs(micros.max(0) as u64 / 1_000));
                census.first_sent = times.chain(census.first_sent).min();
                let mut models: Vec<_> = batch[MODEL.name].as_string::<i32>().iter().collect();
                models.dedup();
                for model in models {
                    census.has_outdated_rows |= Scope::SameMapping.includes(model, &interpreter);
                    has_other_mapping |= model.is_some_and(|m| !interpreter.has_mapping_of(m));
                }
            }
        }
        if has_other_mapping {
            warn_of_other_mapping();
        }
        Ok(census)
    }

    /// Groups the ZIPs into slices. Each ZIP counts as at least `zip_rows_min` rows. A slice spans
    /// neither two of the `ranges` nor a part without any of the ZIPs.
    pub(super) fn slices(
        &self,
        ranges: Option<&[ZipRange]>,
        parts: &[Part],
        zip_rows_min: usize,
        limits: Limits,
    ) -> Vec<Slice> {
        let mut slices: Vec<Slice> = Vec::new();
        let mut place = (None, 0);
        let mut new_rows = 0;
        let mut stored_rows = 0;
        for (zip, &rows) in &self.rows {
            let range = ranges.and_then(|ranges| range_of(ranges, zip));
            let part = part_of(parts, zip);
            let part_rows = parts.get(part).map_or(0, |part| part.rows.max(limits.part_rows));
            let is_next_part = part == place.1 + 1;
            new_rows += rows.max(zip_rows_min);
            stored_rows += if is_next_part { part_rows } else { 0 };
            let fits = if is_next_part {
                new_rows + stored_rows <= limits.slice_rows
            } else {
                part == place.1 && new_rows <= limits.slice_rows
            };
            match slices.last_mut() {
                Some(slice) if fits && range == place.0 => {
                    slice.zips.last.clone_from(zip);
                    slice.rows += rows;
                }
                _ => {
                    slices.push(Slice {
                        zips: ZipRange { first: zip.clone(), last: zip.clone() },
                        rows,
                    });
                    new_rows = rows.max(zip_rows_min);
                    stored_rows = part_rows;
                }
            }
            place = (range, part);
        }
        slices
    }
}

/// Groups slices into passes over the input, which bounds the size of the temporary file.
pub(super) fn passes(mut slices: &[Slice], limits: Limits) -> Vec<&[Slice]> {
    let mut passes = Vec::new();
    while !slices.is_empty() {
        let mut rows = 0;
        let fitting = slices.iter().take_while(|slice| {
            rows += slice.rows;
            rows <= limits.spill_rows
        });
        let (pass, rest) = slices.split_at(fitting.count().max(1));
        passes.push(pass);
        slices = rest;
    }
    passes
}

/// Returns one range for the stale ZIPs of each part, or `None` if most parts have some, in which
/// case rebuilding everything is cheaper.
pub(super) fn stale_ranges(stale: &BTreeSet<String>, parts: &[Part]) -> Option<Vec<ZipRange>> {
    let ranges = by_part(stale.iter().map(String::as_str), parts);
    (ranges.len() * 2 <= parts.len()).then_some(ranges)
}

/// Returns the range of the sorted `zips` in each part.
pub(super) fn by_part<'a>(zips: impl Iterator<Item = &'a str>, parts: &[Part]) -> Vec<ZipRange> {
    let zips: Vec<&str> = zips.collect();
    let groups = zips.chunk_by(|a, b| part_of(parts, a) == part_of(parts, b));
    groups.filter_map(|zips| ZipRange::around(zips.iter().copied())).collect()
}
