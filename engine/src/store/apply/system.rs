//! Applies the system shard's operations.

use platbook_protocol::command::SystemOperation;
use platbook_protocol::map::ShardMap;
use platbook_protocol::{ShardId, ordering};

use super::{ApplyBatch, Rules};
use crate::error::StoreError;
use crate::store::key::Key;
use crate::store::value::map;
use crate::system::SystemAnswer;

impl ApplyBatch<'_> {
    /// Applies an operation of the system shard. `index` is its log index.
    pub(super) fn system(
        &mut self,
        operation: SystemOperation,
        index: u64,
    ) -> Result<SystemAnswer, StoreError> {
        if self.shard != ShardId::SYSTEM {
            return Ok(SystemAnswer::WrongShard);
        }
        self.operations += 1;
        match operation {
            SystemOperation::Form { map } => match self.map()? {
                Some(present) => Ok(SystemAnswer::Map(present)),
                None => self.put_map(map, None),
            },
            SystemOperation::PutMap { expected_epoch, map } => match self.map()? {
                Some(present)
                    if present.epoch == expected_epoch
                        && map.epoch > present.epoch
                        && map.level >= present.level
                        && map.cluster == present.cluster =>
                {
                    let (before, response) = (present.epoch, self.put_map(map, Some(present))?);
                    if let SystemAnswer::Map(map) = &response {
                        self.extend_groups(map, before, index)?;
                    }
                    Ok(response)
                }
                present => Ok(SystemAnswer::MapRefused(present)),
            },
            SystemOperation::PutDictionary { bytes } => {
                self.state.dictionary += 1;
                let id = self.state.dictionary;
                self.overlay.put(&Key::Dictionary(self.shard, id), map::encode_opaque(&bytes));
                Ok(SystemAnswer::Dictionary(id))
            }
            SystemOperation::PutSetting { key, value } => {
                let stored = Key::Setting(self.shard, &key);
                if key != ordering::SETTING || self.overlay.get(&stored, |_| Ok(()))?.is_none() {
                    self.overlay.put(&stored, map::encode_opaque(&value));
                }
                Ok(SystemAnswer::Done)
            }
            SystemOperation::ChangeGroup { name, now, change } => {
                self.change_group(&name, change, now, index).map(SystemAnswer::Group)
            }
            SystemOperation::RequestGroup { name, now, request } => {
                self.request_group(&name, request, now, index).map(SystemAnswer::Group)
            }
            SystemOperation::DeclareRewind(declared) => self.rewind(declared),
            SystemOperation::ChangeCheckpoint(change) => self.change_checkpoint(&change),
        }
    }

    fn put_map(
        &mut self,
        map: ShardMap,
        present: Option<ShardMap>,
    ) -> Result<SystemAnswer, StoreError> {
        if !map::is_storable(&map) {
            return Ok(SystemAnswer::MapRefused(present));
        }
        if Rules::of(map.level).starts_ledger {
            self.start_counting()?;
        }
        self.overlay.put(&Key::Map(self.shard), map::encode(&map));
        Ok(SystemAnswer::Map(map))
    }

    pub(super) fn map(&self) -> Result<Option<ShardMap>, StoreError> {
        self.overlay.get(&Key::Map(self.shard), map::decode)
    }
}
