//! Monitors the node's disk and log, and decides whether it is fit to lead.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::futures::Notified;
use tokio::sync::{Notify, SetOnce};
use tokio::time::Instant;
use tracing::{error, warn};

use crate::census::{self, Census};
use crate::comparison::{self, Comparisons};
use crate::config::NodeConfig;
use crate::contents::{self, Contents};
use crate::error::NodeError;
use crate::fenced_replicas::FencedReplicas;
use crate::identity::DataDir;
use crate::leadership::slow_disk;
use crate::leadership::stalls::{self, Stalls};
use crate::leadership::starvation::{self, Starvation};
use crate::node::Node;
use crate::reclaim::{self, Reclaim};
use crate::retention::WriteRate;
use crate::space::{self, Space};
use crate::{clocks, memory, replicas};

const DISK_INTERVAL: Duration = Duration::from_secs(1);
const TRIM_INTERVAL: Duration = Duration::from_secs(2);
/// A node transfers leadership away if its clock is further than this from the cluster median.
const CLOCK_OFFSET_MS_MAX: u64 = 10_000;
pub(crate) const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(2);

/// Health flags shared with the rest of the node.
#[derive(Clone, Default)]
pub(crate) struct Health {
    space: Arc<Space>,
    census: Census,
    fenced_replicas: FencedReplicas,
    comparisons: Comparisons,
    contents: Contents,
    starvation: Starvation,
    reclaim: Reclaim,
    has_no_successor: Arc<AtomicBool>,
    draining: Arc<AtomicBool>,
    stopping: Arc<AtomicBool>,
    awaits_stop: Arc<AtomicBool>,
    clock_offset_ms: Arc<AtomicI64>,
    leaderships_received: Arc<AtomicU64>,
    damage: Arc<SetOnce<String>>,
    disk_slow: Arc<AtomicBool>,
    stalls: Arc<Stalls>,
    hindered: Arc<Notify>,
    log_lost: Arc<SetOnce<String>>,
    log_bytes_per_second: Arc<AtomicU64>,
}

impl Health {
    pub(crate) fn is_read_only(&self) -> bool {
        self.space.is_read_only()
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }

    pub(crate) fn fenced_replicas(&self) -> &FencedReplicas {
        &self.fenced_replicas
    }

    pub(crate) fn comparisons(&self) -> &Comparisons {
        &self.comparisons
    }

    pub(crate) fn contents(&self) -> &Contents {
        &self.contents
    }

    pub(crate) fn starvation(&self) -> &Starvation {
        &self.starvation
    }

    pub(crate) fn reclaim(&self) -> &Reclaim {
        &self.reclaim
    }

    /// Returns the restrictions that free disk space imposes.
    pub(crate) fn space(&self) -> &Space {
        &self.space
    }

    /// Returns whether this node still leads shards despite a full disk, because no other node
    /// would take over.
    pub(crate) fn has_no_successor(&self) -> bool {
        self.has_no_successor.load(Ordering::Relaxed)
    }

