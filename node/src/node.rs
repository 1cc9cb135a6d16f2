//! The state and lifecycle of a node, from opening its data directory to draining.

use std::collections::BTreeSet;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use platbook_engine::log::{Files, LogConfig, OsFiles, SharedLog, WriterKind};
use platbook_engine::store::{Store, StoreConfig};
use platbook_protocol::map::ShardMap;
use platbook_protocol::planted::Bug;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use platbook_server::Security;
use platbook_server::blocking::{WorkLost, blocking};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::catch_up::{CatchUp, readiness};
use crate::clocks::Clocks;
use crate::cluster_view::ClusterView;
use crate::config::NodeConfig;
use crate::environment::{Environment, Simulated};
use crate::error::NodeError;
use crate::health::Health;
use crate::identity::{DataDir, Identity};
use crate::memory::Memory;
use crate::observer::ObservedReplica;
use crate::peer::Peers;
use crate::raft::RaftGroups;
use crate::rejections::RejectionLog;
use crate::scrub::Scrub;
use crate::shard::{Shards, Turns};
use crate::space::DiskBudget;
use crate::system::survey::Survey;
use crate::system::{readdress, upgrade};
use crate::tuning::Tuning;
use crate::{health, replicas};

/// Time allowed for leadership transfers during shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(4);

/// Time allowed for background tasks to finish during shutdown.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);

/// One running node.
pub(crate) struct Node {
    config: NodeConfig,
    tuning: Tuning,
    clocks: Clocks,
    log_files: Option<Arc<dyn Files>>,
    simulated: Option<Simulated>,
    data: DataDir,
    memory: Memory,
    cluster_view: ClusterView,
    peers: Peers,
    groups: RaftGroups,
    shards: Shards,
    health: Health,
    catch_up: CatchUp,
    scrub: Scrub,
    sweeper_turns: Turns,
    disk: OnceLock<Disk>,
    /// Members that still have to get the first map.
    invited: Mutex<BTreeSet<NodeId>>,
    security: Security,
    rejections: RejectionLog,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    survey: Survey,
    /// Wakes the planner after an administrative command.
    orders: Notify,
    stopped_for: Mutex<Option<NodeError>>,
}

/// The storage that is opened once the node belongs to a cluster.
pub(crate) struct Disk {
    pub(crate) identity: Identity,
    pub(crate) log: SharedLog,
    pub(crate) store: Store,
    pub(crate) budget: DiskBudget,
}

impl Node {
    pub(crate) async fn open(
        environment: Environment,
        config: NodeConfig,
        tuning: Tuning,
        security: Security,
    ) -> Result<Arc<Node>, NodeError> {
        let data = DataDir::open(&config.data)?;
        data.check_recovery()?;
        data.check_log()?;
        let cluster_view =
            ClusterView::new(config.node(), security.dialer()).with_levels(tuning.levels);
        upgrade::prepare(&data, &cluster_view).await?;
        let identity = data.identity(config.node())?;
        let health = Health::default();
        if let Some(damage) = data.damage()? {
            health.on_damage(damage);
        }
        let memory =
            Memory::divide(config.memory_max).with_ordering_cache(tuning.ordering_cache_max);
        let shutdown = CancellationToken::new();
        let peers = Peers::new(cluster_view.clone(), shutdown.child_token())
            .with_snapshots(tuning.snapshot_bytes_per_second, environment.simulated.is_none());
        let node = Arc::new(Node {
            clocks: Clocks::new(environment.clock),
            log_files: environment.log_files,
            simulated: environment.simulated,
            memory,
            cluster_view,
            peers,
            groups: RaftGroups::default(),
            shards: Shards::default(),
            health,
            catch_up: CatchUp::default(),
            scrub: Scrub::default(),
            sweeper_turns: Turns::default(),
            disk: OnceLock::new(),
            invited: Mutex::default(),
            security,
            rejections: RejectionLog::default(),
            tasks: TaskTracker::new(),
            shutdown,
            survey: Survey::default(),
            orders: Notify::new(),
            stopped_for: Mutex::default(),
            data,
            config,
            tuning,
        });
        match identity {
            Some(mut identity) => {
                let kept = node.data.kept_map()?;
                if node.tuning.may_readdress {
                    readdress::record(&node.data, &mut identity, kept.as_ref(), &node.config)?;
                }
                node.check_address(&identity.first_map)?;
                node.check_removed(kept.as_ref())?;
                let disk = node.open_disk(identity, true)?;
                node.publish(disk);
                if let Some(map) = kept {
                    node.cluster_view.learn(map);
                }
            }
            None => node.data.clear_unowned()?,
        }
        Ok(node)
    }

