//! Keeps the live embedded index current and replaces it when necessary.
//!
//! Every repair takes the same path: a pending index is built from a snapshot alongside the live
//! one and is promoted once it has caught up. The old index keeps serving in the meantime, unless
//! it has lost data or belongs to another cluster. It is deleted only after the promotion.
//! An index of an older format or another field mapping serves without being updated.

use std::convert::Infallible;
use std::time::Duration;

use platbook_client::Client;
use platbook_runtime::{Backoff, Ended, Gap, Monitor, SinkError, StreamOptions, consume, retry};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::catalog::Directory;
use crate::engine::Index;
use crate::error::EngineError;
use crate::inventory::Inventory;
use crate::serving::{Role, Serving};
use crate::sink::IndexSink;

/// How often the service checks for a rebuild request.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for searches on a replaced index to finish before it is deleted.
const PRUNE_DELAY: Duration = Duration::from_secs(3);

/// The background work of a service with an embedded index.
pub(crate) struct Indexer {
    pub(crate) catalog: Directory,
    pub(crate) serving: Serving,
    pub(crate) client: Client,
    pub(crate) monitor: Monitor,
    pub(crate) stop: CancellationToken,
}

impl Indexer {
    /// Runs until shutdown. Failures of the disk and the store are retried.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        while !self.stop.is_cancelled() {
            let result = tokio::select! {
                result = self.run_generation() => result,
                never = self.prune_replaced() => match never {},
            };
            // A retry that is interrupted by shutdown returns its last error.
            if !self.stop.is_cancelled() {
                result?;
            }
        }
        Ok(())
    }

    /// Maintains the live index until it has been replaced.
    async fn run_generation(&self) -> anyhow::Result<()> {
        let inventory = self.inventory().await?;
        let live = inventory.live();
        let replaced = self.stop.child_token();
        let ended = CancellationToken::new();
        let maintain = async {
            if let Some(name) = live
                && let Ended::Gap(Gap::ClusterReplaced | Gap::RolledBack) =
                    self.consume(name, Role::Live, &replaced).await?
            {
                self.serving.set(Role::Live, None);
            }
            ended.cancel();
            anyhow::Ok(())
        };
        let replace = async {
            ended.run_until_cancelled(self.rebuild_requested()).await;
            let promoted = if self.stop.is_cancelled() { None } else { self.build(live).await? };
            replaced.cancel();
            Ok(promoted)
        };
        let ((), promoted) = tokio::try_join!(maintain, replace)?;
        if let Some(index) = promoted {
            info!(index = index.progress().name, "the new index is live");
            self.serving.set(Role::Live, Some(index));
        }
        self.serving.set(Role::Pending, None);
        Ok(())
    }

    /// Builds and promotes the successor of `live`, resuming an unfinished build if possible.
    /// Returns `None` on shutdown, or if the catalog no longer names `live` as the live index.
    async fn build(&self, live: Option<&str>) -> anyhow::Result<Option<Index>> {
        let mut unusable: Option<String> = None;
        let mut backoff = Backoff::default();
        loop {
            if self.inventory().await?.live() != live {
                return Ok(None);
            }
            let name = self.retry(|| self.pending_or_new(unusable.as_deref())).await?;
            // Frees the space of an abandoned build. This is repeated after the promotion.
            if unusable.is_some()
                && let Err(error) = self.catalog.prune().await
            {
                self.monitor.record_error(&error.into());
            }
            info!(index = name, "building an index");
            match self.consume(&name, Role::Pending, &self.stop).await? {
                Ended::Done => return Ok(self.serving.get(Role::Pending)),
                Ended::Gap(_) if backoff.wait(&self.stop).await => unusable = Some(name),
                Ended::Gap(_) | Ended::Stopped => return Ok(None),
            }
        }
    }

    /// Returns the index to build. This is idempotent, because a failed request may still have
    /// created the index.
    async fn pending_or_new(&self, unusable: Option<&str>) -> Result<String, EngineError> {
        match self.catalog.inventory().await?.pending() {
            Some(name) if Some(name) != unusable => Ok(name.to_string()),
            _ => self.catalog.create().await,
        }
    }

    /// Runs the consumer loop of one index, and reports lost or outdated data as a gap.
    async fn consume(
        &self,
        name: &str,
        role: Role,
        stop: &CancellationToken,
    ) -> anyhow::Result<Ended> {
        let mut sink = IndexSink::new(&self.catalog, &self.serving, name, role);
        match consume(&mut sink, &self.client, StreamOptions::default(), &self.monitor, stop).await
        {
            Err(error) if error.downcast_ref().is_some_and(EngineError::is_data_loss) => {
                error!(index = name, %error, "the index is unusable and will be replaced");
                self.monitor.record_gap(Gap::RolledBack);
                Ok(Ended::Gap(Gap::RolledBack))
            }
            Err(error) if matches!(error.downcast_ref(), Some(EngineError::Outdated)) => {
                info!(index = name, reason = %error, "the index will be replaced");
                Ok(Ended::Gap(Gap::Expired))
            }
            result => result,
        }
    }

    async fn rebuild_requested(&self) {
        while !self.catalog.is_rebuild_requested() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn prune_replaced(&self) -> Infallible {
        sleep(PRUNE_DELAY).await;
        if let Err(error) = self.retry(|| self.catalog.prune()).await {
            warn!(%error, "cannot delete the replaced indexes");
        }
        std::future::pending().await
    }

    async fn inventory(&self) -> anyhow::Result<Inventory> {
        self.retry(|| self.catalog.inventory()).await
    }

    async fn retry<T, F>(&self, operation: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let attempt = || async { operation().await.map_err(SinkError::from) };
        Ok(retry(&self.monitor, &self.stop, attempt).await?)
    }
}
