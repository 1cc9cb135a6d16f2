//! Keeps registers and row metadata in memory, so that a write needs no lookup in RocksDB.
//!
//! The block cache holds these small keys badly, because every flush and compaction of the bodies
//! around them replaces their blocks. This cache is filled by writes instead.
//!
//! It only pays if most updates find their keys in it: a block holds a hundred keys, and is read if
//! any of them is missing. The keys are therefore divided into partitions by their hash, and the
//! first partition is a *sample* whose hit rate predicts that of the others. While the rate is low,
//! the others stay empty, and the block cache gets their memory.
//!
//! # Invariants
//!
//! - An entry has the value that RocksDB has. [`Db`](super::db::Db) reports every write of these
//!   keys, and clears the cache after a range deletion or an ingestion.
//! - Only a batch that is being applied fills the cache, under its shard's write lock.
//! - A point read skips the cache while its key is being written. Another read may already have
//!   seen the new value in RocksDB, and a later one must not return the old value.
//! - Scans, snapshots and checks for damage use RocksDB alone.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use foldhash::fast::{FixedState, SeedableRandomState};
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::key;
use super::node::Store;
use super::working_set::{CellId, VALUE_BYTES_MAX, WorkingSet};
use crate::error::StoreError;

const PARTITIONS: usize = 16;
/// The index of the partition that accepts keys even while the hit rate is low.
const SAMPLE: usize = 0;
/// The memory of an entry apart from its key and value: its slot, its index and the allocator's
/// header and padding.
const ENTRY_OVERHEAD_BYTES: u64 = 72;
/// This part of a partition is for new keys that have yet to be updated again. Each resize derives
/// the part from the previous one, so capacities are multiples of it, or rounding errors add up.
const TRIAL_DIVISOR: u64 = 32;
/// The number of counters of keys that are being written, far more than a batch has keys.
const WRITING_COUNTERS: usize = 1 << 14;
/// The number of updates in the sample from which one hit rate is calculated.
const WINDOW_UPDATES: u32 = 512;
/// The hit rates below which the cache gives up its memory, and from which it takes it back.
const GIVE_UP_PERCENT: u32 = 60;
const RESUME_PERCENT: u32 = 70;

/// Why a key is written, which decides whether it may displace another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A stored listing has changed, and so is likely to change again.
    Update,
    /// A first load, a reload or the store's own upkeep, which visit each listing once.
    Other,
}

/// The size and the counters of a store's ordering cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OrderingCacheUsage {
    /// The memory in use.
    pub bytes: u64,
    /// The memory up to which it accepts keys at present.
    pub limit_bytes: u64,
    /// The number of entries. A listing has two.
    pub keys: u64,
    /// Lookups that the cache has answered.
    pub hits: u64,
    /// Lookups that went to RocksDB, including those for new listings.
    pub misses: u64,
}

impl Store {
    /// Returns the size and the counters of the store's ordering cache.
    pub fn ordering_cache_usage(&self) -> OrderingCacheUsage {
        self.shared.db.ordering_cache().usage()
    }

    /// Limits the store's ordering cache, which is off until the first call. Call this
    /// periodically, because it also frees the memory of a cache that does not pay, which can take
    /// seconds.
    pub fn limit_ordering_cache(&self, bytes: u64) {
        self.shared.db.ordering_cache().limit(bytes);
    }
}

/// Returns whether a cache is worth its memory, given the hits in one window of updates.
fn pays(paid: bool, hits: u32, is_full: bool) -> bool {
    let needed_percent = if paid { GIVE_UP_PERCENT } else { RESUME_PERCENT };
    // A cache with room only misses keys that have not been written since it was empty.
    paid && !is_full || hits * 100 >= needed_percent * WINDOW_UPDATES
}

fn partition_of(hash: u64) -> usize {
    (hash >> 32) as usize % PARTITIONS
}

fn is_same_partition<T>(one: &(u64, T), other: &(u64, T)) -> bool {
    partition_of(one.0) == partition_of(other.0)
}

/// A value that the cache may keep.
type Kept<'a> = (&'a [u8], Cause);

/// `[key length u16][key][value]`, in one allocation.
struct Entry(Box<[u8]>);

impl Entry {
    fn new(key: &[u8], value: &[u8]) -> Entry {
        Entry([&(key.len() as u16).to_le_bytes(), key, value].concat().into())
    }

