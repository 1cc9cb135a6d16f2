//! An LRU cache of responses to ZIP reads, which are whole or in [segments](super::segments).
//!
//! A writer collects a response's chunks while it is streamed. Writers and entries share one memory
//! limit, and writers evict entries to make space. An entry is served only if the ZIP is still at
//! the version that it was built from, so the cache never returns stale data.
//!
//! An entry is charged for its key as well as its body, because the client chooses the key. An
//! entry that is evicted while it is being sent stays charged until its last reader is done.

use std::any::Any;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use platbook_protocol::Zip;
use platbook_server::metrics::Gauge;

use super::encoding::Encoding;
use super::etag::ZipVersion;

/// Fixed overhead charged for each entry in addition to its key and body.
const OVERHEAD_BYTES: usize = 512;
/// Fixed overhead charged for each chunk of a body, which may be empty.
const CHUNK_OVERHEAD_BYTES: usize = 128;

/// Identifies a cached response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    /// The ZIP.
    pub(crate) zip: Zip,
    /// Everything else that the response depends on, in a canonical form.
    pub(crate) query: Arc<str>,
    /// The content coding of the response.
    pub(crate) encoding: Encoding,
}

impl Key {
    /// Returns the memory of an entry with this key and no body.
    pub(super) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.query.len()
    }
}

/// Returns the memory of a chunk, which must not be a slice of a larger buffer.
fn chunk_bytes(chunk: &Bytes) -> usize {
    CHUNK_OVERHEAD_BYTES + chunk.len()
}

/// A value in the cache.
pub(crate) trait Entry: Any + Send + Sync {
    /// Returns the memory that it holds.
    fn bytes(&self) -> usize;
}

/// A cached response.
#[derive(Debug)]
pub(crate) struct CachedResponse {
    /// The version of the ZIP from which the response was built.
    pub(crate) version: ZipVersion,
    /// The body.
    pub(crate) chunks: Vec<Bytes>,
    /// Cursor of the next page.
    pub(crate) next: Option<String>,
}

impl Entry for CachedResponse {
    fn bytes(&self) -> usize {
        self.chunks.iter().map(chunk_bytes).sum::<usize>()
            + self.next.as_ref().map_or(0, String::len)
    }
}

#[derive(Default)]
struct LruEntries {
    entries: HashMap<Key, (u64, Arc<dyn Entry>)>,
    /// Keys by their last use.
    order: BTreeMap<u64, Key>,
    clock: u64,
    bytes: usize,
    /// Removed entries that may still have readers, with their sizes.
    evicted: Vec<(Weak<dyn Entry>, usize)>,
    evicted_bytes: usize,
}

/// The responses that are being written to the cache.
#[derive(Default)]
struct OpenWriters {
    keys: HashSet<Key>,
    bytes: usize,
}

/// Keeps the most recently used responses.
pub(crate) struct Cache {
    /// Locked before `lru` where both are needed.
    writers: Mutex<OpenWriters>,
    lru: Mutex<LruEntries>,
    /// Limit for writers and entries together.
    bytes_max: usize,
    entry_bytes_max: usize,
    kept_bytes: Arc<Gauge>,
}

/// Collects one response for the cache. Its bytes count towards the limit until it is dropped.
pub(crate) struct CacheWriter {
    cache: Arc<Cache>,
    key: Key,
    chunks: Vec<Bytes>,
    /// The length of the body.
    bytes: usize,
}

impl CacheWriter {
    /// Appends a chunk. Drops the writer and returns `None` if the response exceeds the entry limit
    /// or the writers together exceed the cache's capacity.
    pub(crate) fn add(mut self, chunk: &Bytes) -> Option<CacheWriter> {
        let bytes = self.bytes + chunk.len();
        let cache = &self.cache;
        if bytes > cache.entry_bytes_max
            || !cache.try_take(&mut cache.writers(), chunk_bytes(chunk))
        {
            return None;
        }
        self.bytes = bytes;
        self.chunks.push(chunk.clone());
        Some(self)
    }

