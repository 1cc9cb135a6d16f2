//! The response format of a [`Scan`]: a length-prefixed (u32 LE) `Result<ZipState, RpcError>`,
//! followed by the rows and an end marker.

use bincode::{Decode, Encode};

use super::{Revision, Scan, ScanShard};
use crate::Digest;

/// The maximum number of ranges in a [`Rescan`].
pub const RANGES_MAX: usize = 4_096;

/// `POST /rpc/rescan`: streams a [`Scan`], without what the caller has or does not need. Rows have
/// [digests](push_digest), and each unchanged range is replaced by a [marker](push_unchanged).
#[derive(Clone, Debug, Encode, Decode)]
pub struct Rescan {
    /// The scan.
    pub scan: Scan,
    /// Whether rows include their frames.
    pub with_frames: bool,
    /// Adjacent ranges of IDs, from the start of the ZIP. A scan of a page ignores them.
    pub known: Vec<KnownRange>,
}

/// The IDs that follow the previous range, and the rows that the caller has for them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KnownRange {
    /// The last ID of the range, or `None` if the range extends to the end of the ZIP.
    pub last: Option<String>,
    /// The [`RangeHasher`] digest of the caller's rows, or `None` if it has lost them.
    pub digest: Option<Digest>,
}

impl KnownRange {
    /// Returns whether the range ends before `id`.
    pub fn precedes(&self, id: &str) -> bool {
        self.last.as_deref().is_some_and(|last| last < id)
    }
}

/// Identifies a sequence of rows by everything that a response can show of them.
#[derive(Clone, Debug, Default)]
pub struct RangeHasher(blake3::Hasher);

impl RangeHasher {
    /// Adds a row. `digest` is the hash of its listing.
    pub fn add(&mut self, id: &[u8], revision: Revision, digest: Digest, summary: &[u8]) {
        let mut head = [0; 28];
        head[..16].copy_from_slice(&digest.0);
        head[16..24].copy_from_slice(&revision.0.to_le_bytes());
        head[24..26].copy_from_slice(&(id.len() as u16).to_le_bytes());
        head[26..].copy_from_slice(&(summary.len() as u16).to_le_bytes());
        self.0.update(&head).update(id).update(summary);
    }

    /// Returns the digest of the rows, and starts a new sequence.
    pub fn finish(&mut self) -> Digest {
        let hash = self.0.finalize();
        self.0.reset();
        Digest(*hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes"))
    }
}

/// The tag of a listing's digest (16 bytes), which precedes its row.
pub const DIGEST: u8 = 2;
/// The tag that stands for the rows of a [`KnownRange`]. It is followed by its index (u16 LE).
pub const UNCHANGED: u8 = 3;

/// Appends the digest of the next row.
pub fn push_digest(out: &mut Vec<u8>, digest: Digest) {
    out.push(DIGEST);
    out.extend_from_slice(&digest.0);
}

/// Appends the marker of an unchanged range, whose index is below [`RANGES_MAX`].
pub fn push_unchanged(out: &mut Vec<u8>, index: usize) {
    out.push(UNCHANGED);
    out.extend_from_slice(&(index as u16).to_le_bytes());
}

/// `POST /rpc/resume-scan`: like [`ScanShard`], with [cursors](push_cursor) between the rows.
#[derive(Clone, Debug, Encode, Decode)]
pub struct ResumeScan {
    /// A cursor from this shard or one of its ancestors, or empty to start at the first row.
    pub cursor: Vec<u8>,
    /// The scan. It must be the last field, because its encoding has an optional suffix.
    pub scan: ScanShard,
}

/// Appends a cursor, which is encoded as a row without an ID whose frame is the cursor.
pub fn push_cursor(out: &mut Vec<u8>, cursor: &[u8]) {
    push_row(out, "", Revision(0), &[], cursor);
}

/// The tag of a row. It is followed by the ID length (u16 LE), revision (u64 LE), summary length
/// (u16 LE), frame length (u32 LE), ID, summary and frame.
pub const ROW: u8 = 1;
/// The tag of the end marker. It is followed by 1 if the scan reached its limit and 0 otherwise. A
/// stream without this marker is truncated.
pub const END: u8 = 0;
/// Size of the row header that precedes the ID.
pub const ROW_HEAD_BYTES: usize = 17;

/// Appends one row.
pub fn push_row(out: &mut Vec<u8>, id: &str, revision: Revision, summary: &[u8], frame: &[u8]) {
    out.push(ROW);
    out.extend_from_slice(&(id.len() as u16).to_le_bytes());
    out.extend_from_slice(&revision.0.to_le_bytes());
    out.extend_from_slice(&(summary.len() as u16).to_le_bytes());
    out.extend_from_slice(&(frame.len() as u32).to_le_bytes());
    out.extend_from_slice(id.as_bytes());
    out.extend_from_slice(summary);
    out.extend_from_slice(frame);
}
