//! A cache that is bounded by bytes, in which concurrent requests for one key share a single load.

use std::hash::Hash;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use lru::LruCache;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

/// The charge for a short key and the bookkeeping of its entry.
const ENTRY_BYTES: usize = 512;

struct Entries<K, V> {
    /// The values with their sizes.
    values: LruCache<K, (usize, Arc<Mutex<V>>)>,
    bytes: usize,
    has_evicted: bool,
}

/// Evicts the least recently used entries when it is full. It always keeps one, however large.
pub(crate) struct Cache<K, V> {
    bytes_max: usize,
    heap_bytes: Box<dyn Fn(&V) -> usize + Send + Sync>,
    entries: std::sync::Mutex<Entries<K, V>>,
}

/// A cache of values that expire.
pub(crate) type Expiring<K, V> = Cache<K, Option<(Instant, V)>>;

/// Exclusive access to a value. Its size is charged on release, also after a cancelled load.
pub(crate) struct Entry<'a, K: Eq + Hash, V> {
    cache: &'a Cache<K, V>,
    key: K,
    pub(crate) value: OwnedMutexGuard<V>,
}

impl<K: Eq + Hash, V> Drop for Entry<'_, K, V> {
    fn drop(&mut self) {
        let size = ENTRY_BYTES + (self.cache.heap_bytes)(&self.value);
        let Entries { values, bytes, has_evicted } = &mut *self.cache.entries();
        // The entry may have been evicted and replaced while it was in use.
        if let Some((charged, value)) = values.get_mut(&self.key)
            && Arc::ptr_eq(value, OwnedMutexGuard::mutex(&self.value))
        {
            *bytes = *bytes + size - std::mem::replace(charged, size);
        }
        while *bytes > self.cache.bytes_max && values.len() > 1 {
            *bytes -= values.pop_lru().map_or(0, |(_, (charged, _))| charged);
            *has_evicted = true;
        }
    }
}

impl<K, V> Cache<K, V> {
    /// Returns whether the cache has ever been full.
    pub(crate) fn has_evicted(&self) -> bool {
        self.entries().has_evicted
    }

    fn entries(&self) -> MutexGuard<'_, Entries<K, V>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Clone + Eq + Hash, V: Default> Cache<K, V> {
    pub(crate) fn new(
        bytes_max: usize,
        heap_bytes: impl Fn(&V) -> usize + Send + Sync + 'static,
    ) -> Self {
        let entries =
            Entries { values: LruCache::unbounded(), bytes: 0, has_evicted: false }.into();
        Cache { bytes_max, heap_bytes: Box::new(heap_bytes), entries }
    }

    /// Looks at a value, unless it is absent or in use. This does not count as a use.
    pub(crate) fn peek<T>(&self, key: &K, look: impl FnOnce(&V) -> T) -> Option<T> {
        let entries = self.entries();
        entries.values.peek(key)?.1.try_lock().ok().map(|value| look(&value))
    }

    /// Returns the keys of the values that match and are not in use.
    pub(crate) fn keys_where(&self, matches: impl Fn(&V) -> bool) -> Vec<K> {
        let entries = self.entries();
        let matches = |value: &Mutex<V>| value.try_lock().is_ok_and(|value| matches(&value));
        entries.values.iter().filter(|(_, it)| matches(&it.1)).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the entry for `key`. Other callers wait while this one loads it.
    pub(crate) async fn entry(&self, key: K) -> Entry<'_, K, V> {
        let value = self.entries().values.get_or_insert(key.clone(), Default::default).1.clone();
        Entry { cache: self, key, value: value.lock_owned().await }
    }
}

impl<K: Clone + Eq + Hash, V: Clone + 'static> Expiring<K, V> {
    pub(crate) fn expiring(bytes_max: usize, heap_bytes: fn(&V) -> usize) -> Self {
        Self::new(bytes_max, move |entry| entry.as_ref().map_or(0, |(_, value)| heap_bytes(value)))
    }

    /// Returns a value that is younger than `age_max`, or loads one. Errors are not cached.
    pub(crate) async fn get_or_load<E>(
        &self,
        key: K,
        age_max: Duration,
        load: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        let mut entry = self.entry(key).await;
        if let Some((_, value)) = entry.value.as_ref().filter(|(at, _)| at.elapsed() < age_max) {
            return Ok(value.clone());
        }
        let value = load.await?;
        *entry.value = Some((Instant::now(), value.clone()));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn values_expire_and_the_least_recently_used_is_evicted() {
        let cache: Expiring<char, usize> = Cache::expiring(2 * ENTRY_BYTES, |_| 0);
        let mut loaded_at = Vec::new();
        for (second, key) in "abacaba".chars().enumerate() {
            let load = async { Ok::<_, ()>(second) };
            loaded_at.push(cache.get_or_load(key, Duration::from_secs(6), load).await.unwrap());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(loaded_at, [0, 1, 0, 3, 0, 5, 6]);
    }

    #[tokio::test]
    async fn many_small_values_leave_a_large_one_until_another_grows() {
        let cache: Cache<usize, usize> = Cache::new(1_000_000, |size| *size);
        *cache.entry(0).await.value = 600_000;
        for key in 1..500 {
            drop(cache.entry(key).await);
        }
        assert_eq!(*cache.entry(0).await.value, 600_000);
        assert!(!cache.has_evicted());
        *cache.entry(1).await.value = 600_000;
        assert!(cache.has_evicted());
        assert_eq!(cache.entries().bytes, 600_000 + ENTRY_BYTES);
        assert_eq!(*cache.entry(0).await.value, 0);
    }
}
