//! Reads and writes the files in `_delta_log`: commits, checkpoints and `_last_checkpoint`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{
    Error as StorageError, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
};
use parquet::errors::ParquetError;
use serde::{Deserialize, Serialize};

use crate::action::{Action, CommitInfo};
use crate::checkpoint::{self, CheckpointError};
use crate::error::LogError;
use crate::reader::FileReader;
use crate::scope::Scope;
use crate::snapshot::Snapshot;

/// The number of commits that are read concurrently.
const READS_MAX: usize = 16;
/// The number of attempts before a commit's outcome is reported as unknown.
const ATTEMPTS_MAX: u32 = 5;
/// How much of each end of a commit is searched for its provenance.
const END_BYTES: u64 = 16 << 10;
/// The initial retry delay, which doubles after each attempt.
const PAUSE: Duration = Duration::from_millis(200);

/// The log of a table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Log {
    pub(crate) storage: Arc<dyn ObjectStore>,
    pub(crate) folder: Path,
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

/// The first line of Platbook's commits.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head<I> {
    commit_info: Counted<I>,
}

/// The provenance of a commit, which can have any fields, with the number of its lines. A file that
/// is cut at the end of a line is valid otherwise.
#[derive(Serialize, Deserialize)]
struct Counted<I> {
    #[serde(flatten)]
    info: I,
    #[serde(rename = "platbookActions")]
    actions: usize,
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