    fn weight_of(key: &[u8], value: &[u8]) -> u64 {
        (size_of::<u16>() + key.len() + value.len()) as u64 + ENTRY_OVERHEAD_BYTES
    }

    /// Returns the offset of the value, unless the entry is of another key with the same hash.
    fn value_start(&self, key: &[u8]) -> Option<usize> {
        let (length, rest) = self.0.split_first_chunk()?;
        let is_key = usize::from(u16::from_le_bytes(*length)) == key.len() && rest.starts_with(key);
        is_key.then_some(length.len() + key.len())
    }

    fn value_of(&self, key: &[u8]) -> Option<&[u8]> {
        Some(&self.0[self.value_start(key)?..])
    }

    fn set(&mut self, key: &[u8], value: &[u8]) {
        match self.value_start(key).filter(|start| start + value.len() == self.0.len()) {
            Some(start) => self.0[start..].copy_from_slice(value),
            None => *self = Entry::new(key, value),
        }
    }
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<u64, Entry> for ByMemory {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        entry.0.len() as u64 + ENTRY_OVERHEAD_BYTES
    }
}

/// Entries by the hash of their key. Keys with the same hash replace each other.
type Entries = Cache<u64, Entry, ByMemory, FixedState>;

fn no_entries(bytes_max: u64) -> Entries {
    let mut options = OptionsBuilder::new();
    options.weight_capacity(bytes_max).hot_allocation(1.0 - 1.0 / TRIAL_DIVISOR as f64);
    let options = options.build().expect("the options are complete");
    Cache::with_options(options, ByMemory, FixedState::default(), DefaultLifecycle::default())
}

struct Partition {
    entries: Entries,
    hits: u64,
    misses: u64,
    /// The updates of the current window, and how many found their key. Only the sample counts.
    window: (u32, u32),
}

impl Partition {
    /// Replaces the entry with this hash, and returns whether there was one.
    fn replace(&mut self, hash: u64, key: &[u8], value: &[u8], cause: Cause) -> bool {
        // Only an update protects the entry from eviction.
        let found = match cause {
            Cause::Update => self.entries.get_mut(&hash),
            Cause::Other => self.entries.peek_mut(&hash),
        };
        let is_found = found.map(|mut entry| entry.set(key, value)).is_some();
        // A reload makes registers longer, and changing an entry evicts nothing by itself.
        if self.entries.weight() > self.entries.capacity() {
            self.entries.set_capacity(self.entries.capacity());
        }
        is_found
    }

    /// Counts an update, and returns the hits of the window if it ends one.
    fn count(&mut self, is_hit: bool) -> Option<u32> {
        self.window = (self.window.0 + 1, self.window.1 + u32::from(is_hit));
        (self.window.0 == WINDOW_UPDATES).then(|| std::mem::take(&mut self.window).1)
    }

    /// Returns whether it is at least nine tenths full. Evictions always leave a little room.
    fn is_full(&self) -> bool {
        self.entries.weight() >= self.entries.capacity() / 10 * 9
    }
}

/// The cache of one store.
pub(super) struct OrderingCache {
    hasher: SeedableRandomState,
    partitions: [Mutex<Partition>; PARTITIONS],
    /// How many keys are being written, by their hash.
    writing: Box<[AtomicU32]>,
    /// Whether partitions other than the sample accept new keys.
    pays: AtomicBool,
}

impl OrderingCache {
    /// Creates a cache without any room. Its contents decide whether an apply blocks, so a
    /// simulation needs it to be `deterministic`. Otherwise, IDs cannot be chosen to collide.
    pub(super) fn new(deterministic: bool) -> OrderingCache {
        let partition = |_| {
            Mutex::new(Partition { entries: no_entries(0), hits: 0, misses: 0, window: (0, 0) })
        };
        let hasher = match deterministic {
            true => SeedableRandomState::fixed(),
            false => SeedableRandomState::random(),
        };
        let partitions = std::array::from_fn(partition);
        let writing = (0..WRITING_COUNTERS).map(|_| AtomicU32::new(0)).collect();
        OrderingCache { hasher, partitions, writing, pays: AtomicBool::new(true) }
    }