    /// Stores the completed response, which was built from `version`.
    pub(crate) fn commit(self, version: ZipVersion) {
        let (cache, key) = (self.cache.clone(), self.key.clone());
        let chunks = self.chunks.clone();
        // Its bytes now count as an entry, not as a writer.
        drop(self);
        cache.put(key, Arc::new(CachedResponse { version, chunks, next: None }));
    }
}

impl Drop for CacheWriter {
    fn drop(&mut self) {
        let mut writers = self.cache.writers();
        writers.keys.remove(&self.key);
        writers.bytes -= self.key.bytes() + self.chunks.iter().map(chunk_bytes).sum::<usize>();
    }
}

impl Cache {
    /// Creates a cache of `bytes_max` bytes for responses of up to `entry_bytes_max`. The gauge
    /// `kept_bytes` reports its size.
    pub(crate) fn new(
        bytes_max: usize,
        entry_bytes_max: usize,
        kept_bytes: Arc<Gauge>,
    ) -> Arc<Cache> {
        let (lru, writers) = (Mutex::default(), Mutex::default());
        Arc::new(Cache { writers, lru, bytes_max, entry_bytes_max, kept_bytes })
    }

    /// Returns a writer for `key`, or `None` if the key already has one or the other writers have
    /// used up the memory.
    pub(crate) fn writer(self: &Arc<Self>, key: Key) -> Option<CacheWriter> {
        let mut writers = self.writers();
        if writers.keys.contains(&key) || !self.try_take(&mut writers, key.bytes()) {
            return None;
        }
        writers.keys.insert(key.clone());
        Some(CacheWriter { cache: self.clone(), key, chunks: Vec::new(), bytes: 0 })
    }

    /// Reserves memory for a writer, evicting entries if necessary.
    fn try_take(&self, writers: &mut OpenWriters, bytes: usize) -> bool {
        let Some(capacity) = self.bytes_max.checked_sub(writers.bytes + bytes) else {
            return false;
        };
        let fits = self.lru().try_shrink(capacity, &self.kept_bytes);
        if fits {
            writers.bytes += bytes;
        }
        fits
    }

    fn writers(&self) -> MutexGuard<'_, OpenWriters> {
        self.writers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The entry for `key`, of any version: the caller must check that.
    pub(crate) fn get(&self, key: &Key) -> Option<Arc<CachedResponse>> {
        self.find(key)
    }

    /// Returns the entry for `key`, if it is a `T`.
    pub(crate) fn find<T: Entry>(&self, key: &Key) -> Option<Arc<T>> {
        let mut lru = self.lru();
        let lru = &mut *lru;
        let (used, kept) = lru.entries.get_mut(key)?;
        // Reuse the stored key, because the caller's is a second copy of the query.
        let key = lru.order.remove(used)?;
        lru.clock += 1;
        *used = lru.clock;
        lru.order.insert(lru.clock, key);
        let kept: Arc<dyn Any + Send + Sync> = kept.clone();
        kept.downcast().ok()
    }

    /// Stores a response, evicting the least recently used entries if necessary.
    pub(crate) fn put(&self, key: Key, kept: Arc<dyn Entry>) {
        let size = key.bytes() + kept.bytes();
        // Locked until the end, so that no writer reserves memory meanwhile.
        let writers = self.writers();
        let Some(capacity) = (self.bytes_max - writers.bytes).checked_sub(size) else { return };
        let mut lru = self.lru();
        lru.drop_entry(&key, &self.kept_bytes);
        if !lru.try_shrink(capacity, &self.kept_bytes) {
            return;
        }
        lru.clock += 1;
        let clock = lru.clock;
        lru.order.insert(clock, key.clone());
        lru.entries.insert(key, (clock, kept));
        lru.bytes += size;
        self.kept_bytes.add(size as i64);
    }

