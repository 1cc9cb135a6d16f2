//! `platbook warehouse forget`: erases a listing from all tables.

use std::collections::BTreeSet;

use arrow_array::cast::AsArray;
use futures_util::TryStreamExt;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_program::output;
use platbook_protocol::{Slot, SlotRange};
use platbook_server::Clock;
use serde_json::json;

use crate::changes::{self, columns};
use crate::column::{Column, Kind};
use crate::derive::{Mode, Watermark, derive, derive_slots, latest, open_state};
use crate::error::WarehouseError;
use crate::rewrite::remove_rows;
use crate::table::{Committed, Table};
use crate::{lookup, ranges, scan};
use platbook_storage::Location;

const ID: Column = Column::new("id", Kind::Text);

/// Arguments of `platbook warehouse forget`.
#[derive(Debug, clap::Args)]
pub struct ForgetArgs {
    /// Id of the listing. Delete it from the store first, and wait until `verify` passes
    id: String,
    /// Location of the tables
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
}

/// Rewrites the files that contain the listing, then updates the derived tables.
pub async fn run(args: ForgetArgs) -> anyhow::Result<()> {
    let storage = args.at.open()?;
    let clock = Clock::system();
    let header =
        Table::open_scope(storage.clone(), changes::TABLE, clock.clone(), Scope::header()).await?;
    header.check_rewrite(columns())?;
    let zips = zips_of(&header, &args.id).await?;
    let slots = zips.iter().map(|zip| Slot::of(zip.as_bytes()));
    let slots: Vec<SlotRange> = slots.map(|slot| SlotRange { first: slot, last: slot }).collect();
    let mut table = header.sibling(changes::TABLE, ranges::scope(&slots)).await?;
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
            let found = count(&table, &file, &args.id).await?;
            if found > 0 {
                let committed = remove_rows(&mut table, month, &file, |row| row.id == args.id);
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
        derive(storage, &clock, Mode::Incremental).await?;
    }
    for range in Watermark::ranges(&open_state(&header).await?) {
        if slots.iter().any(|slot| range.contains(slot.first)) {
            derive_slots(&header, range, Mode::Incremental).await?;
        }
    }
    if rows == 0 {
        tracing::warn!(id = args.id, "the tables have no rows of this listing");
    }
    output::line(&json!({"id": args.id, "rows": rows, "files": files}).to_string())
}

/// Returns every ZIP in which the listing has rows.
async fn zips_of(changes: &Table, id: &str) -> Result<Vec<String>, WarehouseError> {
    let mut zips = BTreeSet::new();
    for source in latest::sources(changes, &[ranges::ALL]).await?.values() {
        source.visit(|row| zips.extend((row.id == id).then(|| row.zip.to_string()))).await?;
    }
    Ok(zips.into_iter().collect())
}

/// Counts the listing's rows in a file.
async fn count(table: &Table, file: &Add, id: &str) -> Result<usize, WarehouseError> {
    let mut rows = std::pin::pin!(scan::rows(table, file, &[ID], None, scan::ROWS).await?);
    let mut found = 0;
    while let Some(rows) = rows.try_next().await? {
        found += rows.column(0).as_string::<i32>().iter().filter(|of| *of == Some(id)).count();
    }
    Ok(found)
}