    /// Checks the node's address against the map, so that a copy of its data started elsewhere
    /// cannot vote alongside the original.
    fn check_address(&self, map: &ShardMap) -> Result<(), NodeError> {
        let (node, own) = (self.config.node(), self.config.advertised());
        match map.node(node).map(|known| known.address.clone()) {
            Some(known) if known != own => Err(NodeError::Moved { node, known, own }),
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses to run a node that was removed from its cluster.
    pub(crate) fn check_removed(&self, map: Option<&ShardMap>) -> Result<(), NodeError> {
        let node = self.config.node();
        match map.is_some_and(|map| map.transitions.removed.contains(&node)) {
            true => Err(NodeError::Removed { node }),
            false => Ok(()),
        }
    }

    /// Opens the log and the store. If the node has an identity, the log must already exist.
    fn open_disk(&self, identity: Identity, expect_log: bool) -> Result<Disk, NodeError> {
        let gone = || NodeError::LogGone { node: self.config.node() };
        let files = match &self.log_files {
            Some(files) => files.clone(),
            None if expect_log && !self.data.log().exists() => return Err(gone()),
            None => os_files(self.data.log())?,
        };
        if expect_log && SharedLog::is_empty_dir(&*files)? {
            return Err(gone());
        }
        let space = health::disk_space(self.data.path()).filter(|_| !self.is_simulated());
        let budget = DiskBudget::new(&self.config, self.memory.memtable_bytes, space)
            .with_compaction(self.tuning.compaction);
        let config = LogConfig {
            identity: identity_hash(&identity),
            segment_bytes: match &self.simulated {
                Some(simulated) => simulated.segment_bytes,
                None => budget.segment_bytes as u32,
            },
            tail_bytes_max: self.memory.log_tail_bytes as usize,
            log_bytes_max: budget.log_bytes_max,
            retention: health::log_retention(&self.config),
            writer: match self.simulated {
                Some(_) => WriterKind::Task,
                None => WriterKind::Thread,
            },
            ..LogConfig::default()
        };
        let log = SharedLog::open(config, files)?;
        let config = StoreConfig {
            block_cache_bytes: self.memory.block_cache_bytes as usize,
            memtable_bytes: budget.memtable_bytes as usize,
            node: self.config.id,
            open_files_max: platbook_server::table_files(),
            simulated_flushes: self.simulated.as_ref().map(|simulated| simulated.flush_every),
            compaction: self.tuning.compaction,
            starts_paused: budget.starts_paused,
            ..StoreConfig::at(self.data.db())
        };
        let store = Store::open(config)?;
        store.limit_ordering_cache(self.memory.ordering_cache_bytes);
        Ok(Disk { identity, log, store, budget })
    }

    /// Makes the storage available, which allows replicas to start.
    fn publish(&self, disk: Disk) {
        let first_map = disk.identity.first_map.clone();
        if let Some(simulated) = &self.simulated {
            simulated.observer.opens(self.config.node(), &disk.store);
        }
        let opened = self.disk.set(disk);
        assert!(opened.is_ok(), "a node belongs to one cluster");
        self.cluster_view.learn(first_map);
    }

    /// Spawns a task that is cancelled and awaited at shutdown. Waiting is necessary because any
    /// reference to the node keeps the data directory locked.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown.clone();
        self.tasks.spawn(async move {
            shutdown.run_until_cancelled(task).await;
        });
    }

    /// Runs blocking work that changes the data directory. Cancelling its caller does not stop such
    /// work, so shutdown waits for the work itself.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WorkLost> {
        let running = self.tasks.token();
        blocking(move || {
            let _running = running;
            work()
        })
        .await
    }

