//! The node-wide store, which opens the database and provides per-shard handles.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use platbook_protocol::{ReplicaId, ShardId, SlotRange, TimeMs};
use tokio::sync::watch;

use super::config::StoreConfig;
use super::db::{Db, MayWait};
use super::key::Key;
use super::shard::{Inner, ShardStore, read};
use super::value::state::State;
use crate::error::StoreError;

pub(super) const DB_DIR: &str = "db";
const INCOMING_DIR: &str = "incoming";
const CONDEMNED_DIR: &str = "condemned";

/// One RocksDB, shared by all shards of the node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) shared: Arc<Shared>,
}

/// State shared by all shards.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) db: Db,
    pub(super) incoming: PathBuf,
    pub(super) condemned: PathBuf,
    pub(super) totals: Totals,
    simulated_flushes: Option<u64>,
    shards: Mutex<BTreeMap<ShardId, Weak<Inner>>>,
    /// Incremented whenever a shard loses slots.
    pub(super) splits: watch::Sender<u64>,
}

/// Number of operations that triggers a flush. It limits replay after a crash, during which the
/// replica cannot serve, to about a second. A lower value would create more files and more
/// compaction work.
pub(super) const REPLAY_MAX: u64 = 1 << 17;
/// The fixed replay cost of an entry, expressed in operations.
pub(super) const ENTRY_OPERATIONS: u64 = 7;

/// Number of level 0 files that triggers a compaction in simulations.
const SIMULATED_FILES_MAX: u64 = 8;

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// Operations applied since this counter last triggered a flush, plus [`ENTRY_OPERATIONS`] per
    /// entry.
    pub(super) unflushed: AtomicU64,
    pub(super) batches: AtomicU64,
    pub(super) batch_bytes: AtomicU64,
    pub(super) entries: AtomicU64,
    pub(super) operations: AtomicU64,
    pub(super) changes: AtomicU64,
    pub(super) installs: AtomicU64,
}

/// Store and RocksDB statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Batches written since the start.
    pub batches: u64,
    /// Total size of those batches.
    pub batch_bytes: u64,
    /// Entries applied since the start.
    pub entries: u64,
    /// Operations applied since the start.
    pub operations: u64,
    /// Changes made since the start.
    pub changes: u64,
    /// Snapshots installed since the start.
    pub installs: u64,
    /// Bytes not yet flushed.
    pub memtable_bytes: u64,
    /// Bytes in the block cache.
    pub cache_bytes: u64,
    /// Bytes in files.
    pub file_bytes: u64,
    /// Bytes that compactions have yet to rewrite.
    pub compaction_debt_bytes: u64,
    /// RocksDB's write throttle in bytes per second, or 0 if writes are not throttled.
    pub write_rate_max: u64,
    /// Whether writes are stopped.
    pub writes_stopped: bool,
    /// Snapshots that keep old values alive.
    pub snapshots: u64,
    /// Errors of flushes and compactions.
    pub background_errors: u64,
}

impl Store {
    /// Opens or creates the store and deletes the files of interrupted snapshot installations.
    pub fn open(config: StoreConfig) -> Result<Store, StoreError> {
        let incoming = config.path.join(INCOMING_DIR);
        if incoming.exists() {
            fs::remove_dir_all(&incoming).map_err(io("clear", &incoming))?;
        }
        fs::create_dir_all(&incoming).map_err(io("create", &incoming))?;
        let db = Db::open(&config, &config.path.join(DB_DIR))?;
        // RocksDB syncs its files, but not their parent directories.
        let parent = config.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        for dir in parent.into_iter().chain([config.path.as_path()]) {
            File::open(dir).and_then(|dir| dir.sync_all()).map_err(io("sync", dir))?;
        }
        let (totals, shards) = (Totals::default(), Mutex::default());
        let simulated_flushes = config.simulated_flushes;
        let splits = watch::Sender::new(0);
        let condemned = config.path.join(CONDEMNED_DIR);
        let shared = Shared { db, incoming, condemned, totals, simulated_flushes, shards, splits };
        Ok(Store { shared: Arc::new(shared) })
    }

    /// Opens a shard, which is empty if it is new. `slots` is its range before any split, or `None`
    /// for the system shard.
    ///
    /// # Errors
    ///
    /// Fails if the shard is open for, or its stored state belongs to, a different replica. Use
    /// [`Store::destroy`] to remove that state.
    pub fn shard(
        &self,
        shard: ShardId,
        slots: Option<SlotRange>,
        replica: ReplicaId,
    ) -> Result<ShardStore, StoreError> {
        let mut shards = self.shared.shards();
        if let Some(inner) = shards.get(&shard).and_then(Weak::upgrade) {
            return match inner.replica == replica {
                true => Ok(ShardStore { inner }),
                false => Err(StoreError::AlreadyOpen { shard }),
            };
        }
        let inner = Arc::new(Inner::open(Arc::clone(&self.shared), shard, slots, replica)?);
        shards.insert(shard, Arc::downgrade(&inner));
        Ok(ShardStore { inner })
    }

