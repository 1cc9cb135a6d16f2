//! Keeps a node from filling its disk, since a failed write stops it.
//!
//! The *reserve* is the space for one log segment and one memtable flush. As free space shrinks:
//!
//! - Compactions pause while their output might not fit.
//! - Below the configured percentage or two reserves, the node is read-only: it rejects proposals
//!   and gives up leadership, but still replicates.
//! - Below one reserve, it also stops replicating listings. It still votes and accepts maintenance
//!   entries, so a cluster whose disks are all full can elect leaders and serve reads.
//!
//! Every restriction ends when space is freed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use platbook_engine::store::Compaction;
use platbook_protocol::command::{Command, Operation};
use tracing::{error, info, warn};

use crate::config::{DISK_FREE_PERCENT, LOG_SEGMENT_BYTES_MIN, NodeConfig};
use crate::health::disk_space;
use crate::node::Node;
use crate::retention::default_log_bytes;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// Short enough that a bulk load cannot use up the reserve between two checks.
const INTERVAL: Duration = Duration::from_millis(100);
/// Extra free space that a read-only node needs before it accepts writes, in percentage points.
const DISK_RECOVERY_PERCENT: u64 = 2;
/// Cap on the required free space under the default setting. It leaves space for snapshots and
/// compactions until an administrator intervenes.
const DISK_FREE_ENOUGH: u64 = 5 * GIB;
const DISK_RECOVERY_ENOUGH: u64 = 2 * GIB;
/// The size of the store's largest memtable.
const FLUSH_BYTES_MAX: u64 = 64 * MIB;
/// The output assumed for the compactions of a large store.
const COMPACTION_BYTES: u64 = GIB;
/// Maximum bytes replicated into the reserve, so that entries that a leader accepted just before it
/// became read-only can still commit.
const GRACE_BYTES_MAX: u64 = 16 * MIB;
/// The approximate size of the keys that one step of the row migration adds.
const MIGRATION_STEP_BYTES: usize = 64 << 10;
/// The time within which the log is purged and its segments are removed.
const TRIM_SECONDS: u64 = 6;

/// The storage sizes of a node, scaled down on a small disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskBudget {
    pub(crate) segment_bytes: u64,
    pub(crate) log_bytes_max: u64,
    pub(crate) memtable_bytes: u64,
    /// Whether the store must open with compactions paused.
    pub(crate) starts_paused: bool,
    /// An upper bound on the output of the running compactions, regardless of the store's size.
    compaction_bytes_max: u64,
}

impl DiskBudget {
    /// Computes the budget for a disk with the given free and total bytes, if they are known.
    pub(crate) fn new(config: &NodeConfig, memtable_bytes: u64, disk: Option<(u64, u64)>) -> Self {
        let disk = disk.filter(|(_, total)| *total > 0);
        let log_bytes = default_log_bytes(disk.map_or(0, |(_, total)| total));
        let (free, total) = disk.unwrap_or((u64::MAX, u64::MAX));
        let segment_bytes_max = (total / 32 / MIB * MIB).clamp(LOG_SEGMENT_BYTES_MIN, GIB);
        let segment_bytes = config.log_segment_bytes.min(segment_bytes_max);
        DiskBudget {
            segment_bytes,
            log_bytes_max: config.log_bytes_max.unwrap_or(log_bytes.min(total / 4)),
            memtable_bytes: memtable_bytes.min(total / 4),
            starts_paused: config.disk_free_percent_min > 0
                && free < COMPACTION_BYTES + segment_bytes,
            compaction_bytes_max: COMPACTION_BYTES,
        }
    }

    /// Adapts the budget to a compaction strategy. A universal compaction may rewrite the whole
    /// store, so none starts before [`watch`] has checked the free space.
    pub(crate) fn with_compaction(self, compaction: Compaction) -> DiskBudget {
        match compaction == Compaction::Universal {
            true => DiskBudget { starts_paused: true, compaction_bytes_max: u64::MAX, ..self },
            false => self,
        }
    }

    /// Returns whether the output of a compaction might not fit in `free` bytes.
    ///
    /// A running compaction cannot be paused. Its output must fit above the read-only threshold,
    /// together with the writes and the flush that happen meanwhile.
    fn must_pause(&self, free: u64, table_bytes: u64) -> bool {
        free.saturating_sub(3 * self.reserve()) < self.compaction_bytes_max.min(table_bytes)
    }

    pub(crate) fn reserve(&self) -> u64 {
        // The store divides its budget among four memtables.
        self.segment_bytes + (self.memtable_bytes / 4).min(FLUSH_BYTES_MAX)
    }
}

