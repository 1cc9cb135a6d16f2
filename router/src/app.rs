//! State shared by all requests to a router.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platbook_parser::Parser;
use platbook_parser::model::Mapping;
use platbook_protocol::map::ShardMap;
use platbook_protocol::{ShardId, TimeMs};
use platbook_server::blocking::CpuPool;
use platbook_server::{Clock, ClusterClock, Security};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::batch::{RequestNumber, Shards};
use crate::changes::shared_tail::SharedTails;
use crate::config::{Config, Limits};
use crate::dictionaries::Dictionaries;
use crate::error::{Failure, RouterError};
use crate::groups::cadence::Cadence;
use crate::groups::committed::Committed;
use crate::groups::registry::Registry;
use crate::metrics::Metrics;
use crate::nodes::clock_watcher::ClockWatcher;
use crate::nodes::{ClusterView, Leaders, LocalNode, map_watcher::watch_map};
use crate::read::cache::Cache;
use crate::read::scan_limiter::ScanLimiter;
use crate::read::segments::Segments;
use crate::read_priority::ReadPriority;
use crate::rewind::Witness;
use crate::write::ordering::OrderingGuard;
use crate::write::prepare::{Preparer, Rules};
use crate::write::reload::ReloadDetector;
use crate::write::trainer::Trainer;

/// The router's shared state.
pub(crate) struct App {
    /// The configured limits.
    pub(crate) limits: Limits,
    /// The cluster time. Writes must use [`App::time`].
    pub(crate) clock: ClusterClock,
    /// Asks the nodes about clocks.
    pub(crate) clock_watcher: ClockWatcher,
    /// TLS, authentication and authorization settings.
    pub(crate) security: Security,
    /// The router's metrics.
    pub(crate) metrics: Arc<Metrics>,
    /// The cached shard map, leaders and node connections.
    pub(crate) cluster_view: Arc<ClusterView>,
    /// Sends batched calls to the shards.
    pub(crate) shards: Arc<Shards>,
    /// Parses and compresses incoming messages.
    pub(crate) preparer: Preparer,
    /// The field mapping, for interpreting stored listings.
    pub(crate) mapping: Mapping,
    /// Detects whether most incoming listings are unchanged.
    pub(crate) reloads: ReloadDetector,
    /// Checks the ordering mode against the cluster's.
    pub(crate) ordering: OrderingGuard,
    /// Compression dictionaries.
    pub(crate) dictionaries: Arc<Dictionaries>,
    /// Notices rewinds.
    pub(crate) witness: Arc<Witness>,
    /// Cached responses to ZIP reads.
    pub(crate) cache: Arc<Cache>,
    /// Pauses bulk writes for large reads.
    pub(crate) read_priority: ReadPriority,
    /// Cached parts of responses.
    pub(crate) segments: Segments,
    /// Limits scans in flight.
    pub(crate) scans: Arc<ScanLimiter>,
    /// Runs CPU-bound work that would block the async runtime.
    pub(crate) cpu: CpuPool,
    /// Permits for requests in flight.
    pub(crate) requests: Arc<Semaphore>,
    /// The consumer group registry.
    pub(crate) groups: Registry,
    /// The positions that groups need not acknowledge again.
    pub(crate) committed: Committed,
    /// When the members of groups receive their tokens.
    pub(crate) cadence: Cadence,
    /// Per-shard streams shared by the consumers that have caught up.
    pub(crate) shared_tails: Arc<SharedTails>,
    /// Permits for open change streams.
    pub(crate) change_readers: Arc<Semaphore>,
    /// The memory budget for request bodies, with one permit per byte.
    pub(crate) body_bytes: Arc<Semaphore>,
    request_numbers: AtomicU64,
    draining: CancellationToken,
    stop: CancellationToken,
}