    /// Opens a shard, first deleting any state of an older replica. In that case the replica starts
    /// with the current slots, `now`, because the others belong to child shards.
    pub fn shard_anew(
        &self,
        shard: ShardId,
        (slots, now): (Option<SlotRange>, Option<SlotRange>),
        replica: ReplicaId,
    ) -> Result<ShardStore, StoreError> {
        match self.shard(shard, slots, replica) {
            // Never delete a newer replica on behalf of a stale map.
            Err(StoreError::WrongReplica { found, wanted, .. }) if found < wanted => {
                self.destroy(shard, slots)?;
                self.shard(shard, now, replica)
            }
            opened => opened,
        }
    }

    /// Deletes a shard's state, whichever replica owns it. Open handles can no longer apply
    /// entries. See [`Store::shard`] for `slots`.
    pub fn destroy(&self, shard: ShardId, slots: Option<SlotRange>) -> Result<(), StoreError> {
        let open = self.shared.shards().get(&shard).and_then(Weak::upgrade);
        match open {
            Some(inner) => inner.destroy(),
            None => {
                let slots = self.stored_slots(shard, slots)?;
                super::shard::destroy(&self.shared.db, shard, slots)
            }
        }
    }

    /// Returns whether the store has a replica of the shard.
    pub fn has(&self, shard: ShardId) -> Result<bool, StoreError> {
        Ok(self.shared.db.get(&Key::Replica(shard).encode(), |_| ())?.is_some())
    }

    /// Returns the slots of a shard's stored state, whether or not it is open. See [`Store::shard`]
    /// for `slots`.
    pub fn stored_slots(
        &self,
        shard: ShardId,
        slots: Option<SlotRange>,
    ) -> Result<Option<SlotRange>, StoreError> {
        let state = read(&self.shared.db, &Key::State(shard), State::decode)?;
        Ok(state.and_then(|state| state.split.map(|split| split.slots).or(slots)))
    }

    /// Returns the slots that the shard's log may still modify locally, even if it has no state
    /// yet. See [`Store::shard`] for `slots`.
    pub fn slots_here(
        &self,
        shard: ShardId,
        slots: Option<SlotRange>,
    ) -> Result<Option<SlotRange>, StoreError> {
        let open = self.shared.shards().get(&shard).and_then(Weak::upgrade);
        open.map_or_else(|| self.stored_slots(shard, slots), |inner| Ok(inner.slots()))
    }

    /// Returns whether the shard has a flushed state, which would survive a crash.
    pub fn is_flushed(&self, shard: ShardId) -> Result<bool, StoreError> {
        Ok(self.shared.db.get_persisted(&Key::State(shard).encode())?.is_some())
    }

    /// Returns a receiver that is notified whenever a shard loses slots.
    pub fn splits(&self) -> watch::Receiver<u64> {
        self.shared.splits.subscribe()
    }

