//! Encodes and reads the checkpoints of the system shard.

use platbook_protocol::checkpoint::Checkpoint;

use super::key::{self, Key};
use super::layout::{LayoutError, Reader, Writer};
use super::shard::{ShardStore, read};
use crate::error::StoreError;

const VERSION: u8 = 1;

impl ShardStore {
    /// Returns the current version of a checkpoint.
    pub fn checkpoint(&self, name: &str) -> Result<Option<Checkpoint>, StoreError> {
        read(self.inner.db(), &Key::Checkpoint(self.inner.shard, name), decode)
    }

    /// Returns the names of all checkpoints, in order.
    pub fn checkpoint_names(&self) -> Result<Vec<String>, StoreError> {
        let found = self.named(&key::checkpoints_range(self.inner.shard), |_| Ok(()))?;
        Ok(found.into_iter().map(|(name, ())| name).collect())
    }
}

pub(super) fn encode(checkpoint: &Checkpoint) -> Vec<u8> {
    Writer::versioned(VERSION).u64(checkpoint.version).bytes(&checkpoint.value).done()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Checkpoint, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    Ok(Checkpoint { version: reader.u64()?, value: reader.rest().to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_has_its_golden_bytes() {
        let checkpoint = Checkpoint { version: 9, value: b"{}".to_vec() };
        let golden = b"\x01\x09\0\0\0\0\0\0\0{}";
        assert_eq!(encode(&checkpoint), golden);
        assert_eq!(decode(golden).unwrap(), checkpoint);
    }
}
