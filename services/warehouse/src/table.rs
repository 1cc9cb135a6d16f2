//! A handle to one Delta table, with optimistic commits.
//!
//! Data files are written first and become visible when a commit lists them. If another writer
//! takes the next version, the commit is retried for as long as its precondition holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use platbook_delta::action::{Action, Add, CommitInfo, Format, Metadata, Protocol};
use platbook_delta::error::LogError;
use platbook_delta::log::{Log, Outcome};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::SlotRange;
use platbook_server::Clock;
use serde_json::{Value as Json, json};

use crate::column::{Column, Kind, delta_field};
use crate::error::WarehouseError;
use crate::file::Encoded;
use crate::month::Month;
use crate::whole_months::Edits;
use crate::{audit, changes, ranges};

/// The partition column of every table.
pub(crate) const MONTH: Column = Column::new("month", Kind::Text);

/// How long checkpoints keep tombstones. This exceeds the longest retention, because a tombstone
/// is the only evidence that a file of another writer may be deleted.
const REMOVED_MS: u64 = 2 * crate::retention::WEEK.as_millis() as u64;
/// How long commits are retained for readers of older versions.
const COMMITS_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// A table at a specific version.
#[derive(Clone, Debug)]
pub struct Table {
    name: &'static str,
    storage: Arc<dyn ObjectStore>,
    log: Log,
    scope: Scope,
    snapshot: Snapshot,
    /// The commit that produced `snapshot`.
    head: Option<CommitInfo>,
    edits: Edits,
    clock: Clock,
}

/// The outcome of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Committed {
    /// The commit is in the log.
    Done,
    /// A concurrent commit invalidated the precondition, and nothing was committed.
    Outdated,
}

impl Table {
    /// Opens the latest version of a table.
    pub async fn open(
        storage: Arc<dyn ObjectStore>,
        name: &'static str,
        clock: Clock,
    ) -> Result<Table, WarehouseError> {
        Table::open_scope(storage, name, clock, Scope::all()).await
    }

    /// Opens a table of the same warehouse.
    pub(crate) async fn sibling(
        &self,
        name: &'static str,
        scope: Scope,
    ) -> Result<Table, WarehouseError> {
        Table::open_scope(self.storage.clone(), name, self.clock.clone(), scope).await
    }

    /// Returns the latest version of a table of the same warehouse, for uses that need no files.
    pub(crate) async fn header_of(&self, name: &'static str) -> Result<Table, WarehouseError> {
        if name != self.name {
            return self.sibling(name, Scope::header()).await;
        }
        let mut table = self.clone();
        table.refresh().await?;
        Ok(table)
    }

    /// Like [`Table::open`], but the handle lists only the files within `scope`.
    pub async fn open_scope(
        storage: Arc<dyn ObjectStore>,
        name: &'static str,
        clock: Clock,
        scope: Scope,
    ) -> Result<Table, WarehouseError> {
        let log = Log::new(storage.clone(), &Path::from(name));
        let found = log.snapshot_of(&scope).await.map_err(|source| log_error(name, source))?;
        let missing = || WarehouseError::Missing { table: name.to_string() };
        let snapshot = found.ok_or_else(missing)?;
        let edits = Edits::new();
        let mut table = Table { name, storage, log, scope, snapshot, head: None, edits, clock };
        table.head = table.commit_info(table.snapshot.version).await?;
        Ok(table)
    }

    /// Opens a table, creating it or adding columns as needed.
    pub(crate) async fn open_or_create(
        storage: Arc<dyn ObjectStore>,
        name: &'static str,
        clock: Clock,
        columns: impl Iterator<Item = Column>,
        scope: Scope,
    ) -> Result<Table, WarehouseError> {
        let open = || Table::open_scope(storage.clone(), name, clock.clone(), scope.clone());
        let mut table = match open().await {
            Err(WarehouseError::Missing { .. }) => {
                let log = Log::new(storage.clone(), &Path::from(name));
                let actions = [
                    Action::Protocol(Protocol::ours()),
                    Action::MetaData(new_metadata(name, &clock)),
                ];
                let info = CommitInfo::new("CREATE TABLE", clock.wall().0 as i64);
                // If two processes create the table concurrently, both open the winner's.
                log.commit(0, &info, &actions).await.map_err(|source| log_error(name, source))?;
                open().await?
            }
            opened => opened?,
        };
        table.add_columns(columns).await?;
        Ok(table)
    }

