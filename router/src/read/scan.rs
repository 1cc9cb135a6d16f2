//! Decodes a streamed ZIP as it arrives.

use bytes::{Buf, Bytes, BytesMut};
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::frame::FrameHead;
use platbook_protocol::rpc::scan::{DIGEST, END, ROW, ROW_HEAD_BYTES, UNCHANGED};
use platbook_protocol::rpc::{RpcError, ZipState};
use platbook_protocol::{Digest, Revision};

/// Maximum size of the scan header.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum combined size of a summary and frame, which allows for an incompressible 1 MiB listing.
const ROW_BYTES_MAX: usize = 2 << 20;
/// Target decompressed size of a chunk of rows. Several chunks are buffered per client.
const PIECE_BYTES: usize = 160 << 10;

/// The node has skipped rows that the router did not claim to have.
pub(crate) const UNKNOWN_RANGE: ScanError =
    ScanError::Malformed { reason: "an unknown range is reported as unchanged" };

/// An error decoding a scan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScanError {
    /// The stream ended without an end marker.
    #[error("the scan was truncated")]
    Cut,
    /// The header could not be decoded.
    #[error("invalid scan header: {0}")]
    Head(#[from] CodecError),
    /// A length or tag is invalid.
    #[error("scan is malformed: {reason}")]
    Malformed {
        /// A description of the problem.
        reason: &'static str,
    },
}

/// One listing as it is streamed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScannedRow {
    /// The listing's id.
    pub(crate) id: Bytes,
    /// The listing's revision.
    pub(crate) revision: Revision,
    /// The hash of the listing. The scan of a whole shard has none.
    pub(crate) digest: Option<Digest>,
    /// The encoded summary.
    pub(crate) summary: Bytes,
    /// Compressed listing.
    pub(crate) frame: Bytes,
}

impl ScannedRow {
    /// Returns whether this is not a listing but the cursor of a resumable scan, held in `frame`.
    pub(crate) fn is_cursor(&self) -> bool {
        self.id.is_empty()
    }

    /// Returns the decompressed size of the listing.
    pub(crate) fn raw_bytes(&self) -> usize {
        if self.is_cursor() { 0 } else { FrameHead::raw_bytes_of(&self.frame) }
    }
}

/// The next item in the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scanned {
    /// More bytes are needed.
    Nothing,
    /// A listing.
    Row(ScannedRow),
    /// The rows of the known range with this index.
    Unchanged(usize),
    /// The end.
    End,
}

/// Incrementally decodes the header and then the rows, buffering at most one chunk and one row.
#[derive(Debug, Default)]
pub(crate) struct ScanDecoder {
    held: Bytes,
    /// The digest of the next row.
    digest: Option<Digest>,
    end: Option<End>,
}

/// How a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// Whether a limit stopped it, so that more may follow.
    pub(crate) is_limited: bool,
}

