//! Compacts the tables in which many listings were deleted, to free their space and to spare reads
//! from skipping them.
//!
//! RocksDB compacts as new data arrives, and deletes add almost none. This task estimates the
//! garbage of each slot, and compacts the ranges where it is a large share. The thresholds are
//! higher under load, when ordinary compactions are running and some garbage is normal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platbook_engine::store::{Compaction, SlotUsage};
use platbook_protocol::backoff::{Backoff, NO_JITTER};
use platbook_protocol::{Slot, SlotRange};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::health::disk_space;
use crate::node::Node;

const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// A pause is this many times as long as the estimate before it, which bounds the load.
const PAUSE_FACTOR: u32 = 200;
/// Under load, a pause is this many times as long as the compaction before it.
const REST_FACTOR: u32 = 10;
/// Shutdown waits for one step of the estimate.
const SLOTS_PER_STEP: u16 = 2_048;
/// The rows that one compaction covers, which is a few tables.
const RANGE_BYTES: u64 = 256 << 20;
/// Less garbage is not worth rewriting a table.
const GARBAGE_BYTES_MIN: u64 = 2 << 20;

/// The results of reclaiming. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Reclaim {
    garbage_bytes: Arc<AtomicU64>,
    compactions: Arc<AtomicU64>,
}

impl Reclaim {
    pub(crate) fn put_metrics(&self, put: &mut impl FnMut(&str, &str, f64)) {
        put(
            "platbook_store_garbage_bytes",
            "Estimated bytes of deleted and replaced listings in the tables.",
            self.garbage_bytes.load(Ordering::Relaxed) as f64,
        );
        put(
            "platbook_store_garbage_compactions_total",
            "Compactions that were started to free the space of deleted listings.",
            self.compactions.load(Ordering::Relaxed) as f64,
        );
    }
}

/// Whether any listing has changed since the previous look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Idle,
    Busy,
}

/// The range of one compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    Slots(SlotRange),
    All,
}

/// Sums before it subtracts, because the size of a single slot is rounded to whole blocks.
fn garbage_bytes(slots: &[SlotUsage]) -> u64 {
    stored_bytes(slots).saturating_sub(slots.iter().map(|slot| slot.live_bytes).sum())
}

fn stored_bytes(slots: &[SlotUsage]) -> u64 {
    slots.iter().map(|slot| slot.stored_bytes).sum()
}

fn is_wasteful(slots: &[SlotUsage], load: Load) -> bool {
    let percent_min = match load {
        Load::Idle => 25,
        Load::Busy => 66,
    };
    let garbage = garbage_bytes(slots);
    garbage >= GARBAGE_BYTES_MIN && garbage * 100 >= stored_bytes(slots) * percent_min
}

/// Returns the ranges that are wasteful as a whole, or contain slots that are. One emptied ZIP
/// frees little space, but is slow to read.
fn wasteful_ranges(usage: &[SlotUsage], load: Load) -> Vec<Extent> {
    let mut bytes = 0;
    let ends_range = |slot: &SlotUsage| {
        bytes = if bytes >= RANGE_BYTES { 0 } else { bytes } + slot.stored_bytes;
        bytes >= RANGE_BYTES
    };
    let extent = |range: &[SlotUsage]| {
        let is_all_due = is_wasteful(range, load);
        let mut due = range.iter().filter(|slot| is_all_due || is_wasteful(&[**slot], load));
        let first = due.next()?.slot;
        let last = due.next_back().map_or(first, |last| last.slot);
        Some(Extent::Slots(SlotRange { first, last }))
    };
    usage.split_inclusive(ends_range).filter_map(extent).collect()
}

/// What limits the choice of compactions.
#[derive(Clone, Copy, Debug)]
struct Limits {
    compaction: Compaction,
    table_bytes: u64,
    /// The space that a compaction may fill, if it is so little that automatic ones are paused.
    spare_bytes: Option<u64>,
}

/// Chooses the compactions to run. `usage` is ordered by slot.
fn plan(usage: &[SlotUsage], load: Load, limits: Limits) -> Vec<Extent> {
    if limits.compaction == Compaction::Leveled && limits.spare_bytes.is_none() {
        return wasteful_ranges(usage, load);
    }
    // A universal compaction always rewrites everything. On a full disk, only that of everything
    // has a known output: the live data, here with a margin for the estimate.
    let output_bytes = limits.table_bytes.saturating_sub(garbage_bytes(usage)) / 2 * 3;
    let fits = limits.spare_bytes.is_none_or(|spare| output_bytes <= spare);
    (fits && is_wasteful(usage, load)).then_some(Extent::All).into_iter().collect()
}

