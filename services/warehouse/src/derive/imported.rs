//! Finds imported listings that the store has in another ZIP.
//!
//! No row mentions such a move. The old ZIP has a deletion that the [cutover](crate::cutover) has
//! assumed, and the new one has a version from before that. Either can be written first, so a round
//! that reads one of them looks up its ID in the index of all ranges, with a hash join on disk. The
//! same join finds the [listings that return](super::returns) if a lookup cannot.
//!
//! The listings of an archive are already [linked](Linked), so their deletions are joined only with
//! the rows that the store has added since.

use std::collections::HashSet;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use futures_util::TryStreamExt;
use platbook_delta::scope::Scope;
use platbook_program::spill::{Spill, SpillWriter};
use platbook_protocol::{SlotRange, TimeMs};

use super::{Input, latest, returns};
use crate::changes::{self, EFFECTIVE_AT};
use crate::column::Column;
use crate::error::WarehouseError::{self, Temporary};
use crate::late::{Record, Records};
use crate::linked::Linked;
use crate::month::Month;
use crate::stored::{StoredRow, visit_file};
use crate::table::Table;
use crate::{cutover, ranges, scan};

/// The length of the longest ZIP, `unknown`. Shorter ones are padded with spaces.
const ZIP_BYTES: usize = 7;
/// The length of a value of the join: a ZIP, and whether the listing is absent from it.
const VALUE_BYTES: usize = ZIP_BYTES + 1;
const COLUMNS: [&str; 3] = ["zip", "id", EFFECTIVE_AT];

/// Both sides of the join, by ID.
pub(super) struct Search {
    wanted: Spill<VALUE_BYTES>,
    zips: Spill<VALUE_BYTES>,
}

fn value(zip: &str, is_gone: bool) -> [u8; VALUE_BYTES] {
    let mut value = std::array::from_fn(|at| zip.as_bytes().get(at).copied().unwrap_or(b' '));
    value[ZIP_BYTES] = is_gone.into();
    value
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
        let linked = Linked::of(changes.snapshot());
        if until.is_none() && !with_returns && linked.is_none() {
            return Ok(None);
        }
        let (wanted, linked) =
            candidates(changes, range, files, until, linked, with_returns).await?;
        if wanted.records() == 0 {
            return Ok(None);
        }
        let mut zips = SpillWriter::create(&std::env::temp_dir()).map_err(Temporary)?;
        let mut result = Ok(());
        let mut add = |row: StoredRow<'_>| {
            if result.is_ok() && !(linked.is_some() && row.is_imported()) {
                result = zips.push(row.id, value(row.zip, !row.is_live));
            }
        };
        match linked {
            Some(linked) => visit_since(changes, linked.until(), &mut add).await?,
            None => {
                for source in latest::sources(changes, &[ranges::ALL]).await?.values() {
                    source.visit(&mut add).await?;
                }
            }
        }
        Ok(Some(Search { wanted, zips: result.and_then(|()| zips.finish()).map_err(Temporary)? }))
    }

    /// Returns the listings that have several ZIPs and have left one, in one partition of the join.
    /// If that deletion is still to come, its own round finds the listing.
    pub(super) fn moved(&self, partition: usize) -> anyhow::Result<Records> {
        let mut records = Records::new();
        let mut gone = HashSet::new();
        let mut add = |record: &mut Record, id: String, [zip @ .., is_gone]: [u8; VALUE_BYTES]| {
            record.zips.insert(String::from_utf8_lossy(zip.trim_ascii_end()).into_owned());
            gone.extend((is_gone != 0).then_some(id));
        };
        self.wanted.read(partition, |id, value| {
            add(records.entry(id.clone()).or_default(), id, value);
        })?;
        self.zips.read(partition, |id, value| {
            if let Some(record) = records.get_mut(&id) {
                add(record, id, value);
            }
        })?;
        records.retain(|id, record| record.zips.len() > 1 && gone.contains(id));
        Ok(records)
    }
}

/// Calls `visitor` for the rows of all ranges that the store has added since a time, among others.
async fn visit_since(
    changes: &Table,
    since: TimeMs,
    mut visitor: impl FnMut(StoredRow<'_>),
) -> Result<(), WarehouseError> {
    let since = TimeMs(since.0.saturating_sub(returns::SKEW_MS));
    // The row of a snapshot has an old time, but is in the partition of its arrival.
    let first = format!("month={}", Month::of(since));
    let recent = changes.sibling(changes::TABLE, Scope::files(move |path| *path >= *first)).await?;
    for file in recent.snapshot().files.values() {
        visit_file(&recent, file, &mut visitor).await?;
    }
    Ok(())
}

/// Returns the listings of the rows that were sent before `until`, and `with_returns` those of all
/// deletions and new listings. An assumed deletion always causes the latter. Of a `linked` archive,
/// only the deletions count, and `linked` is returned if nothing else does.
async fn candidates(
    changes: &Table,
    range: SlotRange,
    files: &[Input],
    until: Option<TimeMs>,
    linked: Option<Linked>,
    with_returns: bool,
) -> Result<(Spill<VALUE_BYTES>, Option<Linked>), WarehouseError> {
    let names = [&COLUMNS[..], &returns::COLUMNS, &Linked::COLUMNS].concat();
    let columns: Vec<Column> = changes::columns().filter(|it| names.contains(&it.name)).collect();
    let until_ms = until.map_or(i64::MIN, |until| until.0.cast_signed());
    let mut wanted = SpillWriter::create(&std::env::temp_dir()).map_err(Temporary)?;
    let mut has_others = false;
    for (_, file) in files {
        let batches = scan::rows(changes, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            let [zips, ids, ops] = ["zip", "id", "op"].map(|it| batch[it].as_string::<i32>());
            let may_return = returns::is_candidate(&batch);
            let is_archived = Linked::covers(&batch);
            let times = batch[EFFECTIVE_AT].as_primitive::<TimestampMicrosecondType>();
            for (row, sent_us) in times.iter().enumerate() {
                let is_backlog = sent_us.is_some_and(|us| us / 1_000 < until_ms);
                let is_linked = linked.is_some() && is_archived(row);
                let is_wanted = if is_linked {
                    ops.value(row) == "delete"
                } else {
                    is_backlog || (with_returns && may_return(row))
                };
                if is_wanted && ranges::has_zip(range, zips.value(row)) {
                    has_others |= !is_linked;
                    let is_gone = ops.value(row) != "upsert";
                    wanted
                        .push(ids.value(row), value(zips.value(row), is_gone))
                        .map_err(Temporary)?;
                }
            }
        }
    }
    Ok((wanted.finish().map_err(Temporary)?, linked.filter(|_| !has_others)))
}
