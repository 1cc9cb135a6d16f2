//! Links the ZIPs of listings that have moved.
//!
//! Only the old ZIP has a row that mentions a move, and the new one may belong to another range.
//! A round therefore writes a record for both, and again whenever such a listing has new rows.
//!
//! A listing that a restore has contradicted gets a record too, which has all its rows replayed.

use std::collections::HashSet;

use arrow_array::cast::AsArray;
use futures_util::TryStreamExt;
use platbook_program::spill::PARTITIONS;
use platbook_protocol::SlotRange;

use super::imported::Search;
use super::{Input, fetch, returns};
use crate::changes::ORIGIN;
use crate::column::{Column, Kind};
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::late::{Ledger, Records};
use crate::ranges::{Layout, has_zip};
use crate::stored::key;
use crate::table::Table;
use crate::{origin, progress, scan};

/// The number of listings at which their records are committed.
const BATCH_LISTINGS: usize = 100_000;

/// The records that a round has written, and applies to its own range.
#[derive(Default)]
pub(super) struct Links {
    pub(super) listings: Keys,
    /// The commits of the ledger.
    pub(super) versions: Vec<u64>,
}

/// Writes the records for the rows of `files` in `range`. The `ledger` stays at its version,
/// because later ones can refer to rows that `changes` lacks.
pub(super) async fn link(
    changes: &Table,
    ledger: &mut Ledger,
    range: SlotRange,
    files: &[Input],
) -> Result<Links, WarehouseError> {
    let mut links = Links::default();
    if files.is_empty() {
        return Ok(links);
    }
    let mut linked = HashSet::new();
    ledger
        .visit(range, None, |zip, id, one| {
            linked.extend((one.zips.len() > 1).then(|| key(zip, id)))
        })
        .await?;
    let names = ["zip", "id", "moved_to"];
    let is_replaced = progress::cluster_number(changes.snapshot()) > 1;
    let columns = names.into_iter().chain(is_replaced.then_some(ORIGIN));
    let columns: Vec<Column> = columns.map(|name| Column::new(name, Kind::Text)).collect();
    let mut records = Records::new();
    for (_, file) in files {
        let batches = scan::rows(changes, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            let [zips, ids, targets] = names.map(|name| batch[name].as_string::<i32>());
            let origins = batch.column_by_name(ORIGIN).map(|column| column.as_string::<i32>());
            for (row, target) in targets.iter().enumerate() {
                let zip = zips.value(row);
                let id = ids.value(row);
                let is_restored = origins.is_some_and(|all| all.value(row) == origin::RESTORED);
                let is_found = (target.is_some() || is_restored) && has_zip(range, zip);
                if is_found || linked.contains(&key(zip, id)) {
                    let record = records.entry(id.to_string()).or_default();
                    record.zips.extend(target.into_iter().chain([zip]).map(str::to_string));
                    record.through = record.through.max(is_restored.then_some(u64::MAX));
                }
            }
        }
        if records.len() >= BATCH_LISTINGS {
            links.commit(changes, ledger, range, std::mem::take(&mut records)).await?;
        }
    }
    let returned = returns::find(changes, range, files).await?;
    let search = Search::start(changes, range, files, returned.is_none()).await?;
    for (id, record) in returned.into_iter().flatten() {
        records.entry(id).or_default().merge(record);
    }
    if let Some(search) = search {
        for partition in 0..PARTITIONS {
            for (id, record) in search.moved(partition).map_err(WarehouseError::Temporary)? {
                records.entry(id).or_default().merge(record);
            }
            if records.len() >= BATCH_LISTINGS {
                links.commit(changes, ledger, range, std::mem::take(&mut records)).await?;
            }
            // The consumer runs in the same task.
            tokio::task::yield_now().await;
        }
    }
    if !records.is_empty() {
        links.commit(changes, ledger, range, records).await?;
    }
    Ok(links)
}

impl Links {
    async fn commit(
        &mut self,
        changes: &Table,
        ledger: &mut Ledger,
        range: SlotRange,
        mut records: Records,
    ) -> Result<(), WarehouseError> {
        let layout = Layout::of(changes);
        ledger.complete(&mut records).await?;
        fetch::locate(changes, &mut records).await?;
        for (id, record) in &records {
            let own = record.zips.iter().filter(|zip| has_zip(range, zip));
            self.listings.extend(own.map(|zip| (zip.as_str(), id.as_str())));
        }
        let files = ledger.write_records(&records, &layout, true).await?;
        let mut latest = ledger.clone();
        ledger.added.extend(files.iter().cloned());
        latest.replace(&[], files).await?;
        self.versions.push(latest.version());
        if latest.version() == ledger.version() + 1 {
            return Ok(());
        }
        // Another range may have linked a third ZIP meanwhile, which must hear of these rows too.
        let mut grown = records.clone();
        latest.complete(&mut grown).await?;
        grown.retain(|id, record| record.zips != records[id].zips);
        if !grown.is_empty() {
            let files = latest.write_records(&grown, &layout, true).await?;
            latest.replace(&[], files).await?;
        }
        Ok(())
    }
}
