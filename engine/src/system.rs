//! System shard commands and their results.
//!
//! The system shard stores the shard map, compression dictionaries, cluster settings and consumer
//! groups. Its commands are applied in `store/apply/system.rs`.

use bincode::{Decode, Encode};
use bytes::Bytes;
use platbook_protocol::group::owner::GroupRequest;
use platbook_protocol::group::{GroupChange, GroupOutcome};
use platbook_protocol::map::ShardMap;
use platbook_protocol::{TimeMs, codec};

use crate::command::{CommandError, GROUP_HEAD};

/// A system shard command, which occupies one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SystemCommand {
    /// Store the initial map. If a map already exists, return it unchanged.
    Form {
        /// The first map.
        map: ShardMap,
    },
    /// Replace the map if it still has the expected epoch.
    PutMap {
        /// The epoch of the map from which the new one was derived.
        expected_epoch: u64,
        /// The new map. It must have the same cluster ID, a higher epoch and at least the same
        /// format level.
        map: ShardMap,
    },
    /// Store a compression dictionary under the next ID, starting at 1.
    PutDictionary {
        /// The trained dictionary.
        bytes: Vec<u8>,
    },
    /// Store a setting. The [ordering mode](platbook_protocol::ordering) keeps its first value.
    PutSetting {
        /// Its name.
        key: String,
        /// The value, which is opaque to the store.
        value: Vec<u8>,
    },
    /// Create, update or delete a consumer group. It names no requester, so it has no effect on a
    /// group that has an owner.
    ChangeGroup {
        /// Its name.
        name: String,
        /// The proposer's clock.
        now: TimeMs,
        /// The change to apply.
        change: GroupChange,
    },
}

/// A system shard command that changes a consumer group on behalf of a requester. Its result is
/// [`SystemAnswer::Group`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GroupCommand {
    /// The group's name.
    pub name: String,
    /// The proposer's clock.
    pub now: TimeMs,
    /// The request to apply.
    pub request: GroupRequest,
}

impl GroupCommand {
    /// Encodes the command as the payload of a log entry.
    ///
    /// Requires format level 5: a replica of an earlier release stops at such an entry.
    pub fn payload(&self) -> Bytes {
        let mut out = GROUP_HEAD.to_vec();
        codec::encode_into(self, &mut out);
        Bytes::from(out)
    }

    /// Decodes a payload that starts with [`GROUP_HEAD`].
    pub(crate) fn of_payload(payload: &[u8]) -> Result<GroupCommand, CommandError> {
        let rest = payload.get(GROUP_HEAD.len()..).unwrap_or_default();
        codec::decode_borrowed(rest).map_err(|source| CommandError::Codec { ordinal: 0, source })
    }
}

/// The result of a [`SystemCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SystemAnswer {
    /// The cluster's map after `Form` or an accepted `PutMap`.
    Map(ShardMap),
    /// The update was rejected. Contains the current map, or `None` if the cluster is not formed.
    MapRefused(Option<ShardMap>),
    /// The ID of the stored dictionary.
    Dictionary(u32),
    /// The setting was stored.
    Done,
    /// The command was rejected because this is not the system shard.
    WrongShard,
    /// The result of `ChangeGroup`.
    Group(GroupOutcome),
}
