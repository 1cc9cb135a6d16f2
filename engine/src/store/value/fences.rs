//! The encoding of a shard's latest fences.

use platbook_protocol::Revision;
use platbook_protocol::fences::{Fences, ListingFence};

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;

/// `[version]`, then for each listing `[hash of the ID u64][revision u64]`.
pub(in crate::store) fn encode(fences: &Fences) -> Vec<u8> {
    let push =
        |writer: Writer, fence: &ListingFence| writer.u64(fence.id_hash).u64(fence.revision.0);
    fences.0.iter().fold(Writer::versioned(VERSION), push).done()
}

pub(in crate::store) fn decode(bytes: &[u8]) -> Result<Fences, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let mut fences = Vec::new();
    while !reader.is_empty() {
        fences.push(ListingFence { id_hash: reader.u64()?, revision: Revision(reader.u64()?) });
    }
    Ok(Fences(fences))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fences_match_the_stored_format() {
        let mut fences = Fences::default();
        fences.add("a", Revision(7));
        let golden = [&[1][..], &0xe6c6_32b6_1e96_4e1f_u64.to_le_bytes(), &7u64.to_le_bytes()];
        let golden = golden.concat();
        assert_eq!((encode(&fences), decode(&golden)), (golden.clone(), Ok(fences)));
        assert!(decode(&golden[..9]).is_err());
    }
}
