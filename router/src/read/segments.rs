//! Caches responses in segments, so that a write invalidates only the rows around it.
//!
//! A segment is stored under a hash of its rows' content and of the query, so it cannot be stale:
//! changed rows have another key. A [`Manifest`] lists the segments of a response's last version.
//! The router offers them to the node, which sends only the ranges that hash differently now.
//! Concurrent readers share each rendering, but never wait for each other's clients.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use platbook_protocol::rpc::scan::{KnownRange, RANGES_MAX};
use platbook_protocol::{Digest, ShardId};
use tokio::sync::OnceCell;

use super::cache::{Cache, Entry, Key};
use super::etag::ZipVersion;
use super::gzip::Checksum;

/// A run of listings in the format and encoding of a response.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    /// The separator from the previous segment, followed by the listings.
    pub(crate) bytes: Bytes,
    /// The encoded length of the separator, which the first segment of a response omits.
    pub(crate) separator_bytes: usize,
    pub(crate) rows: usize,
    /// For gzip, the checksum of the listings.
    pub(crate) checksum: Checksum,
    /// For the binary format, the dictionaries that the client needs.
    pub(crate) dictionaries: BTreeSet<u32>,
}

impl Entry for Segment {
    fn bytes(&self) -> usize {
        size_of::<Segment>() + self.bytes.len()
    }
}

/// The place of a segment in a response.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) last_id: String,
    pub(crate) digest: Digest,
    /// Whether it ends only because a cached segment follows.
    pub(crate) is_fragment: bool,
}

/// The segments of one version of a response.
#[derive(Debug)]
pub(crate) struct Manifest {
    version: ZipVersion,
    spans: Vec<Span>,
    /// False if the response was too large, and only its beginning is listed.
    is_complete: bool,
    bytes_left: usize,
}

impl Entry for Manifest {
    fn bytes(&self) -> usize {
        let ids: usize = self.spans.iter().map(|span| span.last_id.capacity()).sum();
        self.spans.capacity() * size_of::<Span>() + ids
    }
}

impl Manifest {
    /// Starts a manifest that lists at most `bytes_max` bytes of segments.
    pub(crate) fn new(version: ZipVersion, bytes_max: usize) -> Manifest {
        Manifest { version, spans: Vec::new(), is_complete: true, bytes_left: bytes_max }
    }

    /// Lists the next segment, or returns `false` if the response has become too large.
    pub(crate) fn try_push(&mut self, span: Span, segment: &Segment) -> bool {
        self.is_complete &= segment.bytes.len() <= self.bytes_left && self.spans.len() < RANGES_MAX;
        if self.is_complete {
            self.bytes_left -= segment.bytes.len();
            self.spans.push(span);
        }
        self.is_complete
    }
}

/// Derives the cache keys of a response's manifest and segments.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    response: Key,
    scope: blake3::Hash,
}

impl Keys {
    /// The binary format names the shard, and dictionaries whose IDs depend on the `history`.
    pub(crate) fn new(response: Key, history: u64, shard: ShardId) -> Keys {
        let scope = blake3::hash(format!("{history} {shard} {}", response.query).as_bytes());
        Keys { response, scope }
    }

    pub(crate) fn manifest(&self) -> Key {
        Key { query: format!("manifest {}", self.scope).into(), ..self.response }
    }

    pub(crate) fn segment(&self, digest: Digest) -> Key {
        let hash = blake3::keyed_hash(self.scope.as_bytes(), &digest.0);
        Key { query: hash.to_hex().as_str().into(), ..self.response }
    }
}

/// The cached segments of a response. Holding them here keeps them available after an eviction.
#[derive(Debug, Default)]
pub(crate) struct Previous {
    /// The version of the response, if the list is complete.
    version: Option<ZipVersion>,
    segments: Vec<(Span, Option<Arc<Segment>>)>,
}

impl Previous {
    pub(crate) fn find(cache: &Cache, keys: &Keys) -> Previous {
        let Some(manifest) = cache.find::<Manifest>(&keys.manifest()) else {
            return Previous::default();
        };
        let find = |span: &Span| (span.clone(), cache.find(&keys.segment(span.digest)));
        let segments = manifest.spans.iter().map(find).collect();
        Previous { version: manifest.is_complete.then_some(manifest.version), segments }
    }

    /// Returns the whole response, if it has this version and no segment has been evicted.
    pub(crate) fn whole(&self, version: ZipVersion) -> Option<Vec<Arc<Segment>>> {
        self.version.filter(|own| *own == version)?;
        self.segments.iter().map(|(_, segment)| segment.clone()).collect()
    }

