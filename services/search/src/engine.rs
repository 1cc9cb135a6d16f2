//! Dispatches index operations to the embedded engine or to OpenSearch.

use std::collections::HashMap;

use platbook_criteria::place::Bounds;
use platbook_server::blocking::{CpuPool, blocking};

use crate::clusters::{Cluster, clusters};
use crate::condition::Condition;
use crate::error::EngineError;
use crate::find::{Found, count, exist, find};
use crate::planner::Plan;
use crate::progress::IndexProgress;
use crate::suggest::suggest;
use crate::suggestion::Suggestion;
use crate::{index, remote};

/// A shared read handle.
#[derive(Clone)]
pub(crate) enum Index {
    Embedded(index::Index),
    Remote(remote::Index),
}

impl Index {
    pub(crate) fn progress(&self) -> &IndexProgress {
        match self {
            Index::Embedded(index) => &index.progress,
            Index::Remote(index) => &index.progress,
        }
    }

    pub(crate) async fn find(&self, plan: Plan, threads: &CpuPool) -> Result<Found, EngineError> {
        match self.clone() {
            Index::Embedded(index) => Ok(threads.run(move || find(&index, &plan)).await??),
            Index::Remote(index) => Ok(index.find(&plan).await?),
        }
    }

    pub(crate) async fn count(
        &self,
        condition: Condition,
        threads: &CpuPool,
    ) -> Result<u64, EngineError> {
        match self.clone() {
            Index::Embedded(index) => Ok(threads.run(move || count(&index, &condition)).await??),
            Index::Remote(index) => Ok(index.count_matches(&condition).await?),
        }
    }

    /// Returns for each condition whether a listing within `scope` matches it.
    pub(crate) async fn exist(
        &self,
        scope: Condition,
        conditions: Vec<Condition>,
        threads: &CpuPool,
    ) -> Result<Vec<bool>, EngineError> {
        match self.clone() {
            Index::Embedded(index) => {
                Ok(threads.run(move || exist(&index, &scope, conditions)).await??)
            }
            Index::Remote(index) => Ok(index.exist(&scope, conditions).await?),
        }
    }

    pub(crate) async fn suggest(
        &self,
        prefix: String,
        limit: usize,
        threads: &CpuPool,
    ) -> Result<Vec<Suggestion>, EngineError> {
        match self.clone() {
            Index::Embedded(index) => {
                Ok(threads.run(move || suggest(&index, &prefix, limit)).await??)
            }
            Index::Remote(index) => Ok(index.suggest(&prefix, limit).await?),
        }
    }

    pub(crate) async fn clusters(
        &self,
        condition: Condition,
        bounds: Bounds,
        zoom: u8,
        threads: &CpuPool,
    ) -> Result<Vec<Cluster>, EngineError> {
        match self.clone() {
            Index::Embedded(index) => {
                Ok(threads.run(move || clusters(&index, &condition, &bounds, zoom)).await??)
            }
            Index::Remote(index) => Ok(index.clusters(&condition, &bounds, zoom).await?),
        }
    }

    /// Returns the current versions of those listings in `ids` that are indexed.
    pub(crate) async fn versions_of(
        &self,
        ids: Vec<String>,
    ) -> Result<HashMap<String, u64>, EngineError> {
        match self.clone() {
            Index::Embedded(index) => Ok(blocking(move || index.versions_of(ids)).await??),
            Index::Remote(index) => Ok(index.versions_of(&ids).await?),
        }
    }
}
