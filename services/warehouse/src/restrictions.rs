//! The present visibility of every listing, for readers that apply it to earlier versions.
//!
//! A listing's present visibility is that of its newest upsert in `listing_changes`, in any ZIP. A
//! delete therefore changes nothing. Rows from the store outrank imports, as in `listings_at`.
//!
//! Only listings that have ever had a restriction are kept, in about 40 bytes each. An update reads
//! the files that have been added since the previous one. Rows do not arrive in order, so it then
//! looks for newer versions of the listings that it has added, in the files that can have any.
//!
//! Removing a file lifts no restriction, because the derived tables can outlast a forgotten row.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{RecordBatch, StringArray};
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use platbook_delta::action::{Add, CommitInfo};
use platbook_delta::scope::Scope;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::{self, REASON, Reason};
use crate::column::Column;
use crate::error::WarehouseError;
use crate::listing::{ADDRESS_WITHHELD, HIDDEN, PUBLIC};
use crate::scan;
use crate::table::Table;

const COLUMNS: [&str; 5] = ["id", "revision", "op", REASON, "visibility"];
/// The number of files that are read concurrently.
const READS_MAX: usize = 8;

/// What the public may not see of a listing, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restriction {
    /// Only its private fields.
    None,
    /// Also its address.
    Address,
    /// The whole listing.
    Listing,
}

impl Restriction {
    /// Reads the column `visibility` of a version. A missing or unknown value hides it.
    pub fn of(visibility: Option<&str>) -> Restriction {
        match visibility {
            Some(PUBLIC) => Restriction::None,
            Some(ADDRESS_WITHHELD) => Restriction::Address,
            _ => Restriction::Listing,
        }
    }

    /// Returns the value of the column `visibility`.
    pub fn visibility(self) -> &'static str {
        match self {
            Restriction::None => PUBLIC,
            Restriction::Address => ADDRESS_WITHHELD,
            Restriction::Listing => HIDDEN,
        }
    }
}

/// The hash of an ID. A `u128` would pad each entry of the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key(u64, u64);

impl Key {
    fn of(id: &str) -> Key {
        let hash = xxh3_128(id.as_bytes());
        Key(hash as u64, (hash >> 64) as u64)
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0);
    }
}

/// Uses a [`Key`] as its own hash, because a query looks up every row that it reads.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("a key is hashed as a number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// A version's rank above its restriction, so that the greatest is the newest, and the stricter of
/// two with the same rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u64);

impl Version {
    fn new(is_imported: bool, revision: i64, restriction: Restriction) -> Version {
        let revision = revision.clamp(0, (1 << 61) - 1).cast_unsigned();
        Version((u64::from(!is_imported) << 63) | (revision << 2) | restriction as u64)
    }

    fn rank(self) -> u64 {
        self.0 >> 2
    }

    fn restriction(self) -> Restriction {
        match self.0 & 3 {
            0 => Restriction::None,
            1 => Restriction::Address,
            _ => Restriction::Listing,
        }
    }
}

type Versions = HashMap<Key, Version, BuildHasherDefault<KeyHasher>>;

/// The newest known version of some listings.
#[derive(Clone, Default)]
struct Newest(Arc<RwLock<Versions>>);

impl Newest {
    fn read(&self) -> RwLockReadGuard<'_, Versions> {
        self.0.read().expect("no holder panics")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Versions> {
        self.0.write().expect("no holder panics")
    }

    /// Notes the versions that are restricted, or whose listing is `watched`. Returns the highest
    /// rank of all.
    fn note(&self, rows: &RecordBatch, watched: &Newest) -> u64 {
        let [ids, ops, reasons, visibilities] =
            ["id", "op", REASON, "visibility"].map(|name| rows[name].as_string::<i32>());
        let revisions = rows["revision"].as_primitive::<Int64Type>();
        let watched = watched.read();
        let mut highest = 0;
        let mut found = Vec::new();
        for (row, visibility) in visibilities.iter().enumerate() {
            if ops.value(row) != "upsert" {
                continue;
            }
            let restriction = Restriction::of(visibility);
            let is_imported = reasons.value(row) == Reason::Import.name();
            let version = Version::new(is_imported, revisions.value(row), restriction);
            highest = highest.max(version.rank());
            let key = Key::of(ids.value(row));
            if restriction != Restriction::None || watched.contains_key(&key) {
                found.push((key, version));
            }
        }
        // `watched` can be this map.
        drop(watched);
        let mut own = self.write();
        for (key, version) in found {
            let newest = own.entry(key).or_insert(version);
            *newest = version.max(*newest);
        }
        highest
    }