    /// Returns the ranges to offer to the node, whose indices [`Previous::take`] accepts.
    pub(crate) fn offer(&mut self) -> Vec<KnownRange> {
        // The next range then covers the fragment's rows, so the two are resent and merged.
        self.segments.retain(|(span, _)| !span.is_fragment);
        let range = |(span, segment): &(Span, Option<Arc<Segment>>)| KnownRange {
            last: Some(span.last_id.clone()),
            digest: segment.as_ref().map(|_| span.digest),
        };
        let mut ranges: Vec<KnownRange> = self.segments.iter().map(range).collect();
        // Appended listings join the last segment instead of forming one each.
        if let (Some(_), Some(range)) = (self.version.take(), ranges.last_mut()) {
            range.last = None;
        }
        ranges
    }

    /// Takes the segment of an offered range.
    pub(crate) fn take(&mut self, index: usize) -> Option<(Span, Arc<Segment>)> {
        let (span, segment) = self.segments.get_mut(index)?;
        Some((span.clone(), segment.take()?))
    }
}

/// Stores segments in the response cache, and coalesces concurrent misses.
pub(crate) struct Segments {
    cache: Arc<Cache>,
    pending: Mutex<HashMap<Key, Weak<OnceCell<Arc<Segment>>>>>,
}

impl Segments {
    pub(crate) fn new(cache: Arc<Cache>) -> Segments {
        Segments { cache, pending: Mutex::default() }
    }

    /// Returns a segment, awaiting `render` only if it is neither cached nor being rendered.
    pub(crate) async fn get_or_render<E>(
        &self,
        key: Key,
        render: impl Future<Output = Result<Segment, E>>,
    ) -> Result<Arc<Segment>, E> {
        if let Some(segment) = self.cache.find(&key) {
            return Ok(segment);
        }
        let cell = {
            let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
            pending.retain(|_, cell| cell.strong_count() > 0);
            let cell = pending.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            pending.insert(key.clone(), Arc::downgrade(&cell));
            cell
        };
        let fill = async || {
            let segment = Arc::new(render.await?);
            self.cache.put(key, segment.clone());
            Ok(segment)
        };
        cell.get_or_try_init(fill).await.cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use platbook_protocol::{Seq, Zip};

    use super::*;
    use crate::read::encoding::Encoding;

    const VERSION: ZipVersion = ZipVersion { history: 1, seq: Seq(1) };

    fn keys(history: u64) -> Keys {
        let key = Key { zip: Zip::Unknown, query: "q".into(), encoding: Encoding::Gzip };
        Keys::new(key, history, ShardId(1))
    }

    /// Caches a response of the one-byte segments `a` to `d`, of which `b` is a fragment.
    fn cached(bytes_max: usize, evicted: &str) -> Arc<Cache> {
        let cache = Cache::new(10_000, 10_000, Arc::default());
        let mut manifest = Manifest::new(VERSION, bytes_max);
        for id in ["a", "b", "c", "d"] {
            let digest = Digest([id.as_bytes()[0]; 16]);
            let segment = Segment { bytes: id.into(), ..Segment::default() };
            manifest
                .try_push(Span { last_id: id.into(), digest, is_fragment: id == "b" }, &segment);
            if id != evicted {
                cache.put(keys(1).segment(digest), Arc::new(segment));
            }
        }
        cache.put(keys(1).manifest(), Arc::new(manifest));
        cache
    }

    #[test]
    fn only_a_complete_response_of_the_same_version_is_served_whole() {
        let is_whole = |cache: Arc<Cache>, history, seq| {
            let version = ZipVersion { history, seq: Seq(seq) };
            Previous::find(&cache, &keys(history)).whole(version).is_some()
        };
        assert!(is_whole(cached(4, ""), 1, 1));
        assert!(!is_whole(cached(4, ""), 1, 2) && !is_whole(cached(4, ""), 2, 1));
        assert!(!is_whole(cached(3, ""), 1, 1) && !is_whole(cached(4, "c"), 1, 1));
    }

    #[test]
    fn fragments_and_evicted_segments_are_requested_again() {
        let mut previous = Previous::find(&cached(4, "a"), &keys(1));
        let ranges = previous.offer();
        let offered: Vec<_> =
            ranges.iter().map(|range| (range.last.as_deref(), range.digest.is_some())).collect();
        assert_eq!(offered, [(Some("a"), false), (Some("c"), true), (None, true)]);
        assert!(previous.take(0).is_none() && previous.take(3).is_none());
        assert_eq!(previous.take(2).unwrap().1.bytes, "d");
    }

    #[tokio::test]
    async fn concurrent_and_later_readers_share_one_rendering() {
        let segments = Segments::new(Cache::new(10_000, 10_000, Arc::default()));
        let calls = AtomicUsize::new(0);
        let read = || {
            segments.get_or_render(keys(1).segment(Digest([0; 16])), async {
                calls.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok::<_, ()>(Segment::default())
            })
        };
        let (first, second) = tokio::try_join!(read(), read()).unwrap();
        let later = read().await.unwrap();
        assert_eq!(calls.load(Ordering::Relaxed), 1);
        assert!(Arc::ptr_eq(&first, &second) && Arc::ptr_eq(&first, &later));
    }
}
