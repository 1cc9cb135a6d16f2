//! Describes the benchmark machine and measures its current sync latency.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};

/// Size of each probe write.
const WRITE_BYTES: usize = 32 << 10;
/// Number of probe writes.
const WRITES: u64 = 300;
/// More than the servers of any system allocate during a quick round.
const BACKED_BYTES: usize = 1 << 30;

/// Writes to free memory and releases it.
///
/// A hypervisor may take back pages that have been free for seconds, and their next use is slow.
/// Without this, the first system of a round would pay for the pages that the others reuse.
pub(super) fn touch_free_memory() {
    drop(std::hint::black_box(vec![1_u8; BACKED_BYTES]));
}

/// Times synced writes to a new file in `dir` and returns the latencies in ascending order.
pub(super) fn sync_latencies(dir: &Path) -> anyhow::Result<Vec<Duration>> {
    std::fs::create_dir_all(dir).context("creating the sync probe directory")?;
    let path = dir.join("sync-probe");
    let file = File::create(&path).context("creating the sync probe file")?;
    let bytes = vec![7_u8; WRITE_BYTES];
    let mut latencies = Vec::new();
    for at in 0..WRITES {
        let began = Instant::now();
        file.write_all_at(&bytes, at * WRITE_BYTES as u64)?;
        file.sync_data()?;
        latencies.push(began.elapsed());
    }
    std::fs::remove_file(&path).context("removing the sync probe file")?;
    latencies.sort_unstable();
    Ok(latencies)
}

/// Returns the CPU core count, memory size and kernel version.
pub(super) fn facts() -> Value {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let memory = read("/proc/meminfo");
    let kib = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = kib.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    json!({
        "cores": std::thread::available_parallelism().map_or(0, usize::from),
        "memory_gib": kib.map(|kib| kib >> 20),
        "kernel": read("/proc/sys/kernel/osrelease").trim(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_times_every_sync_and_removes_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let latencies = sync_latencies(dir.path()).unwrap();
        assert_eq!(latencies.len() as u64, WRITES);
        assert!(latencies[0] > Duration::ZERO && latencies.is_sorted());
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        assert!(facts()["cores"].as_u64() > Some(0));
    }
}
