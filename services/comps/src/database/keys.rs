//! The keys since format 5, and the entry of a listing. A key starts with the letter of its table.

use anyhow::{Context, Result};
use bincode::{Decode, Encode};
use platbook_protocol::{Revision, codec};
use platbook_runtime::verify::Version;
use platbook_valuation::{BlockId, MarketId};

use super::blocks::Place;
use crate::row::{Key, Tenure};

/// The [`Position`](super::Position), as JSON.
pub(super) const POSITION: &[u8] = b"p";
/// The record of which flags are current, as JSON.
pub(super) const LEDGER: &[u8] = b"l";
/// The [`BlockState`](super::catalog::BlockState) of each block.
pub(super) const BLOCKS: u8 = b'b';
/// The number of stored prices of each place in each block.
const COUNTS: u8 = b'c';
/// The blocks in which each place has been seen. Values are empty.
pub(super) const DIRECTORY: u8 = b'd';
/// The time of each flag, and the asking price with its assessment.
pub(super) const FLAGS: u8 = b'f';
/// The [`Entry`] of each listing, by ID.
pub(super) const LISTINGS: u8 = b'i';
/// The fit of each market, for sales and for leases.
const FITS: u8 = b'm';
pub(super) const ROWS: u8 = b'r';

/// The block of a listing whose place is not known: one that was deleted before it was seen, or one
/// without a row that was read in an earlier format.
pub(super) const UNPLACED: BlockId = BlockId(i16::MIN, i16::MIN);

/// The stored version of a listing. Deletes are kept, because changes from different shards arrive
/// in any order. A move to a block that this replica does not store counts as a delete.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub(super) struct Entry {
    pub(super) epoch: u32,
    pub(super) revision: u64,
    pub(super) is_live: bool,
    pub(super) block: BlockId,
    pub(super) row: Option<Key>,
}

impl Entry {
    pub(super) fn parse(bytes: &[u8]) -> Result<Entry> {
        codec::decode_borrowed(bytes)
            .context("corrupt entry; delete the data directory to rebuild it")
    }

    pub(super) fn version(&self) -> Version {
        Version { revision: Revision(self.revision), is_live: self.is_live }
    }
}

pub(super) fn listing(id: &str) -> Vec<u8> {
    [&[LISTINGS], id.as_bytes()].concat()
}

/// Returns the key of a row in `table`. The three leading bytes of a [`Key`] are zero.
pub(super) fn of_row(table: u8, key: Key) -> [u8; 14] {
    let [_, _, mut bytes @ ..] = key.to_be_bytes();
    bytes[0] = table;
    bytes
}

pub(super) fn row_of(bytes: &[u8]) -> Key {
    bytes.iter().skip(1).fold(0, |key, byte| key << 8 | Key::from(*byte))
}

/// Encodes a stored value. The format of the database is its version.
pub(super) fn value<T: Encode>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode_into(value, &mut bytes);
    bytes
}

fn encoded(table: u8, value: &impl Encode) -> Vec<u8> {
    let mut bytes = vec![table];
    codec::encode_into(value, &mut bytes);
    bytes
}

pub(super) fn block(block: BlockId) -> Vec<u8> {
    encoded(BLOCKS, &block)
}

pub(super) fn count(place: Place, block: BlockId) -> Vec<u8> {
    encoded(COUNTS, &(place, block))
}

/// A market is identified by the south-western block of those that it reads.
pub(super) fn fit(tenure: Tenure, market: MarketId) -> Vec<u8> {
    encoded(FITS, &(tenure, market.blocks().next()))
}

pub(super) fn sighting(place: Place, block: BlockId) -> Vec<u8> {
    encoded(DIRECTORY, &(place, block))
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Zip;

    use super::*;
    use crate::database::catalog::{BlockState, Standing};

    #[test]
    fn the_stored_keys_and_entries_are_stable() {
        let at = BlockId(190, -490);
        let key = 3 << 96 | 190 << 80 | 0xfe16 << 64 | 7;
        assert_eq!(crate::row::block_of(key), at);
        assert_eq!(&of_row(ROWS, key), b"r\x03\x00\xbe\xfe\x16\0\0\0\0\0\0\0\x07");
        assert_eq!(row_of(&of_row(FLAGS, key)), key);
        assert_eq!(listing("H1"), b"iH1");
        assert_eq!(block(at), b"b\xfb\x7c\x01\xfb\xd3\x03");
        assert_eq!(count(Place::Sales(9), BlockId(1, 2)), b"c\x01\x09\x02\x04");
        let fits = [Tenure::Sale, Tenure::Lease].map(|it| fit(it, MarketId::of(BlockId(7, 13))));
        assert_eq!(fits.concat(), b"m\x00\x01\x0a\x16m\x01\x01\x0a\x16");
        let places = [Place::Leases(9), Place::ZipOffers(9), Place::CityOffers(9)];
        let sightings = places.map(|place| sighting(place, BlockId(1, 2))).concat();
        assert_eq!(sightings, b"d\x02\x09\x02\x04d\x03\x09\x02\x04d\x04\x09\x02\x04");
        let zip = Place::Listings(Zip::Code(*b"98103"));
        assert_eq!(sighting(zip, BlockId(1, 2)), b"d\0\x0098103\x02\x04");
        let block = BlockId(1, 2);
        let entry = Entry { epoch: 1, revision: 5, is_live: true, block, row: Some(7) };
        assert_eq!(value(&entry), b"\x01\x05\x01\x02\x04\x01\x07");
        let standings = [Standing::Stored, Standing::Dropping, Standing::Absent, Standing::Loading];
        let states = standings.map(|standing| BlockState { standing, listings: 9 });
        assert_eq!(value(&states), b"\0\x09\x01\x09\x02\x09\x03\x09");
    }
}