    /// Calls [`Newest::note`] for all rows of the files, and returns the highest rank of each.
    async fn note_files(
        &self,
        changes: &Table,
        files: &[&Add],
        watched: &Newest,
    ) -> Result<Vec<u64>, WarehouseError> {
        let mut ranks = Vec::new();
        for files in files.chunks(READS_MAX) {
            let mut reads = Vec::new();
            for file in files {
                reads.push(self.clone().note_file(changes, file, watched.clone()));
            }
            ranks.extend(try_join_all(reads).await?);
        }
        Ok(ranks)
    }

    async fn note_file(
        self,
        changes: &Table,
        file: &Add,
        watched: Newest,
    ) -> Result<u64, WarehouseError> {
        let columns: Vec<Column> =
            changes::columns().filter(|column| COLUMNS.contains(&column.name)).collect();
        let mut batches = Box::pin(scan::rows(changes, file, &columns, None, scan::ROWS).await?);
        // A task of its own lets the files be decoded in parallel.
        let decoded = tokio::spawn(async move {
            let mut highest = 0;
            while let Some(rows) = batches.try_next().await? {
                highest = highest.max(self.note(&rows, &watched));
            }
            Ok(highest)
        });
        decoded.await?
    }
}

/// How much of `listing_changes` has been read.
#[derive(Default)]
struct Progress {
    changes: Option<Table>,
    /// The version whose files have all been read, and its commit.
    version: Option<(u64, Option<CommitInfo>)>,
    /// The highest rank in each of those files, by path.
    ranks: HashMap<String, u64>,
}

fn version_of(table: &Table) -> Option<(u64, Option<CommitInfo>)> {
    Some((table.snapshot().version, table.head().cloned()))
}

/// The present restrictions of all listings. There are none before the first update.
#[derive(Default)]
pub struct Restrictions {
    newest: Newest,
    progress: Mutex<Progress>,
}

impl std::fmt::Debug for Restrictions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Restrictions").finish_non_exhaustive()
    }
}

impl Restrictions {
    /// Returns the present restriction of each listing. A null ID is hidden.
    pub fn of(&self, ids: &StringArray) -> Vec<Restriction> {
        let newest = self.newest.read();
        let find =
            |id| newest.get(&Key::of(id)).map_or(Restriction::None, |found| found.restriction());
        ids.iter().map(|id| id.map_or(Restriction::Listing, find)).collect()
    }

    /// Catches up with at least the version of `header`, which is `listing_changes` with or without
    /// its files. An update that fails or is dropped changes no restriction.
    pub async fn update(&self, header: &Table) -> Result<(), WarehouseError> {
        let mut progress = self.progress.lock().await;
        let Progress { changes, version, ranks } = &mut *progress;
        if *version == version_of(header) {
            return Ok(());
        }
        let changes = match changes {
            Some(changes) => {
                changes.refresh().await?;
                changes
            }
            none => none.insert(header.sibling(changes::TABLE, Scope::files(|_| true)).await?),
        };
        let files = &changes.snapshot().files;
        let added: Vec<&Add> = files.values().filter(|it| !ranks.contains_key(&it.path)).collect();
        let found = Newest::default();
        let added_ranks = found.note_files(changes, &added, &self.newest).await?;
        let added: HashMap<String, u64> =
            added.iter().map(|file| file.path.clone()).zip(added_ranks).collect();
        // The public versions of a listing that was not watched have been passed over.
        if let Some(lowest) = self.lowest_unwatched(&found) {
            let rank = |file: &Add| added.get(&file.path).or(ranks.get(&file.path)).copied();
            let later: Vec<&Add> = files.values().filter(|it| rank(it) > Some(lowest)).collect();
            found.note_files(changes, &later, &found).await?;
        }
        self.apply(std::mem::take(&mut *found.write()));
        ranks.retain(|path, _| files.contains_key(path));
        ranks.extend(added);
        *version = version_of(changes);
        Ok(())
    }

