//! Journal records, which list the registers and quarantine entries that a log entry updated.

use platbook_protocol::TimeMs;

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;

/// An encoded key and its new value, which is empty if the key was deleted.
pub(in crate::store) type Update = (Vec<u8>, Vec<u8>);

/// Appends an update as `[key length u32][key][value length u32][value]`.
pub(in crate::store) fn push(updates: Writer, key: &[u8], value: &[u8]) -> Writer {
    updates.bytes32(key).bytes32(value)
}

/// `[version][clock]`, then the updates that [`push`] has encoded.
pub(in crate::store) fn encode(clock: TimeMs, updates: &[u8]) -> Vec<u8> {
    Writer::versioned(VERSION).u64(clock.0).bytes(updates).done()
}

pub(in crate::store) fn decode(bytes: &[u8]) -> Result<(TimeMs, Vec<Update>), LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let clock = TimeMs(reader.u64()?);
    let mut updates = Vec::new();
    while !reader.is_empty() {
        updates.push((reader.bytes32()?.to_vec(), reader.bytes32()?.to_vec()));
    }
    Ok((clock, updates))
}

/// `[version][log index]`.
pub(in crate::store) fn encode_start(index: u64) -> Vec<u8> {
    Writer::versioned(VERSION).u64(index).done()
}

pub(in crate::store) fn decode_start(bytes: &[u8]) -> Result<u64, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let index = reader.u64()?;
    reader.end()?;
    Ok(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_matches_the_stored_format() {
        let updates = vec![(b"k".to_vec(), b"v".to_vec()), (b"d".to_vec(), Vec::new())];
        let golden = b"\x01\x07\0\0\0\0\0\0\0\x01\0\0\0k\x01\0\0\0v\x01\0\0\0d\0\0\0\0";
        let pushed = updates.iter().fold(Writer::default(), |all, (k, v)| push(all, k, v));
        assert_eq!(encode(TimeMs(7), &pushed.done()), golden);
        assert_eq!(decode(golden), Ok((TimeMs(7), updates)));
        assert_eq!(encode_start(7), golden[..9]);
        assert_eq!(decode_start(&golden[..9]), Ok(7));
    }
}