    fn lock(&self, index: usize) -> MutexGuard<'_, Partition> {
        self.partitions[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the items with the hashes of their keys, grouped by partition in a stable order.
    fn sorted<'k, T>(&self, items: impl Iterator<Item = (&'k [u8], T)>) -> Vec<(u64, T)> {
        let mut all: Vec<_> = items.map(|(key, item)| (self.hasher.hash_one(key), item)).collect();
        all.sort_by_key(|(hash, _)| partition_of(*hash));
        all
    }

    fn writing(&self, hash: u64) -> &AtomicU32 {
        &self.writing[hash as usize % WRITING_COUNTERS]
    }

    /// Passes the value of `key` to `read`. Returns `None` if it is not known here.
    pub(super) fn get<T>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let hash = key::is_ordering_state(key).then(|| self.hasher.hash_one(key))?;
        let is_written = self.writing(hash).load(Ordering::SeqCst) > 0;
        let mut partition = self.lock(partition_of(hash));
        let entry = partition.entries.peek(&hash).filter(|_| !is_written);
        let found = entry.and_then(|entry| entry.value_of(key)).map(read);
        partition.hits += u64::from(found.is_some());
        partition.misses += u64::from(found.is_none());
        found
    }

    /// Gives `set` the stored values of those of `cells` that are known here. The caller must hold
    /// the write lock of their shard.
    pub(super) fn load(&self, set: &mut WorkingSet<'_>, cells: &[CellId]) {
        let keys = cells.iter().map(|id| (set.key(*id), *id));
        let cells = self.sorted(keys.filter(|(key, _)| key::is_ordering_state(key)));
        for cells in cells.chunk_by(is_same_partition) {
            let mut partition = self.lock(partition_of(cells[0].0));
            // Each search misses the processor's cache several times. In a loop of their own, the
            // searches wait for memory together.
            let entries: Vec<_> = cells.iter().map(|(at, _)| partition.entries.peek(at)).collect();
            let values = entries
                .into_iter()
                .zip(cells)
                .filter_map(|(entry, (_, id))| Some((*id, entry?.value_of(set.key(*id))?)));
            let values: Vec<_> = values.collect();
            let hits = values.len();
            values.into_iter().for_each(|(id, value)| set.set_stored(id, Some(value)));
            partition.hits += hits as u64;
            partition.misses += (cells.len() - hits) as u64;
        }
    }

    /// Records a value that RocksDB has just received.
    fn put(&self, partition: &mut Partition, hash: u64, key: &[u8], (value, cause): Kept<'_>) {
        let is_hit = partition.replace(hash, key, value, cause);
        let (is_sample, paid) = (partition_of(hash) == SAMPLE, self.pays.load(Ordering::Relaxed));
        if is_sample
            && cause == Cause::Update
            && let Some(hits) = partition.count(is_hit)
        {
            self.pays.store(pays(paid, hits, partition.is_full()), Ordering::Relaxed);
        }
        let entries = &mut partition.entries;
        let room = match cause {
            Cause::Update => entries.capacity(),
            Cause::Other => entries.capacity().saturating_sub(entries.weight()),
        };
        if !is_hit && (paid || is_sample) && Entry::weight_of(key, value) <= room {
            entries.insert(hash, Entry::new(key, value));
        }
    }

    /// Lets `write` pass a batch to RocksDB, and then takes over its `writes`.
    pub(super) fn write_through(
        &self,
        writes: &OrderingWrites,
        write: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let sorted = self.sorted(writes.iter().map(|(key, kept)| (key, (key, kept))));
        for (hash, _) in &sorted {
            self.writing(*hash).fetch_add(1, Ordering::SeqCst);
        }
        let written = write();
        match &written {
            Ok(()) if !writes.has_range => {
                for group in sorted.chunk_by(is_same_partition) {
                    let partition = &mut *self.lock(partition_of(group[0].0));
                    for &(hash, (key, kept)) in group {
                        match kept {
                            Some(kept) => self.put(partition, hash, key, kept),
                            None => drop(partition.entries.remove(&hash)),
                        }
                    }
                }
            }
            Err(StoreError::WouldBlock) => {}
            // RocksDB may have applied a batch before it failed.
            Ok(()) | Err(_) => self.clear(),
        }
        for (hash, _) in &sorted {
            self.writing(*hash).fetch_sub(1, Ordering::SeqCst);
        }
        written
    }

    /// Forgets every key.
    pub(super) fn clear(&self) {
        (0..PARTITIONS).for_each(|index| self.empty(index));
        self.pays.store(true, Ordering::Relaxed);
    }

    fn empty(&self, index: usize) {
        let mut partition = self.lock(index);
        let empty = no_entries(partition.entries.capacity());
        let old = std::mem::replace(&mut partition.entries, empty);
        // Freeing a million entries must not hold up the shards that are applying.
        drop(partition);
        drop(old);
    }

    /// See [`Store::limit_ordering_cache`].
    fn limit(&self, bytes: u64) {
        let has_others =
            || (0..PARTITIONS).any(|at| at != SAMPLE && !self.lock(at).entries.is_empty());
        // The sample starts again too. Its entries lie between those of the others in the heap, and
        // would leave no gap that is large enough for a block.
        let gives_up = !self.pays.load(Ordering::Relaxed) && has_others();
        let each = bytes / PARTITIONS as u64 / TRIAL_DIVISOR * TRIAL_DIVISOR;
        for index in 0..PARTITIONS {
            if each == 0 || gives_up {
                self.empty(index);
            }
            let entries = &mut self.lock(index).entries;
            match entries.capacity() {
                // Without a capacity, the entries have forgotten how it is divided.
                0 => *entries = no_entries(each),
                _ => entries.set_capacity(each),
            }
        }
    }

    fn usage(&self) -> OrderingCacheUsage {
        let mut usage = OrderingCacheUsage::default();
        for index in 0..PARTITIONS {
            let partition = self.lock(index);
            usage.bytes += partition.entries.weight();
            let accepts = index == SAMPLE || self.pays.load(Ordering::Relaxed);
            usage.limit_bytes += if accepts { partition.entries.capacity() } else { 0 };
            usage.keys += partition.entries.len() as u64;
            usage.hits += partition.hits;
            usage.misses += partition.misses;
        }
        usage
    }
}