    /// Makes everything applied so far durable, for all shards.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.shared.db.flush()
    }

    /// Flushes and stops background work. Reads still work; applying must have ended.
    pub fn close(self) -> Result<(), StoreError> {
        self.shared.db.flush()?;
        self.shared.db.stop_background_work();
        Ok(())
    }

    /// Reports a failed flush or compaction, after which the node must stop.
    pub fn background_error(&self) -> Option<String> {
        match self.shared.db.property("rocksdb.background-errors") {
            0 => None,
            _ => {
                // RocksDB exposes only the number of errors; their text is in its log.
                let path = self.shared.db.info_log();
                let log = fs::read(&path).unwrap_or_default();
                let log = String::from_utf8_lossy(&log);
                let cause = last_error(&log).unwrap_or("no cause was logged");
                Some(format!("a flush or compaction failed: {cause} (see {})", path.display()))
            }
        }
    }

    /// Pauses or resumes compactions, which temporarily need as much space as their input.
    pub fn pause_compactions(&self, is_paused: bool) -> Result<(), StoreError> {
        self.shared.db.pause_compactions(is_paused)
    }

    /// Lowers the write limits, which are raised when compactions resume, as their backlog shrinks.
    /// Call this periodically.
    pub fn restore_write_limits(&self) -> Result<(), StoreError> {
        self.shared.db.restore_write_limits()
    }

    /// Returns when the oldest open snapshot was taken, by the local wall clock.
    pub fn oldest_snapshot(&self) -> Option<TimeMs> {
        let seconds = self.shared.db.property("rocksdb.oldest-snapshot-time");
        (seconds > 0).then(|| TimeMs(seconds.saturating_mul(1_000)))
    }

    /// Returns the bytes in the block cache, including those that the memtables are charged.
    pub fn cache_bytes(&self) -> u64 {
        self.shared.db.cache_used_bytes()
    }

    /// Changes the size of the block cache from [`StoreConfig::block_cache_bytes`], and evicts the
    /// blocks that no longer fit.
    pub fn resize_block_cache(&self, bytes: u64) {
        self.shared.db.resize_block_cache(bytes as usize);
    }

    /// Returns the current store and RocksDB statistics.
    pub fn counters(&self) -> Counters {
        let Shared { db, totals, .. } = &*self.shared;
        let total = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counters {
            batches: total(&totals.batches),
            batch_bytes: total(&totals.batch_bytes),
            entries: total(&totals.entries),
            operations: total(&totals.operations),
            changes: total(&totals.changes),
            installs: total(&totals.installs),
            memtable_bytes: db.property("rocksdb.cur-size-all-mem-tables"),
            cache_bytes: db.cache_used_bytes(),
            file_bytes: db.property("rocksdb.total-sst-files-size"),
            compaction_debt_bytes: db.property("rocksdb.estimate-pending-compaction-bytes"),
            write_rate_max: db.property("rocksdb.actual-delayed-write-rate"),
            writes_stopped: db.property("rocksdb.is-write-stopped") != 0,
            snapshots: db.property("rocksdb.num-snapshots"),
            background_errors: db.property("rocksdb.background-errors"),
        }
    }
}

impl Shared {
    /// Returns whether enough operations have been applied to trigger a flush.
    pub(super) fn flush_is_due(&self) -> bool {
        self.totals.unflushed.load(Ordering::Relaxed) >= self.unflushed_max()
    }

    pub(super) fn is_simulated(&self) -> bool {
        self.simulated_flushes.is_some()
    }

    fn unflushed_max(&self) -> u64 {
        self.simulated_flushes.unwrap_or(REPLAY_MAX)
    }

    /// Tracks the replay backlog and starts a flush at the limit. A non-blocking caller leaves the
    /// flush to a later call.
    pub(super) fn on_applied(
        &self,
        entries: u64,
        operations: u64,
        may_wait: MayWait,
    ) -> Result<(), StoreError> {
        let added = entries * ENTRY_OPERATIONS + operations;
        let unflushed = self.totals.unflushed.fetch_add(added, Ordering::Relaxed) + added;
        if may_wait == MayWait::No {
            return Ok(());
        }
        // Shards apply concurrently; the swap ensures that only one starts the flush.
        let max = self.unflushed_max();
        let starts = unflushed >= max && self.totals.unflushed.swap(0, Ordering::Relaxed) >= max;
        match (starts, self.simulated_flushes) {
            (false, _) => Ok(()),
            (true, None) => self.db.start_flush(),
            (true, Some(_)) => self.flush_in_simulation(),
        }
    }

    /// Flushes and compacts synchronously instead of in the background.
    fn flush_in_simulation(&self) -> Result<(), StoreError> {
        self.db.flush()?;
        if self.db.property("rocksdb.num-files-at-level0") >= SIMULATED_FILES_MAX {
            self.db.compact();
        }
        Ok(())
    }

    /// Unregisters an open shard so that it can be reopened for another replica.
    pub(super) fn forget(&self, inner: &Inner) {
        let mut shards = self.shards();
        if shards.get(&inner.shard).is_some_and(|open| std::ptr::eq(open.as_ptr(), inner)) {
            shards.remove(&inner.shard);
        }
    }

    fn shards(&self) -> MutexGuard<'_, BTreeMap<ShardId, Weak<Inner>>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the last I/O or corruption error in RocksDB's text log.
fn last_error(log: &str) -> Option<&str> {
    let start = log.rfind("IO error: ").max(log.rfind("Corruption: "))?;
    log[start..].lines().next()
}

/// The error for a file operation.
pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StoreError {
    let path = path.to_path_buf();
    move |source| StoreError::Io { action, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_distinguished_from_corruption() {
        let full = "IO error: No space left on device: While appending to file: 9.sst";
        let corrupt = "Corruption: block checksum mismatch";
        for (first, last) in [(full, corrupt), (corrupt, full)] {
            let log = format!("[WARN] Compaction error: {first}\n[ERROR] {last}\nShutdown\n");
            assert_eq!(last_error(&log), Some(last));
        }
        assert_eq!(last_error("Options.error_if_exists: 0"), None);
    }
}
