//! Reads the state of the indexes once per second, and selects the one that serves searches.
//!
//! The observer only reads, so an API replica needs no permission to write. A failure of the store
//! does not affect readiness: the index keeps serving, and its lag grows.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use platbook_client::Client;
use platbook_protocol::TimeMs;
use platbook_runtime::{ClusterIdentity, Gap, Monitor};
use platbook_server::Clock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tracing::info;

use super::checkpoint::{Checkpoint, Fault};
use super::http::RemoteError;
use super::indexes::Indexes;
use super::offsets::GroupProgress;
use super::reader::Index;
use crate::engine;
use crate::inventory::Inventory;
use crate::serving::{Role, Serving};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The service is not ready if reading the state of an index takes longer than this.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the identity of the cluster is read while nothing suggests that it has changed.
const IDENTITY_INTERVAL: Duration = Duration::from_secs(5);

/// Whether an index can be served and updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// This process can update the index.
    Current,
    /// The index has no checkpoint yet, or has never been readable.
    Empty,
    /// The index has no consumer group, because an earlier version created it.
    Frozen,
    /// The index was built with another field mapping than this process has.
    OtherMapping,
    /// The index was filled from a cluster that has since been replaced.
    OtherCluster,
    Faulty(Fault),
}

impl Health {
    fn gap(self) -> Option<Gap> {
        match self {
            Health::OtherCluster => Some(Gap::ClusterReplaced),
            Health::Faulty(fault) => Some(fault.into()),
            Health::Current | Health::Empty | Health::Frozen | Health::OtherMapping => None,
        }
    }

    /// Returns whether the contents are correct as of some time.
    pub(super) fn is_servable(self) -> bool {
        !matches!(self.gap(), Some(Gap::ClusterReplaced | Gap::RolledBack))
    }
}

/// The state of one index.
pub(super) struct Observed {
    pub(super) index: Index,
    /// If the index could not be read, `health` is that of the last successful poll.
    pub(super) is_readable: bool,
    pub(super) health: Health,
    /// The fault that the checkpoint already records.
    pub(super) stored_fault: Option<Fault>,
    /// `None` if the group does not exist or the store is unavailable.
    pub(super) status: Option<GroupProgress>,
    pub(super) primary_shards: Option<u32>,
}

impl Observed {
    fn new(index: Index, is_readable: bool, health: Health) -> Observed {
        Observed {
            index,
            is_readable,
            health,
            stored_fault: None,
            status: None,
            primary_shards: None,
        }
    }
}

/// The result of one poll.
pub(super) struct View {
    pub(super) started: Instant,
    pub(super) inventory: Inventory,
    pub(super) live: Option<Observed>,
    pub(super) pending: Option<Observed>,
}

impl View {
    pub(super) fn indexes(&self) -> impl Iterator<Item = &Observed> {
        self.live.iter().chain(&self.pending)
    }

    fn get(&self, name: &str) -> Option<&Observed> {
        self.indexes().find(|observed| observed.index.progress.name == name)
    }
}

/// Keeps [`Serving`] in line with the engine.
pub(crate) struct Observer {
    pub(super) indexes: Indexes,
    serving: Serving,
    pub(super) client: Client,
    pub(super) monitor: Monitor,
    pub(super) clock: Clock,
    /// The latest view, or `None` before the first successful poll.
    pub(super) views: watch::Sender<Option<Arc<View>>>,
    /// Requests the next poll without delay.
    pub(super) poll_now: Notify,
}

/// The state that one poll passes to the next.
#[derive(Default)]
struct Memory {
    view: Option<Arc<View>>,
    cluster: Option<(ClusterIdentity, Instant)>,
    /// The progress at the previous poll: the live index's time and the pending index's size.
    progress: (Option<u64>, Option<u64>),
}

impl Observer {
    pub(crate) fn new(
        indexes: Indexes,
        serving: Serving,
        client: Client,
        monitor: Monitor,
        clock: Clock,
    ) -> Observer {
        let views = watch::Sender::new(None);
        Observer { indexes, serving, client, monitor, clock, views, poll_now: Notify::new() }
    }

