//! Divides the node's memory budget, and keeps the process within it.
//!
//! The program itself, compaction buffers and heap fragmentation are outside the fixed shares. On a
//! small node they can exceed the remainder, so the caches shrink to make room for them. The block
//! cache has whatever the ordering cache does not use of their common share.

use std::sync::Arc;
use std::time::Duration;

use platbook_engine::store::{OrderingCacheUsage, Store};
use tokio::time::Instant;

use crate::node::Node;

const GIB: u64 = 1 << 30;
const INTERVAL: Duration = Duration::from_millis(500);
/// The share of the budget to fill. The rest absorbs growth between two checks.
const TARGET_PERCENT: u64 = 84;
/// Above this share of the budget, the heap is trimmed after a shorter pause.
const URGENT_PERCENT: u64 = 90;
const URGENT_PAUSE_FACTOR: u32 = 10;
/// The ordering cache gives way over this many checks. It is slow to refill, and most shortages
/// end with the next trim.
const YIELD_CHECKS: u64 = 64;
/// The block cache shrinks by at most this factor.
const CACHE_SHRINK_MAX: u64 = 8;
/// Trimming locks the heap, so the next trim waits this many times the duration of the last.
const TRIM_PAUSE_FACTOR: u32 = 50;
const TRIM_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Maximum size of the in-memory log tail. This covers followers that lag slightly; a larger tail
/// would only touch more memory, and followers that lag further read from disk.
const LOG_TAIL_BYTES_MAX: u64 = 128 << 20;

/// How the node's memory is divided.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    max: u64,
    /// The share of both caches.
    pub(crate) block_cache_bytes: u64,
    /// The most that the ordering cache takes of that share.
    pub(crate) ordering_cache_bytes: u64,
    pub(crate) memtable_bytes: u64,
    pub(crate) log_tail_bytes: u64,
    pub(crate) request_bytes: u64,
}

impl Memory {
    /// Divides the memory budget `max`, which defaults to half of the machine or cgroup memory.
    pub(crate) fn divide(max: Option<u64>) -> Memory {
        let max = max.or_else(|| memory_available().map(|found| found / 2)).unwrap_or(GIB);
        let max = max.max(128 << 20);
        Memory {
            max,
            block_cache_bytes: max * 40 / 100,
            ordering_cache_bytes: max * 20 / 100,
            memtable_bytes: max * 25 / 100,
            log_tail_bytes: (max * 15 / 100).min(LOG_TAIL_BYTES_MAX),
            request_bytes: max * 10 / 100,
        }
    }

    /// Replaces the default limit of the ordering cache.
    pub(crate) fn with_ordering_cache(self, bytes: Option<u64>) -> Memory {
        let wanted = bytes.unwrap_or(self.ordering_cache_bytes);
        let ordering_cache_bytes = self.ordering_cache_limit(self.block_cache_bytes, wanted);
        Memory { ordering_cache_bytes, ..self }
    }

    /// Returns how much of `wanted` the ordering cache may take if both caches have `size`.
    fn ordering_cache_limit(&self, size: u64, wanted: u64) -> u64 {
        // RocksDB needs the rest for its filters and indexes.
        wanted.min(size.saturating_sub(self.block_cache_bytes / CACHE_SHRINK_MAX))
    }

    /// Returns the size of both caches without brief shortages, given its value at the last check.
    fn lasting_size(&self, earlier: u64, size: u64) -> u64 {
        size.max(earlier.saturating_sub(self.block_cache_bytes / YIELD_CHECKS))
    }

    /// Divides `size` between the caches of a store.
    fn resize(&self, store: &Store, size: u64, lasting: u64) {
        store.limit_ordering_cache(self.ordering_cache_limit(lasting, self.ordering_cache_bytes));
        store.resize_block_cache(size.saturating_sub(store.ordering_cache_usage().bytes));
    }

    /// Returns the size of both caches that keeps the process within its budget, given its resident
    /// size and the part of it that they and the memtables hold.
    fn block_cache_target(&self, resident: u64, cached: u64) -> u64 {
        let other = resident.saturating_sub(cached) + self.memtable_bytes;
        let available = (self.max / 100 * TARGET_PERCENT).saturating_sub(other);
        available.clamp(self.block_cache_bytes / CACHE_SHRINK_MAX, self.block_cache_bytes)
    }
}

