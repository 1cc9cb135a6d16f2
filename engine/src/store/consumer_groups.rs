//! Reads consumer groups and their offsets.

use platbook_protocol::group::{ConsumerGroup, Offset};

use super::db::Access;
use super::key::{self, Key, KeyRange};
use super::layout::LayoutError;
use super::shard::{ShardStore, read};
use super::value::group;
use crate::error::StoreError;

impl ShardStore {
    /// Returns a consumer group from the system shard.
    pub fn group(&self, name: &str) -> Result<Option<ConsumerGroup>, StoreError> {
        read(self.inner.db(), &Key::Group(self.inner.shard, name), group::decode)
    }

    /// Returns all consumer groups from the system shard, ordered by name.
    pub fn groups(&self) -> Result<Vec<(String, ConsumerGroup)>, StoreError> {
        self.named(&key::groups_range(self.inner.shard), group::decode)
    }

    /// Returns each group's offset in this shard, ordered by name.
    pub fn offsets(&self) -> Result<Vec<(String, Offset)>, StoreError> {
        self.named(&key::offsets_range(self.inner.shard), group::decode_offset)
    }

    pub(super) fn named<T>(
        &self,
        range: &KeyRange,
        decode: impl Fn(&[u8]) -> Result<T, LayoutError>,
    ) -> Result<Vec<(String, T)>, StoreError> {
        let mut cursor = self.inner.db().cursor(&range.lower, &range.upper, Access::Serve)?;
        let mut found = Vec::new();
        while let Some((bytes, value)) = cursor.entry() {
            let stored = key::decode_stored(bytes)?;
            if let Key::Group(_, name) | Key::Offset(_, name) | Key::Checkpoint(_, name) = stored {
                let value = decode(value).map_err(|source| stored.corrupt(source))?;
                found.push((name.to_string(), value));
            }
            cursor.advance()?;
        }
        Ok(found)
    }
}
