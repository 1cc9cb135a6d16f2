//! Detects the encoding of decompressed input and transcodes it to UTF-8.

use bytes::{Buf, Bytes};
use encoding_rs::{Decoder, DecoderResult, UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::chunks::{Chunks, Pull};
use crate::decompress::Decompressor;
use crate::error::ShapeError;
use crate::foreign;
use crate::options::Encoding;

/// Maximum number of bytes decoded per step.
const PIECE_BYTES: usize = 64 << 10;

/// Replaces a malformed character. It is invalid UTF-8, so only the affected record is rejected.
const BROKEN: u8 = 0xFF;

const MARKS: [(&[u8], Encoding); 3] = [
    (&[0xEF, 0xBB, 0xBF], Encoding::Utf8),
    (&[0xFF, 0xFE], Encoding::Utf16Le),
    (&[0xFE, 0xFF], Encoding::Utf16Be),
];

/// Converts raw input into UTF-8 text.
pub(crate) struct Text {
    unpacker: Decompressor,
    /// Decompressed bytes that have not been decoded yet.
    chunks: Chunks,
    /// The encoding, once it has been detected.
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

    /// Determines the encoding from the byte order mark, `given` or the first characters, in that
    /// order. Returns `None` if more input is needed. Must be called before [`Text::pull`].
    pub(crate) fn encoding(
        &mut self,
        given: Option<Encoding>,
    ) -> Result<Option<Encoding>, ShapeError> {
        while self.encoding.is_none() {
            let is_known = foreign::recognise(&self.chunks).transpose()?.is_some();
            let found = recognise(&self.chunks, given).filter(|_| is_known);
            if let Some((encoding, mark_bytes)) = found {
                std::io::BufRead::consume(&mut self.chunks, mark_bytes);
                self.encoding = Some(encoding);
                self.decoder = match encoding {
                    Encoding::Utf8 => None,
                    Encoding::Windows1252 => Some(WINDOWS_1252.new_decoder_without_bom_handling()),
                    Encoding::Utf16Le => Some(UTF_16LE.new_decoder_without_bom_handling()),
                    Encoding::Utf16Be => Some(UTF_16BE.new_decoder_without_bom_handling()),
                };
            } else {
                match self.unpacker.pull()? {
                    Pull::Chunk(chunk) => self.chunks.push(chunk),
                    Pull::Pending => return Ok(None),
                    Pull::End => self.chunks.end(),
                }
            }
        }
        Ok(self.encoding)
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

/// Returns the encoding and the length of its byte order mark, or `None` if more input is needed.
fn recognise(chunks: &Chunks, given: Option<Encoding>) -> Option<(Encoding, usize)> {
    for (mark, encoding) in MARKS {
        if chunks.starts_with(mark)? {
            return Some((encoding, mark.len()));
        }
    }
    if let Some(encoding) = given {
        return Some((encoding, 0));
    }
    let head = chunks.peek(4);
    let encoding = match head[..] {
        [0, high, 0, next] if high != 0 && next != 0 => Encoding::Utf16Be,
        [low, 0, next, 0] if low != 0 && next != 0 => Encoding::Utf16Le,
        [_, 0] | [0, _] | [_, 0, _] | [0, _, _] | [_] | [] if !chunks.is_ended() => return None,
        _ => Encoding::Utf8,
    };
    Some((encoding, 0))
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

    fn read(bytes: &[u8], chunk_bytes: usize, given: Option<Encoding>) -> (Encoding, Vec<u8>) {
        let mut text = Text::new(WINDOW_LOG, u64::MAX);
        let mut chunks = bytes.chunks(chunk_bytes);
        let mut found = Vec::new();
        let mut more = |text: &mut Text| match chunks.next() {
            Some(chunk) => text.push(Bytes::copy_from_slice(chunk)),
            None => text.end(),
        };
        let encoding = loop {
            match text.encoding(given).unwrap() {
                Some(encoding) => break encoding,
                None => more(&mut text),
            }
        };
        loop {
            match text.pull().unwrap() {
                Pull::Chunk(chunk) => found.extend_from_slice(&chunk),
                Pull::Pending => more(&mut text),
                Pull::End => return (encoding, found),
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
            (text.as_bytes().to_vec(), Encoding::Utf8),
            (marked.as_bytes().to_vec(), Encoding::Utf8),
            (utf16(text, u16::to_le_bytes), Encoding::Utf16Le),
            (utf16(text, u16::to_be_bytes), Encoding::Utf16Be),
            (utf16(&marked, u16::to_le_bytes), Encoding::Utf16Le),
            (utf16(&marked, u16::to_be_bytes), Encoding::Utf16Be),
        ];
        for (bytes, encoding) in cases {
            for chunk_bytes in 1..=bytes.len() {
                let (found, read) = read(&bytes, chunk_bytes, None);
                assert_eq!((found, &*String::from_utf8(read).unwrap()), (encoding, text));
            }
        }
    }

    #[test]
    fn the_encoding_option_applies_only_without_a_byte_order_mark() {
        let given = Some(Encoding::Windows1252);
        let (_, found) = read(b"Sub-Zero\xAE \x80 5", 3, given);
        assert_eq!(found, "Sub-Zero® € 5".as_bytes());
        let (encoding, found) = read("\u{feff}é".as_bytes(), 1, given);
        assert_eq!((encoding, found), (Encoding::Utf8, "é".as_bytes().to_vec()));
    }

    #[test]
    fn an_incomplete_character_becomes_invalid_utf_8() {
        let broken = [0x61, 0, 0x3D, 0xD8, 0x62, 0, 0x63];
        for chunk_bytes in 1..=broken.len() {
            let (_, found) = read(&broken, chunk_bytes, Some(Encoding::Utf16Le));
            assert_eq!(found, b"a\xFFb\xFF");
        }
    }

    #[test]
    fn short_texts_are_read() {
        for text in ["", "1", "ab", "abc"] {
            assert_eq!(read(text.as_bytes(), 1, None), (Encoding::Utf8, text.into()));
        }
    }
}