/// Resizes the caches until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    if node.is_simulated() {
        return;
    }
    let memory = node.memory();
    let (mut size, mut next_trim) = (memory.block_cache_bytes, Instant::now());
    let mut next_urgent_trim = next_trim;
    let (mut lasting, mut ordering) = (size, OrderingCacheUsage::default());
    loop {
        tokio::time::sleep_until(node.clocks().ticks().next(INTERVAL)).await;
        let store = node.disk().store.clone();
        let Some(resident) = resident_bytes() else { return };
        // With the smallest caches, a node may stay above its budget, and trimming gains little.
        let is_urgent = resident > memory.max / 100 * URGENT_PERCENT
            && lasting > memory.block_cache_bytes / CACHE_SHRINK_MAX;
        let may_trim = Instant::now() >= if is_urgent { next_urgent_trim } else { next_trim };
        let earlier = std::mem::replace(&mut ordering, store.ordering_cache_usage());
        let is_short = size < memory.block_cache_bytes
            || memory.block_cache_target(resident, store.cache_bytes() + ordering.bytes) < size;
        // Any lookup may have changed what the ordering cache needs.
        if !is_short && ordering == earlier {
            continue;
        }
        // The work keeps the database open, so shutdown must wait for it as for a write.
        let resized = node.write(move || {
            // Freed blocks stay resident until the heap is trimmed.
            let trimmed_in = (is_short && may_trim).then(trim_heap);
            let resident = resident_bytes().unwrap_or(resident);
            let size = memory.block_cache_target(resident, store.cache_bytes() + ordering.bytes);
            let lasting = memory.lasting_size(lasting, size);
            memory.resize(&store, size, lasting);
            ((size, lasting), trimmed_in)
        });
        let Ok((resized, trimmed_in)) = resized.await else { return };
        (size, lasting) = resized;
        if let Some(took) = trimmed_in {
            next_trim = Instant::now() + (took * TRIM_PAUSE_FACTOR).max(TRIM_PAUSE_MIN);
            next_urgent_trim = Instant::now() + took * URGENT_PAUSE_FACTOR;
        }
    }
}

/// Returns the resident size of the process, or `None` on a system without procfs.
fn resident_bytes() -> Option<u64> {
    kibibytes_in("/proc/self/status", "VmRSS:")
}

/// Reads a line such as `MemTotal: 1024 kB`, and returns the value in bytes.
fn kibibytes_in(path: &str, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok().map(|kb| kb * 1024)
}

/// Returns free heap pages to the kernel, and reports how long that took.
#[allow(unsafe_code, reason = "glibc's `malloc_trim` has no safe wrapper")]
fn trim_heap() -> Duration {
    let began = Instant::now();
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `malloc_trim` is thread-safe and has no preconditions.
    unsafe {
        nix::libc::malloc_trim(0);
    }
    began.elapsed()
}

fn memory_available() -> Option<u64> {
    // These are cgroup v2 and v1. Without a limit, they contain `max` or a huge number.
    let limits = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let limits = limits.iter().filter_map(|path| std::fs::read_to_string(path).ok());
    let limit = limits.filter_map(|text| text.trim().parse::<u64>().ok()).min();
    let machine = kibibytes_in("/proc/meminfo", "MemTotal:");
    match (limit, machine) {
        (Some(limit), Some(machine)) => Some(limit.min(machine)),
        (found, None) | (None, found) => found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn memory_is_divided_within_the_budget() {
        let memory = Memory::divide(Some(GIB));
        let sum = memory.block_cache_bytes
            + memory.memtable_bytes
            + memory.log_tail_bytes
            + memory.request_bytes;
        assert!(sum <= GIB * 95 / 100);
    }

    #[test]
    fn the_block_cache_makes_room_for_other_memory() {
        let memory = Memory::divide(Some(1_000 * MIB));
        let target = |resident, cached| memory.block_cache_target(resident * MIB, cached * MIB);
        assert_eq!(target(760, 650), 400 * MIB);
        assert_eq!(target(950, 650), 290 * MIB);
        // Shrinking the cache does not change the target, so the size does not oscillate.
        assert_eq!(target(840, 540), 290 * MIB);
        assert_eq!(target(5_000, 650), 50 * MIB);
    }

    #[test]
    fn the_ordering_cache_never_takes_the_least_block_cache() {
        let memory = Memory::divide(Some(1_000 * MIB));
        let limit = |wanted| memory.with_ordering_cache(wanted).ordering_cache_bytes / MIB;
        // Both caches have 400 MiB, and the block cache keeps an eighth of that.
        assert_eq!([None, Some(0), Some(u64::MAX)].map(limit), [200, 0, 350]);
        let limit = |size| memory.ordering_cache_limit(size * MIB, 200 * MIB) / MIB;
        assert_eq!([400, 250, 100, 50].map(limit), [200, 200, 50, 0]);
    }

    #[test]
    fn only_a_lasting_shortage_shrinks_the_ordering_cache() {
        let memory = Memory::divide(Some(1_000 * MIB));
        let limit_after = |checks| {
            let short = (0..checks).fold(400 * MIB, |was, _| memory.lasting_size(was, 50 * MIB));
            memory.ordering_cache_limit(short, memory.ordering_cache_bytes) / MIB
        };
        assert_eq!([20, YIELD_CHECKS].map(limit_after), [200, 0]);
        assert_eq!(memory.lasting_size(50 * MIB, 400 * MIB), 400 * MIB);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_resident_size_includes_touched_memory() {
        let touched = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(resident_bytes().unwrap() > touched.len() as u64);
    }
}
