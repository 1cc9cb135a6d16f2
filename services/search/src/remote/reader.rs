//! Reads documents from an index, rejecting partial results.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Method, StatusCode};
use platbook_protocol::Zip;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tracing::debug;

use super::checkpoint::Checkpoint;
use super::definition::Origin;
use super::http::{Engine, RemoteError, has_failures};
use super::offsets::GroupTracker;
use super::response::{Count, Documents, Failure, Hit, Metadata, Search, Versioned};
use crate::progress::{IndexProgress, Position};

const SCAN_PAGE: usize = 5_000;

/// A shared read handle.
#[derive(Clone)]
pub(crate) struct Index {
    pub(super) engine: Engine,
    pub(crate) progress: Arc<IndexProgress>,
    /// The consumer group that fills the index, if it is known.
    pub(super) group: Option<Arc<GroupTracker>>,
    /// Whether the index uses segment replication, as of the last read of its metadata.
    copies_segments: Arc<AtomicBool>,
}

/// The size and identity of an index.
pub(super) struct Inspection {
    pub(super) listings: u64,
    is_foreign: bool,
    settings: Value,
    shards: Value,
}

impl Inspection {
    /// Returns whether the index has every write that an earlier checkpoint records, and if so
    /// advances the checkpoint.
    pub(super) fn continues(&self, checkpoint: &mut Checkpoint) -> bool {
        !self.is_foreign && checkpoint.advance(&self.settings, &self.shards)
    }

    pub(super) fn primary_shards(&self) -> Option<u32> {
        self.settings["number_of_shards"].as_str()?.parse().ok()
    }
}

impl Index {
    pub(super) fn new(engine: Engine, name: &str) -> Index {
        let progress = Arc::new(IndexProgress::new(name, Position::default(), 0));
        Index { engine, progress, group: None, copies_segments: Arc::default() }
    }

    pub(super) fn with_group(self, name: Option<&str>) -> Index {
        Index { group: name.map(|name| Arc::new(GroupTracker::new(name))), ..self }
    }

    pub(super) fn group_name(&self) -> Option<&str> {
        self.group.as_ref().map(|group| group.name.as_str())
    }

    /// Returns the URL path of the index followed by `suffix`.
    pub(super) fn path(&self, suffix: &str) -> String {
        format!("/{}{suffix}", platbook_http::encode(&self.progress.name))
    }

