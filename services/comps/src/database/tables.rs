//! The RocksDB wrapper: one ordered key space, written in atomic batches.
//!
//! A batch is appended to the write-ahead log without a sync. It survives the death of the process.
//! A power failure loses the latest batches together with their position, so they are read again.

use std::path::Path;

use anyhow::Result;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompactionStyle, DBCompressionType,
    LogLevel, Options, ReadOptions, UniversalCompactOptions, WriteBatch,
};

/// One memtable takes writes while the other is flushed.
const MEMTABLES: i32 = 2;
const MEMTABLE_BYTES: usize = 16 << 20;
const CACHE_BYTES_MIN: usize = 8 << 20;
/// Enough for the filters and indexes, so that a change to another replica's listing reads no file.
const CACHE_BYTES_PER_LISTING: usize = 4;
const BLOOM_BITS_PER_KEY: f64 = 10.0;
const MEMTABLE_BLOOM_RATIO: f64 = 0.02;
/// A lookup tests one filter per run. With fewer runs, a large database would rewrite its newest
/// run after every flush.
const SORTED_RUNS: i32 = 10;
/// New runs must be merged during the compaction of a whole database, or writes would stall.
const BACKGROUND_JOBS: i32 = 4;
const GARBAGE_PERCENT_MAX: i32 = 100;
const BYTES_PER_SYNC: u64 = 1 << 20;
const OPEN_FILES_MAX: i32 = 512;
const INFO_LOG_BYTES_MAX: usize = 1 << 20;

pub(super) struct Tables {
    db: DB,
    cache: Cache,
}

#[derive(Default)]
pub(super) struct Batch(WriteBatch);

impl Batch {
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.put(key, value);
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.0.delete(key);
    }
}

fn options(cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    // Filters and indexes are charged to the cache in small parts, which bounds their memory.
    table.set_cache_index_and_filter_blocks(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_top_level_index_and_filter(true);
    // Rows are small, so space costs less than the repeated writes of leveled compaction.
    let mut universal = UniversalCompactOptions::default();
    universal.set_max_size_amplification_percent(GARBAGE_PERCENT_MAX);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&universal);
    options.set_level_zero_file_num_compaction_trigger(SORTED_RUNS);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_write_buffer_number(MEMTABLES);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
    options.set_memtable_whole_key_filtering(true);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(2);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

impl Tables {
    pub(super) fn open(path: &Path) -> Result<Tables> {
        let cache = Cache::new_lru_cache(CACHE_BYTES_MIN);
        Ok(Tables { db: DB::open(&options(&cache), path)?, cache })
    }

    pub(super) fn size_cache_for(&self, listings: u64) {
        let bytes = CACHE_BYTES_MIN + listings as usize * CACHE_BYTES_PER_LISTING;
        self.cache.clone().set_capacity(bytes);
    }

    pub(super) fn get<T>(
        &self,
        key: &[u8],
        decode: impl FnOnce(&[u8]) -> Result<T>,
    ) -> Result<Option<T>> {
        self.db.get_pinned(key)?.map(|value| decode(&value)).transpose()
    }

    /// Visits up to `limit` entries from `first` to before `end`. Returns the key of the next one.
    pub(super) fn scan(
        &self,
        (first, end): (&[u8], &[u8]),
        limit: usize,
        visit: &mut impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<Option<Vec<u8>>> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end);
        options.fill_cache(false);
        let mut cursor = self.db.raw_iterator_opt(options);
        cursor.seek(first);
        for _ in 0..limit {
            let Some((key, value)) = cursor.item() else { break };
            visit(key, value)?;
            cursor.next();
        }
        cursor.status()?;
        Ok(cursor.key().map(<[u8]>::to_vec))
    }

    pub(super) fn write(&self, batch: Batch) -> Result<()> {
        Ok(self.db.write(batch.0)?)
    }

    /// Makes all earlier batches survive a power failure.
    pub(super) fn sync(&self) -> Result<()> {
        Ok(self.db.flush_wal(true)?)
    }

    /// Rewrites all files, which frees the space of deleted entries.
    pub(super) fn compact(&self) {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }
}
