//! Identifies the commands that a replica has applied, without its log.
//!
//! After a rewind, two replicas can apply different commands under the same terms and indexes.
//! Their sums then differ from that index on, whatever is applied or purged later. Unlike the
//! ledger, the sum depends on no stored row, so damaged contents cannot change it.

use bincode::{Decode, Encode};
use platbook_protocol::slot;

use super::{Entry, EntryBody, Position, ShardStore};

/// The wrapping sum of one hash for each applied command. A sum, unlike a chain of hashes, can be
/// taken back to an earlier index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CommandSum(pub(super) u64);

impl CommandSum {
    /// Returns the sum after `entry`, given the one before it.
    #[must_use]
    pub fn with(self, entry: &Entry) -> CommandSum {
        CommandSum(self.0.wrapping_add(hash(entry)))
    }

    /// Returns the sum before `entry`, given the one after it.
    #[must_use]
    pub fn without(self, entry: &Entry) -> CommandSum {
        CommandSum(self.0.wrapping_sub(hash(entry)))
    }
}

fn hash(entry: &Entry) -> u64 {
    let EntryBody::Command(payload) = &entry.body else { return 0 };
    // The index is included so that the order of the commands matters.
    slot::hash([entry.position.index, slot::hash(payload)].map(u64::to_le_bytes).as_flattened())
}

/// Returns a replica's last applied entry and its sum there, or `None` below format level 7.
pub fn command_sum_of(store: &ShardStore) -> Option<(Position, CommandSum)> {
    let state = store.inner.shown_state();
    state.position.zip(state.command_sum)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn command(index: u64, payload: &'static [u8]) -> Entry {
        let body = EntryBody::Command(Bytes::from_static(payload));
        Entry { position: Position { term: 1, index }, body }
    }

    #[test]
    fn the_sum_matches_the_stored_format() {
        assert_eq!(CommandSum(1).with(&command(2, b"a")), CommandSum(0xf078_1ad8_c7ad_797f));
    }

    #[test]
    fn the_order_of_the_commands_matters() {
        let sum = |first, second| CommandSum(0).with(&command(1, first)).with(&command(2, second));
        assert_ne!(sum(b"a", b"b"), sum(b"b", b"a"));
    }
}