    /// Polls until the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the index name is taken or the engine is unsupported. Other failures are retried.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        let mut memory = Memory::default();
        loop {
            match self.poll(&mut memory).await {
                Ok(view) => self.publish(Arc::new(view), &mut memory),
                Err(error) if error.downcast_ref().is_some_and(RemoteError::is_fatal) => {
                    return Err(error);
                }
                Err(error) => {
                    self.monitor.record_error(&error);
                    self.serving.set_readable(false);
                }
            }
            // The timeout is the normal case.
            let _ = timeout(POLL_INTERVAL, self.poll_now.notified()).await;
        }
    }

    async fn poll(&self, memory: &mut Memory) -> anyhow::Result<View> {
        let started = Instant::now();
        let inventory = from_engine(self.indexes.inventory()).await?;
        let previous = memory.view.clone();
        let mut observed = [None, None];
        for (role, name) in [(Role::Live, inventory.live()), (Role::Pending, inventory.pending())] {
            let Some(name) = name else { continue };
            let known = previous.as_ref().and_then(|view| view.get(name));
            // An unreadable index must not prevent the other one from serving or from replacing it.
            let result = self.observe(name, role, known, memory).await;
            observed[role as usize] = Some(result.unwrap_or_else(|error| {
                self.monitor.record_error(&error);
                match known {
                    Some(known) => Observed::new(known.index.clone(), false, known.health),
                    None => Observed::new(self.indexes.reader(name), false, Health::Empty),
                }
            }));
        }
        let [live, pending] = observed;
        Ok(View { started, inventory, live, pending })
    }

    async fn observe(
        &self,
        name: &str,
        role: Role,
        known: Option<&Observed>,
        memory: &mut Memory,
    ) -> anyhow::Result<Observed> {
        let checkpoint = from_engine(self.indexes.checkpoint(name)).await?.map(|(found, _)| found);
        let group = checkpoint.as_ref().and_then(Checkpoint::group);
        // The handle carries the progress of the index from one poll to the next.
        let known = known.map(|known| known.index.clone()).filter(|one| one.group_name() == group);
        let index = known.unwrap_or_else(|| self.indexes.reader(name).with_group(group));
        let inspection = from_engine(index.inspect(false)).await?;
        let mut observed = Observed::new(index, true, Health::Empty);
        observed.primary_shards = inspection.primary_shards();
        let Some(mut checkpoint) = checkpoint else {
            // Another indexer may have stored the checkpoint and written documents meanwhile.
            let is_lost = inspection.listings > 0
                && from_engine(self.indexes.checkpoint(name)).await?.is_none();
            if role == Role::Live || is_lost {
                observed.health = Health::Faulty(Fault::RolledBack);
            }
            return Ok(observed);
        };
        let progress = observed.index.progress.clone();
        progress.merge(checkpoint.position.clone(), inspection.listings);
        observed.stored_fault = checkpoint.fault();
        observed.status =
            self.on_store(observed.index.poll_group(&self.client, &self.clock)).await.flatten();
        let is_intact = inspection.continues(&mut checkpoint)
            && (role == Role::Pending || checkpoint.position.is_complete);
        let has_group = observed.status.is_some();
        observed.health = if self.is_foreign(&checkpoint, has_group, memory).await {
            Health::OtherCluster
        } else if !is_intact {
            Health::Faulty(Fault::RolledBack)
        } else if let Some(fault) = observed.stored_fault {
            Health::Faulty(fault)
        } else if checkpoint.source.is_none() {
            Health::Frozen
        } else if progress.is_outdated() {
            Health::OtherMapping
        } else {
            Health::Current
        };
        Ok(observed)
    }

    /// Returns whether the index was filled from another cluster than the router's. A mismatch is
    /// always confirmed, because the checkpoint may be newer than the remembered identity.
    async fn is_foreign(
        &self,
        checkpoint: &Checkpoint,
        has_group: bool,
        memory: &mut Memory,
    ) -> bool {
        let is_confirmed = memory.cluster.is_some_and(|(cluster, read)| {
            has_group && read.elapsed() < IDENTITY_INTERVAL && !checkpoint.is_foreign_to(cluster)
        });
        if !is_confirmed
            && let Some(cluster) = self.on_store(ClusterIdentity::fetch(&self.client)).await
        {
            memory.cluster = Some((cluster, Instant::now()));
        }
        memory.cluster.is_some_and(|(cluster, _)| checkpoint.is_foreign_to(cluster))
    }

    /// Calls the store, and only records a failure.
    async fn on_store<T, E: Into<anyhow::Error>>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        let error = match timeout(STORE_TIMEOUT, call).await {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => error.into(),
            Err(_) => anyhow!("no response within {STORE_TIMEOUT:?}"),
        };
        self.monitor.record_error(&error.context("cannot read the state of the store"));
        None
    }

    fn publish(&self, view: Arc<View>, memory: &mut Memory) {
        self.report_changes(memory.view.as_deref(), &view);
        let is_readable = view.live.as_ref().is_none_or(|live| live.is_readable);
        // An index that has never been read is `Empty`, and must not serve with unknown rules.
        let live = view.live.as_ref().filter(|live| live.health != Health::Empty);
        let [live, pending] = [live, view.pending.as_ref()].map(|observed| {
            let observed = observed.filter(|observed| observed.health.is_servable());
            observed.map(|observed| observed.index.clone())
        });
        let at = live.as_ref().map(|index| index.progress.position().at);
        let built = pending.as_ref().map(|index| index.progress.listings());
        let (previous_at, previously_built) = std::mem::replace(&mut memory.progress, (at, built));
        if at > previous_at || built > previously_built {
            self.monitor.record_success(at.map(TimeMs));
        }
        let is_replaced = view.live.as_ref().is_some_and(|one| one.health == Health::OtherCluster);
        self.serving.set_awaits_restore(is_replaced && pending.is_none());
        self.serving.set(Role::Live, live.map(engine::Index::Remote));
        self.serving.set(Role::Pending, pending.map(engine::Index::Remote));
        self.serving.set_readable(is_readable);
        memory.view = Some(view.clone());
        self.views.send_replace(Some(view));
    }

    /// Logs promotions, and counts each gap once.
    fn report_changes(&self, previous: Option<&View>, view: &View) {
        for Observed { index, health, .. } in view.indexes() {
            let known = previous.and_then(|previous| previous.get(&index.progress.name));
            let is_known = known.is_some_and(|known| known.health == *health);
            if let Some(gap) = health.gap().filter(|_| !is_known) {
                self.monitor.record_gap(gap);
            }
        }
        let was_live = previous.and_then(|previous| previous.live.as_ref());
        match view.inventory.live() {
            Some(name) if was_live.is_none_or(|old| old.index.progress.name != name) => {
                info!(index = name, "the index is live");
            }
            None if was_live.is_some_and(|old| old.health.is_servable()) => {
                self.monitor.record_gap(Gap::RolledBack);
            }
            Some(_) | None => {}
        }
    }
}

async fn from_engine<T>(call: impl Future<Output = Result<T, RemoteError>>) -> anyhow::Result<T> {
    Ok(timeout(ENGINE_TIMEOUT, call)
        .await
        .context("the search engine did not respond in time")??)
}