    pub(crate) fn memory(&self) -> Memory {
        self.memory
    }

    /// Whether this node formed the cluster.
    pub(crate) fn is_founder(&self, identity: &Identity) -> bool {
        identity.first_map.nodes.first().is_some_and(|first| first.id == self.config.node())
    }

    /// Adopts an initial map that this node created.
    pub(crate) fn adopt(&self, first_map: ShardMap) -> Result<(), NodeError> {
        let others = first_map.nodes.iter().map(|n| n.id).filter(|id| *id != self.config.node());
        self.invited.lock().expect("never poisoned").extend(others);
        self.belong(first_map, ReplicaId(0))
    }

    /// Adopts a map that another node sent.
    pub(crate) async fn accept_form(self: &Arc<Node>, first_map: ShardMap) -> Result<(), String> {
        let node = self.clone();
        let adopted = self.write(move || node.belong(first_map, ReplicaId(0)));
        adopted.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    }

    /// Adopts the map of an existing cluster when rejoining with an empty disk.
    pub(crate) fn come_back(&self, map: ShardMap) -> Result<(), NodeError> {
        self.check_address(&map)?;
        let fresh_from = match Bug::ReplicaIdReused.is_planted_for_test() {
            true => ReplicaId(0),
            false => map.next_replica,
        };
        self.belong(map, fresh_from)
    }

    fn belong(&self, first_map: ShardMap, fresh_from: ReplicaId) -> Result<(), NodeError> {
        // Serialise adoption, because the founder may send the map twice.
        let _one = self.invited.lock().expect("never poisoned");
        if self.disk.get().is_some() {
            return Ok(());
        }
        // Create the log first, because an identity without a log indicates data loss.
        self.data.clear_unowned()?;
        let mut identity = Identity::new(self.config.node(), first_map, fresh_from);
        // The map may be about to be raised.
        identity.level = identity.level.max(self.tuning.levels.oldest);
        let disk = self.open_disk(identity, false)?;
        // Persist the identity before publishing the storage. Without an identity, the next start
        // would delete the storage, including any votes and entries.
        self.data.adopt(&disk.identity)?;
        info!(cluster = %disk.identity.first_map.cluster, "joined the cluster");
        self.publish(disk);
        Ok(())
    }

    /// Whether `asker` is about to get the first map.
    pub(crate) fn invites(&self, asker: NodeId) -> bool {
        let is_founder = || self.disk.get().is_some_and(|disk| self.is_founder(&disk.identity));
        let is_invited = self.invited.lock().expect("never poisoned").contains(&asker);
        (is_invited || is_founder()) && !self.data.has_first_map(asker)
    }

    /// Transfers leadership of all shards, so that no write fails during a rolling restart.
    pub(crate) async fn drain(&self) {
        self.health.start_draining();
        info!("draining: transferring leadership");
        let deadline = tokio::time::Instant::now() + HAND_OVER_TIMEOUT;
        let left = replicas::transfer_all_leaderships(self, deadline).await;
        if left > 0 {
            let is_late = tokio::time::Instant::now() >= deadline;
            match is_late {
                true => warn!(left, "leadership transfer timed out"),
                false => info!(left, "no other node is available to take over leadership"),
            }
        }
    }

