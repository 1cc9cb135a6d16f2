//! Reads and writes the files in `_delta_log`: commits, checkpoints and `_last_checkpoint`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{Error as StorageError, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use serde::{Deserialize, Serialize};

use crate::action::{Action, CommitInfo};
use crate::checkpoint;
use crate::error::LogError;
use crate::snapshot::Snapshot;

/// The number of commits that are read concurrently.
const READS_MAX: usize = 16;
/// The number of attempts before a commit's outcome is reported as unknown.
const ATTEMPTS_MAX: u32 = 5;
/// The initial retry delay, which doubles after each attempt.
const PAUSE: Duration = Duration::from_millis(200);

/// The log of a table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Log {
    storage: Arc<dyn ObjectStore>,
    folder: Path,
}

/// The outcome of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The commit is in the log.
    Committed,
    /// Another commit took this version. Read it, then retry if there is no conflict.
    Taken,
}

/// The contents of `_last_checkpoint`.
#[derive(Debug, Serialize, Deserialize)]
struct LastCheckpoint {
    version: u64,
    size: usize,
}

impl Log {
    /// Creates a handle to the log of the table at `table`.
    ///
    /// Commits are only as durable as the storage's writes, so open a directory with
    /// `LocalFileSystem::with_fsync(true)`.
    pub fn new(storage: Arc<dyn ObjectStore>, table: &Path) -> Log {
        Log { storage, folder: table.clone().join("_delta_log") }
    }

    fn commit_path(&self, version: u64) -> Path {
        self.folder.clone().join(format!("{version:020}.json"))
    }

    fn checkpoint_path(&self, version: u64) -> Path {
        self.folder.clone().join(format!("{version:020}.checkpoint.parquet"))
    }

    fn hint_path(&self) -> Path {
        self.folder.clone().join("_last_checkpoint")
    }