/// Reclaims space until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    // The sizes of tables are not deterministic, and a simulation compacts on its own schedule.
    if node.is_simulated() {
        return;
    }
    let store = &node.disk().store;
    let version = || {
        let counters = store.counters();
        counters.changes + counters.installs
    };
    let mut seen = version();
    let mut is_tidy = false;
    let mut pause = PAUSE_MIN;
    let mut backoff = Backoff::new(2 * PAUSE_MIN, PAUSE_MAX);
    loop {
        sleep(pause).await;
        let before = std::mem::replace(&mut seen, version());
        let load = if before == seen { Load::Idle } else { Load::Busy };
        if is_tidy && load == Load::Idle {
            continue;
        }
        let began = Instant::now();
        let Some(usage) = estimate(&node).await else { continue };
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        let limits = limits(&node);
        let extents = plan(&usage, load, limits);
        // A node that is short of space keeps looking, because the log may shrink.
        is_tidy = load == Load::Idle
            && extents.is_empty()
            && limits.spare_bytes.is_none()
            && node.replicas_missing() == 0;
        if extents.is_empty() {
            backoff.reset();
            continue;
        }
        compact(&node, &extents, limits, version).await;
        // If the next look still finds garbage, compacting may be futile, for example because an
        // export holds a snapshot.
        pause = pause.max(backoff.next_delay(NO_JITTER));
    }
}

fn limits(node: &Node) -> Limits {
    let disk = node.disk();
    let spare_bytes = node.health().space().are_compactions_paused().then(|| {
        let free = disk_space(node.data().path()).map_or(0, |(free, _)| free);
        free.saturating_sub(2 * disk.budget.reserve())
    });
    let table_bytes = disk.store.counters().file_bytes;
    Limits { compaction: node.tuning().compaction, table_bytes, spare_bytes }
}

/// Returns the usage of all local slots in order, or `None` if it cannot be read.
async fn estimate(node: &Node) -> Option<Vec<SlotUsage>> {
    let mut usage = Vec::new();
    for shard in node.shards().all() {
        let Some(slots) = shard.store().slots() else { continue };
        for first in (slots.first.0..=slots.last.0).step_by(SLOTS_PER_STEP.into()) {
            let last = Slot(first.saturating_add(SLOTS_PER_STEP - 1)).min(slots.last);
            let step = SlotRange { first: Slot(first), last };
            let store = shard.store().clone();
            match node.write(move || store.slot_usage(step)).await.ok()? {
                Ok(found) => usage.extend(found),
                Err(error) => {
                    warn!(shard = %shard.id(), %error, "failed to estimate the garbage");
                    return None;
                }
            }
        }
    }
    usage.sort_by_key(|usage| usage.slot);
    // A split during the estimate shows its slots in both shards.
    usage.dedup_by_key(|usage| usage.slot);
    node.health().reclaim().garbage_bytes.store(garbage_bytes(&usage), Ordering::Relaxed);
    Some(usage)
}

async fn compact(node: &Node, extents: &[Extent], limits: Limits, version: impl Fn() -> u64) {
    for extent in extents.iter().copied() {
        // The plan assumed that there is room.
        if limits.spare_bytes.is_none() && node.health().space().are_compactions_paused() {
            return;
        }
        let began = Instant::now();
        let before = version();
        let store = node.disk().store.clone();
        // A failed compaction is a background error, which stops the node.
        let compacted = node.write(move || match extent {
            Extent::Slots(slots) => store.compact_slots(slots),
            Extent::All => store.compact_all(),
        });
        if compacted.await.is_err() {
            return;
        }
        node.health().reclaim().compactions.fetch_add(1, Ordering::Relaxed);
        let took = began.elapsed();
        info!(?extent, took_ms = took.as_millis(), "compacted tables with many deleted listings");
        if version() != before {
            sleep((took * REST_FACTOR).min(PAUSE_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const ROOMY: Limits =
        Limits { compaction: Compaction::Leveled, table_bytes: 1_024 * MIB, spare_bytes: None };

    /// Returns 1,024 slots of 1 MiB, of which `live` gives the live percentage.
    fn usage(live: impl Fn(u16) -> u64) -> Vec<SlotUsage> {
        let of =
            |at| SlotUsage { slot: Slot(at), stored_bytes: MIB, live_bytes: live(at) * MIB / 100 };
        (0..1_024).map(of).collect()
    }

    fn slots(first: u16, last: u16) -> Extent {
        Extent::Slots(SlotRange { first: Slot(first), last: Slot(last) })
    }

    #[test]
    fn only_ranges_with_much_garbage_are_compacted() {
        assert_eq!(plan(&usage(|_| 85), Load::Idle, ROOMY), []);
        let half_deleted = usage(|at| if at < 512 { 100 } else { 50 });
        assert_eq!(plan(&half_deleted, Load::Idle, ROOMY), [slots(512, 767), slots(768, 1_023)]);
        assert_eq!(plan(&half_deleted, Load::Busy, ROOMY), []);
        assert_eq!(plan(&usage(|_| 1), Load::Busy, ROOMY).len(), 4);
    }

    #[test]
    fn one_emptied_zip_among_full_ones_is_compacted() {
        let mut usage = usage(|_| 100);
        usage[300].stored_bytes = 30 * MIB;
        assert_eq!(plan(&usage, Load::Busy, ROOMY), [slots(300, 300)]);
        let universal = Limits { compaction: Compaction::Universal, ..ROOMY };
        assert_eq!(plan(&usage, Load::Idle, universal), [], "it would rewrite every table");
    }

    #[test]
    fn a_nearly_full_disk_is_compacted_only_if_the_live_data_fits() {
        let full = Limits { spare_bytes: Some(100 * MIB), ..ROOMY };
        assert_eq!(plan(&usage(|_| 5), Load::Idle, full), [Extent::All]);
        assert_eq!(plan(&usage(|_| 10), Load::Idle, full), []);
    }
}
