//! Compresses small values with a fixed dictionary. PostgreSQL compresses only rows above 2 KB.

use std::io::Read;
use std::sync::LazyLock;

use zstd::bulk::Compressor;
use zstd::dict::{DecoderDictionary, EncoderDictionary};

use crate::database::Result;

/// Part of the stored format.
const DICTIONARY: &[u8] = include_bytes!("packed.txt");

pub(super) fn compressor() -> Result<Compressor<'static>> {
    static PREPARED: LazyLock<EncoderDictionary<'_>> =
        LazyLock::new(|| EncoderDictionary::copy(DICTIONARY, 3));
    Ok(Compressor::with_prepared_dictionary(&PREPARED)?)
}

pub(super) fn unpack(packed: &[u8]) -> Result<Vec<u8>> {
    static PREPARED: LazyLock<DecoderDictionary<'_>> =
        LazyLock::new(|| DecoderDictionary::copy(DICTIONARY));
    let mut bytes = Vec::new();
    zstd::Decoder::with_prepared_dictionary(packed, &PREPARED)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_dictionary_is_stable() {
        assert_eq!(&blake3::hash(super::DICTIONARY).to_hex()[..16], "3ac27c00bd3779be");
    }
}
