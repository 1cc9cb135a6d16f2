//! Joins independently compressed pieces into one ordinary gzip stream.
//!
//! Each piece ends on a byte boundary and refers to no earlier piece, so any sequence of them is a
//! valid deflate stream. Its checksum is combined from theirs.

use std::io::Write;

use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

use super::encoding::GZIP_LEVEL;

/// A gzip header without a file name or time (RFC 1952).
pub(crate) const HEADER: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\xff";

/// The CRC-32 and length of uncompressed text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checksum {
    crc: Hasher,
    bytes: u32,
}

impl Checksum {
    pub(crate) fn add_text(&mut self, text: &[u8]) {
        self.crc.update(text);
        self.bytes = self.bytes.wrapping_add(text.len() as u32);
    }

    pub(crate) fn add(&mut self, next: &Checksum) {
        self.crc.combine(&next.crc);
        self.bytes = self.bytes.wrapping_add(next.bytes);
    }

    /// Appends the final block and the trailer.
    pub(crate) fn finish(self, out: &mut Vec<u8>) {
        const EMPTY_FINAL_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
        out.extend(EMPTY_FINAL_BLOCK);
        out.extend([self.crc.finalize(), self.bytes].map(u32::to_le_bytes).concat());
    }
}

/// Appends a piece that holds a few bytes of text uncompressed.
pub(crate) fn store(text: &[u8], out: &mut Vec<u8>) {
    let length = text.len() as u16;
    out.push(0);
    out.extend([length, !length].map(u16::to_le_bytes).concat());
    out.extend(text);
}

/// Appends a compressed piece.
pub(crate) fn deflate(text: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL));
    encoder.write_all(text)?;
    // A sync flush aligns the output without marking a block as final.
    encoder.flush()?;
    out.extend(encoder.get_ref());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn pieces_form_one_gzip_member() {
        for texts in [&[][..], &["[one"], &["[one", &",two".repeat(90_000), ",three"]] {
            let (mut gzip, mut all) = (HEADER.to_vec(), Checksum::default());
            for text in texts {
                deflate(text.as_bytes(), &mut gzip).unwrap();
                let mut own = Checksum::default();
                own.add_text(text.as_bytes());
                all.add(&own);
            }
            store(b"]", &mut gzip);
            all.add_text(b"]");
            all.finish(&mut gzip);
            let mut decoded = String::new();
            flate2::read::GzDecoder::new(&gzip[..]).read_to_string(&mut decoded).unwrap();
            assert_eq!(decoded, texts.concat() + "]");
        }
    }
}
