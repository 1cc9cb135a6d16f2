//! Configuration of the store.

use std::path::PathBuf;

use super::Compaction;

/// The store's location and resource limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// The store's exclusive directory. `db/` holds RocksDB, and `incoming/` holds snapshots being
    /// received.
    pub path: PathBuf,
    /// Memory for blocks read from disk.
    pub block_cache_bytes: usize,
    /// The combined memory budget of all memtables.
    pub memtable_bytes: usize,
    /// The node ID, used to stagger flushes across replicas that receive the same writes.
    pub node: u64,
    /// Threads for flushes and compactions.
    pub background_jobs_max: u16,
    /// Maximum number of files that RocksDB keeps open.
    pub open_files_max: u16,
    /// The compaction strategy.
    pub compaction: Compaction,
    /// Whether compactions are paused from the start. On a nearly full disk, a pending compaction
    /// would otherwise fail.
    pub starts_paused: bool,
    /// For simulations, the number of operations between flushes, with each entry counting as a few
    /// extra. Flushes and compactions then run synchronously, so the disk state is deterministic.
    pub simulated_flushes: Option<u64>,
}

impl StoreConfig {
    /// Returns the default configuration for `path`.
    pub fn at(path: impl Into<PathBuf>) -> StoreConfig {
        StoreConfig {
            path: path.into(),
            block_cache_bytes: 256 << 20,
            memtable_bytes: 256 << 20,
            node: 0,
            background_jobs_max: 4,
            // Leave file descriptors for sockets under the usual soft limit of 1024.
            open_files_max: 512,
            compaction: Compaction::Leveled,
            starts_paused: false,
            simulated_flushes: None,
        }
    }
}
