//! Encodes and reads the checkpoints of the system shard.

use bytes::Bytes;
use platbook_protocol::codec;
use platbook_protocol::internal::{Checkpoint, CheckpointChange};

use super::key::{self, Key};
use super::layout::{LayoutError, Reader, Writer};
use super::shard::{ShardStore, read};
use crate::command::CHECKPOINT_HEAD;
use crate::error::StoreError;

const VERSION: u8 = 1;

/// Encodes a change as the payload of a log entry.
///
/// Requires format level 7: a replica of an earlier release stops at such an entry.
pub fn change_checkpoint(change: &CheckpointChange) -> Bytes {
    let mut out = CHECKPOINT_HEAD.to_vec();
    codec::encode_into(change, &mut out);
    Bytes::from(out)
}

/// Returns the current version of a checkpoint.
pub fn checkpoint_of(store: &ShardStore, name: &str) -> Result<Option<Checkpoint>, StoreError> {
    read(store.inner.db(), &Key::Checkpoint(store.inner.shard, name), decode)
}

/// Returns the names of all checkpoints, in order.
pub fn checkpoint_names(store: &ShardStore) -> Result<Vec<String>, StoreError> {
    let found = store.named(&key::checkpoints_range(store.inner.shard), |_| Ok(()))?;
    Ok(found.into_iter().map(|(name, ())| name).collect())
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
    fn a_checkpoint_and_its_command_have_their_golden_bytes() {
        let checkpoint = Checkpoint { version: 9, value: b"{}".to_vec() };
        let golden = b"\x01\x09\0\0\0\0\0\0\0{}";
        assert_eq!(encode(&checkpoint), golden);
        assert_eq!(decode(golden).unwrap(), checkpoint);
        let change =
            CheckpointChange { name: "c".into(), expected: Some(7), next: Some(checkpoint) };
        assert_eq!(change_checkpoint(&change), b"\x01\x0b\x01c\x01\x07\x01\x09\x02{}"[..]);
    }
}
