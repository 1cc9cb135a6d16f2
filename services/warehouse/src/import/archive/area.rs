//! The private directory in which the parts of an archive meet.
//!
//! | Path | Content |
//! |---|---|
//! | `staged/ARCHIVE/PART/` | The versions that a part has read, also in interrupted attempts |
//! | `parts/ARCHIVE/PART-HASH.json` | The [`Objects`] of a finished part, written last |
//! | `parts/ARCHIVE/PART-HASH.done` | An empty file that replaces it after the merge |
//! | `merges/NUMBER/` | The [`Plan`] of a merge, and the keys of the table's rows |
//! | `kept/` | The records that further archives need; they have no bodies |

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::staged::{Objects, Writer};
use crate::archive_state::Buckets;

/// The last component is the format level.
const DIRECTORY: &str = "_archive/1";
const WAITING: &str = "json";
const MERGED: &str = "done";
const REQUESTS_MAX: usize = 16;

/// The inputs of a merge, which are fixed when it begins.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The paths of the parts' files.
    pub(super) parts: Vec<String>,
    pub(super) staged: Vec<Objects>,
    pub(super) kept: Vec<String>,
}

/// The finished parts of an archive.
#[derive(Debug, Default)]
pub(super) struct Archive {
    count: u16,
    finished: BTreeSet<u16>,
    /// The files of the parts that have not been merged.
    pub(super) waiting: Vec<Path>,
}

impl Archive {
    pub(super) fn missing(&self) -> Vec<u16> {
        (1..=self.count).filter(|number| !self.finished.contains(number)).collect()
    }
}

#[derive(Clone)]
pub(super) struct Area {
    pub(super) storage: Arc<dyn ObjectStore>,
    /// The location of the storage, if it is a directory.
    pub(super) directory: Option<PathBuf>,
}

/// What a complete merge no longer needs.
pub(super) struct Leftovers {
    folders: Vec<String>,
    files: Vec<Path>,
}

/// Deletes the files that killed processes were writing. The storage does not list them, and names
/// them with a `#`.
fn delete_partial_files(folder: &std::path::Path) -> io::Result<()> {
    let absent =
        |error: io::Error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) => return absent(error),
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_string_lossy().contains('#') {
            std::fs::remove_file(entry.path()).or_else(absent)?;
        }
    }
    Ok(())
}

fn found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the archive and the number of a part's file.
fn part_of(path: &str) -> Option<(&str, u16)> {
    let mut names = path.rsplit('/');
    let number = names.next()?.split_once('-')?.0.parse().ok()?;
    Some((names.next()?, number))
}

/// Returns whether a file in `kept/` can have entries of some buckets, judging by its name.
pub(super) fn may_have(kept: &str, buckets: &Buckets) -> bool {
    let mut numbers = kept.rsplit('/').next().unwrap_or_default().split('-');
    let [start, end] = [(); 2].map(|()| numbers.next()?.parse::<u16>().ok());
    start.zip(end).is_some_and(|(start, end)| start < buckets.end && buckets.start < end)
}

impl Area {
    pub(super) fn part_writer(&self, archive: &str, part: u16) -> Writer {
        Writer::new(self.storage.clone(), &format!("{DIRECTORY}/staged/{archive}/{part}/"))
    }

    pub(super) fn merge_writer(&self, number: u64) -> Writer {
        Writer::new(self.storage.clone(), &format!("{DIRECTORY}/merges/{number}/"))
    }

    pub(super) fn kept_writer(&self, buckets: &Buckets) -> Writer {
        Writer::new(
            self.storage.clone(),
            &format!("{DIRECTORY}/kept/{}-{}-", buckets.start, buckets.end),
        )
    }

    pub(super) async fn list(&self, folder: &str) -> anyhow::Result<Vec<Path>> {
        let files = self.storage.list(Some(&Path::from(format!("{DIRECTORY}/{folder}"))));
        Ok(files.map_ok(|file| file.location).try_collect().await?)
    }

    pub(super) async fn read<T: DeserializeOwned>(&self, path: &Path) -> anyhow::Result<Option<T>> {
        let Some(file) = found(self.storage.get(path).await)? else { return Ok(None) };
        let value = serde_json::from_slice(&file.bytes().await?);
        value.map(Some).with_context(|| format!("{path} is damaged"))
    }

    pub(super) async fn delete(&self, paths: impl IntoIterator<Item = Path>) -> anyhow::Result<()> {
        let deletes = stream::iter(paths).map(async |path| found(self.storage.delete(&path).await));
        Ok(deletes.buffer_unordered(REQUESTS_MAX).map_ok(drop).try_collect().await?)
    }

