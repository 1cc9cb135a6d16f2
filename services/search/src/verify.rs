//! `platbook search verify`: compares the ID and revision of every listing with the store.
//!
//! Both sides are scanned to temporary files and joined. A listing that changes during the scans
//! appears to differ, so each difference is read again until it disappears or the time is up.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::changes::Filter;
use platbook_client::{Client, ClientFlags};
use platbook_program::output;
use platbook_protocol::{Revision, Zip};
use platbook_runtime::verify::{
    Difference, Keep, PARTITIONS, Report, Version, VersionWriter, Versions, compare_partition,
    scan_store,
};
use platbook_server::blocking::blocking;
use tokio::time::Instant;

use crate::document::revision;
use crate::engine::Index;
use crate::flags::CatalogArgs;

const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECHECK_BATCH: usize = 1_000;
const CONCURRENT_READS: usize = 32;
/// Once this many differences await a recheck, further ones are counted without one.
const SUSPECTS_MAX: usize = 1_000_000;

/// Arguments of `platbook search verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    catalog: CatalogArgs,
    /// Compare only the listings in this ZIP code
    #[arg(long)]
    zip: Option<Zip>,
    /// Request a rebuild if there are differences
    #[arg(long)]
    apply: bool,
    /// How long to wait for the index to catch up
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    within: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Compares the live index with the store and prints a report.
///
/// # Errors
///
/// Fails if there are differences, or if either side cannot be read completely.
pub async fn run(args: VerifyArgs) -> anyhow::Result<()> {
    let client = args.client.connect()?;
    let catalog = args.catalog.open_shared()?;
    let inventory = catalog.inventory().await?;
    let index = catalog.reader(inventory.live().context("no index is complete yet")?)?;
    let report = compare(&client, &index, args.zip, Duration::from_secs(args.within)).await?;
    report.print()?;
    if report.different > 0 && args.apply {
        catalog.request_rebuild().await?;
        output::line("rebuild requested")?;
    }
    report.ensure_equal("the index")
}

/// Compares an index with the store, tolerating a lag of up to `within`.
pub(crate) async fn compare(
    client: &Client,
    index: &Index,
    zip: Option<Zip>,
    within: Duration,
) -> anyhow::Result<Report> {
    let filter = zip.map_or(Filter::new(), |zip| Filter::new().zip(zip));
    let store = scan_store(client, filter, |change| change.id.to_string()).await?;
    let sides = Arc::new((store, scan_index(index, zip).await?));
    let mut report = Report::default();
    let mut suspects = Vec::new();
    for partition in 0..PARTITIONS {
        let sides = sides.clone();
        let (listings, differences) =
            blocking(move || compare_partition(&sides.0, &sides.1, partition)).await??;
        report.listings += listings;
        if suspects.len() < SUSPECTS_MAX {
            suspects.extend(recheck(client, index, &differences).await?);
        } else {
            differences.iter().for_each(|difference| report.add(difference));
        }
    }
    let started = Instant::now();
    while !suspects.is_empty() && started.elapsed() < within {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        suspects = recheck(client, index, &suspects).await?;
    }
    suspects.iter().for_each(|difference| report.add(difference));
    Ok(report)
}

async fn scan_index(index: &Index, zip: Option<Zip>) -> anyhow::Result<Versions> {
    let mut writer = VersionWriter::create()?;
    match index.clone() {
        Index::Embedded(index) => {
            blocking(move || {
                index.reload()?;
                index.versions()?.scan(zip, |id, version| writer.push(id, live(version)))?;
                writer.finish(Keep::Greatest)
            })
            .await?
        }
        Index::Remote(index) => {
            index.scan(zip, |id, version| writer.push(id, live(version))).await?;
            writer.finish(Keep::Greatest)
        }
    }
}

fn live(document_version: u64) -> Version {
    Version { revision: revision(document_version), is_live: true }
}

/// Reads each listing from the index and then from the store, and returns those that still differ.
async fn recheck(
    client: &Client,
    index: &Index,
    differences: &[Difference],
) -> anyhow::Result<Vec<Difference>> {
    let mut remaining = Vec::new();
    for batch in differences.chunks(RECHECK_BATCH) {
        let ids: Vec<String> = batch.iter().map(|difference| difference.key.clone()).collect();
        let indexed = index.versions_of(ids.clone()).await?;
        let reads: Vec<_> = ids.iter().map(|id| stored_revision(client, id)).collect();
        let stored: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        for (difference, current) in batch.iter().zip(stored) {
            let sink = indexed.get(&difference.key).copied().map(live);
            if !has_caught_up(difference.store, sink.map(|sink| sink.revision), current) {
                let store = difference.store.or(current);
                remaining.push(Difference { key: difference.key.clone(), store, sink });
            }
        }
    }
    Ok(remaining)
}

async fn stored_revision(client: &Client, id: &str) -> anyhow::Result<Option<Revision>> {
    Ok(client.get(id).await?.map(|found| found.revision))
}

/// Returns whether the index holds a state that the store had between the scan and now. Requiring
/// the current state would report every listing that changes continuously.
fn has_caught_up(
    scanned: Option<Revision>,
    indexed: Option<Revision>,
    current: Option<Revision>,
) -> bool {
    let has_reached_scan = scanned.is_some() && indexed >= scanned;
    indexed == current || (has_reached_scan && (current.is_none() || indexed < current))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_after_the_scan_is_tolerated_but_wrong_revisions_are_not() {
        let [old, middle, new] = [1, 2, 3].map(|revision| Some(Revision(revision)));
        assert!(has_caught_up(old, middle, new));
        assert!(has_caught_up(old, None, None));
        assert!(has_caught_up(None, new, new));
        assert!(!has_caught_up(middle, old, new), "outdated");
        assert!(!has_caught_up(old, None, old), "missing");
        assert!(!has_caught_up(None, old, None), "deleted");
        assert!(!has_caught_up(None, old, new), "moved out of the compared ZIP code");
        assert!(!has_caught_up(old, new, old), "from another cluster");
    }
}
