//! Applies system shard commands for the map, dictionaries, settings and consumer groups.

use platbook_protocol::ShardId;
use platbook_protocol::map::ShardMap;
use platbook_protocol::ordering;

use super::ApplyBatch;
use crate::error::StoreError;
use crate::history::CONTENTS_LEVEL;
use crate::store::key::Key;
use crate::store::value::map;
use crate::system::{SystemAnswer, SystemCommand};

impl ApplyBatch<'_> {
    /// Applies a system command. `index` is its log index.
    pub(super) fn system(
        &mut self,
        command: SystemCommand,
        index: u64,
    ) -> Result<SystemAnswer, StoreError> {
        if self.shard != ShardId::SYSTEM {
            return Ok(SystemAnswer::WrongShard);
        }
        self.operations += 1;
        match command {
            SystemCommand::Form { map } => match self.map()? {
                Some(present) => Ok(SystemAnswer::Map(present)),
                None => self.put_map(map, None),
            },
            SystemCommand::PutMap { expected_epoch, map } => match self.map()? {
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
            SystemCommand::PutDictionary { bytes } => {
                self.state.dictionary += 1;
                let id = self.state.dictionary;
                self.overlay.put(&Key::Dictionary(self.shard, id), map::encode_opaque(&bytes));
                Ok(SystemAnswer::Dictionary(id))
            }
            SystemCommand::PutSetting { key, value } => {
                let stored = Key::Setting(self.shard, &key);
                if key != ordering::SETTING || self.overlay.get(&stored, |_| Ok(()))?.is_none() {
                    self.overlay.put(&stored, map::encode_opaque(&value));
                }
                Ok(SystemAnswer::Done)
            }
            SystemCommand::ChangeGroup { name, now, change } => {
                self.change_group(&name, change, now, index).map(SystemAnswer::Group)
            }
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
        if map.level >= CONTENTS_LEVEL {
            self.start_counting()?;
        }
        self.overlay.put(&Key::Map(self.shard), map::encode(&map));
        Ok(SystemAnswer::Map(map))
    }

    pub(super) fn map(&self) -> Result<Option<ShardMap>, StoreError> {
        self.overlay.get(&Key::Map(self.shard), map::decode)
    }
}
