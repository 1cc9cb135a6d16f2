//! The RocksDB wrapper: owned snapshots and cursors, and file ingestion. Only this module,
//! `options` and `compaction` use RocksDB directly.
//!
//! RocksDB's write-ahead log is disabled, because the Raft log replays writes lost in a crash.
//! There is one column family, and writes are never reordered (no `unordered_write` or pipelining),
//! so the data on disk is always a prefix of the batches written.
#![allow(unsafe_code, reason = "RocksDB's guards borrow the database; owning ones are needed")]

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rocksdb::perf::{PerfStatsLevel, set_perf_stats};
use rocksdb::{
    Cache, DB, DBRawIterator, FlushOptions, IngestExternalFileOptions, Options, ReadOptions,
    ReadTier, SstFileWriter, WriteBatch, WriteOptions,
};

use super::compaction::{self, Compaction, Excused};
use super::config::StoreConfig;
use super::key::KeyRange;
use super::options::options;
use super::ordering_cache::{Cause, OrderingCache, OrderingWrites};
use crate::error::StoreError;

const BULK_READAHEAD_BYTES: usize = 1 << 20;
/// Size of a RocksDB write batch header.
const BATCH_HEAD_BYTES: usize = 12;
/// Maximum overhead per batch record, excluding its key and value.
const CHANGE_BYTES: usize = 11;

/// An error from RocksDB.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct DatabaseError(rocksdb::Error);

impl DatabaseError {
    /// Returns whether the error indicates corruption or an I/O failure.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self.0.kind(), rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::IOError)
    }
}

fn failed(action: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
    move |e| match e.kind() {
        // RocksDB returns this only for non-blocking calls.
        rocksdb::ErrorKind::Incomplete => StoreError::WouldBlock,
        _ => StoreError::Database { action, source: DatabaseError(e) },
    }
}

/// Stops RocksDB from counting every key comparison of this thread, which it does by default.
fn stop_counting() {
    set_perf_stats(PerfStatsLevel::Disable);
}

/// A key and its value.
pub(super) type KeyValue<'a> = (&'a [u8], &'a [u8]);

/// Whether a call may block on disk I/O or a write stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayWait {
    /// The call may block.
    Yes,
    /// The call fails with [`StoreError::WouldBlock`], without any effect, instead of blocking.
    No,
}

/// How a cursor is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Serves a request and populates the block cache.
    Serve,
    /// Scans a whole shard without evicting cached blocks.
    Bulk,
    /// Like `Bulk`, but skips most of the range, so it does not read far ahead.
    Sparse,
}

/// An open database. Cheap to clone.
#[derive(Clone)]
pub(super) struct Db {
    inner: Arc<Inner>,
}

struct Inner {
    db: DB,
    options: Options,
    only_memory: ReadOptions,
    cache: Cache,
    ordering: OrderingCache,
    /// The part of the cache's capacity that is added for memtables, which are charged to it.
    memtable_bytes: usize,
    compaction: Compaction,
    excused: Mutex<Excused>,
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Db").field("path", &self.inner.db.path()).finish()
    }
}

impl Db {
    /// Opens or creates a database.
    pub(super) fn open(config: &StoreConfig, path: &Path) -> Result<Db, StoreError> {
        let StoreConfig { compaction, starts_paused: is_paused, .. } = *config;
        let cache = Cache::new_lru_cache(config.block_cache_bytes + config.memtable_bytes);
        let mut options = options(config, &cache);
        compaction.configure(&mut options);
        if is_paused {
            options.set_disable_auto_compactions(true);
        }
        let db = DB::open(&options, path).map_err(failed("open the database"))?;
        let db = Db::new(db, options, cache, config, compaction);
        // The node may have been stopped during a pause, for example to enlarge its disk.
        if !is_paused {
            db.excuse(|_, current| current)?;
        }
        Ok(db)
    }

    /// Opens an existing database read-only.
    pub(super) fn open_to_read(path: &Path) -> Result<Db, StoreError> {
        let config = StoreConfig::at(path);
        let cache = Cache::new_lru_cache(config.block_cache_bytes);
        let mut options = options(&config, &cache);
        options.create_if_missing(false);
        let db = DB::open_for_read_only(&options, path, false);
        let db = db.map_err(failed("open the database read-only"))?;
        let config = StoreConfig { memtable_bytes: 0, ..config };
        Ok(Db::new(db, options, cache, &config, Compaction::default()))
    }

    fn new(
        db: DB,
        options: Options,
        cache: Cache,
        config: &StoreConfig,
        compaction: Compaction,
    ) -> Db {
        let mut only_memory = ReadOptions::default();
        only_memory.set_read_tier(ReadTier::BlockCache);
        let inner = Inner {
            db,
            options,
            only_memory,
            cache,
            ordering: OrderingCache::new(config.simulated_flushes.is_some()),
            memtable_bytes: config.memtable_bytes,
            compaction,
            excused: Mutex::default(),
        };
        Db { inner: Arc::new(inner) }
    }