    /// Stops the Raft groups, then closes the log and the store.
    pub(crate) async fn close(&self) {
        self.tasks.close();
        if tokio::time::timeout(TASKS_TIMEOUT, self.tasks.wait()).await.is_err() {
            warn!(left = self.tasks.len(), "task shutdown timed out");
        }
        for shard in self.shards.all() {
            // Peers then see the replica as unavailable and back off.
            self.groups.remove(shard.id());
            shard.stop().await;
        }
        let Some(disk) = self.disk.get() else { return };
        let (log, store) = (disk.log.clone(), disk.store.clone());
        // Close the log first: the flushed state must never be ahead of the log.
        if let Err(error) = log.close().await {
            warn!(%error, "failed to close the log");
            return;
        }
        match blocking(move || store.close()).await {
            Ok(Ok(())) => info!("stopped"),
            Ok(Err(error)) => warn!(%error, "failed to flush the store: the log will be replayed"),
            Err(error) => warn!(%error, "failed to close the store"),
        }
    }

    /// Stops the node after a disk failure, which makes it unsafe for any group to continue.
    pub(crate) fn poison(&self, mut reason: String) {
        if self.health.space().is_exhausted() {
            reason.push_str("; the disk is full: free some space and restart the node");
        }
        error!(%reason, "disk failure: stopping this node");
        self.stop_for(NodeError::Poisoned(reason));
    }

    /// Shuts the node down with a fatal error.
    pub(crate) fn stop_for(&self, reason: NodeError) {
        *self.stopped_for.lock().expect("never poisoned") = Some(reason);
        self.shutdown.cancel();
    }

    /// Returns the reason this node is not ready, if any.
    pub(crate) fn unready(&self) -> Option<String> {
        if self.is_draining() {
            return Some("draining".into());
        }
        if self.health.is_stopping() {
            return Some("about to stop".into());
        }
        let Some(map) = self.cluster_view.map().filter(|_| self.disk.get().is_some()) else {
            return Some("cluster is not formed".into());
        };
        if let Some(reason) = self.cluster_view.unraised() {
            return Some(reason);
        }
        let lost = self.replicas_lost();
        if lost > 0 {
            return Some(format!("{lost} replicas of an earlier disk are not rebuilt yet"));
        }
        let shards = self.shards.all();
        let raft_states: Vec<_> = shards.iter().map(|s| (s.id(), s.group().raft_state())).collect();
        if let Some((id, fault)) =
            raft_states.iter().find_map(|(id, s)| Some((id, s.fault.as_ref()?)))
        {
            return Some(format!("shard {id} is fenced: {fault}"));
        }
        if let Some(damage) = self.health.damage() {
            return Some(format!("its disk is damaged: {damage}"));
        }
        if let Some(id) = crate::contents::withheld(self) {
            return Some(format!("the contents of shard {id} are in doubt"));
        }
        readiness::behind(self, &map)
    }

    /// Counts the replicas assigned to this node that have not started or failed to start.
    pub(crate) fn replicas_missing(&self) -> usize {
        let Some(map) = self.cluster_view.map() else { return 0 };
        let own = self.config.node();
        let wanted = map.shards.iter().filter(|s| self.runs_here(&map, s.id, own)).count();
        wanted.saturating_sub(self.shards.all().len())
    }

    pub(crate) fn sweeper_turns(&self) -> &Turns {
        &self.sweeper_turns
    }

    /// Counts the replicas assigned to this node that were lost with a previous disk.
    pub(crate) fn replicas_lost(&self) -> usize {
        let (Some(map), Some(disk)) = (self.cluster_view.map(), self.disk.get()) else { return 0 };
        let own = self.config.node();
        let placed = map.shards.iter().filter_map(|shard| map.replica_on(shard.id, own));
        placed.filter(|replica| replica.id < disk.identity.fresh_from).count()
    }

    /// Whether a replica of the shard runs here, or is about to.
    pub(crate) fn is_placed_here(&self, shard: ShardId) -> bool {
        let map = self.cluster_view.map();
        map.is_some_and(|map| self.runs_here(&map, shard, self.config.node()))
    }

    /// Returns whether this node should accept leadership transfers.
    pub(crate) fn may_lead(&self) -> bool {
        let map = self.cluster_view.map();
        self.health.may_lead()
            && !crate::contents::declines_leadership(self)
            && map.is_some_and(|map| self.reaches_majority(&map))
    }

