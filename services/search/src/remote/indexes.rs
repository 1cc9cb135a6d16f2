//! Manages the indexes of one service.
//!
//! Data indexes are named `NAME-FORMAT-NUMBER`, and the alias `NAME` points to the live one. The
//! index `NAME-about` holds one checkpoint per data index and the rebuild request.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use http::Method;
use platbook_http::encode;
use rand::RngExt;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::checkpoint::{Checkpoint, Fault, Received};
use super::definition::{Origin, definition};
use super::http::{Engine, RemoteError};
use super::reader::Index;
use super::response::{Hit, Search};
use crate::inventory::{Candidate, Generation, Inventory};
use crate::progress::later;

/// The ID of the document that requests a rebuild.
const REBUILD: &str = "rebuild";
/// Characters that the engine forbids in a name. Some would select other indexes.
const FORBIDDEN: &str = r#"\/*?"<>|,#: "#;

/// How often a checkpoint is read and written again after another indexer has changed it.
const UPDATE_ATTEMPTS: u64 = 20;
/// The growth per attempt of the longest random delay before the next one.
const UPDATE_DELAY_MS: u64 = 20;
/// The number of checkpoints examined in one search for orphans.
const CHECKPOINTS_MAX: usize = 1_000;

/// The version of a checkpoint document, which makes its replacement conditional.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    sequence: u64,
    term: u64,
}

/// The indexes that belong to one value of `--engine-index`.
#[derive(Clone)]
pub(crate) struct Indexes {
    engine: Engine,
    name: Arc<str>,
}

impl Indexes {
    pub(crate) fn new(engine: Engine, name: &str) -> anyhow::Result<Indexes> {
        ensure!(
            name.starts_with(|first| !"-_+".contains(first))
                && !name.contains(|c: char| c.is_uppercase() || FORBIDDEN.contains(c)),
            "invalid --engine-index `{name}`: use lowercase letters, digits and inner hyphens"
        );
        Ok(Indexes { engine, name: name.into() })
    }

    /// Lists the indexes that match the naming pattern and determines who owns them.
    ///
    /// # Errors
    ///
    /// Returns [`RemoteError::NameInUse`] if another application uses `NAME`.
    pub(crate) async fn inventory(&self) -> Result<Inventory, RemoteError> {
        let prefix = encode(&self.name);
        let path = format!("/{prefix},{prefix}-*?ignore_unavailable=true&expand_wildcards=all");
        let response = self.engine.get(&path).await?;
        let mut candidates = Vec::new();
        for (name, index) in response.as_object().into_iter().flatten() {
            let is_live = index["aliases"].get(&*self.name).is_some();
            let generation = Generation::parse(&self.name, name);
            let is_owned = generation.is_some()
                && match Origin::of(name, &index["mappings"]) {
                    Origin::Marked => true,
                    Origin::Compatible => is_live || self.has_metadata(name).await?,
                    Origin::Foreign => false,
                };
            if *name == *self.name || (is_live && !is_owned) {
                return Err(RemoteError::NameInUse(self.name.to_string()));
            }
            if let Some(generation) = generation {
                candidates.push(Candidate { name: name.clone(), generation, is_owned, is_live });
            }
        }
        // A restarted engine lists no indexes until it has recovered its cluster state.
        if !candidates.iter().any(|index| index.is_live) && self.exists(&self.name).await? {
            return Err(RemoteError::Incomplete(format!("GET {path}")));
        }
        Ok(Inventory(candidates))
    }

    /// Creates the index that follows those in `inventory`, unless another process has done so.
    pub(super) async fn create(
        &self,
        inventory: &Inventory,
        primary_shards: Option<u32>,
    ) -> Result<(), RemoteError> {
        let mut names = inventory.free_names(&self.name);
        loop {
            let name = names.next().expect("the sequence is unbounded");
            // The new index must not inherit the checkpoint of one that was deleted externally.
            if !self.has_metadata(&name).await? {
                let path = format!("/{}", encode(&name));
                let body = definition(&name, primary_shards);
                return match self.engine.call(Method::PUT, &path, &body).await {
                    Err(error) if !error.is("resource_already_exists_exception") => Err(error),
                    _ => Ok(()),
                };
            }
            if self.exists(&name).await? {
                return Ok(());
            }
        }
    }

    pub(crate) fn reader(&self, name: &str) -> Index {
        Index::new(self.engine.clone(), name)
    }

    /// Marks an index as complete and atomically moves the alias to it from `replaced`.
    pub(super) async fn promote(
        &self,
        index: &Index,
        replaced: Option<&str>,
    ) -> Result<(), RemoteError> {
        let at = index.progress.position().at;
        self.update(index, false, |checkpoint| {
            checkpoint.position.is_complete = true;
            checkpoint.position.at = later(checkpoint.position.at, at);
        })
        .await?;
        // Otherwise another indexer could see the request together with the new live index.
        self.engine.delete(&self.metadata_path(REBUILD)).await?;
        let name = &index.progress.name;
        let current = self.inventory().await?;
        if current.live() != replaced || current.pending() != Some(name.as_str()) {
            return Ok(());
        }
        let action = |verb: &str, index: &str| json!({verb: {"index": index, "alias": *self.name}});
        let mut actions = vec![action("add", name)];
        let live = current.0.iter().filter(|index| index.is_live);
        actions.extend(live.map(|index| action("remove", &index.name)));
        self.engine.call(Method::POST, "/_aliases", &json!({"actions": actions})).await.map(drop)
    }

    pub(super) async fn delete_index(&self, name: &str) -> Result<(), RemoteError> {
        self.engine.delete(&format!("/{}", encode(name))).await
    }