impl App {
    /// Creates the shared state and spawns the watchers of the shard map and the time.
    pub(crate) fn start(
        config: Config,
        clock: Clock,
        security: Security,
        local_node: Option<LocalNode>,
        mapping: Mapping,
    ) -> Result<Arc<App>, RouterError> {
        let Config { listen, nodes, limits, fields, ordering, time_zone, .. } = config;
        let parser = Parser::try_new(fields)?.with_mapping(mapping.clone());
        let metrics = Arc::new(Metrics::default());
        let cluster_view = Arc::new(ClusterView::new(&nodes, security.dialer(), local_node));
        let leaders = Leaders::new(cluster_view.clone(), metrics.clone());
        let dictionaries = Arc::new(Dictionaries::new(leaders.clone()));
        let trainer = Trainer::new(leaders.clone(), dictionaries.clone());
        let groups = Registry::new(leaders.clone());
        let read_priority =
            ReadPriority::new(std::thread::available_parallelism().map_or(1, usize::from));
        let Limits { sent_ahead_ms_max, cache_bytes_max, cache_entry_bytes_max, .. } = limits;
        let doubts = metrics.doubts.clone();
        let withheld = metrics.withheld.clone();
        let rules = Rules { ordering, time_zone, sent_ahead_ms_max, doubts, withheld };
        let parser = parser.with_sketcher(platbook_listing::sketch::sketch);
        let preparer =
            Preparer::new(parser, dictionaries.clone(), trainer, read_priority.clone(), rules);
        let ordering = OrderingGuard::new(ordering, leaders.clone());
        let witness = Witness::new(leaders.clone(), dictionaries.clone());
        let shards = Shards::new(leaders, &dictionaries, &limits, &metrics, read_priority.clone());
        let shared_tails = SharedTails::new(cluster_view.clone(), metrics.clone());
        let cache = Cache::new(cache_bytes_max, cache_entry_bytes_max, metrics.cache_bytes.clone());
        let stop = CancellationToken::new();
        tokio::spawn(watch_map(cluster_view.clone(), stop.clone()));
        tokio::spawn(stop.clone().run_until_cancelled_owned(witness.clone().run()));
        let clock = ClusterClock::new(clock);
        let clock_watcher = ClockWatcher {
            cluster_view: cluster_view.clone(),
            clock: clock.clone(),
            address: listen,
        };
        tokio::spawn(stop.clone().run_until_cancelled_owned(clock_watcher.clone().run()));
        Ok(Arc::new(App {
            preparer,
            mapping,
            reloads: ReloadDetector::default(),
            ordering,
            segments: Segments::new(cache.clone()),
            cache,
            scans: ScanLimiter::new(limits.scans_max, limits.scans_per_zip_max),
            read_priority,
            cpu: CpuPool::new(),
            dictionaries,
            witness,
            groups,
            committed: Committed::default(),
            cadence: Cadence::new(),
            shared_tails,
            requests: Arc::new(Semaphore::new(limits.requests_max)),
            change_readers: Arc::new(Semaphore::new(limits.followers_max)),
            body_bytes: Arc::new(Semaphore::new(limits.request_bytes_in_flight_max)),
            limits,
            clock,
            clock_watcher,
            security,
            metrics,
            cluster_view,
            shards: Arc::new(shards),
            request_numbers: AtomicU64::new(0),
            draining: CancellationToken::new(),
            stop,
        }))
    }

    /// Returns the shard map, waiting until `deadline` if none has been received yet.
    pub(crate) async fn shard_map(&self, deadline: Instant) -> Result<Arc<ShardMap>, Failure> {
        if let Some(map) = self.cluster_view.map() {
            return Ok(map);
        }
        let formed = tokio::time::timeout_at(deadline, self.cluster_view.formed()).await;
        let unavailable = || Failure::Unavailable {
            shard: ShardId::SYSTEM,
            reason: self.cluster_view.why_no_map().into(),
        };
        formed.ok().and_then(|()| self.cluster_view.map()).ok_or_else(unavailable)
    }

    /// Returns the cluster time, waiting until `deadline` if no node has told it yet.
    pub(crate) async fn time(&self, deadline: Instant) -> Result<TimeMs, Failure> {
        self.shard_map(deadline).await?;
        let unavailable = |_| Failure::Unavailable {
            shard: ShardId::SYSTEM,
            reason: "no storage node has returned the cluster time".into(),
        };
        tokio::time::timeout_at(deadline, self.clock.agreed()).await.map_err(unavailable)
    }

    /// Returns the shard map once no split is in progress. The first sequence number of a new shard
    /// is unknown until its split completes.
    pub(crate) async fn settled_map(&self, deadline: Instant) -> Result<Arc<ShardMap>, Failure> {
        loop {
            let map = self.shard_map(deadline).await?;
            let mut origins = map.transitions.origins.iter();
            let Some((shard, _)) = origins.find(|(_, origin)| origin.seq.is_none()) else {
                return Ok(map);
            };
            self.next_map(&map, *shard, "it is being split off another shard", deadline).await?;
        }
    }

    /// Waits for a settled map that contains all of `shards`. A consumer may have learned of a new
    /// shard from another router before this one does.
    pub(crate) async fn map_with(
        &self,
        shards: impl Iterator<Item = &ShardId> + Clone,
        deadline: Instant,
    ) -> Result<Arc<ShardMap>, Failure> {
        loop {
            let map = self.settled_map(deadline).await?;
            let Some(shard) = shards.clone().find(|shard| map.shard(**shard).is_none()) else {
                return Ok(map);
            };
            self.next_map(&map, *shard, "it is not yet in this router's shard map", deadline)
                .await?;
        }
    }

    /// Waits for a map newer than `map`. On timeout, reports `shard` as unavailable with `reason`.
    async fn next_map(
        &self,
        map: &ShardMap,
        shard: ShardId,
        reason: &str,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let next = tokio::time::timeout_at(deadline, self.cluster_view.reached(map.epoch + 1));
        next.await.map_err(|_| Failure::Unavailable { shard, reason: reason.into() })
    }

    /// Allocates the number that identifies a request in the fair queues.
    pub(crate) fn next_request_number(&self) -> RequestNumber {
        RequestNumber(self.request_numbers.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns whether the router has a shard map and is not shutting down.
    pub(crate) fn is_ready(&self) -> bool {
        self.cluster_view.map().is_some() && !self.draining.is_cancelled()
    }

    /// Starts draining, which makes `/readyz` fail.
    pub(crate) fn drain(&self) {
        self.draining.cancel();
    }

    /// Completes when draining starts, so that long-lived streams can end.
    pub(crate) async fn draining(&self) {
        self.draining.cancelled().await;
    }

    /// Stops the background tasks.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }
}
