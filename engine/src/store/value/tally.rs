//! The count and additive hash of a set of keys, and the encodings of a shard's ledger.

use std::ops::{Add, Sub};

use platbook_protocol::slot::hash;

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
/// The number of tallies under one key.
pub(in crate::store) const PAGE_TALLIES: usize = 16;
/// The value of a witness, whose key says everything.
pub(in crate::store) const WITNESS: &[u8] = &[VERSION];

/// The number of keys in a set, and the sum of their hashes. Both wrap, so that a damaged replica
/// can keep applying entries without changing the size of its error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Tally {
    pub(in crate::store) count: u64,
    pub(in crate::store) hash: u64,
}

impl Tally {
    /// Returns the tally of one key and its value.
    pub(in crate::store) fn of(key: &[u8], value: &[u8]) -> Tally {
        // Hashing the pair again makes the sum change if two keys exchange their values.
        let pair = u128::from(hash(key)) | u128::from(hash(value)) << 64;
        Tally { count: 1, hash: hash(&pair.to_le_bytes()) }
    }

    pub(in crate::store) fn write(writer: Writer, tally: &Tally) -> Writer {
        writer.u64(tally.count).u64(tally.hash)
    }

    pub(in crate::store) fn read(reader: &mut Reader<'_>) -> Result<Tally, LayoutError> {
        Ok(Tally { count: reader.u64()?, hash: reader.u64()? })
    }
}

impl Add for Tally {
    type Output = Tally;

    fn add(self, other: Tally) -> Tally {
        let count = self.count.wrapping_add(other.count);
        Tally { count, hash: self.hash.wrapping_add(other.hash) }
    }
}

impl Sub for Tally {
    type Output = Tally;

    fn sub(self, other: Tally) -> Tally {
        let count = self.count.wrapping_sub(other.count);
        Tally { count, hash: self.hash.wrapping_sub(other.hash) }
    }
}

/// `[version]`, then `[count u64][hash u64]` for each tally.
pub(in crate::store) fn encode_page(page: &[Tally; PAGE_TALLIES]) -> Vec<u8> {
    page.iter().fold(Writer::versioned(VERSION), Tally::write).done()
}

pub(in crate::store) fn decode_page(bytes: &[u8]) -> Result<[Tally; PAGE_TALLIES], LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let mut page = [Tally::default(); PAGE_TALLIES];
    for tally in &mut page {
        *tally = Tally::read(&mut reader)?;
    }
    reader.end()?;
    Ok(page)
}

/// `[version][the first key that has not been counted]`.
pub(in crate::store) fn encode_counted(end: &[u8]) -> Vec<u8> {
    Writer::versioned(VERSION).bytes(end).done()
}

pub(in crate::store) fn decode_counted(bytes: &[u8]) -> Result<Vec<u8>, LayoutError> {
    Ok(Reader::versioned(bytes, VERSION)?.rest().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tallies_match_the_stored_format() {
        assert_eq!(Tally::of(b"key", b"value"), Tally { count: 1, hash: 0x00e4_a2c2_5974_8d5a });
        let mut page = [Tally::default(); PAGE_TALLIES];
        page[0] = Tally { count: 2, hash: 3 };
        let golden = [&b"\x01\x02\0\0\0\0\0\0\0\x03"[..], &[0; 247]].concat();
        assert_eq!((encode_page(&page), decode_page(&golden)), (golden.clone(), Ok(page)));
        assert!(decode_page(&golden[..256]).is_err());
        assert_eq!(encode_counted(b"key"), b"\x01key");
    }
}
