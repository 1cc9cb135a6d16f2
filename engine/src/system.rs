//! The results of the system shard's operations, and the released forms of those operations.
//!
//! The system shard stores the shard map, compression dictionaries, cluster settings and consumer
//! groups. Its commands are applied in `store/apply/system.rs`.

use bincode::{Decode, Encode};
use bytes::Bytes;
use platbook_protocol::TimeMs;
use platbook_protocol::command::{Command, SystemOperation};
use platbook_protocol::group::owner::GroupRequest;
use platbook_protocol::group::{GroupChange, GroupOutcome};
use platbook_protocol::map::ShardMap;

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

impl SystemCommand {
    pub(crate) fn into_operation(self) -> SystemOperation {
        match self {
            SystemCommand::Form { map } => SystemOperation::Form { map },
            SystemCommand::PutMap { expected_epoch, map } => {
                SystemOperation::PutMap { expected_epoch, map }
            }
            SystemCommand::PutDictionary { bytes } => SystemOperation::PutDictionary { bytes },
            SystemCommand::PutSetting { key, value } => SystemOperation::PutSetting { key, value },
            SystemCommand::ChangeGroup { name, now, change } => {
                SystemOperation::ChangeGroup { name, now, change }
            }
        }
    }

    /// Returns `None` for an operation that is newer than this type.
    pub(crate) fn of_operation(operation: SystemOperation) -> Option<SystemCommand> {
        Some(match operation {
            SystemOperation::Form { map } => SystemCommand::Form { map },
            SystemOperation::PutMap { expected_epoch, map } => {
                SystemCommand::PutMap { expected_epoch, map }
            }
            SystemOperation::PutDictionary { bytes } => SystemCommand::PutDictionary { bytes },
            SystemOperation::PutSetting { key, value } => SystemCommand::PutSetting { key, value },
            SystemOperation::ChangeGroup { name, now, change } => {
                SystemCommand::ChangeGroup { name, now, change }
            }
            _ => return None,
        })
    }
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
        let GroupCommand { name, now, request } = self.clone();
        Command::System(SystemOperation::RequestGroup { name, now, request }).encode()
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