impl ScanDecoder {
    /// Appends a chunk of input.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        // Most chunks start with a row, and are decoded without being copied.
        if self.held.is_empty() {
            self.held = chunk;
            return;
        }
        let mut held = BytesMut::from(std::mem::take(&mut self.held));
        held.extend_from_slice(&chunk);
        self.held = held.freeze();
    }

    /// Returns the header once it has fully arrived.
    pub(crate) fn head(&mut self) -> Result<Option<Result<ZipState, RpcError>>, ScanError> {
        let Some((length, rest)) = self.held.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > HEAD_BYTES_MAX {
            return Err(ScanError::Malformed { reason: "the header is too long" });
        }
        let Some(encoded) = rest.get(..length) else { return Ok(None) };
        let head = codec::decode(encoded)?;
        self.held.advance(4 + length);
        Ok(Some(head))
    }

    /// Returns the complete rows received so far, up to about `PIECE_BYTES`.
    pub(crate) fn rows(&mut self) -> Result<Vec<ScannedRow>, ScanError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while bytes < PIECE_BYTES && self.end.is_none() {
            let row = match self.next()? {
                Scanned::Row(row) => row,
                Scanned::Unchanged(_) => return Err(UNKNOWN_RANGE),
                Scanned::Nothing | Scanned::End => break,
            };
            bytes += row.raw_bytes();
            rows.push(row);
        }
        Ok(rows)
    }

    /// Returns the end marker once it has been decoded.
    pub(crate) fn end(&self) -> Option<End> {
        self.end
    }

    /// Decodes the next item.
    pub(crate) fn next(&mut self) -> Result<Scanned, ScanError> {
        if let Some(&[DIGEST, ref digest @ ..]) = self.held.first_chunk::<17>()
            && self.digest.is_none()
        {
            self.digest = Some(Digest(*digest));
            self.held.advance(17);
        }
        match self.held.first() {
            None => Ok(Scanned::Nothing),
            Some(_) if self.end.is_some() => {
                Err(ScanError::Malformed { reason: "data after the end marker" })
            }
            Some(&END) => match self.held.get(1) {
                None => Ok(Scanned::Nothing),
                Some(&limited @ (0 | 1)) => {
                    self.held.advance(2);
                    self.end = Some(End { is_limited: limited == 1 });
                    Ok(Scanned::End)
                }
                Some(_) => Err(ScanError::Malformed { reason: "invalid end marker" }),
            },
            Some(&ROW) => self.row(),
            Some(&DIGEST) if self.digest.is_none() => Ok(Scanned::Nothing),
            Some(&UNCHANGED) if self.held.len() < 3 => Ok(Scanned::Nothing),
            Some(&UNCHANGED) => {
                self.held.advance(1);
                Ok(Scanned::Unchanged(self.held.get_u16_le().into()))
            }
            Some(_) => Err(ScanError::Malformed { reason: "unknown record tag" }),
        }
    }

    /// Checks, at the end of the stream, that the end marker was received.
    pub(crate) fn finish(&self) -> Result<(), ScanError> {
        if self.end.is_some() { Ok(()) } else { Err(ScanError::Cut) }
    }

    fn row(&mut self) -> Result<Scanned, ScanError> {
        let Some(head) = self.held.first_chunk::<ROW_HEAD_BYTES>() else {
            return Ok(Scanned::Nothing);
        };
        let [_, i0, i1, revision @ .., s0, s1, f0, f1, f2, f3] = *head;
        let id_bytes = usize::from(u16::from_le_bytes([i0, i1]));
        let summary_bytes = usize::from(u16::from_le_bytes([s0, s1]));
        let frame_bytes = u32::from_le_bytes([f0, f1, f2, f3]) as usize;
        if summary_bytes + frame_bytes > ROW_BYTES_MAX {
            return Err(ScanError::Malformed { reason: "a row is too long" });
        }
        let length = ROW_HEAD_BYTES + id_bytes + summary_bytes + frame_bytes;
        if self.held.len() < length {
            return Ok(Scanned::Nothing);
        }
        let row = self.held.split_to(length);
        let id = row.slice(ROW_HEAD_BYTES..ROW_HEAD_BYTES + id_bytes);
        let frame = row.slice(length - frame_bytes..);
        let summary = row.slice(ROW_HEAD_BYTES + id_bytes..length - frame_bytes);
        let revision = Revision(u64::from_le_bytes(revision));
        Ok(Scanned::Row(ScannedRow { id, revision, digest: self.digest.take(), summary, frame }))
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;
    use platbook_protocol::frame::Compressor;
    use platbook_protocol::rpc::scan::{push_digest, push_row, push_unchanged};

    use super::*;

    fn stream() -> (Vec<u8>, ZipState) {
        let state = ZipState { count: 2, bytes: 9, seq: Seq(5), shard_seq: Seq(7) };
        let head = codec::encode(&Ok::<ZipState, RpcError>(state));
        let mut bytes = (head.len() as u32).to_le_bytes().to_vec();
        bytes.extend_from_slice(&head);
        push_digest(&mut bytes, Digest([7; 16]));
        push_row(&mut bytes, "a", Revision(1), b"sum", b"frame");
        push_unchanged(&mut bytes, 300);
        push_row(&mut bytes, "b", Revision(2), b"", b"");
        bytes.extend_from_slice(&[END, 1]);
        (bytes, state)
    }

    fn read(bytes: &[u8], chunk_bytes: usize) -> Result<(ZipState, Vec<ScannedRow>), ScanError> {
        let mut decoder = ScanDecoder::default();
        let (mut state, mut rows) = (None, Vec::new());
        for chunk in bytes.chunks(chunk_bytes) {
            decoder.push(chunk.to_vec().into());
            if state.is_none() {
                state = decoder.head()?.map(|head| head.expect("no refusal"));
            }
            while state.is_some() {
                match decoder.next()? {
                    Scanned::Nothing => break,
                    Scanned::Row(row) => rows.push(row),
                    Scanned::Unchanged(index) => assert_eq!((index, rows.len()), (300, 1)),
                    Scanned::End => assert_eq!(decoder.end(), Some(End { is_limited: true })),
                }
            }
        }
        decoder.finish()?;
        Ok((state.expect("a head"), rows))
    }

    #[test]
    fn decoding_is_independent_of_chunk_boundaries() {
        let (bytes, state) = stream();
        for chunk_bytes in 1..=bytes.len() {
            let (found, rows) = read(&bytes, chunk_bytes).expect("a whole stream");
            assert_eq!(found, state);
            assert_eq!(rows.len(), 2);
            assert_eq!([rows[0].digest, rows[1].digest], [Some(Digest([7; 16])), None]);
            assert_eq!((&rows[0].id[..], &rows[0].frame[..]), (&b"a"[..], &b"frame"[..]));
        }
    }

    #[test]
    fn chunks_are_bounded_by_decompressed_size() {
        let listing = vec![b' '; PIECE_BYTES / 2];
        let frame = Compressor::try_new(None).unwrap().compress(&listing).unwrap();
        assert!(frame.len() * 1_000 < listing.len(), "{} bytes", frame.len());
        let mut bytes = Vec::new();
        (0..5).for_each(|_| push_row(&mut bytes, "a", Revision(1), b"", &frame));
        bytes.extend_from_slice(&[END, 0]);
        let mut decoder = ScanDecoder::default();
        decoder.push(bytes.into());
        for expected in [2, 2, 1, 0] {
            assert_eq!(decoder.rows().unwrap().len(), expected);
        }
        assert_eq!(decoder.end(), Some(End { is_limited: false }));
    }

    #[test]
    fn a_missing_end_marker_is_reported_as_truncation() {
        let (bytes, _) = stream();
        for length in 60..bytes.len() {
            assert_eq!(read(&bytes[..length], 16), Err(ScanError::Cut), "{length} bytes");
        }
    }

    #[test]
    fn malformed_input_is_rejected() {
        let (mut bytes, _) = stream();
        bytes.push(ROW);
        assert!(matches!(read(&bytes, 1_000), Err(ScanError::Malformed { .. })));
        let mut decoder = ScanDecoder::default();
        decoder.push(Bytes::from_static(&[0xff; 4]));
        assert!(decoder.head().is_err());
    }
}
