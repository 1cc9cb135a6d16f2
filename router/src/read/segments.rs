//! Builds gzip responses from cached segments, so that one write recompresses only its neighbours.
//!
//! Segment boundaries depend on listing IDs rather than positions, so an insertion does not shift
//! them. Each segment is compressed independently and ends on a byte boundary. Their concatenation
//! is one ordinary deflate stream, and its checksum is combined from theirs.
//!
//! A segment is identified by the IDs and revisions of its rows, so it can never be stale.
//! Concurrent readers share each compression, but never wait for each other's clients.

use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use platbook_protocol::slot::hash;
use tokio::sync::OnceCell;

use super::cache::{Cache, CachedResponse, Key};
use super::encoding::GZIP_LEVEL;
use super::etag::ZipVersion;
use super::scan::ScannedRow;

/// The average number of rows per segment.
const ROWS: u64 = 64;
/// The uncompressed size at which a segment ends regardless of its IDs.
const RAW_BYTES_MAX: usize = 2 << 20;
/// A gzip header without a file name or time (RFC 1952).
pub(crate) const HEADER: Bytes = Bytes::from_static(b"\x1f\x8b\x08\0\0\0\0\0\0\xff");

/// Groups consecutive rows into segments.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    rows: Vec<ScannedRow>,
    raw_bytes: usize,
}

impl Splitter {
    /// Adds a row, and returns the segment that it completes.
    pub(crate) fn push(&mut self, row: ScannedRow) -> Option<Vec<ScannedRow>> {
        self.raw_bytes += row.raw_bytes();
        let is_last = hash(&row.id).is_multiple_of(ROWS) || self.raw_bytes >= RAW_BYTES_MAX;
        self.rows.push(row);
        is_last.then(|| std::mem::take(self).rows)
    }

    /// Returns the remaining rows, if there are any.
    pub(crate) fn finish(&mut self) -> Option<Vec<ScannedRow>> {
        Some(std::mem::take(self).rows).filter(|rows| !rows.is_empty())
    }
}

/// A compressed part of a response.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) deflated: Bytes,
    /// The CRC-32 and length of the uncompressed text.
    checksum: u32,
    raw_bytes: u32,
}

impl Segment {
    pub(crate) fn compress(text: &[u8]) -> std::io::Result<Segment> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL));
        encoder.write_all(text)?;
        // A sync flush aligns the output without marking a block as final.
        encoder.flush()?;
        let deflated = Bytes::copy_from_slice(encoder.get_ref());
        Ok(Segment { deflated, checksum: crc32fast::hash(text), raw_bytes: text.len() as u32 })
    }

    fn to_entry(&self, version: ZipVersion) -> CachedResponse {
        let trailer = [self.checksum, self.raw_bytes].map(u32::to_le_bytes).concat();
        CachedResponse { version, chunks: vec![self.deflated.clone(), trailer.into()], next: None }
    }

    fn from_entry(entry: &CachedResponse) -> Option<Segment> {
        let [deflated, trailer] = &entry.chunks[..] else { return None };
        let ([checksum, raw_bytes], []) = trailer.as_chunks() else { return None };
        let [checksum, raw_bytes] = [*checksum, *raw_bytes].map(u32::from_le_bytes);
        Some(Segment { deflated: deflated.clone(), checksum, raw_bytes })
    }
}

/// The checksum and length of the segments sent so far.
#[derive(Default)]
pub(crate) struct Trailer {
    checksum: Hasher,
    raw_bytes: u32,
}

impl Trailer {
    pub(crate) fn add(&mut self, segment: &Segment) {
        let Segment { checksum, raw_bytes, .. } = *segment;
        self.checksum.combine(&Hasher::new_with_initial_len(checksum, raw_bytes.into()));
        self.raw_bytes = self.raw_bytes.wrapping_add(raw_bytes);
    }

    /// Returns the final block, which stores the short text `end` uncompressed, and the trailer.
    pub(crate) fn finish(mut self, end: &[u8]) -> Bytes {
        const FINAL_STORED_BLOCK: u8 = 1;
        self.checksum.update(end);
        let length = end.len() as u16;
        let lengths = [length, !length].map(u16::to_le_bytes).concat();
        let sums = [self.checksum.finalize(), self.raw_bytes.wrapping_add(length.into())];
        [&[FINAL_STORED_BLOCK], &lengths[..], end, &sums.map(u32::to_le_bytes).concat()]
            .concat()
            .into()
    }
}