    /// Adds the columns that the schema lacks.
    pub(crate) async fn add_columns(
        &mut self,
        columns: impl Iterator<Item = Column>,
    ) -> Result<(), WarehouseError> {
        let fields: Vec<Json> = [MONTH].into_iter().chain(columns).map(delta_field).collect();
        while let Some(metadata) = extended(self.name, self.snapshot.metadata.as_ref(), &fields)? {
            let before = self.snapshot.metadata.clone();
            let same = |snapshot: &Snapshot| snapshot.metadata == before;
            self.commit("ADD COLUMNS", &[Action::MetaData(metadata)], same).await?;
        }
        Ok(())
    }

    /// Returns the table name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the most recently read version.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the data files with their partitions.
    pub fn files(&self) -> impl Iterator<Item = (Option<Month>, &Add)> {
        self.snapshot.files.values().map(|file| (month_of(file), file))
    }

    /// Returns the storage path of a file.
    pub fn path_of(&self, file: &Add) -> Path {
        self.resolve(&file.path)
    }

    /// Converts a percent-encoded path from the log into a storage path.
    pub(crate) fn resolve(&self, path: &str) -> Path {
        let path = format!("{}/{path}", self.name);
        Path::from_url_path(&path).unwrap_or_else(|_| Path::from(path))
    }

    /// Returns the unique id that the table received when it was created.
    pub(crate) fn id(&self) -> &str {
        self.snapshot.metadata.as_ref().map_or("", |metadata| &metadata.id)
    }

    /// Returns the object store that holds all tables.
    pub fn storage(&self) -> &Arc<dyn ObjectStore> {
        &self.storage
    }