    /// Passes the value of `key` to `read` without copying it.
    pub(super) fn get<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        self.get_with(MayWait::Yes, key, read)
    }

    /// Like `get`, but `may_wait` controls whether the call may block.
    pub(super) fn get_with<T>(
        &self,
        may_wait: MayWait,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        stop_counting();
        let found = match may_wait {
            MayWait::No => self.inner.db.get_pinned_opt(key, &self.inner.only_memory),
            MayWait::Yes => self.inner.db.get_pinned(key),
        };
        Ok(found.map_err(failed("read a key"))?.map(|value| read(&value)))
    }

    /// Like `get_with`, but asks the ordering cache first.
    pub(super) fn get_cached<T>(
        &self,
        may_wait: MayWait,
        key: &[u8],
        read: impl Fn(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        match self.inner.ordering.get(key, &read) {
            Some(cached) => Ok(Some(cached)),
            None => self.get_with(may_wait, key, read),
        }
    }

    /// Returns the values of `keys`, in their order.
    pub(super) fn get_many<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Vec<Result<Option<Vec<u8>>, StoreError>> {
        stop_counting();
        let values = self.inner.db.multi_get(keys).into_iter();
        values.map(|value| value.map_err(failed("read a key"))).collect()
    }

    pub(super) fn ordering_cache(&self) -> &OrderingCache {
        &self.inner.ordering
    }

    /// Returns the flushed value of `key`, which would survive a crash.
    pub(super) fn get_persisted(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        self.inner.db.get_opt(key, &options).map_err(failed("read a flushed key"))
    }

    pub(super) fn write(&self, batch: Batch) -> Result<(), StoreError> {
        self.write_with(MayWait::Yes, batch)
    }

    /// Like `write`, but `may_wait` controls whether the call may block.
    pub(super) fn write_with(&self, may_wait: MayWait, batch: Batch) -> Result<(), StoreError> {
        stop_counting();
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        options.set_no_slowdown(may_wait == MayWait::No);
        // Batch keys are sorted, so each insert can start from the previous position. However,
        // RocksDB keeps range deletions in a second list and uses one hint for both. A put that
        // follows one would join that list, and delete everything between its key and its value.
        options.set_memtable_insert_hint_per_batch(!batch.has_range);
        let Batch { writes, ordering, .. } = batch;
        let write = || self.inner.db.write_opt(writes, &options).map_err(failed("write a batch"));
        self.inner.ordering.write_through(&ordering, write)
    }

    /// Makes everything written so far durable.
    pub(super) fn flush(&self) -> Result<(), StoreError> {
        self.inner.db.flush().map_err(failed("flush"))
    }

    /// Flushes, and creates a copy at `path` that shares the table files.
    pub(super) fn checkpoint(&self, path: &Path) -> Result<(), StoreError> {
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&self.inner.db);
        checkpoint.and_then(|it| it.create_checkpoint(path)).map_err(failed("create a checkpoint"))
    }

    /// Starts a flush without waiting for it.
    pub(super) fn start_flush(&self) -> Result<(), StoreError> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.inner.db.flush_opt(&options).map_err(failed("start a flush"))
    }

    /// Pauses or resumes automatic compactions. Running ones finish.
    pub(super) fn pause_compactions(&self, is_paused: bool) -> Result<(), StoreError> {
        let excused = if is_paused { Ok(()) } else { self.excuse(|_, current| current) };
        let value = is_paused.to_string();
        let set = self.inner.db.set_options(&[("disable_auto_compactions", value.as_str())]);
        excused.and(set.map_err(failed("pause or resume compactions")))
    }

    /// Lowers the write limits as far as the remaining backlog of a pause allows.
    pub(super) fn restore_write_limits(&self) -> Result<(), StoreError> {
        self.excuse(Excused::within)
    }

    /// Sets the write limits for `choose(excused so far, current backlog)`.
    fn excuse(&self, choose: impl Fn(Excused, Excused) -> Excused) -> Result<(), StoreError> {
        let Inner { db, compaction, excused, .. } = &*self.inner;
        let mut excused = excused.lock().unwrap_or_else(PoisonError::into_inner);
        let runs = self.property("rocksdb.num-files-at-level0");
        let debt_bytes = self.property("rocksdb.estimate-pending-compaction-bytes");
        let next = choose(*excused, Excused::all(*compaction, runs, debt_bytes));
        if std::mem::replace(&mut *excused, next) == next {
            return Ok(());
        }
        let options = next.options(*compaction);
        let options = options.each_ref().map(|(name, value)| (*name, value.as_str()));
        db.set_options(&options).map_err(failed("change the write limits"))
    }

    #[cfg(test)]
    pub(super) fn excused(&self) -> Excused {
        *self.inner.excused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the path of RocksDB's text log.
    pub(super) fn info_log(&self) -> PathBuf {
        self.inner.db.path().join("LOG")
    }

    /// Runs a full compaction and waits for it.
    pub(super) fn compact(&self) {
        self.inner.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    /// Compacts the tables that overlap `range`, alongside any automatic compactions.
    pub(super) fn compact_range(&self, range: &KeyRange) {
        let options = compaction::reclaiming();
        self.inner.db.compact_range_opt(Some(&range.lower), Some(&range.upper), &options);
    }

    /// Waits until no flush or compaction runs.
    #[cfg(test)]
    pub(super) fn wait_for_background_work(&self) -> Result<(), StoreError> {
        let options = rocksdb::WaitForCompactOptions::default();
        self.inner.db.wait_for_compact(&options).map_err(failed("wait for compactions"))
    }

    /// Stops flushes and compactions; reads still work.
    pub(super) fn stop_background_work(&self) {
        self.inner.db.cancel_all_background_work(true);
    }

    /// Returns an integer property of RocksDB, or 0 if it is unavailable.
    pub(super) fn property(&self, name: &str) -> u64 {
        self.inner.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    pub(super) fn file_bytes(&self, ranges: &[KeyRange]) -> u64 {
        let ranges = ranges.iter().map(|range| rocksdb::Range::new(&range.lower, &range.upper));
        self.inner.db.get_approximate_sizes(&ranges.collect::<Vec<_>>()).iter().sum()
    }

    pub(super) fn cache_used_bytes(&self) -> u64 {
        self.inner.cache.get_usage() as u64
    }

    pub(super) fn resize_block_cache(&self, bytes: usize) {
        self.inner.cache.clone().set_capacity(bytes + self.inner.memtable_bytes);
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        // SAFETY: `Owned` holds both the database and the guard, and drops the guard first.
        let inner = unsafe { self.forever() };
        let inner = Owned { borrower: inner.db.snapshot(), _owner: self.clone() };
        Snapshot { inner: Arc::new(inner), db: self.clone() }
    }

    /// Opens a cursor over `lower..upper` in the current state.
    pub(super) fn cursor(
        &self,
        lower: &[u8],
        upper: &[u8],
        access: Access,
    ) -> Result<Cursor, StoreError> {
        self.cursor_with(read_options(lower, upper, access), None)
    }

    fn cursor_with(
        &self,
        options: ReadOptions,
        snapshot: Option<Snapshot>,
    ) -> Result<Cursor, StoreError> {
        // SAFETY: `Owned` holds both the database and the guard, and drops the guard first.
        let inner = unsafe { self.forever() };
        stop_counting();
        let mut iterator = inner.db.raw_iterator_opt(options);
        iterator.seek_to_first();
        let cursor = Cursor {
            inner: Owned { borrower: iterator, _owner: self.clone() },
            _snapshot: snapshot,
        };
        cursor.check()?;
        Ok(cursor)
    }

    /// Atomically ingests SST files by moving them into the database.
    pub(super) fn ingest(&self, files: Vec<PathBuf>) -> Result<(), StoreError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        options.set_snapshot_consistency(true);
        let ingested = self.inner.db.ingest_external_file_opts(&options, files);
        self.inner.ordering.clear();
        ingested.map_err(failed("ingest files"))
    }

    /// Creates an SST file for [`Db::ingest`].
    pub(super) fn sorted_file(&self, path: &Path) -> Result<SortedFile, StoreError> {
        // SAFETY: `Owned` keeps the database, and therefore the options, alive for the writer.
        let inner = unsafe { self.forever() };
        let writer = SstFileWriter::create(&inner.options);
        writer.open(path).map_err(failed("start a sorted file"))?;
        Ok(SortedFile { inner: Owned { borrower: writer, _owner: self.clone() } })
    }

    /// # Safety
    /// The caller must keep a clone of `self` for as long as the reference is used.
    unsafe fn forever(&self) -> &'static Inner {
        // SAFETY: the pointer is valid while any clone of the `Arc` lives.
        unsafe { &*Arc::as_ptr(&self.inner) }
    }
}