    /// Creates `version` with these actions, unless it already exists.
    ///
    /// # Errors
    ///
    /// Returns [`LogError::Unknown`] if the storage keeps failing. The commit may then exist.
    pub async fn commit(
        &self,
        version: u64,
        info: &CommitInfo,
        actions: &[Action],
    ) -> Result<Outcome, LogError> {
        let path = self.commit_path(version);
        let mut lines = Vec::new();
        for action in std::iter::once(&Action::CommitInfo(info.clone())).chain(actions) {
            let written = serde_json::to_writer(&mut lines, action);
            written.map_err(|error| malformed(&path, error))?;
            lines.push(b'\n');
        }
        let lines = Bytes::from(lines);
        let mut pause = PAUSE;
        let mut attempt = 1;
        loop {
            let payload = PutPayload::from(lines.clone());
            let put = self.storage.put_opts(&path, payload, PutMode::Create.into()).await;
            let error = match put {
                Ok(_) => return Ok(Outcome::Committed),
                // An earlier attempt may have succeeded although its response was lost.
                Err(StorageError::AlreadyExists { .. }) => match self.read(&path).await {
                    Ok(found) if found == lines => return Ok(Outcome::Committed),
                    Ok(_) => return Ok(Outcome::Taken),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if attempt == ATTEMPTS_MAX {
                return Err(LogError::Unknown { version, source: error });
            }
            tracing::warn!(%error, version, attempt, "a commit failed; trying again");
            tokio::time::sleep(pause).await;
            (pause, attempt) = (pause * 2, attempt + 1);
        }
    }

    /// Reads the latest version, or returns `None` if the table does not exist.
    pub async fn snapshot(&self) -> Result<Option<Snapshot>, LogError> {
        if let Some(version) = self.last_checkpoint().await? {
            match self.checkpointed(version).await {
                Ok(snapshot) => return self.newest(Some(snapshot)).await,
                Err(error) => tracing::warn!(%error, version, "skipping an unreadable checkpoint"),
            }
        }
        let listed: Vec<_> = self.storage.list(Some(&self.folder)).try_collect().await?;
        let names = listed.iter().filter_map(|file| file.location.filename());
        let versions: BTreeSet<u64> = names
            .filter_map(|name| name.strip_suffix(".checkpoint.parquet")?.parse().ok())
            .collect();
        for version in versions.into_iter().rev() {
            match self.checkpointed(version).await {
                Ok(snapshot) => return self.newest(Some(snapshot)).await,
                Err(error) => tracing::warn!(%error, version, "skipping an unreadable checkpoint"),
            }
        }
        self.newest(None).await
    }

    /// Applies all commits after a snapshot.
    pub async fn newest(&self, from: Option<Snapshot>) -> Result<Option<Snapshot>, LogError> {
        let next = from.as_ref().map_or(0, |snapshot| snapshot.version + 1);
        let listed = match next.checked_sub(1) {
            Some(last) => {
                self.storage.list_with_offset(Some(&self.folder), &self.commit_path(last))
            }
            None => self.storage.list(Some(&self.folder)),
        };
        let listed: Vec<_> = listed.try_collect().await?;
        let names = listed.iter().filter_map(|file| file.location.filename());
        let versions = names.filter_map(|name| name.strip_suffix(".json")?.parse::<u64>().ok());
        // A listing that races with writers can omit commits, so rely only on its maximum.
        let end = versions.max().map_or(next, |last| last + 1);
        let read = |version| async move {
            match self.actions(&self.commit_path(version)).await {
                Err(LogError::Storage(StorageError::NotFound { .. })) => {
                    Err(LogError::Gap { missing: version, found: end - 1 })
                }
                actions => Ok((version, actions?)),
            }
        };
        let mut read = stream::iter(next..end).map(read).buffered(READS_MAX);
        let mut snapshot = from;
        while let Some((version, actions)) = read.try_next().await? {
            let table = snapshot.get_or_insert_default();
            actions.into_iter().for_each(|action| table.apply(action));
            table.version = version;
        }
        match snapshot.as_ref().and_then(|table| table.protocol.as_ref()?.unknown()) {
            Some(unknown) => Err(LogError::Unsupported(unknown)),
            None => Ok(snapshot),
        }
    }

    /// Writes a checkpoint, verifies it by reading it back, and then updates `_last_checkpoint`.
    /// Tombstones older than `removed_since` (milliseconds since 1970) are omitted.
    pub async fn checkpoint(&self, table: &Snapshot, removed_since: i64) -> Result<(), LogError> {
        let path = self.checkpoint_path(table.version);
        let actions = table.actions(removed_since);
        let file = checkpoint::encode(&actions).map_err(|error| malformed(&path, error))?;
        self.storage.put(&path, PutPayload::from(file)).await?;
        match self.checkpointed(table.version).await {
            Ok(found) if found.has_content_of(table) => {}
            Err(error @ LogError::Storage(_)) => return Err(error),
            Ok(_) | Err(_) => {
                // Readers use the newest checkpoint that they find, even without the hint.
                self.storage.delete(&path).await?;
                return Err(malformed(&path, "the checkpoint failed read-back verification"));
            }
        }
        let last = LastCheckpoint { version: table.version, size: actions.len() };
        let hint = serde_json::to_vec(&last).map_err(|error| malformed(&path, error))?;
        self.storage.put(&self.hint_path(), PutPayload::from(hint)).await?;
        Ok(())
    }

    /// Deletes expired commits and checkpoints, and returns the number of deleted files.
    ///
    /// A commit is expired if it was written before `before` (milliseconds since 1970). Readers
    /// reconstruct a version from the preceding checkpoint, so the log is cut at the newest
    /// checkpoint that is not later than the oldest retained commit.
    ///
    /// # Errors
    ///
    /// Fails without deleting anything if that checkpoint cannot be read.
    pub async fn shorten(&self, before: i64) -> Result<usize, LogError> {
        let Some(mut oldest_retained) = self.last_checkpoint().await? else { return Ok(0) };
        let mut checkpoints = BTreeSet::new();
        let mut files = Vec::new();
        let mut listed = self.storage.list(Some(&self.folder));
        while let Some(file) = listed.try_next().await? {
            let name = file.location.filename().unwrap_or_default();
            let Some((version, extension)) = name.split_once('.') else { continue };
            let Ok(version) = version.parse::<u64>() else { continue };
            match extension {
                "json" if file.last_modified.timestamp_millis() < before => {}
                "json" => oldest_retained = oldest_retained.min(version),
                "checkpoint.parquet" => {
                    checkpoints.insert(version);
                }
                _ => continue,
            }
            files.push((version, file.location));
        }
        let Some(&base) = checkpoints.range(..=oldest_retained).next_back() else { return Ok(0) };
        self.checkpointed(base).await?;
        files.retain(|(version, _)| *version < base);
        // Deleting the oldest files first keeps the log contiguous after a crash.
        files.sort();
        for (_, path) in &files {
            match self.storage.delete(path).await {
                Ok(()) | Err(StorageError::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(files.len())
    }

    /// Returns the provenance of a commit, or `None` if the commit is missing or records none.
    ///
    /// A writer uses it to check that its snapshot is still part of the log.
    pub async fn commit_info(&self, version: u64) -> Result<Option<CommitInfo>, LogError> {
        let actions = self.commit_actions(version).await?.unwrap_or_default();
        Ok(actions.into_iter().find_map(|action| match action {
            Action::CommitInfo(info) => Some(info),
            _ => None,
        }))
    }

    /// Returns the actions of a commit, or `None` if the commit is missing.
    pub async fn commit_actions(&self, version: u64) -> Result<Option<Vec<Action>>, LogError> {
        match self.actions(&self.commit_path(version)).await {
            Err(LogError::Storage(StorageError::NotFound { .. })) => Ok(None),
            actions => actions.map(Some),
        }
    }

    /// Returns the version in `_last_checkpoint`, if any.
    async fn last_checkpoint(&self) -> Result<Option<u64>, LogError> {
        match self.read(&self.hint_path()).await {
            // The file is only a hint, so a corrupt one is ignored.
            Ok(hint) => Ok(serde_json::from_slice(&hint).ok().map(|l: LastCheckpoint| l.version)),
            Err(StorageError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn checkpointed(&self, version: u64) -> Result<Snapshot, LogError> {
        let path = self.checkpoint_path(version);
        let actions = checkpoint::decode(self.read(&path).await?);
        let mut snapshot = Snapshot { version, ..Snapshot::default() };
        let actions = actions.map_err(|error| malformed(&path, error))?;
        actions.into_iter().for_each(|action| snapshot.apply(action));
        Ok(snapshot)
    }

    async fn actions(&self, path: &Path) -> Result<Vec<Action>, LogError> {
        let text = self.read(path).await?;
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let actions: Result<Vec<Action>, _> = lines.map(serde_json::from_slice).collect();
        match actions {
            Ok(actions) if actions.is_empty() => Err(malformed(path, "the commit is empty")),
            actions => actions.map_err(|error| malformed(path, error)),
        }
    }

    async fn read(&self, path: &Path) -> Result<Bytes, StorageError> {
        self.storage.get(path).await?.bytes().await
    }
}

fn malformed(path: &Path, reason: impl ToString) -> LogError {
    LogError::Malformed { file: path.to_string(), reason: reason.to_string() }
}