    /// Records that a part is finished. Returns `false` if it had been, with the same records.
    pub(super) async fn add_part(
        &self,
        archive: &str,
        part: u16,
        hash: u64,
        objects: &Objects,
    ) -> anyhow::Result<bool> {
        let [waiting, merged] = [WAITING, MERGED].map(|extension| {
            Path::from(format!("{DIRECTORY}/parts/{archive}/{part}-{hash:016x}.{extension}"))
        });
        // The end of a merge creates the second file before it deletes the first.
        let is_known = found(self.storage.head(&waiting).await)?.is_some()
            || found(self.storage.head(&merged).await)?.is_some();
        if !is_known {
            for path in objects.paths() {
                let failed = "a concurrent merge has deleted the staged files; run the part again";
                found(self.storage.head(&path).await)?.context(failed)?;
            }
            let json = serde_json::to_vec(objects)?;
            match self.storage.put_opts(&waiting, json.into(), PutMode::Create.into()).await {
                Ok(_) => return Ok(true),
                // A retried request can collide with its own first attempt, so the objects may be
                // in use. Otherwise the end of the merge deletes them.
                Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
        self.delete(objects.paths()).await?;
        Ok(false)
    }

    /// Returns the archives that have a finished part, by name.
    pub(super) async fn archives(&self) -> anyhow::Result<BTreeMap<String, Archive>> {
        let mut archives: BTreeMap<String, Archive> = BTreeMap::new();
        for path in self.list("parts").await? {
            let Some((name, number)) = part_of(path.as_ref()) else { continue };
            let Some(count) = name.rsplit('-').next().and_then(|it| it.parse().ok()) else {
                continue;
            };
            let archive = archives.entry(name.to_string()).or_default();
            archive.count = count;
            archive.finished.insert(number);
            archive.waiting.extend((path.extension() == Some(WAITING)).then_some(path));
        }
        Ok(archives)
    }

    /// Writes the plan for merging `parts` with the table's `rows`, and returns its path. Returns
    /// `None` if another process has merged a part meanwhile.
    pub(super) async fn write_plan(
        &self,
        parts: Vec<Path>,
        rows: Objects,
    ) -> anyhow::Result<Option<Path>> {
        let path = Path::from(format!("{}plan.json", rows.prefix));
        let reads = stream::iter(&parts).map(|path| self.read::<Objects>(path));
        let staged: Vec<Option<Objects>> = reads.buffered(REQUESTS_MAX).try_collect().await?;
        let Some(staged) = staged.into_iter().chain([Some(rows)]).collect() else {
            return Ok(None);
        };
        let names = |paths: Vec<Path>| paths.into_iter().map(String::from).collect();
        let plan = Plan { parts: names(parts), staged, kept: names(self.list("kept").await?) };
        self.storage.put(&path, serde_json::to_vec(&plan)?.into()).await?;
        Ok(Some(path))
    }

    pub(super) async fn leftovers(&self, number: u64, plan: &Plan) -> anyhow::Result<Leftovers> {
        let mut folders = vec![format!("merges/{number}")];
        let mut archives = self.archives().await?;
        archives.values_mut().for_each(|archive| {
            archive.waiting.retain(|path| plan.parts.iter().all(|own| own != path.as_ref()))
        });
        for (archive, part) in plan.parts.iter().filter_map(|path| part_of(path)) {
            // The part may have finished again since, with other records.
            let waiting = archives.get(archive).into_iter().flat_map(|one| &one.waiting);
            if waiting.filter_map(|path| part_of(path.as_ref())).all(|(_, other)| other != part) {
                folders.push(format!("staged/{archive}/{part}"));
            }
        }
        let mut files = Vec::new();
        for folder in &folders {
            files.extend(self.list(folder).await?);
        }
        Ok(Leftovers { folders, files })
    }

    /// Deletes the `plan` last, because the next attempt needs it to find the other files.
    pub(super) async fn clear(&self, leftovers: Leftovers, plan: Path) -> anyhow::Result<()> {
        self.delete(leftovers.files.into_iter().filter(|file| *file != plan)).await?;
        if let Some(directory) = &self.directory {
            for folder in leftovers.folders {
                let folder = directory.join(DIRECTORY).join(folder);
                let failed = || format!("cannot clear {}", folder.display());
                delete_partial_files(&folder).with_context(failed)?;
            }
        }
        self.delete([plan]).await
    }

    /// Records that the parts of a plan are merged.
    pub(super) async fn mark_merged(&self, plan: &Plan) -> anyhow::Result<()> {
        for part in &plan.parts {
            let merged = format!("{}{MERGED}", part.trim_end_matches(WAITING));
            self.storage.put(&Path::from(merged), Default::default()).await?;
        }
        self.delete(plan.parts.iter().map(|part| Path::from(part.as_str()))).await
    }
}