    pub(crate) fn clock_offset_ms(&self) -> i64 {
        self.clock_offset_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set_clock_offset_ms(&self, offset_ms: i64) {
        self.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// Returns whether the local clock is too far off for a leader.
    pub(crate) fn is_clock_wrong(&self) -> bool {
        self.clock_offset_ms().unsigned_abs() > CLOCK_OFFSET_MS_MAX
    }

    /// Whether the log's disk is too slow for a leader.
    pub(crate) fn is_disk_slow(&self) -> bool {
        self.disk_slow.load(Ordering::Relaxed)
    }

    pub(crate) fn set_disk_slow(&self, is_slow: bool) {
        self.disk_slow.store(is_slow, Ordering::Relaxed);
        if is_slow {
            self.on_hindered();
        }
    }

    pub(crate) fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    /// Announces that the log is slow or a replica has stalled. Repeated while that lasts.
    pub(crate) fn on_hindered(&self) {
        self.hindered.notify_waiters();
    }

    /// Completes at the next call of [`Health::on_hindered`].
    pub(crate) fn hindered(&self) -> Notified<'_> {
        self.hindered.notified()
    }

    /// Returns the recent write rate of the log.
    pub(crate) fn log_bytes_per_second(&self) -> u64 {
        self.log_bytes_per_second.load(Ordering::Relaxed)
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn start_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Returns whether this node has announced that it is about to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    pub(crate) fn set_stopping(&self, is_stopping: bool) {
        self.stopping.store(is_stopping, Ordering::SeqCst);
    }

    /// Returns whether this node will stop as soon as the others allow it. Unlike the announcement,
    /// this is never withdrawn.
    pub(crate) fn awaits_stop(&self) -> bool {
        self.awaits_stop.load(Ordering::SeqCst)
    }

    pub(crate) fn on_stop_requested(&self) {
        self.awaits_stop.store(true, Ordering::SeqCst);
    }

    /// Records a leadership transfer to a replica on this node.
    pub(crate) fn on_leadership_received(&self) {
        self.leaderships_received.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of leadership transfers to this node. Any other election indicates a
    /// failure.
    pub(crate) fn leaderships_received(&self) -> u64 {
        self.leaderships_received.load(Ordering::Relaxed)
    }

    /// Records disk corruption. The node continues as a follower but no longer leads any shard.
    pub(crate) fn on_damage(&self, what: String) {
        if self.damage.set(what.clone()).is_ok() {
            error!(damage = %what, "disk corruption detected: rebuild this node");
        }
    }

    /// Records the loss of acknowledged log entries, which stops the node permanently.
    pub(crate) fn on_log_lost(&self, what: String) {
        // Only the first report is kept.
        let _ = self.log_lost.set(what);
    }

    /// Waits until a loss of log entries is recorded and returns its description.
    pub(crate) async fn log_lost(&self) -> &str {
        self.log_lost.wait().await
    }

    /// Waits until corruption is recorded and returns its description.
    pub(crate) async fn damaged(&self) -> &str {
        self.damage.wait().await
    }

    /// Returns a description of the corruption found, if any.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Returns whether this node is healthy enough to lead shards.
    pub(crate) fn may_lead(&self) -> bool {
        !self.is_read_only()
            && !self.is_draining()
            && self.damage().is_none()
            && !self.is_disk_slow()
            && !self.stalls.is_any()
            && !self.starvation.declines_leadership()
            && !self.is_clock_wrong()
    }
}

/// Returns the log retention period. A setting of 0 hours means no age limit.
pub(crate) fn log_retention(config: &NodeConfig) -> Duration {
    match config.log_retention_hours {
        0 => Duration::MAX,
        hours => Duration::from_secs(u64::from(hours) * 60 * 60),
    }
}

/// Free and total bytes of the file system under `path`.
pub(crate) fn disk_space(path: &Path) -> Option<(u64, u64)> {
    let found = nix::sys::statvfs::statvfs(path).ok()?;
    let block = found.fragment_size();
    Some((found.blocks_available() * block, found.blocks() * block))
}

/// Starts the watchers.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn(watch_log(node.clone()));
    node.spawn(watch_lost_entries(node.clone()));
    node.spawn(watch_damage(node.clone()));
    node.spawn(watch_disk(node.clone()));
    node.spawn(space::watch(node.clone()));
    node.spawn(census::watch(node.clone()));
    node.spawn(slow_disk::watch(node.clone()));
    node.spawn(stalls::watch(node.clone()));
    node.spawn(starvation::watch(node.clone()));
    node.spawn(comparison::leader::run(node.clone()));
    contents::start(node);
    node.spawn(reclaim::watch(node.clone()));
    node.spawn(memory::watch(node.clone()));
    node.spawn(clocks::watch(node.clone()));
    node.spawn(trim(node.clone()));
}

async fn watch_log(node: Arc<Node>) {
    let mut fault = node.disk().log.fault();
    let broken = fault.wait_for(Option::is_some);
    if let Some(Ok(found)) = node.shutdown().run_until_cancelled(broken).await {
        let reason = found.clone().unwrap_or_default();
        drop(found);
        node.poison(reason);
    }
}

/// Stops the node permanently once a leader reveals that its log lost acknowledged entries.
async fn watch_lost_entries(node: Arc<Node>) {
    let what = node.health().log_lost().await.to_string();
    let lost = what.clone();
    // If the marker cannot be written, the leader reports the loss again after a restart.
    keep(&node, move |data| data.mark_log_lost(&lost)).await;
    node.poison(NodeError::LogLost { what }.to_string());
}

/// Persists a corruption marker so that the node does not lead after a restart, when rediscovering
/// the corruption could take a long time.
async fn watch_damage(node: Arc<Node>) {
    let what = node.health().damaged().await.to_string();
    keep(&node, move |data| data.mark_damaged(&what)).await;
}

/// Writes a marker file that is checked at the next start.
async fn keep(
    node: &Arc<Node>,
    mark: impl FnOnce(&DataDir) -> Result<(), NodeError> + Send + 'static,
) {
    let own = node.clone();
    let kept = node.write(move || mark(own.data())).await;
    if !matches!(kept, Ok(Ok(()))) {
        error!(?kept, "failed to persist the disk fault marker");
    }
}

/// Stops the node if the store fails, and transfers leadership away from a full or corrupt disk.
async fn watch_disk(node: Arc<Node>) {
    let mut ticks = node.clocks().ticks().every(DISK_INTERVAL);
    let parts = node.data().parts();
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        if let Some(reason) = node.disk().store.background_error() {
            return node.poison(format!("store: {reason}"));
        }
        let (store, parts) = (node.disk().store.clone(), parts.clone());
        let check = move || {
            let missing = parts.into_iter().find(|path| matches!(path.try_exists(), Ok(false)));
            (missing, store.restore_write_limits())
        };
        match node.write(check).await {
            // Open files outlive their names, so writes would succeed until the next restart.
            Ok((Some(path), _)) => return node.poison(format!("{} was removed", path.display())),
            Ok((None, Err(error))) => warn!(%error, "failed to record the write limits"),
            Ok((None, Ok(_))) | Err(_) => {}
        }
        let mut leads = false;
        if node.is_read_only() || node.health().damage().is_some() {
            replicas::transfer_all_leaderships(&node, Instant::now() + LEADERSHIP_TIMEOUT).await;
            leads = node.shards().all().iter().any(|shard| shard.group().is_leader());
        }
        node.health().has_no_successor.store(leads, Ordering::Relaxed);
    }
}

/// Periodically purges log entries that are applied, flushed and beyond the retention limits.
async fn trim(node: Arc<Node>) {
    let mut ticks = tokio::time::interval(TRIM_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut write_rate = WriteRate::default();
    let mut sampled_at = Instant::now();
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        let rate = write_rate.sample(node.disk().log.counters().bytes, sampled_at.elapsed());
        sampled_at = Instant::now();
        node.health().log_bytes_per_second.store(rate, Ordering::Relaxed);
        let (log, now) = (node.disk().log.clone(), clocks::retention_time(&node));
        let collected = node.write(move || log.collect(now)).await;
        let held_back = match collected {
            Ok(Ok(collected)) => collected.held_back,
            Ok(Err(error)) => {
                warn!(%error, "log garbage collection failed");
                continue;
            }
            Err(_) => return,
        };
        if held_back.is_empty() {
            continue;
        }
        replicas::purge(&node, &held_back).await;
    }
}