/// A guard bundled with the database that it borrows from. Fields are dropped in declaration order,
/// so `borrower` must come first.
struct Owned<T> {
    borrower: T,
    _owner: Db,
}

/// A point-in-time view of the database. It is cheap to clone and pins old values while it exists.
#[derive(Clone)]
pub(super) struct Snapshot {
    inner: Arc<Owned<rocksdb::Snapshot<'static>>>,
    db: Db,
}

impl Snapshot {
    /// Takes a new snapshot of the current state.
    pub(super) fn of_now(&self) -> Snapshot {
        self.db.snapshot()
    }

    pub(super) fn get<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        let found = self.inner.borrower.get_pinned(key).map_err(failed("read a key"))?;
        Ok(found.map(|value| read(&value)))
    }

    /// Opens a cursor over `lower..upper` in this snapshot.
    pub(super) fn cursor(
        &self,
        lower: &[u8],
        upper: &[u8],
        access: Access,
    ) -> Result<Cursor, StoreError> {
        let mut options = read_options(lower, upper, access);
        options.set_snapshot(&self.inner.borrower);
        self.db.cursor_with(options, Some(self.clone()))
    }
}

/// An iterator over a bounded key range.
pub(super) struct Cursor {
    inner: Owned<DBRawIterator<'static>>,
    // This must be dropped after the iterator that uses it.
    _snapshot: Option<Snapshot>,
}