    fn lru(&self) -> MutexGuard<'_, LruEntries> {
        self.lru.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LruEntries {
    /// Drops the least recently used entries until no more than `bytes_max` are left. Returns
    /// `false` if the entries that are still being sent take more than that.
    fn try_shrink(&mut self, bytes_max: usize, kept_bytes: &Gauge) -> bool {
        self.evicted.retain(|(kept, _)| kept.strong_count() > 0);
        self.evicted_bytes = self.evicted.iter().map(|(_, bytes)| bytes).sum();
        while self.bytes + self.evicted_bytes > bytes_max {
            if self.evicted_bytes > bytes_max {
                return false;
            }
            let Some((_, oldest)) = self.order.pop_first() else { break };
            self.drop_entry(&oldest, kept_bytes);
        }
        true
    }

    fn drop_entry(&mut self, key: &Key, kept_bytes: &Gauge) {
        if let Some((used, kept)) = self.entries.remove(key) {
            self.order.remove(&used);
            let size = key.bytes() + kept.bytes();
            self.bytes -= size;
            kept_bytes.add(-(size as i64));
            if Arc::strong_count(&kept) > 1 {
                self.evicted.push((Arc::downgrade(&kept), size));
                self.evicted_bytes += size;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;

    use super::*;

    /// The overhead of an entry with a key of one byte and one chunk.
    const ENTRY_BYTES: usize = OVERHEAD_BYTES + 1 + CHUNK_OVERHEAD_BYTES;

    fn key(query: &str) -> Key {
        Key { zip: Zip::Unknown, query: query.into(), encoding: Encoding::Identity }
    }

    fn kept(seq: u64, bytes: usize) -> Arc<CachedResponse> {
        let version = ZipVersion { history: 1, seq: Seq(seq) };
        Arc::new(CachedResponse { version, chunks: vec![Bytes::from(vec![0; bytes])], next: None })
    }

    #[test]
    fn the_least_recently_used_response_is_dropped_first() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(3 * (1_000 + ENTRY_BYTES), 1_000, gauge.clone());
        for query in ["a", "b", "c"] {
            cache.put(key(query), kept(1, 1_000));
        }
        assert!(cache.get(&key("a")).is_some());
        cache.put(key("d"), kept(1, 1_000));
        assert!(cache.get(&key("b")).is_none());
        assert!(cache.get(&key("a")).is_some() && cache.get(&key("d")).is_some());
        assert_eq!(gauge.get(), 3 * (1_000 + ENTRY_BYTES as i64));
    }

    #[test]
    fn a_response_has_one_writer_at_a_time() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(10_000, 5_000, gauge.clone());
        let first = cache.writer(key("a"));
        assert!(first.is_some() && cache.writer(key("a")).is_none());
        assert!(cache.writer(key("b")).is_some());
        drop(first);
        assert!(cache.writer(key("a")).is_some());
    }

    #[test]
    fn writers_are_bounded_by_their_bytes_and_not_by_their_number() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(10_000, 5_000, gauge.clone());
        let zeroes = |bytes| Bytes::from(vec![0; bytes]);
        let write = |query: &str, bytes| cache.writer(key(query))?.add(&zeroes(bytes));
        assert!(write("a", 5_001).is_none(), "exceeds the entry limit");
        let small: Vec<_> = ('A'..='M').map(|name| write(&name.to_string(), 100)).collect();
        assert!(small.iter().all(Option::is_some), "13 small writers fit");
        assert!(write("a", 0).is_none(), "367 bytes are left, and it takes 641");
        drop(small);
        let first = write("a", 4_000).expect("all memory was released");
        let second = write("b", 4_000).expect("half of it is left");
        assert!(cache.writer(key("c")).and_then(|one| one.add(&zeroes(78))).is_none());
        let first = first.add(&zeroes(400)).expect("718 bytes are left");
        assert!(second.add(&zeroes(63)).is_none(), "190 bytes are left, and it takes 191");
        assert_eq!(
            cache.writers().bytes,
            4_400 + ENTRY_BYTES + CHUNK_OVERHEAD_BYTES,
            "its memory was released"
        );
        drop(first);
        let left = cache.writers();
        assert!(left.bytes == 0 && left.keys.is_empty());
    }

    #[test]
    fn a_committed_response_is_found_and_no_longer_counts_as_a_writer() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(10_000, 5_000, gauge.clone());
        let chunks = [Bytes::from("one"), Bytes::from("two")];
        let none = cache.writer(key("a")).expect("there is no writer");
        let one = none.add(&chunks[0]).expect("is small");
        one.add(&chunks[1]).expect("is small").commit(kept(7, 0).version);
        let found = cache.get(&key("a")).expect("it is kept");
        assert_eq!((found.version.seq, &found.chunks[..]), (Seq(7), &chunks[..]));
        assert_eq!(gauge.get(), (6 + ENTRY_BYTES + CHUNK_OVERHEAD_BYTES) as i64);
        assert_eq!(cache.writers().bytes, 0);
    }

