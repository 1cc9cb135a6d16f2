//! Divides the node's memory budget, and keeps the process within it.
//!
//! The program itself, compaction buffers and heap fragmentation are outside the fixed shares. On a
//! small node they can exceed the remainder, so the block cache shrinks to make room for them.

use std::sync::Arc;
use std::time::Duration;

use platbook_server::blocking::blocking;
use tokio::time::Instant;

use crate::node::Node;

const GIB: u64 = 1 << 30;
const INTERVAL: Duration = Duration::from_millis(500);
/// The share of the budget to fill. The rest absorbs growth between two checks.
const TARGET_PERCENT: u64 = 88;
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
    pub(crate) block_cache_bytes: u64,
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
            memtable_bytes: max * 25 / 100,
            log_tail_bytes: (max * 15 / 100).min(LOG_TAIL_BYTES_MAX),
            request_bytes: max * 10 / 100,
        }
    }

    /// Returns the block cache size that keeps the process within its budget, given its resident
    /// size and the part of it that the block cache and the memtables hold.
    fn block_cache_target(&self, resident: u64, cached: u64) -> u64 {
        let other = resident.saturating_sub(cached) + self.memtable_bytes;
        let available = (self.max / 100 * TARGET_PERCENT).saturating_sub(other);
        available.clamp(self.block_cache_bytes / CACHE_SHRINK_MAX, self.block_cache_bytes)
    }
}

/// Resizes the block cache until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    if node.is_simulated() {
        return;
    }
    let memory = node.memory();
    let (mut size, mut next_trim) = (memory.block_cache_bytes, Instant::now());
    loop {
        tokio::time::sleep_until(node.clocks().ticks().next(INTERVAL)).await;
        let (store, may_trim) = (node.disk().store.clone(), Instant::now() >= next_trim);
        let Some(resident) = resident_bytes() else { return };
        if size == memory.block_cache_bytes
            && memory.block_cache_target(resident, store.cache_bytes()) == size
        {
            continue;
        }
        let resized = blocking(move || {
            // Freed blocks stay resident until the heap is trimmed.
            let trimmed_in = may_trim.then(trim_heap);
            let resident = resident_bytes().unwrap_or(resident);
            let size = memory.block_cache_target(resident, store.cache_bytes());
            store.resize_block_cache(size);
            (size, trimmed_in)
        });
        let Ok((resized, trimmed_in)) = resized.await else { return };
        size = resized;
        if let Some(took) = trimmed_in {
            next_trim = Instant::now() + (took * TRIM_PAUSE_FACTOR).max(TRIM_PAUSE_MIN);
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
        assert_eq!(target(800, 650), 400 * MIB);
        assert_eq!(target(950, 650), 330 * MIB);
        // Shrinking the cache does not change the target, so the size does not oscillate.
        assert_eq!(target(880, 580), 330 * MIB);
        assert_eq!(target(5_000, 650), 50 * MIB);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_resident_size_includes_touched_memory() {
        let touched = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(resident_bytes().unwrap() > touched.len() as u64);
    }
}