    pub(crate) fn checkpoint_path(&self, version: u64) -> Path {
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
        let head = Head { commit_info: Counted { info, actions: actions.len() + 1 } };
        let mut lines = serde_json::to_vec(&head).map_err(|error| malformed(&path, error))?;
        lines.push(b'\n');
        for action in actions {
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
        self.snapshot_of(&Scope::all()).await
    }

    /// Like [`Log::snapshot`], but with only the files within `scope`.
    pub async fn snapshot_of(&self, scope: &Scope) -> Result<Option<Snapshot>, LogError> {
        let base = self.base(scope).await?;
        self.replay(base, scope).await
    }

    /// Reads the latest readable checkpoint.
    pub(crate) async fn base(&self, scope: &Scope) -> Result<Option<Snapshot>, LogError> {
        if let Some(version) = self.last_checkpoint().await? {
            match self.checkpointed(version, scope).await {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(error) => tracing::warn!(%error, version, "skipping an unreadable checkpoint"),
            }
        }
        let listed: Vec<_> = self.storage.list(Some(&self.folder)).try_collect().await?;
        let names = listed.iter().filter_map(|file| file.location.filename());
        let versions: BTreeSet<u64> = names
            .filter_map(|name| name.strip_suffix(".checkpoint.parquet")?.parse().ok())
            .collect();
        for version in versions.into_iter().rev() {
            match self.checkpointed(version, scope).await {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(error) => tracing::warn!(%error, version, "skipping an unreadable checkpoint"),
            }
        }
        Ok(None)
    }

    /// Applies all commits after a snapshot.
    pub async fn newest(&self, from: Option<Snapshot>) -> Result<Option<Snapshot>, LogError> {
        self.replay(from, &Scope::all()).await
    }

    async fn replay(
        &self,
        mut snapshot: Option<Snapshot>,
        scope: &Scope,
    ) -> Result<Option<Snapshot>, LogError> {
        let next = snapshot.as_ref().map_or(0, |snapshot| snapshot.version + 1);
        let mut commits = self.commits_from(next).await?;
        while let Some((version, actions)) = commits.try_next().await? {
            let table = snapshot.get_or_insert_default();
            actions.into_iter().for_each(|action| scope.apply(table, action));
            table.version = version;
        }
        snapshot.iter().try_for_each(Snapshot::check_protocol)?;
        Ok(snapshot)
    }

    /// Streams the version and the actions of each commit from `next` to the latest.
    pub async fn commits_from(
        &self,
        next: u64,
    ) -> Result<impl Stream<Item = Result<(u64, Vec<Action>), LogError>> + Unpin, LogError> {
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
        let read = move |version| async move {
            match self.actions(&self.commit_path(version)).await {
                Err(LogError::Storage(StorageError::NotFound { .. })) => {
                    Err(LogError::Gap { missing: version, found: end - 1 })
                }
                actions => Ok((version, actions?)),
            }
        };
        Ok(stream::iter(next..end).map(read).buffered(READS_MAX))
    }

    /// Writes a checkpoint, verifies it by reading it back, and then updates `_last_checkpoint`.
    /// Tombstones older than `removed_since` (milliseconds since 1970) are omitted.
    pub async fn checkpoint(&self, table: &Snapshot, removed_since: i64) -> Result<(), LogError> {
        let path = self.checkpoint_path(table.version);
        let actions = table.actions(removed_since);
        let file = checkpoint::encode(&actions).map_err(|error| malformed(&path, error))?;
        self.storage.put(&path, PutPayload::from(file)).await?;
        match self.checkpointed(table.version, &Scope::all()).await {
            Ok(found) if found.has_content_of(table) => {}
            Err(error @ LogError::Storage(_)) => return Err(error),
            Ok(_) | Err(_) => {
                // Readers use the newest checkpoint that they find, even without the hint.
                self.storage.delete(&path).await?;
                return Err(malformed(&path, "the checkpoint failed read-back verification"));
            }
        }
        self.write_hint(table.version, actions.len()).await
    }

    pub(crate) async fn write_hint(&self, version: u64, size: usize) -> Result<(), LogError> {
        let path = self.hint_path();
        let last = LastCheckpoint { version, size };
        let hint = serde_json::to_vec(&last).map_err(|error| malformed(&path, error))?;
        self.storage.put(&path, PutPayload::from(hint)).await?;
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
        // This reads every column, but keeps no file in memory.
        self.checkpointed(base, &Scope::files(|_| false).with_tombstones()).await?;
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
        let path = self.commit_path(version);
        let options = GetOptions { range: Some((0..END_BYTES).into()), ..GetOptions::default() };
        let start = match self.storage.get_opts(&path, options).await {
            Err(StorageError::NotFound { .. }) => return Ok(None),
            start => start?,
        };
        let size = start.meta.size;
        let mut found = find_info(&start.bytes().await?);
        // A commit can list thousands of files, but writers put the provenance first or last.
        if size > END_BYTES && matches!(found, Ok(None)) {
            found = find_info(&self.storage.get_range(&path, size - END_BYTES..size).await?);
        }
        if found.is_err() {
            found = find_info(&self.read(&path).await?);
        }
        found.map_err(|error| malformed(&path, error))
    }

    /// Returns the actions of a commit, or `None` if the commit is missing.
    pub async fn commit_actions(&self, version: u64) -> Result<Option<Vec<Action>>, LogError> {
        match self.actions(&self.commit_path(version)).await {
            Err(LogError::Storage(StorageError::NotFound { .. })) => Ok(None),
            actions => actions.map(Some),
        }
    }

    /// Returns the version in `_last_checkpoint`, if any.
    pub async fn last_checkpoint(&self) -> Result<Option<u64>, LogError> {
        match self.read(&self.hint_path()).await {
            // The file is only a hint, so a corrupt one is ignored.
            Ok(hint) => Ok(serde_json::from_slice(&hint).ok().map(|l: LastCheckpoint| l.version)),
            Err(StorageError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn checkpointed(&self, version: u64, scope: &Scope) -> Result<Snapshot, LogError> {
        let mut snapshot = Snapshot { version, ..Snapshot::default() };
        let mut batches = self.read_checkpoint(version, scope.clone()).await?;
        while let Some(actions) = batches.try_next().await? {
            actions.into_iter().for_each(|action| scope.apply(&mut snapshot, action));
            tokio::task::yield_now().await;
        }
        Ok(snapshot)
    }

    pub(crate) async fn read_checkpoint(
        &self,
        version: u64,
        scope: Scope,
    ) -> Result<impl Stream<Item = Result<Vec<Action>, LogError>> + Unpin, LogError> {
        let path = self.checkpoint_path(version);
        let size = self.storage.head(&path).await?.size;
        let file = FileReader { storage: self.storage.clone(), path: path.clone(), size };
        let failed = move |error| match error {
            CheckpointError::Parquet(ParquetError::External(cause)) => match cause.downcast() {
                Ok(error) => LogError::Storage(*error),
                Err(cause) => malformed(&path, cause),
            },
            error => malformed(&path, error),
        };
        Ok(checkpoint::decode(file, scope).await.map_err(&failed)?.map_err(failed))
    }

    async fn actions(&self, path: &Path) -> Result<Vec<Action>, LogError> {
        let text = self.read(path).await?;
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let first = lines.clone().next().ok_or_else(|| malformed(path, "the commit is empty"))?;
        let actions: Result<Vec<Action>, _> = lines.map(serde_json::from_slice).collect();
        let actions = actions.map_err(|error| malformed(path, error))?;
        // Earlier releases and other engines write no count.
        let head = serde_json::from_slice::<Head<CommitInfo>>(first);
        let expected = head.map_or(0, |head| head.commit_info.actions);
        if actions.len() < expected {
            let found = actions.len();
            let reason = format!(
                "the commit is truncated: it has {found} of its {expected} actions; \
                 restore the file"
            );
            return Err(malformed(path, reason));
        }
        Ok(actions)
    }

    async fn read(&self, path: &Path) -> Result<Bytes, StorageError> {
        self.storage.get(path).await?.bytes().await
    }
}

fn find_info(text: &[u8]) -> serde_json::Result<Option<CommitInfo>> {
    for at in memchr::memmem::find_iter(text, "\"commitInfo\"") {
        let start = memchr::memrchr(b'\n', &text[..at]).unwrap_or(0);
        let action = serde_json::Deserializer::from_slice(&text[start..]).into_iter().next();
        if let Some(Action::CommitInfo(info)) = action.transpose()? {
            return Ok(Some(info));
        }
    }
    Ok(None)
}

pub(crate) fn malformed(path: &Path, reason: impl ToString) -> LogError {
    LogError::Malformed { file: path.to_string(), reason: reason.to_string() }
}