/// The current restrictions.
#[derive(Debug, Default)]
pub(crate) struct Space {
    is_read_only: AtomicBool,
    is_exhausted: AtomicBool,
    is_paused: AtomicBool,
    grace_bytes: AtomicU64,
}

impl Space {
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only.load(Ordering::Relaxed)
    }

    pub(crate) fn are_compactions_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Returns whether less than the reserve is free.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Ordering::Acquire)
    }

    /// Returns whether a follower may append entries with these payloads.
    pub(crate) fn admits<'a>(&self, payloads: impl Iterator<Item = &'a [u8]>) -> bool {
        if !self.is_exhausted() {
            return true;
        }
        let bytes: usize = payloads.map(charged_bytes).sum();
        let spend = |left: u64| left.checked_sub(bytes as u64);
        self.grace_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }

    fn update(&self, (free, total): (u64, u64), percent: u8, reserve: u64) {
        let was_read_only = self.is_read_only();
        let margin = if was_read_only { reserve / 4 } else { 0 };
        let needed = least_free(total, percent, was_read_only).max(2 * reserve + margin);
        self.is_read_only.store(free < needed, Ordering::Relaxed);
        match (was_read_only, free < needed) {
            (false, true) => error!(free, needed, "disk is nearly full: this node is read-only"),
            (true, false) => info!(free, total, "disk space recovered: accepting writes again"),
            (true, true) | (false, false) => {}
        }
        if free < reserve && !self.is_exhausted() {
            error!(free, reserve, "disk is full: replication pauses until space is freed");
            self.grace_bytes.store((free / 8).min(GRACE_BYTES_MAX), Ordering::Relaxed);
        }
        self.is_exhausted.store(free < reserve, Ordering::Release);
    }
}

/// Returns the disk space that an entry takes from the reserve. Maintenance entries, which
/// read-only leaders still propose, are free.
fn charged_bytes(payload: &[u8]) -> usize {
    let Ok(Some((_, ops))) = Command::decode_batch(payload) else { return 0 };
    let charge = |op| match op {
        Ok(Operation::MigrateRows) => MIGRATION_STEP_BYTES.max(payload.len()),
        Ok(
            Operation::Claim { .. }
            | Operation::Acknowledge { .. }
            | Operation::ForgetOffset { .. },
        ) => 0,
        Ok(Operation::Sweep { .. }) => 0,
        Ok(_) | Err(_) => payload.len(),
    };
    ops.map(charge).max().unwrap_or(0)
}

/// Returns the free bytes required to accept writes. The threshold is higher for a node that is
/// already read-only.
fn least_free(total: u64, percent: u8, is_read_only: bool) -> u64 {
    let share = |percent: u64| total / 100 * percent;
    let (least, more) = (share(percent.into()), share(DISK_RECOVERY_PERCENT));
    let (least, more) = match percent == DISK_FREE_PERCENT {
        true => (least.min(DISK_FREE_ENOUGH), more.min(DISK_RECOVERY_ENOUGH)),
        false => (least, more),
    };
    if is_read_only { least + more } else { least }
}

/// The free space and its thresholds, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    pub(crate) free: u64,
    pub(crate) reserve: u64,
    /// The free space below which the node becomes read-only.
    pub(crate) writable_from: u64,
}

impl Measured {
    /// Returns whether the log may exceed its limit for a follower. It must shrink again before
    /// the leader becomes read-only, and both the log and the tables grow until then.
    pub(crate) fn can_keep_log(self, log_bytes_per_second: u64) -> bool {
        self.free >= self.writable_from + self.reserve + 2 * log_bytes_per_second * TRIM_SECONDS
    }
}

/// Measures the disk. Returns `None` if its size is unknown, or the node is simulated.
pub(crate) fn measure(node: &Node) -> Option<Measured> {
    if node.is_simulated() {
        return None;
    }
    let (free, total) = disk_space(node.data().path()).filter(|(_, total)| *total > 0)?;
    let reserve = node.disk().budget.reserve();
    let least = least_free(total, node.config().disk_free_percent_min, false);
    Some(Measured { free, reserve, writable_from: least.max(2 * reserve) })
}

