//! The records of forgotten listings, which a warehouse and a backup keep beside their files.
//!
//! An [`Erasure`] is saved before any file is changed, and tells writers and restores to leave the
//! listing out. It covers the versions up to a time, so that a listing that is later published
//! under the same ID is not lost. Records are only ever added, one per file.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

const DIRECTORY: &str = "_forgotten";
const FORMAT: u32 = 1;
const READS_IN_FLIGHT: usize = 16;

/// A failure to read or write the records.
#[derive(Debug, thiserror::Error)]
pub enum ErasureError {
    /// The storage failed.
    #[error("cannot access the records of forgotten listings")]
    Storage(#[from] object_store::Error),
    /// A record is damaged or has a later format. Ignoring it could bring its listing back.
    #[error("cannot read {path}: {reason}; upgrade, or delete it and forget the listing again")]
    Unreadable {
        /// The file.
        path: String,
        /// The cause.
        reason: String,
    },
    /// A record in the wrong place would protect nothing.
    #[error("it contains no backup; pass the location that `platbook backup --to` writes")]
    NoBackup,
}

/// The record that one listing was forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    format: u32,
    /// The listing's ID.
    pub id: String,
    /// The versions written up to this time are forgotten, in Unix milliseconds.
    pub until: u64,
    /// The warehouse's digests of the erased bodies. A restore gives a version a new time, and only
    /// its digest still identifies it.
    pub digests: BTreeSet<i64>,
}

impl Erasure {
    /// Creates a record without digests.
    pub fn new(id: &str, until: u64) -> Erasure {
        Erasure { format: FORMAT, id: id.to_string(), until, digests: BTreeSet::new() }
    }

    fn json(&self) -> String {
        serde_json::to_string(self).expect("the fields are plain values") + "\n"
    }

    /// Returns the path of the record within a location.
    pub fn path(&self) -> String {
        path_of(self.json().as_bytes()).to_string()
    }

    /// Stores the record durably.
    pub async fn save(&self, storage: &dyn ObjectStore) -> Result<(), ErasureError> {
        storage.put(&self.path().into(), self.json().into()).await?;
        Ok(())
    }

    async fn read(storage: &dyn ObjectStore, path: Path) -> Result<(Path, Erasure), ErasureError> {
        let json = storage.get(&path).await?.bytes().await?;
        let reason = match serde_json::from_slice::<Erasure>(&json) {
            Ok(found) if found.format != FORMAT => format!("unknown format {}", found.format),
            Ok(found) if path_of(&json) == path => return Ok((path, found)),
            Ok(_) => "its content does not match its name".to_string(),
            Err(error) => error.to_string(),
        };
        Err(ErasureError::Unreadable { path: path.to_string(), reason })
    }
}

/// The name is a checksum of the content, so concurrent commands never replace a record.
fn path_of(json: &[u8]) -> Path {
    Path::from(format!("{DIRECTORY}/{:032x}.json", xxh3_128(json)))
}

/// Fails unless a backup process has written to the location.
pub async fn check_backup(storage: &dyn ObjectStore) -> Result<(), ErasureError> {
    let listed = storage.list_with_delimiter(None).await?;
    let is_series = |name: &str| name.len() == 8 && name.bytes().all(|byte| byte.is_ascii_digit());
    let mut names = listed.common_prefixes.iter().filter_map(Path::filename);
    let is_backup = names.any(|name| matches!(name, "slots" | "writers") || is_series(name));
    if is_backup { Ok(()) } else { Err(ErasureError::NoBackup) }
}

/// The records of one or more locations, combined by listing.
#[derive(Clone, Debug, Default)]
pub struct Forgotten {
    read: HashSet<Path>,
    listings: HashMap<String, Erasure>,
}

impl Forgotten {
    /// Adds the records of a location, and returns how many it has. Each file is read only once.
    ///
    /// # Errors
    ///
    /// After [`ErasureError::Unreadable`], all other records have been added.
    pub async fn load(&mut self, storage: &dyn ObjectStore) -> Result<usize, ErasureError> {
        let files = storage.list(Some(&Path::from(DIRECTORY)));
        let mut paths: Vec<Path> = files.map_ok(|file| file.location).try_collect().await?;
        // File managers and copying tools leave files of their own.
        let is_hidden = |path: &Path| path.filename().is_some_and(|name| name.starts_with('.'));
        paths.retain(|path| path.extension() == Some("json") && !is_hidden(path));
        let records = paths.len();
        paths.retain(|path| !self.read.contains(path));
        let reads: Vec<_> = paths.into_iter().map(|path| Erasure::read(storage, path)).collect();
        let mut reads = stream::iter(reads).buffer_unordered(READS_IN_FLIGHT);
        let mut outcome = Ok(records);
        while let Some(read) = reads.next().await {
            match read {
                Ok((path, erasure)) => {
                    self.read.insert(path);
                    self.add(erasure);
                }
                Err(error @ ErasureError::Unreadable { .. }) => outcome = Err(error),
                Err(error) => return Err(error),
            }
        }
        outcome
    }

    /// Returns the number of records that have been loaded.
    pub fn records(&self) -> usize {
        self.read.len()
    }

    /// Adds one record.
    pub fn add(&mut self, erasure: Erasure) {
        let known = self.listings.entry(erasure.id.clone());
        let known = known.or_insert_with(|| Erasure::new(&erasure.id, 0));
        known.until = known.until.max(erasure.until);
        known.digests.extend(erasure.digests);
    }

    /// Returns the combined record of a listing.
    pub fn get(&self, id: &str) -> Option<&Erasure> {
        self.listings.get(id)
    }

    /// Returns whether the version of a listing from `at` (Unix milliseconds) is forgotten.
    pub fn covers(&self, id: &str, at: u64) -> bool {
        self.get(id).is_some_and(|erasure| at <= erasure.until)
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    const GOLDEN: &str = "{\"format\":1,\"id\":\"../a\",\"until\":7,\"digests\":[-1,2]}\n";

    #[tokio::test]
    async fn records_keep_their_bytes_and_are_combined() {
        let storage = InMemory::new();
        let first = Erasure { digests: [2, -1].into(), ..Erasure::new("../a", 7) };
        first.save(&storage).await.unwrap();
        let path = first.path();
        assert_eq!(path, "_forgotten/9bb3ca69ca0cdef5f88b666919d32566.json");
        assert_eq!(storage.get(&path.into()).await.unwrap().bytes().await.unwrap(), GOLDEN);
        let mut forgotten = Forgotten::default();
        assert_eq!(forgotten.load(&storage).await.unwrap(), 1);
        Erasure::new("../a", 5).save(&storage).await.unwrap();
        storage.put(&"_forgotten/._a.json".into(), "other".into()).await.unwrap();
        assert_eq!(forgotten.load(&storage).await.unwrap(), 2);
        assert_eq!(forgotten.get("../a"), Some(&first));
        assert!(forgotten.covers("../a", 7));
        assert!(!forgotten.covers("../a", 8) && !forgotten.covers("a", 0));
    }

    #[tokio::test]
    async fn a_damaged_or_later_record_is_an_error() {
        for (content, expected) in [
            (GOLDEN.replace("a\",", "b\","), "does not match"),
            (GOLDEN.replace(":1,", ":2,"), "format 2"),
            (String::new(), "EOF"),
        ] {
            let storage = InMemory::new();
            storage.put(&path_of(GOLDEN.as_bytes()), content.into()).await.unwrap();
            let error = Forgotten::default().load(&storage).await.unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains(DIRECTORY), "{error}");
        }
    }
}
