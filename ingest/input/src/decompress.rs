//! Detects gzip and zstd by their magic bytes and decompresses them incrementally.

use std::io::{ErrorKind, Read};

use bytes::{Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;

use crate::chunks::{Chunks, Pull};
use crate::error::{Compression, ShapeError};

/// Maximum number of bytes decompressed per step.
const CHUNK_BYTES: usize = 64 << 10;

/// The log2 of the maximum zstd window for untrusted input. It covers all levels except `--ultra`.
pub(crate) const WINDOW_LOG: u32 = 23;
/// The limit for local files, which matches the zstd command-line tool and allows `--long`.
pub(crate) const FILE_WINDOW_LOG: u32 = 27;

/// Approximate memory of a decoder and its output buffer, excluding the zstd window.
const DECODER_BYTES: usize = 512 << 10;

const GZIP: &[u8] = &[0x1F, 0x8B];
const ZSTD: &[u8] = &[0x28, 0xB5, 0x2F, 0xFD];

/// Decompresses input, or passes it through if it is not compressed.
pub(crate) struct Decompressor {
    state: State,
    /// The largest window of zstd, as a power of two.
    window_log: u32,
    unpacked: BytesMut,
    /// Maximum total decompressed size.
    unpacked_max: u64,
    unpacked_count: u64,
    /// An error that is reported after the bytes preceding it have been returned.
    failure: Option<ShapeError>,
}

enum State {
    /// Waiting for the magic bytes.
    Start(Chunks),
    Plain(Chunks),
    Gzip(Box<MultiGzDecoder<Chunks>>),
    Zstd(Box<zstd::stream::read::Decoder<'static, Chunks>>),
}

impl Decompressor {
    pub(crate) fn new(window_log: u32, unpacked_max: u64) -> Decompressor {
        Decompressor {
            state: State::Start(Chunks::default()),
            window_log,
            unpacked: BytesMut::new(),
            unpacked_max,
            unpacked_count: 0,
            failure: None,
        }
    }

    fn chunks(&mut self) -> &mut Chunks {
        match &mut self.state {
            State::Start(chunks) | State::Plain(chunks) => chunks,
            State::Gzip(decoder) => decoder.get_mut(),
            State::Zstd(decoder) => decoder.get_mut(),
        }
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.chunks().push(chunk);
    }

    pub(crate) fn end(&mut self) {
        self.chunks().end();
    }

    /// Returns the most memory that the decoder can use, or zero unless the input is known to be
    /// compressed. Any zstd frame may ask for the largest window.
    pub(crate) fn decoder_bytes_max(&self) -> usize {
        let zstd_bytes = DECODER_BYTES + (1 << self.window_log);
        match &self.state {
            State::Start(chunks) if chunks.starts_with(GZIP) == Some(true) => DECODER_BYTES,
            State::Start(chunks) if chunks.starts_with(ZSTD) == Some(true) => zstd_bytes,
            State::Start(_) | State::Plain(_) => 0,
            State::Gzip(_) => DECODER_BYTES,
            State::Zstd(_) => zstd_bytes,
        }
    }

    /// Returns the next output, which is at most [`CHUNK_BYTES`] for compressed input.
    pub(crate) fn pull(&mut self) -> Result<Pull, ShapeError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if let State::Start(chunks) = &mut self.state {
            let (gzip, zstd) = (chunks.starts_with(GZIP), chunks.starts_with(ZSTD));
            let (Some(is_gzip), Some(is_zstd)) = (gzip, zstd) else { return Ok(Pull::Pending) };
            let chunks = std::mem::take(chunks);
            self.state = match (is_gzip, is_zstd) {
                (true, _) => State::Gzip(Box::new(MultiGzDecoder::new(chunks))),
                (_, true) => {
                    let fail = |error| damaged(Compression::Zstd, &error);
                    let decoder = zstd::stream::read::Decoder::with_buffer(chunks);
                    let mut decoder = decoder.map_err(fail)?;
                    decoder.window_log_max(self.window_log).map_err(fail)?;
                    State::Zstd(Box::new(decoder))
                }
                (false, false) => State::Plain(chunks),
            };
        }
        let pulled = match &mut self.state {
            State::Start(chunks) | State::Plain(chunks) => return Ok(chunks.take()),
            State::Gzip(decoder) => {
                unpack(decoder, &mut self.unpacked, Compression::Gzip, &mut self.failure)
            }
            State::Zstd(decoder) => {
                unpack(decoder, &mut self.unpacked, Compression::Zstd, &mut self.failure)
            }
        };
        if let Ok(Pull::Chunk(chunk)) = &pulled {
            self.unpacked_count += chunk.len() as u64;
            if self.unpacked_count > self.unpacked_max {
                let failure = ShapeError::TooLarge { limit: self.unpacked_max };
                self.failure = Some(failure.clone());
                return Err(failure);
            }
        }
        pulled
    }
}

/// Decompresses until the chunk is full or the input is exhausted.
fn unpack(
    decoder: &mut impl Read,
    unpacked: &mut BytesMut,
    packing: Compression,
    failure: &mut Option<ShapeError>,
) -> Result<Pull, ShapeError> {
    unpacked.resize(CHUNK_BYTES, 0);
    let mut filled = 0;
    let mut end = Pull::Pending;
    while filled < CHUNK_BYTES {
        match decoder.read(&mut unpacked[filled..]) {
            Ok(0) => {
                end = Pull::End;
                break;
            }
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => {
                *failure = Some(damaged(packing, &error));
                break;
            }
        }
    }
    match (filled, &failure) {
        (0, Some(failure)) => Err(failure.clone()),
        (0, None) => Ok(end),
        (CHUNK_BYTES, _) => Ok(Pull::Chunk(unpacked.split().freeze())),
        // A slice would keep the whole buffer in memory for as long as one of its records.
        (_, _) => Ok(Pull::Chunk(Bytes::copy_from_slice(&unpacked[..filled]))),
    }
}

fn damaged(packing: Compression, error: &std::io::Error) -> ShapeError {
    match error.kind() {
        ErrorKind::UnexpectedEof => ShapeError::CutOff { packing },
        _ if error.to_string().contains("too much memory") => ShapeError::Foreign {
            what: "compressed with a zstd window that needs too much memory",
            remedy: "compress it again without --long and --ultra",
        },
        _ => ShapeError::Damaged { packing, reason: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzEncoder;

    use super::*;

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(text: &[u8]) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
        encoder.include_checksum(true).unwrap();
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    /// Decompresses input in chunks of `chunk_bytes`, and returns the output and the final result.
    fn unpacked(packed: &[u8], chunk_bytes: usize) -> (Vec<u8>, Result<(), ShapeError>) {
        let mut unpacker = Decompressor::new(WINDOW_LOG, u64::MAX);
        let mut found = Vec::new();
        let mut chunks = packed.chunks(chunk_bytes);
        loop {
            match unpacker.pull() {
                Ok(Pull::Chunk(chunk)) => {
                    assert!((1..=CHUNK_BYTES.max(chunk_bytes)).contains(&chunk.len()));
                    found.extend_from_slice(&chunk);
                }
                Ok(Pull::Pending) => match chunks.next() {
                    Some(chunk) => unpacker.push(Bytes::copy_from_slice(chunk)),
                    None => unpacker.end(),
                },
                Ok(Pull::End) => return (found, Ok(())),
                Err(error) => return (found, Err(error)),
            }
        }
    }

    #[test]
    fn decompressed_size_is_limited() {
        for packed in [gzip(&[b' '; 1 << 20]), zstd(&[b' '; 1 << 20])] {
            let mut unpacker = Decompressor::new(WINDOW_LOG, 1 << 18);
            unpacker.push(packed.into());
            unpacker.end();
            let mut count = 0;
            let failure = loop {
                match unpacker.pull() {
                    Ok(Pull::Chunk(chunk)) => count += chunk.len(),
                    Ok(Pull::Pending | Pull::End) => panic!("the limit was not enforced"),
                    Err(failure) => break failure,
                }
            };
            assert_eq!((failure, count), (ShapeError::TooLarge { limit: 1 << 18 }, 1 << 18));
        }
    }

    #[test]
    fn decompression_is_independent_of_chunk_boundaries() {
        let texts: [&[u8]; 3] = [b"", b"{\"ListingKey\":\"a\"}\n", &[b'x'; 300_000]];
        for text in texts {
            let twice = |pack: fn(&[u8]) -> Vec<u8>| [pack(b"first\n"), pack(text)].concat();
            for chunk_bytes in [1, 7, 1 << 20] {
                assert_eq!(unpacked(text, chunk_bytes), (text.to_vec(), Ok(())));
                let both = ([b"first\n", text].concat(), Ok(()));
                assert_eq!(unpacked(&twice(gzip), chunk_bytes), both);
                assert_eq!(unpacked(&twice(zstd), chunk_bytes), both);
            }
        }
    }

    #[test]
    fn large_zstd_windows_are_allowed_only_for_files() {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(FILE_WINDOW_LOG).unwrap();
        encoder.write_all(b"{}").unwrap();
        let packed = Bytes::from(encoder.finish().unwrap());
        for (window_log, is_read) in [(WINDOW_LOG, false), (FILE_WINDOW_LOG, true)] {
            let mut unpacker = Decompressor::new(window_log, u64::MAX);
            unpacker.push(packed.clone());
            unpacker.end();
            let found = unpacker.pull();
            assert_eq!(found.is_ok(), is_read, "{found:?}");
            assert!(is_read || matches!(found, Err(ShapeError::Foreign { .. })), "{found:?}");
        }
    }

    #[test]
    fn truncation_and_corruption_are_reported_after_the_readable_data() {
        let text: Vec<u8> =
            (0..200_000u32).flat_map(|i| i.wrapping_mul(40_503).to_le_bytes()).collect();
        for (packed, packing) in
            [(gzip(&text), Compression::Gzip), (zstd(&text), Compression::Zstd)]
        {
            let cut = &packed[..packed.len() / 2];
            let (found, end) = unpacked(cut, 1000);
            assert_eq!(end, Err(ShapeError::CutOff { packing }));
            assert!(!found.is_empty() && text.starts_with(&found), "{packing}");
            let mut damaged = packed.clone();
            let at = packed.len() / 2;
            damaged[at..at + 40].fill(0xA5);
            let (_, end) = unpacked(&damaged, 1000);
            assert!(matches!(end, Err(ShapeError::Damaged { .. })), "{packing}: {end:?}");
        }
    }

    #[test]
    fn the_memory_of_a_decoder_is_known_before_it_starts() {
        let cases = [
            (b"plain".to_vec(), 0),
            (gzip(b"text"), DECODER_BYTES),
            (zstd(b"text"), DECODER_BYTES + (8 << 20)),
        ];
        for (input, bytes) in cases {
            let mut unpacker = Decompressor::new(WINDOW_LOG, u64::MAX);
            unpacker.push(input.into());
            assert_eq!(unpacker.decoder_bytes_max(), bytes);
            unpacker.pull().unwrap();
            assert_eq!(unpacker.decoder_bytes_max(), bytes);
        }
    }

    #[test]
    fn a_short_output_does_not_keep_a_whole_buffer() {
        let mut unpacker = Decompressor::new(WINDOW_LOG, u64::MAX);
        unpacker.push(gzip(b"text").into());
        let Ok(Pull::Chunk(chunk)) = unpacker.pull() else { panic!("there is no output") };
        assert_eq!(chunk.try_into_mut().map(|chunk| chunk.capacity()), Ok(4));
    }
}
