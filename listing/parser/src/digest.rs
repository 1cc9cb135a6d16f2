//! The 16-byte content hash that breaks ties between upserts with equal timestamps.

use platbook_protocol::{Digest, Zip};

/// Returns the first 16 bytes of the BLAKE3 hash of the minified body, `raw_modified`, the ZIP and
/// their three lengths (u64 LE). The lengths make the input unambiguous. `raw_modified` is the
/// original JSON text, or empty if absent. Digests are persisted and compared between replicas, so
/// this definition must never change.
///
/// If this build parses the price differently from releases up to 0.1 (`is_corrected`), an
/// impossible fourth length is appended. The digest then differs from the stored one, so reloading
/// the listing rewrites it.
///
/// The body comes first because BLAKE3 hashes aligned 1 KiB chunks in parallel.
pub fn digest(zip: &Zip, raw_modified: &[u8], body: &[u8], is_corrected: bool) -> Digest {
    let mut hasher = blake3::Hasher::new();
    let parts = [body, raw_modified, zip.as_bytes()];
    for part in parts {
        hasher.update(part);
    }
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
    }
    if is_corrected {
        hasher.update(&u64::MAX.to_le_bytes());
    }
    let hash = hasher.finalize();
    Digest(*hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_match_the_stored_format() {
        let zip = Zip::normalise(Some("94110"));
        let of =
            |is_corrected| digest(&zip, b"\"2024-05-06\"", b"{\"ListingKey\":\"1\"}", is_corrected);
        assert_ne!(of(true), of(false));
        let found = format!("{:?}", of(false));
        assert_eq!(found, "e7b7e7171003522ff994babb243c7d1e");
        let input = b"{}unknown\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0";
        let expected = blake3::hash(input);
        assert_eq!(digest(&Zip::Unknown, b"", b"{}", false).0, expected.as_bytes()[..16]);
    }

    #[test]
    fn moving_a_field_boundary_changes_the_digest() {
        let zip = Zip::Unknown;
        let digest = |modified, body| digest(&zip, modified, body, false);
        assert_ne!(digest(b"ab", b"c"), digest(b"a", b"bc"));
        assert_ne!(digest(b"", b"abc"), digest(b"abc", b""));
    }
}
