//! Compares a destination with the store in bounded memory.
//!
//! No destination returns listings in the store's order, so the comparison is a partitioned hash
//! join. Both sides are written to temporary files under `TMPDIR`, at 11 bytes plus the key per
//! record, and joined one partition at a time.
//!
//! The two scans are not simultaneous, so a listing that changes in between shows up as a
//! [`Difference`]. [`Difference::is_newer_in_sink`] and [`drop_changed`] filter those out.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::changes::{ChangeOp, Filter};
use platbook_client::{Change, Client, Event, Revision, TimeMs};
use platbook_program::output;
pub use platbook_program::spill::PARTITIONS;
use platbook_program::spill::{Spill, SpillWriter};
use serde::Serialize;

/// The number of example ids in a report.
const IDS_SHOWN: usize = 20;
const CONCURRENT_READS: usize = 32;
/// A scan fails if the store is unreachable for this long.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A version of a listing. At equal revisions an upsert orders after a delete, because a move
/// between ZIPs produces both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The revision of the upsert or delete.
    pub revision: Revision,
    /// `false` for a delete.
    pub is_live: bool,
}

/// Which of several versions of a key is the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The greatest version.
    Greatest,
    /// The version that was added last, as in a compacted log.
    Last,
}

/// Collects one side of a comparison.
#[derive(Debug)]
pub struct VersionWriter(SpillWriter<9>);

impl VersionWriter {
    /// Creates the temporary files.
    pub fn create() -> anyhow::Result<VersionWriter> {
        SpillWriter::create(&std::env::temp_dir()).map(VersionWriter)
    }

    /// Adds a version of a listing.
    pub fn push(&mut self, key: &str, version: Version) -> anyhow::Result<()> {
        let mut value = [u8::from(version.is_live); 9];
        value[1..].copy_from_slice(&version.revision.0.to_le_bytes());
        self.0.push(key, value)
    }

    /// Completes this side.
    pub fn finish(self, keep: Keep) -> anyhow::Result<Versions> {
        Ok(Versions { spill: self.0.finish()?, keep })
    }
}

/// One side of a comparison, on disk. It can be compared repeatedly.
#[derive(Debug)]
pub struct Versions {
    spill: Spill<9>,
    keep: Keep,
}

impl Versions {
    /// Returns `true` if no version was added.
    pub fn is_empty(&self) -> bool {
        self.spill.records() == 0
    }

    /// Loads the current version of every key in a partition.
    pub fn partition(&self, partition: usize) -> anyhow::Result<HashMap<String, Version>> {
        let mut current = HashMap::new();
        self.spill.read(partition, |key, [is_live, revision @ ..]| {
            let revision = Revision(u64::from_le_bytes(revision));
            let version = Version { revision, is_live: is_live != 0 };
            let known = current.entry(key).or_insert(version);
            if self.keep == Keep::Last || version > *known {
                *known = version;
            }
        })?;
        Ok(current)
    }
}

/// Reads the version of every listing that matches `filter`. `key` usually returns the id.
pub async fn scan_store(
    client: &Client,
    filter: Filter,
    key: fn(&Change) -> String,
) -> anyhow::Result<Versions> {
    let request = client.changes().filter(filter).without_bodies().until_now();
    let mut changes = request.give_up_after(RECONNECT_TIMEOUT).follow()?;
    let mut writer = VersionWriter::create()?;
    let mut has_rows = false;
    while let Some(event) = changes.try_next().await.context("cannot scan the store")? {
        match event {
            // The snapshot restarted, and earlier rows may have been deleted since.
            Event::StateBegin if has_rows => writer = VersionWriter::create()?,
            Event::Change(change) => {
                let is_live = matches!(change.what, ChangeOp::Upsert(_));
                writer.push(&key(&change), Version { revision: change.revision, is_live })?;
                has_rows = true;
            }
            _ => {}
        }
    }
    writer.finish(Keep::Greatest)
}

/// A listing that is live on at least one side and differs on the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The key of the listing.
    pub key: String,
    /// The revision in the store, or `None` if the listing does not exist there.
    pub store: Option<Revision>,
    /// The current version in the destination.
    pub sink: Option<Version>,
}

impl Difference {
    /// Returns `true` if the destination has a version that was written after the scan of the
    /// store began, and that the scan may therefore have missed.
    pub fn is_newer_in_sink(&self, scan_started: TimeMs) -> bool {
        self.sink.is_some_and(|sink| {
            sink.revision.time() >= scan_started && Some(sink.revision) > self.store
        })
    }
}

