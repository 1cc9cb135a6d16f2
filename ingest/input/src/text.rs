//! Transcodes decompressed input to UTF-8.

use bytes::{Buf, Bytes};
use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::chunks::{Chunks, Pull};
use crate::decompress::Decompressor;
use crate::error::ShapeError;
use crate::foreign;
use crate::options::Encoding;

/// Maximum number of bytes decoded per step.
const PIECE_BYTES: usize = 64 << 10;

/// Replaces a malformed character. It is invalid UTF-8, so only the affected record is rejected.
const BROKEN: u8 = 0xFF;

/// The length of the longest byte order mark.
const MARK_BYTES_MAX: usize = 3;

/// Converts raw input into UTF-8 text.
pub(crate) struct Text {
    unpacker: Decompressor,
    /// Decompressed bytes that have not been decoded yet.
    chunks: Chunks,
    /// The encoding that a byte order mark or the caller has stated.
    encoding: Option<Encoding>,
    decoder: Option<Decoder>,
}

impl Text {
    pub(crate) fn new(window_log: u32, unpacked_max: u64) -> Text {
        let (unpacker, chunks) = (Decompressor::new(window_log, unpacked_max), Chunks::default());
        Text { unpacker, chunks, encoding: None, decoder: None }
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.unpacker.push(chunk);
    }

    pub(crate) fn end(&mut self) {
        self.unpacker.end();
    }

    pub(crate) fn decoder_bytes_max(&self) -> usize {
        self.unpacker.decoder_bytes_max()
    }

    pub(crate) fn encoding(&self) -> Option<Encoding> {
        self.encoding
    }

    /// Takes the encoding from the byte order mark, or else from `given`. Returns `false` if more
    /// input is needed. It must have returned `true` once before [`Text::pull`] is called.
    pub(crate) fn start(&mut self, given: Option<Encoding>) -> Result<bool, ShapeError> {
        let head = loop {
            let is_text = foreign::recognise(&self.chunks).transpose()?.is_some();
            let head = self.chunks.peek(MARK_BYTES_MAX);
            if is_text && (head.len() == MARK_BYTES_MAX || self.chunks.is_ended()) {
                break head;
            }
            match self.unpacker.pull()? {
                Pull::Chunk(chunk) => self.chunks.push(chunk),
                Pull::Pending => return Ok(false),
                Pull::End => self.chunks.end(),
            }
        };
        self.encoding = given;
        if let Some((marked, mark_bytes)) = encoding_rs::Encoding::for_bom(&head) {
            std::io::BufRead::consume(&mut self.chunks, mark_bytes);
            self.encoding = Some(Encoding(marked));
        }
        let encoding = self.encoding.map_or(UTF_8, |stated| stated.0);
        // Otherwise every line of such a file would be rejected, without a word about the cause.
        if encoding.is_ascii_compatible() && matches!(head[..], [0, 1..=255, ..] | [1..=255, 0, ..])
        {
            return Err(foreign::UNMARKED_UTF_16);
        }
        // UTF-8 passes without a copy, and is validated record by record.
        self.decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        Ok(true)
    }

    /// Returns the next chunk of text. A character may be split across chunks.
    pub(crate) fn pull(&mut self) -> Result<Pull, ShapeError> {
        loop {
            let mut chunk = match self.chunks.take() {
                Pull::Chunk(chunk) => chunk,
                Pull::Pending | Pull::End => match self.unpacker.pull()? {
                    Pull::Chunk(chunk) => chunk,
                    Pull::Pending => return Ok(Pull::Pending),
                    Pull::End => {
                        let rest = self.decoder.take().map(|mut last| decode(&mut last, &[], true));
                        let rest = rest.filter(|rest| !rest.is_empty());
                        return Ok(rest.map_or(Pull::End, Pull::Chunk));
                    }
                },
            };
            let Some(decoder) = &mut self.decoder else { return Ok(Pull::Chunk(chunk)) };
            let piece = chunk.split_to(chunk.len().min(PIECE_BYTES));
            if chunk.has_remaining() {
                self.chunks.push_front(chunk);
            }
            let text = decode(decoder, &piece, false);
            if !text.is_empty() {
                return Ok(Pull::Chunk(text));
            }
        }
    }
}

