//! The options with which RocksDB is opened.

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, Options, WriteBufferManager};

use super::config::StoreConfig;

/// Maximum memtable size, regardless of the memory budget. It bounds log replay after a crash,
/// during which even an elected leader cannot serve. With small listings,
/// [`REPLAY_MAX`](super::node::REPLAY_MAX) is reached first.
pub(super) const MEMTABLE_BYTES_MAX: usize = 64 << 20;
/// Memtables that share the memory budget: one takes writes while others are flushed.
const MEMTABLES: usize = 4;
/// Rows are 3 to 10 KB, so smaller blocks would make the block index as large as the registers.
const BLOCK_BYTES: usize = 16 << 10;
pub(super) const FILE_BYTES: u64 = 64 << 20;
const BYTES_PER_SYNC: u64 = 1 << 20;
/// A new listing is looked up in every sorted run, and each false positive reads a block.
const BLOOM_BITS_PER_KEY: f64 = 16.0;
const MEMTABLE_BLOOM_RATIO: f64 = 0.02;
const INFO_LOG_BYTES_MAX: usize = 16 << 20;
const INFO_LOG_FILES_MAX: usize = 4;

/// Returns the memtable size for a node. A flush delays log syncs on the same disk, so the size
/// varies by node to avoid a majority flushing simultaneously.
pub(super) fn flushed_at(memtable_bytes: usize, node: u64) -> usize {
    let largest = (memtable_bytes / MEMTABLES).min(MEMTABLE_BYTES_MAX);
    // Spread adjacent node IDs apart: 0, 5, 2, 7, 4, 1, 6, 3.
    largest - largest / 24 * (node % 8 * 5 % 8) as usize
}

pub(super) fn options(config: &StoreConfig, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(BLOCK_BYTES);
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_whole_key_filtering(true);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);

    // `close` flushes explicitly. Dropping the store must not wait for a flush, since the log has
    // the data. This option has no setter.
    let mut options = Options::default()
        .get_options_from_string("avoid_flush_during_shutdown=true")
        .expect("the RocksDB option is valid");
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    // Frames arrive already compressed, and the other values are small.
    options.set_compression_type(DBCompressionType::None);
    options.set_bottommost_compression_type(DBCompressionType::None);
    options.set_paranoid_checks(true);
    options.set_enable_pipelined_write(false);
    options.set_unordered_write(false);

    let manager = WriteBufferManager::new_write_buffer_manager_with_cache(
        config.memtable_bytes,
        false,
        cache.clone(),
    );
    options.set_write_buffer_manager(&manager);
    options.set_write_buffer_size(flushed_at(config.memtable_bytes, config.node));
    options.set_max_write_buffer_number(MEMTABLES as i32);
    // New IDs are looked up before they are written, so most lookups in a bulk load miss.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);

    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_max_background_jobs(i32::from(config.background_jobs_max));
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_max_open_files(i32::from(config.open_files_max));
    // Delete obsolete files in the background instead of when an iterator is dropped.
    options.set_avoid_unnecessary_blocking_io(true);
    if config.simulated_flushes.is_some() {
        options.set_disable_auto_compactions(true);
    }
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(INFO_LOG_FILES_MAX);
    options
}