/// The writes of a batch that concern the cache.
#[derive(Default)]
pub(super) struct OrderingWrites {
    /// The keys and values, one after another.
    bytes: Vec<u8>,
    /// The length of each key, with that of its value unless the key must be forgotten.
    writes: Vec<(usize, Option<(usize, Cause)>)>,
    has_range: bool,
}

impl OrderingWrites {
    /// Notes a write of any key, with its value if the cache may keep that.
    pub(super) fn note(&mut self, key: &[u8], value: Option<Kept<'_>>) {
        if !key::is_ordering_state(key) {
            return;
        }
        let value = value.filter(|(value, _)| key.len() + value.len() <= VALUE_BYTES_MAX);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.map_or(&[], |(value, _)| value));
        self.writes.push((key.len(), value.map(|(value, cause)| (value.len(), cause))));
    }

    /// Notes the deletion of a range that ends before `upper`.
    pub(super) fn note_range(&mut self, upper: &[u8]) {
        // Shards trim their own scope all the time, and it precedes all slots.
        self.has_range |= *upper > *key::all_shards().upper;
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], Option<Kept<'_>>)> {
        self.writes.iter().scan(self.bytes.as_slice(), |rest, &(key_bytes, value)| {
            let key = rest.split_off(..key_bytes)?;
            Some((key, value.and_then(|(bytes, cause)| Some((rest.split_off(..bytes)?, cause)))))
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const KEYS: u32 = 40_000;
    const VALUE: [u8; 100] = [7; 100];

    fn register(number: u32) -> Vec<u8> {
        key::Key::Register(&format!("{number:06}")).encode()
    }

    /// Returns a cache with room for `percent` of the keys, after a first load of them all.
    fn loaded(percent: u64) -> (OrderingCache, u64) {
        let cache = OrderingCache::new(true);
        let bytes = Entry::weight_of(&register(0), &VALUE) * u64::from(KEYS) * percent / 100;
        cache.limit(bytes);
        write(&cache, 0..KEYS, Cause::Other);
        (cache, bytes)
    }

    /// Looks up and writes each key, and returns the percentage that was found.
    fn write(cache: &OrderingCache, keys: impl Iterator<Item = u32>, cause: Cause) -> usize {
        let (mut all, mut hits) = (0, 0);
        for key in keys.map(register) {
            hits += usize::from(cache.get(&key, |_| ()).is_some());
            all += 1;
            let mut writes = OrderingWrites::default();
            writes.note(&key, Some((&VALUE, cause)));
            cache.write_through(&writes, || Ok(())).unwrap();
        }
        hits * 100 / all
    }

    /// Returns random keys, of which `hot_percent` are from the last tenth.
    fn random(hot_percent: u32, count: u32) -> impl Iterator<Item = u32> {
        let mut rng = StdRng::seed_from_u64(count.into());
        (0..count).map(move |_| {
            let first = if rng.random_ratio(hot_percent, 100) { KEYS / 10 * 9 } else { 0 };
            rng.random_range(first..KEYS)
        })
    }

    #[test]
    fn a_load_that_fits_serves_the_first_update_of_every_key() {
        let (cache, _) = loaded(120);
        assert_eq!(write(&cache, 0..KEYS, Cause::Update), 100);
        let OrderingCacheUsage { keys, hits, misses, .. } = cache.usage();
        assert_eq!([keys, hits, misses], [u64::from(KEYS); 3]);
    }

    #[test]
    fn updated_keys_displace_loaded_ones_and_outlast_a_reload() {
        let (cache, bytes) = loaded(25);
        write(&cache, random(90, 3 * KEYS), Cause::Update);
        assert!(write(&cache, random(90, KEYS), Cause::Update) >= 88);
        write(&cache, 0..3 * KEYS, Cause::Other);
        cache.limit(bytes);
        assert!(write(&cache, KEYS / 10 * 9..KEYS, Cause::Update) >= 97);
        assert!(cache.usage().bytes <= bytes);
    }

    #[test]
    fn the_memory_is_returned_while_updates_miss_and_taken_again_when_they_would_hit() {
        let (cache, bytes) = loaded(25);
        write(&cache, random(0, KEYS), Cause::Update);
        cache.limit(bytes);
        let usage = cache.usage();
        assert!(usage.bytes == 0 && (1..=bytes / PARTITIONS as u64).contains(&usage.limit_bytes));
        write(&cache, random(0, KEYS + 1), Cause::Update);
        cache.limit(bytes);
        assert!((1..=bytes / PARTITIONS as u64).contains(&cache.usage().bytes), "only the sample");
        write(&cache, random(90, 3 * KEYS), Cause::Update);
        assert!(write(&cache, random(90, KEYS), Cause::Update) >= 88);
    }

    #[test]
    fn values_that_grow_stay_within_the_limit() {
        let (cache, bytes) = loaded(100);
        let mut writes = OrderingWrites::default();
        (0..KEYS).for_each(|key| writes.note(&register(key), Some((&[7; 150], Cause::Other))));
        cache.write_through(&writes, || Ok(())).unwrap();
        assert!((bytes / 10 * 9..=bytes).contains(&cache.usage().bytes));
    }

    #[test]
    fn a_cache_that_is_still_filling_is_not_judged_by_its_misses() {
        let hits = |percent| WINDOW_UPDATES * percent / 100;
        assert!(pays(true, 0, false) && !pays(false, 0, false));
        assert!(!pays(true, hits(55), true) && pays(false, hits(75), true));
        assert!(pays(true, hits(65), true) && !pays(false, hits(65), true), "it does not flap");
    }

    #[test]
    fn a_point_read_skips_a_key_that_is_being_written_and_a_failed_write_leaves_no_old_value() {
        let (cache, _) = loaded(120);
        let key = key::Key::Register("a").encode();
        let cached = || cache.get(&key, <[u8]>::to_vec);
        let put = |value: &[u8], result: Result<(), StoreError>| {
            let mut writes = OrderingWrites::default();
            writes.note(&key, Some((value, Cause::Update)));
            let _ = cache.write_through(&writes, || {
                assert_eq!(cached(), None);
                result
            });
            cached()
        };
        assert_eq!(put(b"1", Ok(())).unwrap(), b"1");
        assert_eq!(put(b"2", Ok(())).unwrap(), b"2");
        assert_eq!(put(b"3", Err(StoreError::WouldBlock)).unwrap(), b"2");
        assert_eq!(put(&[4; VALUE_BYTES_MAX], Ok(())), None, "it is too large");
        put(b"5", Ok(()));
        let shard = platbook_protocol::ShardId(1);
        assert_eq!(put(b"6", Err(StoreError::Destroyed { shard })), None);
    }

    #[test]
    fn a_key_never_gets_the_value_of_another_with_its_hash() {
        let mut entry = Entry::new(b"ab", b"c");
        assert_eq!([&b"a"[..], b"abc", b"ac"].map(|key| entry.value_start(key)), [None; 3]);
        entry.set(b"a", b"xy");
        assert_eq!((entry.value_start(b"ab"), &entry.0[3..]), (None, &b"xy"[..]));
    }
}