/// Updates the restrictions until the task is cancelled. A percentage of 0 disables them.
pub(crate) async fn watch(node: Arc<Node>) {
    let percent = node.config().disk_free_percent_min;
    let (budget, space) = (node.disk().budget, node.health().space());
    space.is_paused.store(budget.starts_paused, Ordering::Relaxed);
    let mut ticks = node.clocks().ticks().every(INTERVAL);
    while percent > 0 || space.are_compactions_paused() {
        ticks.tick().await;
        let store = node.disk().store.clone();
        let disk = disk_space(node.data().path()).filter(|(_, total)| percent > 0 && *total > 0);
        let (free, table_bytes) = (disk.map(|(free, _)| free), store.counters().file_bytes);
        if let Some(disk) = disk {
            space.update(disk, percent, budget.reserve());
        }
        let must_pause = free.is_some_and(|free| budget.must_pause(free, table_bytes));
        if space.is_paused.swap(must_pause, Ordering::Relaxed) == must_pause {
            continue;
        }
        match must_pause {
            true => warn!(free, table_bytes, "pausing compactions: their output might not fit"),
            false => info!(free, table_bytes, "enabling compactions"),
        }
        // The change takes effect even if RocksDB cannot write its options file.
        if let Ok(Err(error)) = node.write(move || store.pause_compactions(must_pause)).await {
            warn!(%error, "failed to record the compaction setting");
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::command::{Header, Operation};
    use platbook_protocol::history::Era;
    use platbook_protocol::level::Level;
    use platbook_protocol::op::{OpList, Stamp};
    use platbook_protocol::register::Recreate;
    use platbook_protocol::{Revision, TimeMs};

    use super::*;

    #[test]
    fn default_free_space_threshold_is_capped_at_five_gib() {
        let disk = |gib: u64| gib * 100 * GIB;
        assert_eq!(least_free(disk(1), DISK_FREE_PERCENT, false), 5 * GIB);
        assert_eq!(least_free(disk(40), DISK_FREE_PERCENT, false), 5 * GIB);
        assert_eq!(least_free(disk(40), DISK_FREE_PERCENT, true), 7 * GIB);
        assert_eq!(least_free(disk(40), 10, false), 400 * GIB);
        assert_eq!(least_free(disk(40), 0, false), 0);
    }

    #[test]
    fn the_log_and_the_reserve_leave_half_of_a_small_disk_for_data() {
        let config = serde_json::json!({"id": 1, "data": "data", "listen": "127.0.0.1:7001"});
        let config: NodeConfig = serde_json::from_value(config).unwrap();
        let budget = |total| DiskBudget::new(&config, GIB, Some((total, total)));
        for total in [200 * MIB, 400 * MIB, GIB, 4 * GIB] {
            assert!(budget(total).log_bytes_max + 2 * budget(total).reserve() < total / 2);
        }
        let large = budget(100 * GIB);
        assert_eq!((large.log_bytes_max, large.reserve()), (10 * GIB, 128 * MIB));
        let universal = large.with_compaction(Compaction::Universal);
        assert!(universal.starts_paused && !universal.must_pause(60 * GIB, 30 * GIB));
        assert!(universal.must_pause(30 * GIB, 60 * GIB) && !large.must_pause(30 * GIB, 60 * GIB));
    }

    #[test]
    fn a_leader_releases_the_log_before_it_becomes_read_only() {
        let disk = |free| Measured { free, reserve: 128 * MIB, writable_from: 5 * GIB };
        assert!(disk(6 * GIB).can_keep_log(10 * MIB));
        assert!(!disk(6 * GIB).can_keep_log(100 * MIB));
        assert!(!disk(5 * GIB + MIB).can_keep_log(0));
    }

    #[test]
    fn writes_stop_before_replication_and_maintenance_never_stops() {
        let space = Space::default();
        let admits = |op: Operation<'_>| {
            let mut ops = OpList::default();
            ops.push(&op);
            let recreate = Recreate::BothClocks;
            let stamp = Stamp { clock: TimeMs(1), skew_ms: 0, recreate, tombstone_retention_ms: 0 };
            let header =
                Header { level: Level::FIRST, stamp, marker_retention_ms: 0, era: Era::default() };
            space.admits([&header.encode_batch(&[ops.bytes()])[..]].into_iter())
        };
        let writes =
            || (0..100).filter(|_| admits(Operation::Settle { id: "a", revision: Revision(1) }));
        for (free, is_read_only, replicated) in [
            (80 * MIB, false, 100..=100),
            (79 * MIB, true, 100..=100),
            (4_096, true, 1..=20),
            (4_096, true, 0..=0),
            (80 * MIB, true, 100..=100),
            (90 * MIB, false, 100..=100),
        ] {
            space.update((free, 400 * MIB), DISK_FREE_PERCENT, 40 * MIB);
            assert_eq!(space.is_read_only(), is_read_only, "{free}");
            assert!(replicated.contains(&writes().count()), "{free}");
            assert!(admits(Operation::Sweep { collect_max: 1 }));
        }
    }
}
