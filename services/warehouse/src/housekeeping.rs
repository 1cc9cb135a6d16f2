//! The steps of maintenance: compaction, updating the derived tables, writing checkpoints, and
//! deleting expired files. A command runs them once, and the members of the group continuously.

use platbook_delta::scope::Scope;
use platbook_program::output::{self, Format, OutputArgs};
use platbook_protocol::SlotRange;
use platbook_server::Clock;
use platbook_storage::Location;
use serde_json::{Value, json};

use crate::compact::{Plan, Selection, merge_all};
use crate::derive::{Mode, STATE_TABLE, derive_slots, open_state, ranges_in};
use crate::error::WarehouseError;
use crate::ranges::{Layout, Part};
use crate::source::Source;
use crate::table::{Table, optional};
use crate::vacuum::{delete_unused, storage_time};
use crate::{audit, by_zip, changes, corrections, cutover, history, late, market, ranges};

pub(crate) const TABLES: [&str; 9] = [
    changes::TABLE,
    history::TABLE,
    market::TABLE,
    market::ALL_MARKETS_TABLE,
    market::EVENTS_TABLE,
    corrections::CORRECTIONS_TABLE,
    STATE_TABLE,
    late::TABLE,
    by_zip::TABLE,
];
/// A checkpoint is due after this many commits.
pub(crate) const CHECKPOINT_COMMITS: u64 = 100;

/// Arguments of `platbook warehouse compact`.
#[derive(Debug, clap::Args)]
pub struct CompactArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Maintain only part I of N of the slot ranges, counted from 0. This divides the tables into
    /// at least N ranges
    #[arg(long, value_name = "I/N", default_value = "0/1")]
    part: Part,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs one round of maintenance immediately and writes checkpoints.
pub async fn run(args: CompactArgs) -> anyhow::Result<()> {
    let storage = args.at.open()?;
    let table = Table::open_scope(storage, changes::TABLE, Clock::system(), Scope::header());
    let mut table = table.await?;
    let Part(slots, count) = args.part;
    if count > 1 {
        Layout::refine(&mut table, &SlotRange::partition(count)).await?;
        // The part that comes first divides the derived tables for all.
        ranges_in(&table, &mut open_state(&table).await?, &[ranges::ALL]).await?;
    }
    let done = maintain(&table, Selection::Small, slots).await?;
    if slots.first == ranges::ALL.first
        && let Err(error) = args.at.remove_partial_files().await
    {
        tracing::warn!("{:#}", anyhow::Error::from(error));
    }
    if let Some(version) = checkpoint(&mut table, 1).await? {
        tracing::error!("{}", audit::describe(version));
    }
    match args.output.format() {
        Format::Ndjson => output::line(&done.to_string()),
        Format::Json => output::line(&format!("{done:#}")),
        Format::Table => output::line(&format!(
            "merged {} files into {}, deleted {}, updated {} months of the derived tables",
            done["merged"], done["into"], done["deleted"], done["months"]
        )),
    }
}

/// Runs one round. The group must have caught up with the store.
pub(crate) async fn once(mut changes: Table, source: &Source) -> anyhow::Result<()> {
    changes.refresh().await?;
    cutover::mark_complete(&mut changes).await?;
    let done = maintain(&changes, Selection::Due, ranges::ALL).await?;
    if let Some(version) = checkpoint(&mut changes, CHECKPOINT_COMMITS).await? {
        recover(&mut changes, source, version).await?;
        anyhow::bail!("{}; then run this command again", audit::describe(version));
    }
    tracing::info!(%done, "housekeeping");
    Ok(())
}

/// Maintains the ranges that start in `slots`. The first range also looks after what they share.
async fn maintain(
    changes: &Table,
    selection: Selection,
    slots: SlotRange,
) -> Result<Value, WarehouseError> {
    let is_first = slots.first == ranges::ALL.first;
    if is_first {
        cutover::finish(changes).await?;
        crate::seam::review(changes).await?;
    }
    let plan = Plan { slots: vec![slots], ..Plan::whole(selection) };
    let mut table = changes.sibling(changes::TABLE, plan.scope()).await?;
    let (merged, into) = merge_all(&mut table, &plan).await?;
    drop(table);
    let months = derive_slots(changes, slots, Mode::Incremental).await?.months;
    let mut deleted = vacuum(changes, &TABLES, &[slots]).await?;
    if is_first {
        deleted += shorten_logs(changes).await?;
    }
    Ok(json!({"merged": merged, "into": into, "deleted": deleted, "months": months}))
}

/// Deletes the expired data files of the ranges that start in `slots`, and returns their number.
/// This lists every object of the `tables`, however few the ranges are.
pub(crate) async fn vacuum(
    changes: &Table,
    tables: &[&'static str],
    slots: &[SlotRange],
) -> Result<usize, WarehouseError> {
    // The retention may have been raised since the handle was opened.
    let changes = changes.header_of(changes::TABLE).await?;
    let now = storage_time(&changes).await?;
    let mut deleted = 0;
    for name in tables {
        deleted += delete_unused(&changes, name, slots, now).await?;
    }
    Ok(deleted)
}

/// Deletes the expired commits and checkpoints of every table, and returns their number.
pub(crate) async fn shorten_logs(changes: &Table) -> Result<usize, WarehouseError> {
    let mut deleted = 0;
    for name in TABLES {
        if let Some(table) = optional(changes.header_of(name).await)? {
            deleted += table.shorten_log().await?;
        }
    }
    Ok(deleted)
}

/// Writes a checkpoint of each table that has had `commits` since its last one. Returns the version
/// of `listing_changes` that reveals an overwritten commit, if any.
pub(crate) async fn checkpoint(
    changes: &mut Table,
    commits: u64,
) -> Result<Option<u64>, WarehouseError> {
    changes.refresh().await?;
    let mut loss = audit::find_loss(changes, None).await?;
    for name in TABLES {
        let Some(table) = optional(changes.header_of(name).await)? else { continue };
        if table.snapshot().version >= table.last_checkpoint().await?.unwrap_or(0) + commits {
            let version = table.checkpoint().await?;
            if name == changes::TABLE {
                // A commit may have been overwritten just before the checkpoint read it.
                loss = audit::find_loss(&table, version).await?;
            }
        }
    }
    Ok(loss)
}

/// Makes the group store the listings that an overwritten commit has lost.
pub(crate) async fn recover(
    changes: &mut Table,
    source: &Source,
    version: u64,
) -> anyhow::Result<()> {
    // The index may have the lost rows, so it must be invalid before the snapshot is compared with
    // it. The record ends the search for this loss, so it comes last.
    audit::announce(changes).await?;
    source.restart_snapshot().await?;
    Ok(audit::record(changes, version).await?)
}
