//! The compaction strategies, which trade disk space against write amplification.

use rocksdb::{
    BottommostLevelCompaction, CompactOptions, DBCompactionStyle, Options, UniversalCompactOptions,
};

/// Number of sorted runs that triggers a universal compaction.
const RUNS_TRIGGER: i32 = 12;
/// Numbers of sorted runs at which writes are throttled and stopped. Runs accumulate during a full
/// compaction, so RocksDB's defaults of 20 and 36 would stall writes.
const RUNS_SLOWDOWN: i32 = 40;
const RUNS_STOP: i32 = 60;
/// A run is merged with the newer ones if it is at most this many percent larger than their sum.
const SIZE_RATIO_PERCENT: i32 = 20;
/// A full compaction starts when the newer runs reach this percentage of the oldest.
const SIZE_AMPLIFICATION_PERCENT: i32 = 50;

/// How RocksDB compacts its tables. Both use the same files and the same number of levels, so the
/// strategy can change at any restart, and earlier releases can open the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compaction {
    /// Needs little spare disk space, but rewrites data more often as the store grows.
    #[default]
    Leveled,
    /// Rewrites data less often, but temporarily needs a second copy of all tables.
    Universal,
}

/// RocksDB's default numbers of level 0 files at which it compacts, throttles and stops writes.
const LEVELED_RUNS: [i32; 3] = [4, 20, 36];
/// RocksDB's default amounts of pending compaction work at which it throttles and stops writes.
const DEBT_BYTES: [u64; 2] = [64 << 30, 256 << 30];

/// Compaction work that does not count towards the write limits.
///
/// RocksDB ignores its limits while compactions are paused, and applies them to the whole backlog
/// when they resume, which would stop writes until it is merged. The backlog is therefore excused,
/// and the excuse shrinks with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Excused {
    runs: u64,
    has_debt: bool,
}

impl Excused {
    /// Excuses the given level 0 files and pending bytes.
    pub(super) fn all(compaction: Compaction, runs: u64, debt_bytes: u64) -> Excused {
        let [trigger, _, _] = compaction.run_limits();
        let runs = runs.saturating_sub(trigger as u64);
        Excused { runs, has_debt: debt_bytes > DEBT_BYTES[0] / 2 }
    }

    /// Returns the part of this excuse that `current` still needs.
    pub(super) fn within(self, current: Excused) -> Excused {
        Excused { runs: self.runs.min(current.runs), has_debt: self.has_debt && current.has_debt }
    }

    /// Returns the RocksDB options that limit writes.
    pub(super) fn options(self, compaction: Compaction) -> [(&'static str, String); 4] {
        let [_, slowdown, stop] = compaction.run_limits().map(|runs| runs as u64 + self.runs);
        // A limit of 0 is no limit.
        let [soft, hard] = if self.has_debt { [0, 0] } else { DEBT_BYTES };
        [
            ("level0_slowdown_writes_trigger", slowdown.to_string()),
            ("level0_stop_writes_trigger", stop.to_string()),
            ("soft_pending_compaction_bytes_limit", soft.to_string()),
            ("hard_pending_compaction_bytes_limit", hard.to_string()),
        ]
    }
}

impl Compaction {
    fn run_limits(self) -> [i32; 3] {
        match self {
            Compaction::Leveled => LEVELED_RUNS,
            Compaction::Universal => [RUNS_TRIGGER, RUNS_SLOWDOWN, RUNS_STOP],
        }
    }

    pub(super) fn configure(self, options: &mut Options) {
        if self == Compaction::Leveled {
            return;
        }
        let mut universal = UniversalCompactOptions::default();
        universal.set_size_ratio(SIZE_RATIO_PERCENT);
        universal.set_max_size_amplification_percent(SIZE_AMPLIFICATION_PERCENT);
        options.set_compaction_style(DBCompactionStyle::Universal);
        options.set_universal_compaction_options(&universal);
        options.set_level_zero_file_num_compaction_trigger(RUNS_TRIGGER);
        options.set_level_zero_slowdown_writes_trigger(RUNS_SLOWDOWN);
        options.set_level_zero_stop_writes_trigger(RUNS_STOP);
    }
}

/// Returns the options of a manual compaction that drops old versions.
pub(super) fn reclaiming() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    // Old versions are also in the last level if a snapshot needed them when it was written.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rocksdb::statistics::Ticker;
    use rocksdb::{Cache, DB, WaitForCompactOptions, WriteOptions};

