//! Finds imported listings that the store has in another ZIP.
//!
//! No row mentions such a move. The old ZIP has a deletion that the [cutover](crate::cutover) has
//! assumed, and the new one has a version from before that. Either can be written first, so a round
//! that reads one of them looks up its ID in the index of all ranges, with a hash join on disk. The
//! same join finds the [listings that return](super::returns) if a lookup cannot.

use std::collections::HashSet;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use futures_util::TryStreamExt;
use platbook_program::spill::{Spill, SpillWriter};
use platbook_protocol::{SlotRange, TimeMs};

use super::{Input, latest, returns};
use crate::changes::{self, EFFECTIVE_AT};
use crate::column::Column;
use crate::error::WarehouseError::{self, Temporary};
use crate::late::Records;
use crate::stored::StoredRow;
use crate::table::Table;
use crate::{cutover, ranges, scan};

/// The length of the longest ZIP, `unknown`. Shorter ones are padded with spaces.
const ZIP_BYTES: usize = 7;
const COLUMNS: [&str; 3] = ["zip", "id", EFFECTIVE_AT];

/// Both sides of the join, by ID.
pub(super) struct Search {
    wanted: Spill<0>,
    zips: Spill<ZIP_BYTES>,
}

impl Search {
    /// Returns `None` if no row of `files` in `range` can belong to such a listing.
    pub(super) async fn start(
        changes: &Table,
        range: SlotRange,
        files: &[Input],
        with_returns: bool,
    ) -> Result<Option<Search>, WarehouseError> {
        let until = cutover::imports_assumed_until(changes.snapshot());
        if until.is_none() && !with_returns {
            return Ok(None);
        }
        let wanted = candidates(changes, range, files, until, with_returns).await?;
        if wanted.records() == 0 {
            return Ok(None);
        }
        let mut zips = SpillWriter::create(&std::env::temp_dir()).map_err(Temporary)?;
        for source in latest::sources(changes, &[ranges::ALL]).await?.values() {
            let mut result = Ok(());
            let add = |row: StoredRow<'_>| {
                let byte = |at: usize| row.zip.as_bytes().get(at).copied().unwrap_or(b' ');
                if result.is_ok() {
                    result = zips.push(row.id, std::array::from_fn(byte));
                }
            };
            source.visit(add).await?;
            result.map_err(Temporary)?;
        }
        Ok(Some(Search { wanted, zips: zips.finish().map_err(Temporary)? }))
    }

    /// Returns the listings that have several ZIPs, in one partition of the join.
    pub(super) fn moved(&self, partition: usize) -> anyhow::Result<Records> {
        let mut wanted = HashSet::new();
        self.wanted.read(partition, |id, []| wanted.extend([id]))?;
        let mut records = Records::new();
        self.zips.read(partition, |id, zip| {
            if wanted.contains(&id) {
                let zip = String::from_utf8_lossy(zip.trim_ascii_end()).into_owned();
                records.entry(id).or_default().zips.insert(zip);
            }
        })?;
        records.retain(|_, record| record.zips.len() > 1);
        Ok(records)
    }
}

/// Returns the IDs of the rows that were sent before `until`, and `with_returns` those of all
/// deletions and new listings. An assumed deletion always causes the latter.
async fn candidates(
    changes: &Table,
    range: SlotRange,
    files: &[Input],
    until: Option<TimeMs>,
    with_returns: bool,
) -> Result<Spill<0>, WarehouseError> {
    let is_needed = |name| COLUMNS.contains(&name) || returns::COLUMNS.contains(&name);
    let columns: Vec<Column> = changes::columns().filter(|it| is_needed(it.name)).collect();
    let until_ms = until.map_or(i64::MIN, |until| until.0.cast_signed());
    let mut wanted = SpillWriter::create(&std::env::temp_dir()).map_err(Temporary)?;
    for (_, file) in files {
        let batches = scan::rows(changes, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            let [zips, ids] = ["zip", "id"].map(|it| batch[it].as_string::<i32>());
            let may_return = returns::is_candidate(&batch);
            let times = batch[EFFECTIVE_AT].as_primitive::<TimestampMicrosecondType>();
            for (row, sent_us) in times.iter().enumerate() {
                let is_backlog = sent_us.is_some_and(|us| us / 1_000 < until_ms);
                let is_wanted = is_backlog || (with_returns && may_return(row));
                if is_wanted && ranges::has_zip(range, zips.value(row)) {
                    wanted.push(ids.value(row), []).map_err(Temporary)?;
                }
            }
        }
    }
    wanted.finish().map_err(Temporary)
}
