//! Partitions, which let several processes write one backup.
//!
//! A partition is an independent archive of the rows and registers in a slot range, stored under
//! `slots/FIRST-LAST`. The partition of all slots is stored at the top of the location. A restore
//! combines partitions that cover every slot exactly once.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, anyhow, ensure};
use platbook_client::status::Slots;
use platbook_client::{Client, ShardId, TimeMs};
use platbook_runtime::SinkError;

use crate::archive::{self, Archive, Series};
use crate::name::Name;

/// The slots `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partition {
    pub(crate) first: u16,
    pub(crate) last: u16,
}

impl Partition {
    pub(crate) const ALL: Partition = Partition { first: 0, last: u16::MAX };

    pub(crate) fn parse(text: &str) -> Option<Partition> {
        let (first, last) = text.split_once('-')?;
        let partition = Partition { first: first.parse().ok()?, last: last.parse().ok()? };
        (partition.first <= partition.last && partition.to_string() == text).then_some(partition)
    }

    pub(crate) fn contains(self, other: Partition) -> bool {
        self.first <= other.first && other.last <= self.last
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:05}-{:05}", self.first, self.last)
    }
}

/// Returns the current slots of each data shard.
pub(crate) async fn of_shards(client: &Client) -> Result<BTreeMap<ShardId, Partition>, SinkError> {
    let shards = client.admin().cluster_status().await?.shards;
    let partition = |Slots { first, last }| Partition { first, last };
    Ok(shards.iter().filter_map(|shard| Some((shard.id, partition(shard.slots?)))).collect())
}

/// The series of every partition in a backup.
pub(crate) type Catalog = BTreeMap<Partition, BTreeMap<u32, Series>>;

pub(crate) async fn catalog(root: &Archive) -> anyhow::Result<Catalog> {
    let mut catalog = Catalog::new();
    for partition in root.partitions().await? {
        catalog.insert(partition, root.partition(partition).series().await?);
    }
    catalog.retain(|_, series| !series.is_empty());
    Ok(catalog)
}

/// The files of a restore.
pub(crate) struct Selection<'a> {
    /// The files contain every change acknowledged before this time.
    pub(crate) until: TimeMs,
    pub(crate) partitions: Vec<(Partition, &'a [Name])>,
}

/// Selects the files needed to restore to `at`, or to the latest restorable time if it is `None`.
pub(crate) fn choose(catalog: &Catalog, at: Option<TimeMs>) -> anyhow::Result<Selection<'_>> {
    ensure!(!catalog.is_empty(), archive::NO_SNAPSHOT);
    let files = |partition: Partition| match archive::choose(&catalog[&partition], at) {
        Err(error) if partition != Partition::ALL => {
            Err(error.context(format!("slots {partition}")))
        }
        files => files,
    };
    // For each slot, track the most recent set of partitions that covers all slots from there on,
    // as its restorable time and its first partition.
    let mut covers = BTreeMap::<u16, (TimeMs, Partition)>::new();
    let mut cause = None;
    for (&partition, series) in catalog.iter().rev() {
        // A missing file in the most recent partition is reported instead of restoring older data.
        let until = match at {
            None => {
                let lost = archive::latest_hole(series).map(|hole| hole.last.at);
                archive::newest(series).and_then(Series::until).max(lost)
            }
            Some(_) => files(partition).ok().and(at),
        };
        let rest = match partition.last.checked_add(1) {
            Some(next) => covers.get(&next).map(|(until, _)| *until),
            None => until,
        };
        match until.min(rest) {
            Some(until) => {
                let best = covers.entry(partition.first).or_insert((until, partition));
                *best = (until, partition).max(*best);
            }
            None => cause = cause.or_else(|| files(partition).err()),
        }
    }
    let uncovered = || anyhow!("the backup cannot be restored: some shards have no snapshot");
    let (until, _) = *covers.get(&0).ok_or_else(|| cause.unwrap_or_else(uncovered))?;
    let mut partitions = Vec::new();
    let mut slot = Some(0);
    while let Some(first) = slot {
        let (_, partition) = *covers.get(&first).context("the cover is incomplete")?;
        partitions.push((partition, files(partition)?));
        slot = partition.last.checked_add(1);
    }
    Ok(Selection { until, partitions })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Kind;

    const LOW: Partition = Partition { first: 0, last: 99 };
    const HIGH: Partition = Partition { first: 100, last: u16::MAX };

    fn series(from: u64, until: u64) -> BTreeMap<u32, Series> {
        let name = |number, at, kind| Name {
            series: 1,
            number,
            writer: 1,
            at: TimeMs(at),
            lines: 0,
            kind,
        };
        let files = vec![name(1, from, Kind::Whole), name(2, until, Kind::Changes)];
        [(1, Series { files, missing: None })].into()
    }

    fn chosen(catalog: &Catalog, at: Option<u64>) -> Option<(u64, Vec<Partition>)> {
        let found = choose(catalog, at.map(TimeMs)).ok()?;
        Some((found.until.0, found.partitions.iter().map(|(partition, _)| *partition).collect()))
    }

    #[test]
    fn a_restore_covers_every_slot_with_the_most_recent_partitions() {
        let mut catalog = Catalog::from([(LOW, series(15, 40))]);
        assert_eq!(chosen(&catalog, None), None);
        catalog.insert(Partition::ALL, series(10, 20));
        assert_eq!(chosen(&catalog, None), Some((20, vec![Partition::ALL])));
        catalog.insert(HIGH, series(18, 30));
        assert_eq!(chosen(&catalog, None), Some((30, vec![LOW, HIGH])));
        assert_eq!(chosen(&catalog, Some(16)), Some((16, vec![Partition::ALL])));
        assert_eq!(chosen(&catalog, Some(25)), Some((25, vec![LOW, HIGH])));
        assert_eq!(chosen(&catalog, Some(35)), None);
        let last = Name { number: 4, ..catalog[&HIGH][&1].files[1] };
        for number in [3, 1] {
            let damaged = catalog.get_mut(&HIGH).unwrap().get_mut(&1).unwrap();
            damaged.files.truncate(number as usize - 1);
            damaged.missing = Some(archive::Hole { number, last });
            assert_eq!(chosen(&catalog, None), None);
        }
    }
}