    /// Returns the copies that a read must use. A replica that copies segments receives them only
    /// after a refresh has returned, so it may lack changes that were acknowledged to the store.
    pub(super) fn preference(&self) -> Option<&'static str> {
        self.copies_segments.load(Ordering::Relaxed).then_some("_primary")
    }

    /// Like [`Index::path`], for a request that reads documents.
    fn read_path(&self, suffix: &str) -> String {
        let Some(preference) = self.preference() else { return self.path(suffix) };
        let separator = if suffix.contains('?') { '&' } else { '?' };
        self.path(&format!("{suffix}{separator}preference={preference}"))
    }

    pub(super) async fn search<T: DeserializeOwned>(&self, body: &Value) -> Result<T, RemoteError> {
        self.read(&self.read_path("/_search"), body).await
    }

    /// Runs several searches in one request, and returns the number of matches of each.
    pub(super) async fn totals(&self, searches: Vec<Value>) -> Result<Vec<u64>, RemoteError> {
        if searches.is_empty() {
            return Ok(Vec::new());
        }
        let header = self.preference().map_or(json!({}), |copies| json!({"preference": copies}));
        let body: String = searches.iter().map(|search| format!("{header}\n{search}\n")).collect();
        let path = self.path("/_msearch");
        let response =
            self.engine.send(Method::POST, &path, "application/x-ndjson", body.into()).await?;
        let total = |position: usize| {
            let result = &response["responses"][position];
            if Failure::deserialize(result).is_ok_and(|it| it.status == StatusCode::BAD_REQUEST) {
                return Err(RemoteError::rejected(path.clone(), StatusCode::BAD_REQUEST, result));
            }
            let total = result["hits"]["total"]["value"].as_u64().filter(|_| !is_partial(result));
            total.ok_or_else(|| RemoteError::Incomplete(path.clone()))
        };
        (0..searches.len()).map(total).collect()
    }

    /// Returns the aliases, mappings and settings of the index.
    pub(super) async fn metadata(&self) -> Result<Value, RemoteError> {
        let mut response = self.engine.get(&self.path("")).await?;
        let metadata = response.get_mut(&self.progress.name).map(Value::take);
        let metadata = metadata.ok_or_else(|| RemoteError::Incomplete(self.path("")))?;
        // Elasticsearch and early versions of OpenSearch have no such setting.
        let copies_segments = Metadata::deserialize(&metadata).is_ok_and(|it| it.copies_segments());
        self.copies_segments.store(copies_segments, Ordering::Relaxed);
        Ok(metadata)
    }

    /// Reads the size and identity of the index. The shard statistics are omitted if the service's
    /// user may not read them or, unless `is_strict`, after any other error.
    pub(super) async fn inspect(&self, is_strict: bool) -> Result<Inspection, RemoteError> {
        // Unlike the metadata APIs, a search fails while a restarted engine is still recovering.
        let listings = self.count().await?;
        let mut metadata = self.metadata().await?;
        let name = &self.progress.name;
        let shards = match self.engine.get(&self.path("/_stats/docs?level=shards")).await {
            Ok(statistics) => statistics["indices"][name]["shards"].clone(),
            Err(error) if is_strict && error.status() != Some(StatusCode::FORBIDDEN) => {
                return Err(error);
            }
            Err(error) => {
                debug!(%error, "cannot check the sequence numbers of the index");
                Value::Null
            }
        };
        let is_foreign = Origin::of(name, &metadata["mappings"]) == Origin::Foreign;
        let settings = metadata.pointer_mut("/settings/index").map(Value::take).unwrap_or_default();
        Ok(Inspection { listings, is_foreign, settings, shards })
    }

    /// Makes all completed writes searchable.
    pub(super) async fn refresh(&self) -> Result<(), RemoteError> {
        self.engine.call(Method::POST, &self.path("/_refresh"), &Value::Null).await.map(drop)
    }

    /// Returns the number of documents as of the last refresh.
    pub(super) async fn count(&self) -> Result<u64, RemoteError> {
        let Count { count } = self.read(&self.read_path("/_count"), &Value::Null).await?;
        Ok(count)
    }

    /// Visits the ID and version of every document, or of those in `zip`.
    pub(crate) async fn scan(
        &self,
        zip: Option<Zip>,
        mut visit: impl FnMut(&str, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // The `verify` command has no observer that would have read the type of replication.
        self.metadata().await?;
        let query = match zip {
            Some(zip) => json!({"term": {"zip": zip.as_str()}}),
            None => json!({"match_all": {}}),
        };
        let first =
            json!({"size": SCAN_PAGE, "query": query, "sort": ["_doc"], "_source": ["version"]});
        let mut page: Search<IgnoredAny, Versioned> =
            self.read(&self.read_path("/_search?scroll=2m"), &first).await?;
        while !page.hits.hits.is_empty() {
            versions(&page.hits.hits).try_for_each(|(id, version)| visit(id, version))?;
            let next = json!({"scroll": "2m", "scroll_id": page.scroll_id});
            page = self.read("/_search/scroll", &next).await?;
        }
        let scroll = json!({"scroll_id": page.scroll_id});
        if let Err(error) = self.engine.call(Method::DELETE, "/_search/scroll", &scroll).await {
            debug!(%error, "cannot release the scroll context; it will expire");
        }
        Ok(())
    }

    /// Returns the current versions of those listings in `ids` that are indexed.
    pub(crate) async fn versions_of(
        &self,
        ids: &[String],
    ) -> Result<HashMap<String, u64>, RemoteError> {
        let path = self.read_path("/_mget?_source_includes=version");
        let Documents { docs } = self.read(&path, &json!({"ids": ids})).await?;
        if docs.len() < ids.len() || docs.iter().any(|document| document.found.is_none()) {
            return Err(RemoteError::Incomplete(path));
        }
        Ok(versions(&docs).map(|(id, version)| (id.to_string(), version)).collect())
    }

    /// Sends a request that needs every shard.
    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, RemoteError> {
        let method = if body.is_null() { Method::GET } else { Method::POST };
        let response = self.engine.call(method, path, body).await?;
        if is_partial(&response) {
            return Err(RemoteError::Incomplete(path.to_string()));
        }
        serde_json::from_value(response).map_err(|error| {
            debug!(%error, path, "the engine's response has an unexpected form");
            RemoteError::Incomplete(path.to_string())
        })
    }
}

/// Returns whether a search lacks the results of a shard. The engine does not count an
/// unassigned shard as failed.
fn is_partial(result: &Value) -> bool {
    let shards = &result["_shards"];
    has_failures(result) || shards["successful"].as_u64() < shards["total"].as_u64()
}

fn versions(documents: &[Hit<Versioned>]) -> impl Iterator<Item = (&str, u64)> {
    documents.iter().filter_map(|hit| Some((hit.id.as_str(), hit.source.as_ref()?.version?)))
}