    pub(crate) fn reaches_majority(&self, map: &ShardMap) -> bool {
        let nodes = map.nodes.iter().map(|node| node.id);
        self.peers.reach_majority(self.config.node(), nodes)
    }

    fn runs_here(&self, map: &ShardMap, shard: ShardId, own: NodeId) -> bool {
        map.replica_on(shard, own).is_some_and(|replica| self.may_start(replica.id))
    }

    /// Returns `false` for a replica that was lost with a previous disk.
    pub(crate) fn may_start(&self, replica: ReplicaId) -> bool {
        self.disk.get().is_some_and(|disk| replica >= disk.identity.fresh_from)
    }

    pub(crate) fn first_map(&self) -> ShardMap {
        self.disk().identity.first_map.clone()
    }

    /// Returns the log and the store. Panics if the cluster has not been formed.
    pub(crate) fn disk(&self) -> &Disk {
        self.disk.get().expect("the disk is only accessed after cluster formation")
    }

    /// Returns the log and the store if the cluster has been formed.
    pub(crate) fn opened(&self) -> Option<&Disk> {
        self.disk.get()
    }

    pub(crate) fn config(&self) -> &NodeConfig {
        &self.config
    }
    pub(crate) fn request_bytes(&self) -> u64 {
        self.memory.request_bytes
    }
    /// Takes the error that stopped the node, if any.
    pub(crate) fn stopped_for(&self) -> Option<NodeError> {
        self.stopped_for.lock().expect("never poisoned").take()
    }
    pub(crate) fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    /// Returns whether the node runs in a deterministic simulation.
    pub(crate) fn is_simulated(&self) -> bool {
        self.simulated.is_some()
    }
    pub(crate) fn survey(&self) -> &Survey {
        &self.survey
    }
    pub(crate) fn orders(&self) -> &Notify {
        &self.orders
    }
    pub(crate) fn clocks(&self) -> &Clocks {
        &self.clocks
    }
    pub(crate) fn data(&self) -> &DataDir {
        &self.data
    }
    pub(crate) fn cluster_view(&self) -> &ClusterView {
        &self.cluster_view
    }
    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }
    pub(crate) fn raft_groups(&self) -> &RaftGroups {
        &self.groups
    }
    pub(crate) fn shards(&self) -> &Shards {
        &self.shards
    }
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }
    pub(crate) fn catch_up(&self) -> &CatchUp {
        &self.catch_up
    }
    pub(crate) fn scrub(&self) -> &Scrub {
        &self.scrub
    }
    pub(crate) fn rejections(&self) -> &RejectionLog {
        &self.rejections
    }
    pub(crate) fn security(&self) -> &Security {
        &self.security
    }
    pub(crate) fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }
    pub(crate) fn is_draining(&self) -> bool {
        self.health.is_draining()
    }
    pub(crate) fn is_read_only(&self) -> bool {
        self.health.is_read_only()
    }
    pub(crate) fn clock_offset_ms(&self) -> i64 {
        self.health.clock_offset_ms()
    }
    pub(crate) fn observer(&self, ids: (ShardId, ReplicaId)) -> ObservedReplica {
        let observer = self.simulated.as_ref().map(|simulated| simulated.observer.clone());
        ObservedReplica::new(self.config.node(), ids, observer)
    }
    pub(crate) fn fsyncs(&self) -> u64 {
        self.disk.get().map_or(0, |disk| disk.log.counters().syncs)
    }
}

pub(crate) fn os_files(path: PathBuf) -> Result<Arc<dyn Files>, NodeError> {
    let opened = OsFiles::try_new(&path);
    let files = opened.map_err(|source| NodeError::Io { what: "cannot open", path, source })?;
    Ok(Arc::new(files))
}

pub(crate) fn identity_hash(identity: &Identity) -> u64 {
    let text = format!("{} {}", identity.first_map.cluster, identity.node);
    platbook_protocol::slot::hash(text.as_bytes())
}
