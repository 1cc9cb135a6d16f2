//! `platbook warehouse verify`: compares the latest revision of every listing with the store.
//!
//! Both sides are spilled to disk and joined by ZIP and id, so memory use is bounded.

use std::time::Duration;

use anyhow::ensure;
use platbook_client::changes::Filter;
use platbook_client::{Client, ClientFlags};
use platbook_program::output;
use platbook_protocol::{Revision, ShardId, SlotRange, TimeMs};
use platbook_runtime::verify::{
    Difference, Keep, PARTITIONS, Report, Version, VersionWriter, Versions, compare_partition,
    scan_store,
};
use platbook_server::Clock;
use platbook_storage::{Forgotten, Location};
use serde_json::json;
use tokio::time::Instant;

use crate::ranges::{self, Part};
use crate::source::Topology;
use crate::stored::visit;
use crate::table::Table;
use crate::{changes, cutover};

/// How often to look for new commits while the tables are behind.
const POLL: Duration = Duration::from_secs(2);
/// How often to report progress while waiting.
const PROGRESS: Duration = Duration::from_secs(10);

/// Arguments of `platbook warehouse verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Seconds to wait for the tables to catch up
    #[arg(long, value_name = "SECONDS", default_value_t = 90)]
    within: u64,
    /// Verify only part I of N of the store's shards, counted from 0
    #[arg(long, value_name = "I/N", default_value = "0/1")]
    part: Part,
    #[command(flatten)]
    client: ClientFlags,
}

/// Compares the tables with the store and prints a report.
///
/// # Errors
///
/// Fails if they still differ after `--within` seconds, or if either cannot be read.
pub async fn run(args: VerifyArgs) -> anyhow::Result<()> {
    let clock = Clock::system();
    let storage = args.at.open()?;
    let client = args.client.connect()?;
    let (filter, slots) = select(&client, args.part).await?;
    let mut table =
        Table::open_scope(storage, changes::TABLE, clock.clone(), ranges::scope(&slots)).await?;
    let started = clock.wall();
    let store = if slots.is_empty() {
        VersionWriter::create()?.finish(Keep::Greatest)?
    } else {
        scan_store(&client, filter, |change| key(change.zip.as_str(), change.id.as_str())).await?
    };
    let deadline = Instant::now() + Duration::from_secs(args.within);
    let mut report = compare(&store, &scan_table(&table, &slots).await?, started)?;
    let mut next_progress = Instant::now();
    while report.different > 0 && Instant::now() < deadline {
        if Instant::now() >= next_progress {
            next_progress = Instant::now() + PROGRESS;
            tracing::info!(
                "{} listings differ; waiting up to {:.0} s for the writer to catch up (--within)",
                report.different,
                (deadline - Instant::now()).as_secs_f64()
            );
        }
        tokio::time::sleep(POLL).await;
        let version = table.snapshot().version;
        table.refresh().await?;
        if table.snapshot().version != version {
            report = compare(&store, &scan_table(&table, &slots).await?, started)?;
        }
    }
    let Report { listings, missing, outdated, gone, different, ids } = report;
    let line =
        json!({"listings": listings, "missing": missing, "outdated": outdated, "gone": gone});
    output::line(&line.to_string())?;
    if let Some(at) = cutover::imports_assumed_until(table.snapshot()) {
        let assumption = cutover::describe(at)?;
        tracing::warn!("not verified: {assumption}");
    }
    if different > 0 {
        explain_forgotten(&table, &ids).await?;
    }
    ensure!(different == 0, "the tables differ from the store, for example in {}", ids.join(", "));
    Ok(())
}

/// Names the differing listings that the writer leaves out on purpose.
async fn explain_forgotten(table: &Table, keys: &[String]) -> anyhow::Result<()> {
    let mut forgotten = Forgotten::default();
    forgotten.load(&**table.storage()).await?;
    for (_, id) in keys.iter().filter_map(|key| key.split_once('/')) {
        if forgotten.get(id).is_some() {
            tracing::warn!(id, "this listing was forgotten; delete it, and forget it again");
        }
    }
    Ok(())
}

/// Returns a filter for the shards that start in a part, and their slots.
async fn select(client: &Client, Part(part, _): Part) -> anyhow::Result<(Filter, Vec<SlotRange>)> {
    if part == ranges::ALL {
        return Ok((Filter::default(), vec![part]));
    }
    let mut shards = Topology::read(client).await?.shards;
    shards.retain(|id, shard| ShardId(*id) != ShardId::SYSTEM && part.contains(shard.slots.first));
    let filter = shards.keys().map(|id| ShardId(*id)).fold(Filter::default(), Filter::shard);
    Ok((filter, shards.values().map(|shard| shard.slots).collect()))
}

pub(crate) fn key(zip: &str, id: &str) -> String {
    format!("{zip}/{id}")
}

pub(crate) async fn scan_table(table: &Table, slots: &[SlotRange]) -> anyhow::Result<Versions> {
    let mut writer = VersionWriter::create()?;
    let mut result = Ok(());
    visit(table, |row| {
        let is_selected = slots.iter().any(|range| ranges::has_zip(*range, row.zip));
        if result.is_ok() && is_selected && row.is_from_store() {
            let version = Version { revision: Revision(row.revision), is_live: row.is_live };
            result = writer.push(&key(row.zip, row.id), version);
        }
    })
    .await?;
    result?;
    writer.finish(Keep::Greatest)
}

fn compare(store: &Versions, table: &Versions, started: TimeMs) -> anyhow::Result<Report> {
    let mut report = Report::default();
    for partition in 0..PARTITIONS {
        let (listings, differences) = compare_partition(store, table, partition)?;
        report.listings += listings;
        for difference in &differences {
            if !difference.is_newer_in_sink(started) && !is_renumbered(difference) {
                report.add(difference);
            }
        }
    }
    Ok(report)
}

/// After a cluster replacement, a live listing can have a higher revision than in the store.
fn is_renumbered(difference: &Difference) -> bool {
    let both = difference.store.zip(difference.sink);
    both.is_some_and(|(store, table)| table.is_live && table.revision > store)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(rows: &[(&str, u64, bool)]) -> Versions {
        let mut writer = VersionWriter::create().unwrap();
        for &(key, ms, is_live) in rows {
            writer.push(key, Version { revision: Revision::at(TimeMs(ms)), is_live }).unwrap();
        }
        writer.finish(Keep::Greatest).unwrap()
    }

    #[test]
    fn changes_made_during_the_comparison_are_not_differences() {
        let rows = [("a", 5, true), ("b", 5, true), ("c", 5, false)];
        let store = versions(&rows);
        let counts = |rows: &[_]| {
            let report = compare(&store, &versions(rows), TimeMs(9)).unwrap();
            [report.missing, report.outdated, report.gone]
        };
        assert_eq!(counts(&rows), [0, 0, 0]);
        assert_eq!(counts(&[("a", 9, true), ("b", 9, false), ("d", 9, true)]), [0, 0, 0]);
        assert_eq!(counts(&[("a", 4, true), ("c", 5, true), ("d", 5, true)]), [1, 1, 2]);
        assert_eq!(counts(&[("a", 6, true), ("b", 6, false)]), [0, 1, 0]);
    }
}