    #[test]
    fn writers_displace_the_least_recently_used_responses() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(4 * (1_000 + ENTRY_BYTES), 4_000, gauge.clone());
        for query in ["a", "b", "c"] {
            cache.put(key(query), kept(1, 1_000));
        }
        let write = |bytes| cache.writer(key("d"))?.add(&Bytes::from(vec![0; bytes]));
        let one = write(1_000).expect("it fits without eviction");
        assert!(cache.get(&key("a")).is_some());
        let two = one.add(&Bytes::from(vec![0; 1_000])).expect("an entry is evicted");
        assert!(cache.get(&key("b")).is_none() && cache.get(&key("a")).is_some());
        two.commit(kept(1, 0).version);
        assert!(cache.get(&key("d")).is_some() && cache.get(&key("c")).is_some());
        assert_eq!(gauge.get(), (4_000 + 3 * ENTRY_BYTES + CHUNK_OVERHEAD_BYTES) as i64);
    }

    #[test]
    fn a_newer_response_replaces_the_older_one() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(10_000, 10_000, gauge.clone());
        cache.put(key("a"), kept(1, 100));
        cache.put(key("a"), kept(2, 50));
        assert_eq!(cache.get(&key("a")).map(|kept| kept.version.seq), Some(Seq(2)));
        assert_eq!(gauge.get(), 50 + ENTRY_BYTES as i64);
        cache.put(key("b"), kept(1, 20_000));
        assert!(cache.get(&key("b")).is_none(), "larger than the cache");
    }

    #[test]
    fn keys_count_towards_the_limit() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(10_000, 10_000, gauge.clone());
        let long = |name: &str| key(&name.repeat(4_000));
        for name in ["a", "b", "c"] {
            cache.put(long(name), kept(1, 1));
        }
        assert!(cache.get(&long("a")).is_none() && cache.get(&long("b")).is_some());
        assert_eq!(gauge.get(), 2 * (4_000 + ENTRY_BYTES as i64));
        let writers = ["d", "e", "f"].map(|name| cache.writer(long(name)));
        assert_eq!(writers.each_ref().map(Option::is_some), [true, true, false]);
    }

    #[test]
    fn a_lookup_does_not_keep_its_copy_of_the_key() {
        let cache = Cache::new(10_000, 10_000, Arc::default());
        cache.put(key("a"), kept(1, 1));
        let copy = key("a");
        assert!(cache.get(&copy).is_some());
        assert_eq!(Arc::strong_count(&copy.query), 1);
    }

    #[test]
    fn an_evicted_response_counts_until_it_has_been_sent() {
        let cache = Cache::new(10_000, 10_000, Arc::default());
        cache.put(key("a"), kept(1, 6_000));
        let sending = cache.get(&key("a"));
        cache.put(key("b"), kept(1, 6_000));
        assert!(cache.get(&key("b")).is_none());
        drop(sending);
        cache.put(key("b"), kept(1, 6_000));
        assert!(cache.get(&key("b")).is_some());
    }
}