    /// Returns the lowest rank of the `found` listings that had no restriction before.
    fn lowest_unwatched(&self, found: &Newest) -> Option<u64> {
        let known = self.newest.read();
        let found = found.read();
        found.iter().filter(|(key, _)| !known.contains_key(key)).map(|(_, it)| it.rank()).min()
    }

    fn apply(&self, found: Versions) {
        let mut known = self.newest.write();
        if known.is_empty() {
            *known = found;
            return;
        }
        for (key, version) in found {
            let newest = known.entry(key).or_insert(version);
            // A rebuild rewrites a version with the same rank, and can change its visibility.
            if version.rank() >= newest.rank() {
                *newest = version;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::changes::{Op, Row};
    use crate::compact::{Plan, Selection, merge_all, removed};
    use crate::fixtures::{append, row, table};

    const OPT_OUT: Op<'_> = Op::Upsert(br#"{"InternetEntireListingDisplayYN":false}"#);
    const OPS: [(Op<'_>, Option<Restriction>); 5] = [
        (Op::Upsert(b"{}"), Some(Restriction::None)),
        (Op::Upsert(br#"{"InternetAddressDisplayYN":false}"#), Some(Restriction::Address)),
        (OPT_OUT, Some(Restriction::Listing)),
        (Op::Delete, None),
        (Op::MovedTo("98004"), None),
    ];

    #[tokio::test]
    async fn the_newest_version_decides_in_any_order_of_arrival() {
        let seed = rand::random();
        let mut rng = StdRng::seed_from_u64(seed);
        let ids: Vec<String> = (0..30).map(|number| number.to_string()).collect();
        let mut all = Vec::new();
        for (id, ms) in ids.iter().flat_map(|id| (1..=4).map(move |ms| (id, ms))) {
            let (op, restriction) = OPS[rng.random_range(0..OPS.len())];
            let reason = if rng.random_bool(0.3) { Reason::Import } else { Reason::Feed };
            let zip = if rng.random() { "98103" } else { "98004" };
            all.push((Row { zip, op, ..row(id, ms, reason, None) }, restriction));
        }
        all.shuffle(&mut rng);
        let mut changes = table().await;
        let followed = Restrictions::default();
        for end in (20..=all.len()).step_by(20) {
            append(&mut changes, all[end - 20..end].iter().map(|it| it.0).collect()).await;
            if end == 80 {
                merge_all(&mut changes, &Plan::whole(Selection::Small)).await.unwrap();
            }
            let expected = ids.iter().map(|id| {
                let own = all[..end].iter().filter(|it| it.0.id == id && it.1.is_some());
                let newest = own.max_by_key(|it| (it.0.reason == Reason::Feed, it.0.revision));
                newest.and_then(|it| it.1).unwrap_or(Restriction::None)
            });
            let expected: Vec<Restriction> = expected.collect();
            for restrictions in [&followed, &Restrictions::default()] {
                restrictions.update(&changes).await.unwrap();
                assert_eq!(restrictions.of(&ids.clone().into()), expected, "seed {seed}");
            }
        }
    }

    #[tokio::test]
    async fn an_opt_out_reads_no_older_file_and_outlasts_its_row() {
        let mut changes = table().await;
        let restrictions = Restrictions::default();
        append(&mut changes, vec![row("a", 1, Reason::Feed, None)]).await;
        restrictions.update(&changes).await.unwrap();
        let old = changes.path_of(changes.files().next().unwrap().1);
        changes.storage().delete(&old).await.unwrap();
        append(&mut changes, vec![Row { op: OPT_OUT, ..row("a", 2, Reason::Feed, None) }]).await;
        restrictions.update(&changes).await.unwrap();
        let all: Vec<_> = changes.files().map(|(_, file)| removed(file, 0, true)).collect();
        changes.commit("DELETE", &all, |_| true).await.unwrap();
        restrictions.update(&changes).await.unwrap();
        let found = restrictions.of(&vec!["a", "b"].into());
        assert_eq!(found, [Restriction::Listing, Restriction::None]);
    }
}