/// Returns the cache key of a segment of the response `key`.
pub(crate) fn key_of(key: &Key, version: ZipVersion, rows: &[ScannedRow], is_first: bool) -> Key {
    let mut identity = [&version.history.to_le_bytes()[..], &[u8::from(is_first)]].concat();
    for row in rows {
        identity.extend_from_slice(&row.revision.0.to_le_bytes());
        identity.extend_from_slice(&row.id);
        identity.push(0);
    }
    identity.extend_from_slice(key.query.as_bytes());
    Key { query: format!("segment {}", blake3::hash(&identity)).into(), ..key.clone() }
}

/// Stores segments in the response cache, and coalesces concurrent misses.
pub(crate) struct Segments {
    cache: Arc<Cache>,
    pending: Mutex<HashMap<Key, Weak<OnceCell<Segment>>>>,
}

impl Segments {
    pub(crate) fn new(cache: Arc<Cache>) -> Segments {
        Segments { cache, pending: Mutex::default() }
    }

    /// Returns a segment, awaiting `compress` only if it is neither cached nor being compressed.
    pub(crate) async fn get_or_compress<E>(
        &self,
        key: Key,
        version: ZipVersion,
        compress: impl Future<Output = Result<Segment, E>>,
    ) -> Result<Segment, E> {
        let cached = || self.cache.get(&key).and_then(|entry| Segment::from_entry(&entry));
        if let Some(segment) = cached() {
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
            let segment = compress.await?;
            self.cache.put(key.clone(), Arc::new(segment.to_entry(version)));
            Ok(segment)
        };
        cell.get_or_try_init(fill).await.cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use platbook_protocol::{Seq, Zip};

    use super::*;
    use crate::read::encoding::Encoding;

    #[test]
    fn segments_form_one_gzip_member() {
        for texts in [&[][..], &["[one"], &["[one", &",two".repeat(90_000), ",three"]] {
            let (mut gzip, mut trailer) = (HEADER.to_vec(), Trailer::default());
            for text in texts {
                let segment = Segment::compress(text.as_bytes()).unwrap();
                trailer.add(&segment);
                gzip.extend_from_slice(&segment.deflated);
            }
            gzip.extend_from_slice(&trailer.finish(b"]"));
            let mut decoded = String::new();
            flate2::read::GzDecoder::new(&gzip[..]).read_to_string(&mut decoded).unwrap();
            assert_eq!(decoded, texts.concat() + "]");
        }
    }

    #[test]
    fn an_insertion_changes_only_one_segment() {
        let split = |skipped: usize| -> Vec<Vec<ScannedRow>> {
            let row = |n: usize| ScannedRow { id: n.to_string().into(), ..ScannedRow::default() };
            let mut splitter = Splitter::default();
            (0..2_000).filter(|n| *n != skipped).filter_map(|n| splitter.push(row(n))).collect()
        };
        let (before, after) = (split(100), split(usize::MAX));
        assert!(after.len() > 15);
        assert_eq!(after.iter().filter(|segment| !before.contains(segment)).count(), 1);
    }

    #[tokio::test]
    async fn concurrent_and_later_readers_share_one_compression() {
        let segments = Segments::new(Cache::new(10_000, 10_000, Arc::default()));
        let key = Key { zip: Zip::Unknown, query: "q".into(), encoding: Encoding::Gzip };
        let (version, calls) = (ZipVersion { history: 1, seq: Seq(1) }, AtomicUsize::new(0));
        let read = || {
            segments.get_or_compress(key.clone(), version, async {
                calls.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Segment::compress(b"text")
            })
        };
        let (first, second) = tokio::try_join!(read(), read()).unwrap();
        let later = read().await.unwrap();
        assert_eq!(calls.load(Ordering::Relaxed), 1);
        assert!(first.deflated == second.deflated && first.checksum == later.checksum);
    }
}
