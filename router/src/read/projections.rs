//! Caches the selected fields of each listing, so that a query with another filter or page need not
//! decompress it again.
//!
//! An entry is stored under a hash of the listing's content, so it cannot be stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use platbook_protocol::Zip;

use super::cache::{Cache, Entry, Key};
use super::encoding::Encoding;
use super::fields::Fields;
use super::scan::ScannedRow;

/// Larger projections would evict more than they save.
const BYTES_MAX: usize = 1 << 10;

struct Projection(Box<[u8]>);

impl Entry for Projection {
    fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// The cached projections that one response uses. Clones share its allowance.
#[derive(Clone)]
pub(crate) struct Projections {
    cache: Arc<Cache>,
    zip: Zip,
    scope: blake3::Hash,
    /// How much the response may still add, so that one large ZIP cannot evict everything else.
    bytes_left: Arc<AtomicUsize>,
}

impl Projections {
    pub(crate) fn new(
        cache: Arc<Cache>,
        zip: Zip,
        fields: &Fields,
        bytes_max: usize,
    ) -> Projections {
        let scope = blake3::hash(format!("{fields:?}").as_bytes());
        Projections { cache, zip, scope, bytes_left: Arc::new(bytes_max.into()) }
    }

    /// Appends the projection of a row, calling `project` only if it is not cached.
    pub(crate) fn append<E>(
        &self,
        row: &ScannedRow,
        out: &mut Vec<u8>,
        project: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(digest) = row.digest else { return project(out) };
        let mut hasher = blake3::Hasher::new_keyed(self.scope.as_bytes());
        let hash = hasher.update(&digest.0).update(&row.revision.0.to_le_bytes()).finalize();
        let query = hash.to_hex().as_str().into();
        let key = Key { zip: self.zip, query, encoding: Encoding::Identity };
        if let Some(cached) = self.cache.find::<Projection>(&key) {
            out.extend_from_slice(&cached.0);
            return Ok(());
        }
        let start = out.len();
        project(out)?;
        let bytes = out.len() - start;
        let take = |left: usize| left.checked_sub(key.bytes() + bytes);
        if bytes <= BYTES_MAX
            && self.bytes_left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
        {
            self.cache.put(key, Arc::new(Projection(out[start..].into())));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Digest;
    use platbook_server::metrics::Gauge;

    use super::*;

    #[test]
    fn a_projection_is_reused_only_for_the_same_content_and_fields() {
        let cache = Cache::new(100_000, 100_000, Arc::default());
        let append = |fields: &str, digest: Option<u8>, text: &str| {
            let row =
                ScannedRow { digest: digest.map(|d| Digest([d; 16])), ..ScannedRow::default() };
            let mut out = b"[".to_vec();
            let project = |out: &mut Vec<u8>| {
                out.extend(text.as_bytes());
                Ok::<_, ()>(())
            };
            let projections =
                Projections::new(cache.clone(), Zip::Unknown, &Fields::parse(fields), 10_000);
            projections.append(&row, &mut out, project).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!([append("a", Some(1), "1"), append("a", Some(1), "2")], ["[1", "[1"]);
        assert_eq!([append("a", Some(2), "3"), append("a,b", Some(1), "4")], ["[3", "[4"]);
        assert_eq!([append("a", None, "5"), append("a", None, "6")], ["[5", "[6"]);
        append("a", Some(3), &"x".repeat(BYTES_MAX + 1));
        assert_eq!(append("a", Some(3), "7"), "[7");
    }

    #[test]
    fn a_response_adds_no_more_than_its_allowance() {
        let gauge = Arc::new(Gauge::default());
        let cache = Cache::new(100_000, 100_000, gauge.clone());
        let projections = Projections::new(cache, Zip::Unknown, &Fields::parse("a"), 5_000);
        for digest in 0..100 {
            let row = ScannedRow { digest: Some(Digest([digest; 16])), ..ScannedRow::default() };
            projections.clone().append(&row, &mut Vec::new(), |_| Ok::<_, ()>(())).unwrap();
        }
        assert!((4_000..=5_000).contains(&gauge.get()), "{}", gauge.get());
    }
}
