//! Applies the compare-and-set of a checkpoint.

use platbook_protocol::checkpoint::{CHECKPOINTS_MAX, CheckpointChange};

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::checkpoints;
use crate::store::key::{self, Key};
use crate::system::SystemAnswer;

impl ApplyBatch<'_> {
    /// The proposer learns the outcome by reading the checkpoint, which also covers a change that
    /// an earlier attempt has made.
    pub(super) fn change_checkpoint(
        &mut self,
        change: &CheckpointChange,
    ) -> Result<SystemAnswer, StoreError> {
        let key = Key::Checkpoint(self.shard, &change.name);
        let current = self.overlay.get(&key, checkpoints::decode)?.map(|stored| stored.version);
        if current == change.expected {
            match &change.next {
                None => self.overlay.delete(&key),
                Some(_)
                    if current.is_none() && self.checkpoint_keys()?.len() >= CHECKPOINTS_MAX => {}
                Some(next) => self.overlay.put(&key, checkpoints::encode(next)),
            }
        }
        Ok(SystemAnswer::Done)
    }

    pub(super) fn checkpoint_keys(&self) -> Result<Vec<Vec<u8>>, StoreError> {
        self.overlay.keys(&key::checkpoints_range(self.shard), CHECKPOINTS_MAX)
    }
}
