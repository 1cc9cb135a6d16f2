//! Records the start of an era, and applies the declaration of a rewind.

use platbook_protocol::Seq;
use platbook_protocol::group::roster::GROUPS_MAX;
use platbook_protocol::history::Era;
use platbook_protocol::history::calls::DeclareRewind;

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::eras;
use crate::store::key::{self, Key};
use crate::store::value::map;
use crate::system::SystemAnswer;

impl ApplyBatch<'_> {
    /// Records that the changes from `first` on belong to `era`.
    pub(super) fn enter_era(&mut self, era: Era, first: Seq) -> Result<(), StoreError> {
        let key = Key::Eras(self.shard);
        let mut eras = self.overlay.get(&key, eras::decode)?.unwrap_or_default();
        if eras.current() != era {
            eras.begin(first, era);
            self.overlay.put(&key, eras::encode(&eras));
        }
        Ok(())
    }

    /// Ends an incarnation, unless it has ended already.
    pub(super) fn rewind(&mut self, declared: DeclareRewind) -> Result<SystemAnswer, StoreError> {
        let Some(stored) = self.map()? else { return Ok(SystemAnswer::MapRefused(None)) };
        let next = declared.on(&stored);
        if next.incarnation != stored.incarnation {
            // The offsets were rewound with the data, so a group would continue without correcting
            // what it has delivered. The shards forget the offsets of deleted groups by themselves.
            for bytes in self.overlay.keys(&key::groups_range(self.shard), GROUPS_MAX)? {
                self.overlay.delete(&key::decode_stored(&bytes)?);
            }
            // A checkpoint may cover writes that another shard has lost.
            for bytes in self.checkpoint_keys()? {
                self.overlay.delete(&key::decode_stored(&bytes)?);
            }
        }
        self.overlay.put(&Key::Map(self.shard), map::encode(&next));
        Ok(SystemAnswer::Map(next))
    }
}