    pub(super) async fn checkpoint(
        &self,
        name: &str,
    ) -> Result<Option<(Checkpoint, Version)>, RemoteError> {
        let path = self.metadata_path(name);
        let Some(document) = self.engine.document(&path).await? else { return Ok(None) };
        let version = document["_seq_no"].as_u64().zip(document["_primary_term"].as_u64());
        let (sequence, term) = version.ok_or(RemoteError::Incomplete(path))?;
        Ok(Some((Checkpoint::decode(&document["_source"]), Version { sequence, term })))
    }

    /// Returns the checkpoint of `index`, unless its name now belongs to another index.
    pub(super) async fn own_checkpoint(
        &self,
        index: &Index,
    ) -> Result<(Checkpoint, Version), RemoteError> {
        let name = &index.progress.name;
        let stored = self.checkpoint(name).await?;
        let own = stored.filter(|(checkpoint, _)| checkpoint.group() == index.group_name());
        own.ok_or_else(|| RemoteError::Replaced(name.clone()))
    }

    /// Stores a checkpoint if the current one has the version `expected`, or if both are absent.
    /// Returns whether it did.
    pub(super) async fn store(
        &self,
        name: &str,
        checkpoint: &Checkpoint,
        expected: Option<Version>,
    ) -> Result<bool, RemoteError> {
        let condition = match expected {
            Some(Version { sequence, term }) => {
                format!("if_seq_no={sequence}&if_primary_term={term}")
            }
            None => "op_type=create".to_string(),
        };
        let path = format!("{}?{condition}", self.metadata_path(name));
        match self.engine.call(Method::PUT, &path, &checkpoint.encode()).await {
            Err(error) if error.is("version_conflict_engine_exception") => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Records a member's progress, or a fault if the index or its checkpoint has lost writes.
    pub(super) async fn commit(
        &self,
        index: &Index,
        received: &Received,
    ) -> Result<Checkpoint, RemoteError> {
        let at = index.progress.position().at;
        self.update(index, true, |Checkpoint { position, source, .. }| {
            position.at = later(position.at, at);
            source.iter_mut().for_each(|source| source.merge(received, position.is_complete));
        })
        .await
    }

    pub(super) async fn set_fault(&self, index: &Index, fault: Fault) -> Result<(), RemoteError> {
        self.update(index, false, |checkpoint| checkpoint.set_fault(fault)).await.map(drop)
    }

    /// Changes a checkpoint with compare-and-swap, and with `inspects` also advances its history.
    async fn update(
        &self,
        index: &Index,
        inspects: bool,
        change: impl Fn(&mut Checkpoint),
    ) -> Result<Checkpoint, RemoteError> {
        let name = &index.progress.name;
        let (mut checkpoint, mut version) = self.own_checkpoint(index).await?;
        let mut inspected = None;
        if inspects {
            let is_intact = index.inspect(true).await?.continues(&mut checkpoint);
            inspected = Some((is_intact, checkpoint.history.clone()));
        }
        for attempt in 1..=UPDATE_ATTEMPTS {
            // The index is inspected only once, which keeps the window for a conflict short.
            match &inspected {
                Some((true, history)) => checkpoint.include(history.as_ref()),
                Some((false, _)) => checkpoint.set_fault(Fault::RolledBack),
                None => {}
            }
            change(&mut checkpoint);
            if self.store(name, &checkpoint, Some(version)).await? {
                return Ok(checkpoint);
            }
            let delay_ms = rand::rng().random_range(0..attempt * UPDATE_DELAY_MS);
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            (checkpoint, version) = self.own_checkpoint(index).await?;
        }
        Err(RemoteError::Contended(name.clone()))
    }

    /// Returns the checkpoints whose indexes no longer exist.
    pub(super) async fn orphaned_checkpoints(
        &self,
    ) -> Result<Vec<(String, Checkpoint)>, RemoteError> {
        let metadata = self.reader(&format!("{}-about", self.name));
        let response: Search<IgnoredAny, Value> = match metadata.refresh().await {
            Err(error) if error.is_index_missing() => return Ok(Vec::new()),
            _ => metadata.search(&json!({"size": CHECKPOINTS_MAX})).await?,
        };
        let mut orphans = Vec::new();
        for Hit { id, source, .. } in response.hits.hits {
            if Generation::parse(&self.name, &id).is_some() && !self.exists(&id).await? {
                orphans.push((id, Checkpoint::decode(&source.unwrap_or_default())));
            }
        }
        Ok(orphans)
    }

    pub(super) async fn delete_checkpoint(&self, name: &str) -> Result<(), RemoteError> {
        self.engine.delete(&self.metadata_path(name)).await
    }

    /// Returns whether an index or alias exists. Only a search proves that it does not.
    async fn exists(&self, name: &str) -> Result<bool, RemoteError> {
        match self.reader(name).count().await {
            Err(error) if error.is_index_missing() => Ok(false),
            result => result.map(|_| true),
        }
    }

    pub(crate) async fn request_rebuild(&self) -> Result<(), RemoteError> {
        let path = self.metadata_path(REBUILD);
        self.engine.call(Method::PUT, &path, &json!({"wanted": true})).await.map(drop)
    }

    pub(super) async fn is_rebuild_requested(&self) -> Result<bool, RemoteError> {
        self.has_metadata(REBUILD).await
    }

    async fn has_metadata(&self, id: &str) -> Result<bool, RemoteError> {
        Ok(self.engine.document(&self.metadata_path(id)).await?.is_some())
    }

    fn metadata_path(&self, id: &str) -> String {
        format!("/{}-about/_doc/{}", encode(&self.name), encode(id))
    }
}