impl Cursor {
    /// Returns the current entry, or `None` at the end.
    pub(super) fn entry(&self) -> Option<KeyValue<'_>> {
        self.inner.borrower.item()
    }

    /// Advances to the next entry.
    pub(super) fn advance(&mut self) -> Result<(), StoreError> {
        self.inner.borrower.next();
        self.check()
    }

    /// Seeks to the first entry at or after `key`.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.inner.borrower.seek(key);
        self.check()
    }

    /// Seeks to the last entry.
    pub(super) fn seek_to_last(&mut self) -> Result<(), StoreError> {
        self.inner.borrower.seek_to_last();
        self.check()
    }

    // An iterator that hits a corrupt block looks exhausted. Without this check, a corrupt file
    // would be read as empty.
    fn check(&self) -> Result<(), StoreError> {
        match self.inner.borrower.valid() {
            true => Ok(()),
            false => self.inner.borrower.status().map_err(failed("walk keys")),
        }
    }
}

/// A set of writes that is atomic for both readers and crashes.
#[derive(Default)]
pub(super) struct Batch {
    writes: WriteBatch,
    has_range: bool,
    ordering: OrderingWrites,
}

impl Batch {
    /// Creates a batch with capacity for `changes` writes totalling `bytes`.
    pub(super) fn of(changes: usize, bytes: usize) -> Batch {
        let capacity = BATCH_HEAD_BYTES + changes * CHANGE_BYTES + bytes;
        let writes = WriteBatch::with_capacity_bytes(capacity);
        Batch { writes, has_range: false, ordering: OrderingWrites::default() }
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.writes.put(key, value);
        self.ordering.note(key, None);
    }

    /// Like `put`, but the ordering cache may keep the value. The caller must hold the write lock
    /// of the key's shard.
    pub(super) fn put_applied(&mut self, key: &[u8], value: &[u8], cause: Cause) {
        self.writes.put(key, value);
        self.ordering.note(key, Some((value, cause)));
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.writes.delete(key);
        self.ordering.note(key, None);
    }

    /// Deletes `lower..upper`.
    pub(super) fn delete_range(&mut self, lower: &[u8], upper: &[u8]) {
        self.writes.delete_range(lower, upper);
        self.has_range = true;
        self.ordering.note_range(upper);
    }

    pub(super) fn bytes(&self) -> usize {
        self.writes.size_in_bytes()
    }
}

/// An SST file that has not been ingested yet.
pub(super) struct SortedFile {
    inner: Owned<SstFileWriter<'static>>,
}

impl SortedFile {
    /// Appends an entry. Keys must be added in ascending order.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.inner.borrower.put(key, value).map_err(failed("write a sorted file"))
    }

    /// Adds a range tombstone for `lower..upper`, which does not affect this file's entries.
    pub(super) fn replace(&mut self, lower: &[u8], upper: &[u8]) -> Result<(), StoreError> {
        self.inner.borrower.delete_range(lower, upper).map_err(failed("write a sorted file"))
    }

    /// Bytes written so far.
    pub(super) fn bytes(&self) -> u64 {
        self.inner.borrower.file_size()
    }

    /// Ends the file and makes it durable.
    pub(super) fn finish(mut self) -> Result<(), StoreError> {
        self.inner.borrower.finish().map_err(failed("finish a sorted file"))
    }
}

fn read_options(lower: &[u8], upper: &[u8], access: Access) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(lower);
    options.set_iterate_upper_bound(upper);
    options.set_verify_checksums(true);
    match access {
        // Trims RocksDB's own readahead at the upper bound.
        Access::Serve => options.set_auto_readahead_size(true),
        Access::Sparse => options.fill_cache(false),
        Access::Bulk => {
            options.fill_cache(false);
            options.set_readahead_size(BULK_READAHEAD_BYTES);
        }
    }
    options
}
