//! Writes checkpoints without loading the table, and deletes those that are superseded.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;

use crate::action::Action;
use crate::checkpoint::Encoder;
use crate::error::LogError;
use crate::log::{Log, malformed};
use crate::scope::Scope;
use crate::snapshot::Snapshot;

/// How long a reader may need a checkpoint after a later one has appeared.
const READ_MS: i64 = 60 * 60 * 1_000;
const DAY_MS: i64 = 24 * READ_MS;

impl Log {
    /// Writes a checkpoint of the latest version by merging the later commits into the previous
    /// checkpoint, one batch at a time. Tombstones older than `removed_since` (milliseconds since
    /// 1970) are omitted. Returns the version of the latest checkpoint.
    pub async fn merge_checkpoint(&self, removed_since: i64) -> Result<Option<u64>, LogError> {
        // Reading all columns makes a damaged checkpoint yield to an earlier one.
        let header = self.base(&Scope::files(|_| false).with_tombstones()).await?;
        let base = header.as_ref().map(|header| header.version);
        let table = self.newest(header).await?;
        let Some(mut table) = table.filter(|table| Some(table.version) != base) else {
            return Ok(base);
        };
        let recent = Snapshot {
            files: std::mem::take(&mut table.files),
            removed: std::mem::take(&mut table.removed),
            ..Snapshot::default()
        };
        let path = self.checkpoint_path(table.version);
        let failed = |error| malformed(&path, error);
        let mut encoder = Encoder::new(&table.actions(0)).map_err(failed)?;
        if let Some(base) = base {
            let mut batches = self.read_checkpoint(base, Scope::all()).await?;
            while let Some(mut actions) = batches.try_next().await? {
                actions.retain(|action| is_carried(action, &recent, removed_since));
                encoder.write(&actions).map_err(failed)?;
                tokio::task::yield_now().await;
            }
        }
        encoder.write(&recent.actions(removed_since)).map_err(failed)?;
        let rows = encoder.rows;
        self.storage.put(&path, encoder.finish().map_err(failed)?.into()).await?;
        match self.count_actions(table.version).await {
            Ok(found) if found == rows => {}
            Err(error @ LogError::Storage(_)) => return Err(error),
            Ok(_) | Err(_) => {
                // Readers use the newest checkpoint that they find, even without the hint.
                self.storage.delete(&path).await?;
                return Err(malformed(&path, "the checkpoint failed read-back verification"));
            }
        }
        self.write_hint(table.version, rows).await?;
        Ok(Some(table.version))
    }

    async fn count_actions(&self, version: u64) -> Result<usize, LogError> {
        let mut batches = self.read_checkpoint(version, Scope::all()).await?;
        let mut count = 0;
        while let Some(actions) = batches.try_next().await? {
            count += actions.len();
            tokio::task::yield_now().await;
        }
        Ok(count)
    }

    /// Keeps the checkpoints of the last hour and the first of each day, and returns the number of
    /// others, which it deletes. Every version stays readable through its commits.
    pub async fn thin_checkpoints(&self) -> Result<usize, LogError> {
        let hint = self.last_checkpoint().await?;
        let mut times = BTreeMap::new();
        let mut listed = self.storage.list(Some(&self.folder));
        while let Some(file) = listed.try_next().await? {
            let name = file.location.filename().unwrap_or_default();
            let version = name.strip_suffix(".checkpoint.parquet").and_then(|v| v.parse().ok());
            if let Some(version) = version.filter(|_| version <= hint) {
                times.insert(version, file.last_modified.timestamp_millis());
            }
        }
        let versions = superseded(&Vec::from_iter(times));
        for version in &versions {
            match self.storage.delete(&self.checkpoint_path(*version)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(versions.len())
    }
}

/// Returns whether an action of the previous checkpoint describes a file that has not changed.
fn is_carried(action: &Action, recent: &Snapshot, removed_since: i64) -> bool {
    let path = match action {
        Action::Add(file) => &file.path,
        Action::Remove(file) if file.deletion_timestamp.unwrap_or(0) >= removed_since => &file.path,
        _ => return false,
    };
    !recent.files.contains_key(path) && !recent.removed.contains_key(path)
}

/// Selects from the versions and times of the checkpoints. Only the storage's clock is involved.
fn superseded(checkpoints: &[(u64, i64)]) -> Vec<u64> {
    let now = checkpoints.last().map_or(0, |(_, time)| *time);
    let mut days = BTreeSet::new();
    let pairs = checkpoints.windows(2);
    let unused = pairs.filter(|pair| !days.insert(pair[0].1 / DAY_MS) && now - pair[1].1 > READ_MS);
    unused.map(|pair| pair[0].0).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;
    use crate::action::{Add, CommitInfo, Remove, Transaction};

    #[test]
    fn the_first_checkpoint_of_a_day_and_recent_ones_are_kept() {
        let hours = [1, 2, 3, 25, 26, 30, 40, 41].map(|hour| (hour as u64, hour * READ_MS));
        assert_eq!(superseded(&hours), [2, 3, 26]);
    }

    #[tokio::test]
    async fn merged_checkpoints_equal_a_replay_of_all_commits() {
        let log = Log::new(Arc::new(InMemory::new()), &"table".into());
        for version in 0..20 {
            let add = Add {
                path: (version % 7).to_string(),
                partition_values: BTreeMap::new(),
                size: version,
                modification_time: 0,
                data_change: true,
                stats: None,
            };
            let path = ((version + 2) % 7).to_string();
            let remove = Remove { path, deletion_timestamp: Some(version), data_change: true };
            let txn = Transaction { app_id: "a".into(), version, last_updated: None };
            let actions = [Action::Add(add), Action::Remove(remove), Action::Txn(txn)];
            log.commit(version as u64, &CommitInfo::new("WRITE", 0), &actions).await.unwrap();
            if version % 3 > 0 {
                assert_eq!(log.merge_checkpoint(0).await.unwrap(), Some(version as u64));
            }
            let all = log.newest(None).await.unwrap().unwrap();
            assert_eq!(log.snapshot().await.unwrap().unwrap(), all);
            let header = Snapshot { files: BTreeMap::new(), removed: BTreeMap::new(), ..all };
            assert_eq!(log.snapshot_of(&Scope::header()).await.unwrap().unwrap(), header);
        }
    }
}
