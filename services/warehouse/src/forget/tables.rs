//! Erases a listing from the tables in one location.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{bail, ensure};
use object_store::ObjectStore;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_protocol::{Slot, SlotRange};
use platbook_server::Clock;
use platbook_storage::{Erasure, Location};

use crate::changes::{self, columns};
use crate::derive::{Mode, Watermark, derive, derive_slots, inbox, latest, open_state};
use crate::error::WarehouseError;
use crate::import::archive;
use crate::late::Ledger;
use crate::rewrite::remove_rows;
use crate::stored::visit_file;
use crate::table::{Committed, Table, optional};
use crate::{by_zip, housekeeping, lookup, ranges, vacuum};

/// What was erased from `listing_changes`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Removed {
    pub(super) files: usize,
    pub(super) rows: usize,
}

/// Opens `listing_changes` without its files.
pub(super) async fn open(storage: Arc<dyn ObjectStore>) -> Result<Table, WarehouseError> {
    Table::open_scope(storage, changes::TABLE, Clock::system(), Scope::header()).await
}

/// Saves the erasure while the rows that it describes still exist.
pub(super) async fn record(header: &Table, mut erasure: Erasure) -> anyhow::Result<Erasure> {
    header.check_rewrite(columns())?;
    let (zips, _, table) = locate(header, &erasure.id).await?;
    for (_, file) in lookup::files_of_zips(&table, &zips) {
        visit_file(&table, file, |row| {
            if row.id == erasure.id {
                // The store's clock may be ahead of this host's.
                erasure.until = erasure.until.max(row.changed_at.0);
                erasure.digests.extend(row.is_live.then_some(row.digest));
            }
        })
        .await?;
    }
    erasure.save(&**table.storage()).await?;
    Ok(erasure)
}

/// Rewrites the files that contain the listing, then updates the derived tables.
pub(super) async fn erase(mut header: Table, id: &str) -> anyhow::Result<Removed> {
    // A round that has not seen the erasure must not add late rows from now on. It may just have
    // added some, even in another ZIP.
    header.commit("SET FORGOTTEN", &[inbox::fence(ranges::ALL)], |_| true).await?;

    let (zips, slots, mut table) = locate(&header, id).await?;
    let mut rows = 0;
    let mut files = 0;
    let mut done = BTreeSet::new();
    // Concurrent compaction can move the rows into a new file, so repeat until none is left.
    loop {
        let next = lookup::files_of_zips(&table, &zips)
            .into_iter()
            .map(|(month, file)| (month, file.clone()));
        let next: Vec<_> = next.filter(|(_, file)| !done.contains(&file.path)).collect();
        if next.is_empty() {
            break;
        }
        for (month, file) in next {
            let found = count(&table, &file, id).await?;
            if found > 0 {
                let committed = remove_rows(&mut table, month, &file, |row| row.id == id);
                if committed.await? == Committed::Outdated {
                    continue;
                }
                (rows, files) = (rows + found, files + 1);
            }
            done.insert(file.path);
        }
        table.refresh().await?;
    }
    if slots.is_empty() {
        // An interrupted run may have erased the rows, but not yet those derived from them.
        derive(header.storage().clone(), header.clock(), Mode::Incremental).await?;
    }
    for range in Watermark::ranges(&open_state(&header).await?) {
        if slots.iter().any(|slot| range.contains(slot.first)) {
            derive_slots(&header, range, Mode::Incremental).await?;
        }
    }
    by_zip::erase(&header, id, &slots).await?;
    // This comes last, because a round that reads a move writes a record of its ZIPs.
    Ledger::open(&header).await?.erase(id).await?;
    Ok(Removed { files, rows })
}

/// Erases the listing from the files beside the tables: those of imports, and of crashes.
pub(super) async fn erase_leftovers(location: &Location, id: &str) -> anyhow::Result<()> {
    location.remove_partial_files().await?;
    archive::erase::erase(location.open()?, id).await
}

/// Erases the listing from the tables of another generation. No service vacuums those, so their
/// replaced files are deleted at once.
pub(super) async fn erase_generation(location: &Location, erasure: &Erasure) -> anyhow::Result<()> {
    let Some(header) = optional(open(location.open()?).await)? else {
        // The copy into a generation may have been interrupted before it reached the log.
        let files = location.open()?.list_with_delimiter(Some(&changes::TABLE.into())).await?;
        ensure!(files.common_prefixes.is_empty(), "its tables are incomplete");
        return erase_leftovers(location, &erasure.id).await;
    };
    record(&header, erasure.clone()).await?;
    // After a restore from this generation, a round must not need the files that are deleted here.
    derive(header.storage().clone(), header.clock(), Mode::Incremental).await?;
    erase(header.clone(), &erasure.id).await?;
    let mut recent = Vec::new();
    for name in housekeeping::TABLES {
        recent.extend(vacuum::purge(&header, name).await?);
    }
    erase_leftovers(location, &erasure.id).await?;
    if let Some(file) = recent.first() {
        bail!("{file} is not committed, and can be deleted only once it is a day old");
    }
    Ok(())
}

/// Returns every ZIP in which the listing has rows, their slots, and the table with their files.
async fn locate(
    changes: &Table,
    id: &str,
) -> Result<(Vec<String>, Vec<SlotRange>, Table), WarehouseError> {
    let mut zips = BTreeSet::new();
    for source in latest::sources(changes, &[ranges::ALL]).await?.values() {
        source.visit(|row| zips.extend((row.id == id).then(|| row.zip.to_string()))).await?;
    }
    let slots = zips.iter().map(|zip| Slot::of(zip.as_bytes()));
    let slots: Vec<SlotRange> = slots.map(|slot| SlotRange { first: slot, last: slot }).collect();
    let table = changes.sibling(changes::TABLE, ranges::scope(&slots)).await?;
    Ok((zips.into_iter().collect(), slots, table))
}

/// Counts the listing's rows in a file.
async fn count(table: &Table, file: &Add, id: &str) -> Result<usize, WarehouseError> {
    let mut found = 0;
    visit_file(table, file, |row| found += usize::from(row.id == id)).await?;
    Ok(found)
}