/// Joins one of the [`PARTITIONS`]. Returns the number of live listings in the store and the
/// differences, sorted by key. This function performs blocking I/O.
pub fn compare_partition(
    store: &Versions,
    sink: &Versions,
    partition: usize,
) -> anyhow::Result<(u64, Vec<Difference>)> {
    let mut sink = sink.partition(partition)?;
    let mut listings = 0;
    let mut differences = Vec::new();
    for (key, version) in store.partition(partition)? {
        if version.is_live {
            listings += 1;
            let found = sink.remove(&key);
            if found != Some(version) {
                differences.push(Difference { key, store: Some(version.revision), sink: found });
            }
        }
    }
    for (key, version) in sink.into_iter().filter(|(_, version)| version.is_live) {
        differences.push(Difference { key, store: None, sink: Some(version) });
    }
    differences.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    Ok((listings, differences))
}

/// Reads each listing again and drops the differences of those that changed after the scan of the
/// store. The keys must be listing ids.
pub async fn drop_changed(
    client: &Client,
    differences: Vec<Difference>,
) -> anyhow::Result<Vec<Difference>> {
    let reads = stream::iter(differences).map(|difference| {
        let client = client.clone();
        async move {
            let current = client.get(difference.key.clone()).await?.map(|found| found.revision);
            anyhow::Ok((current == difference.store).then_some(difference))
        }
    });
    let checked: Vec<_> = reads.buffered(CONCURRENT_READS).try_collect().await?;
    Ok(checked.into_iter().flatten().collect())
}

/// The result of a comparison, in the JSON format that every `verify` command prints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Live listings in the store.
    pub listings: u64,
    /// The sum of `missing`, `outdated` and `gone`.
    pub different: u64,
    /// Listings of which the destination has no version.
    pub missing: u64,
    /// Listings of which the destination has another version, or a delete.
    pub outdated: u64,
    /// Listings that exist only in the destination.
    pub gone: u64,
    /// The ids of up to 20 differing listings.
    pub ids: Vec<String>,
}

impl Report {
    /// Counts a difference.
    pub fn add(&mut self, difference: &Difference) {
        self.different += 1;
        match (difference.store, difference.sink) {
            (Some(_), None) => self.missing += 1,
            (Some(_), Some(_)) => self.outdated += 1,
            (None, _) => self.gone += 1,
        }
        let position = self.ids.partition_point(|id| *id < difference.key);
        self.ids.insert(position, difference.key.clone());
        self.ids.truncate(IDS_SHOWN);
    }

    /// Prints the report as one line of JSON.
    pub fn print(&self) -> anyhow::Result<()> {
        output::line(&serde_json::to_string(self)?)?;
        Ok(())
    }

    /// Fails if there are differences. `destination` is a singular noun phrase: "the index".
    pub fn ensure_equal(&self, destination: &str) -> anyhow::Result<()> {
        let count = self.different;
        let plural = if count == 1 { "" } else { "s" };
        ensure!(count == 0, "{destination} differs from the store in {count} listing{plural}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(keep: Keep, rows: &[(&str, u64, bool)]) -> Versions {
        let mut writer = VersionWriter::create().unwrap();
        for &(key, revision, is_live) in rows {
            writer.push(key, Version { revision: Revision(revision), is_live }).unwrap();
        }
        writer.finish(keep).unwrap()
    }

    fn compare(store: &Versions, sink: &Versions) -> Report {
        let mut report = Report::default();
        for partition in 0..PARTITIONS {
            let (listings, differences) = compare_partition(store, sink, partition).unwrap();
            report.listings += listings;
            differences.iter().for_each(|difference| report.add(difference));
        }
        report
    }

    #[test]
    fn every_kind_of_difference_is_counted() {
        let moved = [("moved", 5, true), ("moved", 5, false)];
        let others = [("a", 1, true), ("b", 2, true), ("c", 2, true), ("d", 3, false)];
        let store = side(Keep::Greatest, &[&moved[..], &others].concat());
        let sink = [moved[0], ("b", 1, true), ("c", 3, false), ("d", 2, true), ("e", 1, false)];
        let ids = ["a", "b", "c", "d"].map(String::from).to_vec();
        let expected = Report { listings: 4, different: 4, missing: 1, outdated: 2, gone: 1, ids };
        assert_eq!(compare(&store, &side(Keep::Greatest, &sink)), expected);
    }

    #[test]
    fn a_log_that_ends_with_an_old_version_is_outdated() {
        let rows = [("a", 2, true), ("a", 1, true)];
        assert_eq!(compare(&side(Keep::Greatest, &rows), &side(Keep::Last, &rows)).outdated, 1);
    }
}
