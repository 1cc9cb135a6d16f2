//! The stored eras of a shard, which identify its history.

use platbook_protocol::Seq;
use platbook_protocol::history::{Era, Eras};

use super::ShardStore;
use super::key::Key;
use super::layout::{LayoutError, Reader, Writer};
use super::shard::read;
use crate::error::StoreError;

const VERSION: u8 = 1;

impl ShardStore {
    /// Returns the shard's eras. They cover every change that was read before this call.
    pub fn eras(&self) -> Result<Eras, StoreError> {
        Ok(read(self.inner.db(), &Key::Eras(self.id()), decode)?.unwrap_or_default())
    }
}

/// `[version]`, then for each era `[first change u64][era u32]`.
pub(super) fn encode(eras: &Eras) -> Vec<u8> {
    let push = |writer: Writer, (first, era): &(Seq, Era)| writer.u64(first.0).u32(era.0);
    eras.starts().iter().fold(Writer::versioned(VERSION), push).done()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Eras, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let mut starts = Vec::new();
    while !reader.is_empty() {
        starts.push((Seq(reader.u64()?), Era(reader.u32()?)));
    }
    let what = "the eras are missing or out of order";
    Eras::from_starts(starts).ok_or(LayoutError::Contradiction { what })
}

#[cfg(test)]
mod tests {
    use platbook_protocol::ShardId;

    use super::*;

    #[test]
    fn eras_match_the_stored_format() {
        let mut eras = Eras::default();
        eras.begin(Seq(3), Era(7));
        let golden = [&[1][..], &[0; 12], &[3, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0]].concat();
        assert_eq!((encode(&eras), decode(&golden)), (golden.clone(), Ok(eras)));
        assert!(decode(&[1]).is_err() && decode(&golden[..20]).is_err());
        assert_eq!(Key::Eras(ShardId(2)).encode(), [0, 0, 0, 0, 2, 11]);
    }
}