fn decode(decoder: &mut Decoder, mut piece: &[u8], is_last: bool) -> Bytes {
    let capacity = decoder.max_utf8_buffer_length_without_replacement(piece.len());
    let mut text = vec![0; capacity.expect("the chunk size is bounded") + piece.len() + 1];
    let mut filled = 0;
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(piece, &mut text[filled..], is_last);
        piece = &piece[read..];
        filled += written;
        match result {
            DecoderResult::InputEmpty => break,
            DecoderResult::OutputFull => text.resize(text.len() + piece.len() * 3 + 16, 0),
            DecoderResult::Malformed(_, _) => {
                if filled == text.len() {
                    text.push(0);
                }
                text[filled] = BROKEN;
                filled += 1;
            }
        }
    }
    text.truncate(filled);
    // Records are slices of this buffer, which was sized for the worst case.
    text.shrink_to_fit();
    text.into()
}

/// Replaces a carriage return with a line feed.
pub(crate) fn feed_for_return(byte: &mut u8) {
    if *byte == b'\r' {
        *byte = b'\n';
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decompress::WINDOW_LOG;

    fn read(bytes: &[u8], chunk_bytes: usize, given: Option<&str>) -> Vec<u8> {
        let given = given.map(|name| name.parse().unwrap());
        let mut text = Text::new(WINDOW_LOG, u64::MAX);
        let mut chunks = bytes.chunks(chunk_bytes);
        let mut found = Vec::new();
        let mut more = |text: &mut Text| match chunks.next() {
            Some(chunk) => text.push(Bytes::copy_from_slice(chunk)),
            None => text.end(),
        };
        while !text.start(given).unwrap() {
            more(&mut text);
        }
        loop {
            match text.pull().unwrap() {
                Pull::Chunk(chunk) => found.extend_from_slice(&chunk),
                Pull::Pending => more(&mut text),
                Pull::End => return found,
            }
        }
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn transcoding_is_independent_of_chunk_boundaries() {
        let text = "{\"City\":\"Québec 🏠\"}";
        let marked = format!("\u{feff}{text}");
        let cases = [
            (text.as_bytes().to_vec(), None),
            (marked.as_bytes().to_vec(), None),
            (utf16(text, u16::to_le_bytes), Some("utf-16le")),
            (utf16(text, u16::to_be_bytes), Some("utf-16be")),
            (utf16(&marked, u16::to_le_bytes), None),
            (utf16(&marked, u16::to_be_bytes), None),
        ];
        for (bytes, given) in cases {
            for chunk_bytes in 1..=bytes.len() {
                assert_eq!(read(&bytes, chunk_bytes, given), text.as_bytes());
            }
        }
    }

    #[test]
    fn the_encoding_option_applies_only_without_a_byte_order_mark() {
        let given = Some("windows-1252");
        assert_eq!(read(b"Sub-Zero\xAE \x80 5", 3, given), "Sub-Zero® € 5".as_bytes());
        assert_eq!(read("\u{feff}é".as_bytes(), 1, given), "é".as_bytes());
    }

    #[test]
    fn an_incomplete_character_becomes_invalid_utf_8() {
        let broken = [0x61, 0, 0x3D, 0xD8, 0x62, 0, 0x63];
        for chunk_bytes in 1..=broken.len() {
            let found = read(&broken, chunk_bytes, Some("utf-16le"));
            assert_eq!(found, b"a\xFFb\xFF");
        }
    }

    #[test]
    fn short_texts_are_read() {
        for text in ["", "1", "ab", "abc"] {
            assert_eq!(read(text.as_bytes(), 1, None), text.as_bytes());
        }
    }
}