    pub(crate) fn edits(&self) -> &Edits {
        &self.edits
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Moves to the latest version, which is an older one if the table was restored from a copy.
    pub async fn refresh(&mut self) -> Result<(), WarehouseError> {
        match self.advance().await {
            Err(WarehouseError::RolledBack { .. }) => self.reopen().await,
            result => result,
        }
    }

    /// Applies the commits that follow the snapshot.
    ///
    /// # Errors
    ///
    /// Returns [`WarehouseError::RolledBack`] if the snapshot is no longer part of the log.
    pub(crate) async fn advance(&mut self) -> Result<(), WarehouseError> {
        self.check_head().await?;
        match self.apply_commits().await {
            Ok(true) => Ok(()),
            // After a gap, log cleanup has deleted the next commits, so start from a checkpoint.
            Ok(false) | Err(LogError::Gap { .. }) => self.reopen().await,
            Err(source) => Err(log_error(self.name, source)),
        }
    }

    /// Applies whole commits in place. Returns `false` at one that reports an overwritten commit,
    /// which the snapshot may include.
    async fn apply_commits(&mut self) -> Result<bool, LogError> {
        let mut commits = self.log.commits_from(self.snapshot.version + 1).await?;
        while let Some((version, actions)) = commits.try_next().await? {
            let head = actions.iter().find_map(|action| match action {
                Action::CommitInfo(info) => Some(info.clone()),
                _ => None,
            });
            if head.as_ref().is_some_and(|info| info.operation == audit::RECOVER) {
                return Ok(false);
            }
            for action in actions {
                self.edits.note(&self.snapshot, &action);
                self.scope.apply(&mut self.snapshot, action);
            }
            self.snapshot.version = version;
            self.head = head;
        }
        self.snapshot.check_protocol().map(|()| true)
    }

    /// Fails if the snapshot is no longer part of the log. Committing on top of it would leave a
    /// hole in the log, which makes the table unreadable.
    pub(crate) async fn check_head(&self) -> Result<(), WarehouseError> {
        let version = self.snapshot.version;
        if self.commit_info(version).await? == self.head {
            return Ok(());
        }
        Err(WarehouseError::RolledBack { table: self.name.to_string(), version })
    }

    async fn reopen(&mut self) -> Result<(), WarehouseError> {
        *self = self.sibling(self.name, self.scope.clone()).await?;
        Ok(())
    }

    /// Returns the provenance of the commit that produced the snapshot.
    pub(crate) fn head(&self) -> Option<&CommitInfo> {
        self.head.as_ref()
    }

    /// Returns the actions of a commit, or `None` if the log no longer has it.
    pub(crate) async fn commit_actions(
        &self,
        version: u64,
    ) -> Result<Option<Vec<Action>>, WarehouseError> {
        self.log.commit_actions(version).await.map_err(|source| log_error(self.name, source))
    }

    pub(crate) async fn commit_info(
        &self,
        version: u64,
    ) -> Result<Option<CommitInfo>, WarehouseError> {
        self.log.commit_info(version).await.map_err(|source| log_error(self.name, source))
    }

    /// Writes a data file, which stays invisible until the returned action is committed.
    pub(crate) async fn write(&self, month: Month, file: Encoded) -> Result<Add, WarehouseError> {
        self.write_in(month, ranges::ALL, false, file).await
    }

    /// Like [`Table::write`], for a file whose rows are all in `range`.
    pub(crate) async fn write_in(
        &self,
        month: Month,
        range: SlotRange,
        is_clustered: bool,
        file: Encoded,
    ) -> Result<Add, WarehouseError> {
        self.write_as(month, |folder| ranges::new_path(folder, range, is_clustered), file).await
    }

    /// Like [`Table::write`], with a path that `path_in` chooses in the partition's folder.
    pub(crate) async fn write_as(
        &self,
        month: Month,
        path_in: impl FnOnce(&str) -> String,
        file: Encoded,
    ) -> Result<Add, WarehouseError> {
        let month = month.to_string();
        let add = Add {
            path: path_in(&format!("{}={month}", MONTH.name)),
            partition_values: BTreeMap::from([(MONTH.name.to_string(), month)]),
            size: file.bytes.len() as i64,
            modification_time: self.clock.wall().0 as i64,
            data_change: true,
            stats: Some(file.stats),
        };
        self.storage.put(&self.path_of(&add), PutPayload::from(file.bytes)).await?;
        Ok(add)
    }

    /// Fails if the table has unknown columns, which rewriting its files would drop.
    pub(crate) fn check_rewrite(
        &self,
        mut columns: impl Iterator<Item = Column>,
    ) -> Result<(), WarehouseError> {
        let schema = self.snapshot.metadata.as_ref().map_or("", |found| &found.schema_string);
        let schema: Json = serde_json::from_str(schema).unwrap_or_default();
        let names = schema["fields"].as_array().into_iter().flatten();
        let mut names = names.filter_map(|field| field["name"].as_str());
        let known: BTreeSet<&str> = columns.by_ref().chain([MONTH]).map(|of| of.name).collect();
        match names.find(|name| !known.contains(name)) {
            None => Ok(()),
            Some(name) => Err(WarehouseError::Later {
                table: self.name.to_string(),
                column: name.to_string(),
            }),
        }
    }

    /// Commits `actions`, retrying after concurrent commits while `precondition` holds.
    pub(crate) async fn commit(
        &mut self,
        operation: &str,
        actions: &[Action],
        precondition: impl Fn(&Snapshot) -> bool,
    ) -> Result<Committed, WarehouseError> {
        loop {
            if !precondition(&self.snapshot) {
                return Ok(Committed::Outdated);
            }
            self.check_head().await?;
            self.snapshot.check_protocol().map_err(|source| log_error(self.name, source))?;
            let mut actions = actions.to_vec();
            if self.name == changes::TABLE {
                actions.extend(audit::stamps(&self.snapshot, &actions));
            }
            let version = self.snapshot.version + 1;
            let info = CommitInfo::new(operation, self.clock.wall().0 as i64);
            let outcome = self.log.commit(version, &info, &actions).await;
            match outcome.map_err(|source| log_error(self.name, source))? {
                Outcome::Taken => self.advance().await?,
                Outcome::Committed => {
                    for action in actions {
                        self.edits.note(&self.snapshot, &action);
                        self.scope.apply(&mut self.snapshot, action);
                    }
                    self.snapshot.version = version;
                    self.head = Some(info);
                    return Ok(Committed::Done);
                }
            }
        }
    }

    /// Deletes expired log files and returns their number.
    pub(crate) async fn shorten_log(&self) -> Result<usize, WarehouseError> {
        let before = self.clock.wall().0.saturating_sub(COMMITS_MS) as i64;
        let expired = self.log.shorten(before).await.map_err(|source| self.log_error(source))?;
        Ok(expired + self.log.thin_checkpoints().await.map_err(|source| self.log_error(source))?)
    }

    /// Writes a checkpoint of the latest version, and returns that version.
    pub(crate) async fn checkpoint(&self) -> Result<Option<u64>, WarehouseError> {
        let since = self.clock.wall().0.saturating_sub(REMOVED_MS) as i64;
        self.log.merge_checkpoint(since).await.map_err(|source| self.log_error(source))
    }

    pub(crate) async fn last_checkpoint(&self) -> Result<Option<u64>, WarehouseError> {
        self.log.last_checkpoint().await.map_err(|source| self.log_error(source))
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    pub(crate) fn log_error(&self, source: LogError) -> WarehouseError {
        log_error(self.name, source)
    }
}

pub(crate) fn month_of(file: &Add) -> Option<Month> {
    file.partition_values.get(MONTH.name)?.parse().ok()
}

/// Converts the error for a table that does not exist to `None`.
pub fn optional(opened: Result<Table, WarehouseError>) -> Result<Option<Table>, WarehouseError> {
    match opened {
        Err(WarehouseError::Missing { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

fn log_error(table: &str, source: LogError) -> WarehouseError {
    WarehouseError::Log { table: table.to_string(), source }
}

fn new_metadata(name: &str, clock: &Clock) -> Metadata {
    let id = format!("{:032x}", rand::random::<u128>());
    let parts = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]];
    Metadata {
        id: parts.join("-"),
        name: Some(name.to_string()),
        format: Format::default(),
        schema_string: json!({"type": "struct", "fields": [delta_field(MONTH)]}).to_string(),
        partition_columns: vec![MONTH.name.to_string()],
        configuration: BTreeMap::new(),
        created_time: Some(clock.wall().0 as i64),
    }
}

/// Returns the metadata with the missing columns added, or `None` if none is missing.
fn extended(
    table: &str,
    metadata: Option<&Metadata>,
    fields: &[Json],
) -> Result<Option<Metadata>, WarehouseError> {
    let Some(metadata) = metadata else { return Ok(None) };
    let mut schema: Json = serde_json::from_str(&metadata.schema_string).unwrap_or_default();
    let Some(found) = schema["fields"].as_array_mut() else {
        let reason = "the schema has no list of fields".to_string();
        let file = "the metadata".to_string();
        return Err(log_error(table, LogError::Malformed { file, reason }));
    };
    let before = found.len();
    for field in fields {
        match found.iter().find(|existing| existing["name"] == field["name"]) {
            None => found.push(field.clone()),
            Some(existing) if existing["type"] == field["type"] => {}
            Some(existing) => {
                let text = |json: &Json| json.as_str().map_or(json.to_string(), str::to_string);
                return Err(WarehouseError::Schema {
                    table: table.to_string(),
                    column: text(&field["name"]),
                    found: text(&existing["type"]),
                    expected: text(&field["type"]),
                });
            }
        }
    }
    let is_longer = found.len() > before;
    Ok(is_longer.then(|| Metadata { schema_string: schema.to_string(), ..metadata.clone() }))
}