    use super::*;
    use crate::store::config::StoreConfig;
    use crate::store::db::{Batch, Db, MayWait};
    use crate::store::options::{FILE_BYTES, MEMTABLE_BYTES_MAX, options};

    /// The model divides the sizes of the store, memtables, files and levels by this factor.
    const SCALE: u64 = 512;
    const STORE_BYTES: u64 = 59_000_000_000;
    /// RocksDB's default size of the first level.
    const BASE_LEVEL_BYTES: u64 = 256 << 20;
    const ROW_BYTES: u64 = 2_300;

    /// Fills a store, updates random rows until it has been rewritten three times, and returns the
    /// write amplification and the peak space amplification of the last two rewrites.
    fn amplification(compaction: Compaction) -> (f64, f64) {
        let dir = tempfile::tempdir().unwrap();
        let mut options = options(&StoreConfig::at(dir.path()), &Cache::new_lru_cache(1 << 30));
        compaction.configure(&mut options);
        options.set_target_file_size_base(FILE_BYTES / SCALE);
        options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES / SCALE);
        options.set_max_open_files(-1);
        options.enable_statistics();
        let db = DB::open(&options, dir.path()).unwrap();
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        let rows = STORE_BYTES / SCALE / ROW_BYTES;
        let rows_per_flush = MEMTABLE_BYTES_MAX as u64 / SCALE / ROW_BYTES;
        let (mut random, value) = (StdRng::seed_from_u64(1), vec![7; ROW_BYTES as usize]);
        let written = || {
            let tickers = [Ticker::FlushWriteBytes, Ticker::CompactWriteBytes];
            tickers.map(|ticker| options.get_ticker_count(ticker) as f64)
        };
        let (mut before, mut peak_bytes) = ([0.0; 2], 0);
        for step in 0..4 * rows {
            let row = if step < rows { step } else { random.random_range(0..rows) };
            let key = row.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
            db.put_opt(key, &value, &unlogged).unwrap();
            if step % rows_per_flush == 0 {
                db.flush().unwrap();
                db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
                let bytes = db.property_int_value("rocksdb.live-sst-files-size").unwrap();
                peak_bytes = peak_bytes.max(bytes.unwrap());
            }
            if step == 2 * rows {
                before = written();
            }
        }
        let [flushed, compacted] = [0, 1].map(|at| written()[at] - before[at]);
        ((flushed + compacted) / flushed, peak_bytes as f64 / (rows * ROW_BYTES) as f64)
    }

    #[test]
    fn the_backlog_of_a_pause_does_not_stop_writes() {
        for compaction in [Compaction::Leveled, Compaction::Universal] {
            let dir = tempfile::tempdir().unwrap();
            let config =
                StoreConfig { compaction, starts_paused: true, ..StoreConfig::at(dir.path()) };
            let open = || Db::open(&config, dir.path());
            let db = open().unwrap();
            let write = |db: &Db, may_wait| {
                let mut batch = Batch::default();
                batch.put(b"key", b"value");
                db.write_with(may_wait, batch)
            };
            for _ in 0..=RUNS_STOP {
                write(&db, MayWait::Yes).unwrap();
                db.flush().unwrap();
            }
            db.pause_compactions(false).unwrap();
            write(&db, MayWait::No).expect("writes continue");
            db.wait_for_background_work().unwrap();
            db.restore_write_limits().unwrap();
            // RocksDB's log is the only record of a stall that has already ended.
            let log = std::fs::read_to_string(db.info_log()).unwrap();
            assert!(!log.contains("Stopping writes"), "{compaction:?}");
            assert_eq!(db.excused(), Excused::default(), "{compaction:?}");
        }
    }

    #[test]
    #[ignore = "writes several gigabytes; run by `make bench-compaction`"]
    #[allow(clippy::print_stdout, reason = "a benchmark reports its results")]
    fn compaction_benchmark() {
        let [leveled, universal] = [Compaction::Leveled, Compaction::Universal].map(amplification);
        println!("write and space amplification: leveled {leveled:.2?}, universal {universal:.2?}");
        assert!(universal.0 <= 6.5 && universal.1 <= 1.6, "{universal:?}");
    }
}
