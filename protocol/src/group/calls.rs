//! Consumer group RPCs, which follow the conventions of [`crate::rpc`].

use bincode::{Decode, Encode};

use super::offset::Offset;
use super::owner::GroupRequest;
use crate::{Seq, ShardId, TimeMs};

/// `POST /rpc/request-group`: applies an action on behalf of a requester, and returns a
/// [`super::GroupOutcome`]. Sent to the system shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RequestGroup {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The group's name.
    pub name: String,
    /// The request to apply.
    pub request: GroupRequest,
}

/// `POST /rpc/groups`: returns the groups, ordered by name. Sent to the system shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReadGroups {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// If set, only this group is returned.
    pub name: Option<String>,
}

/// `POST /rpc/offsets`: returns the groups' [`Offsets`] in a shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReadOffsets {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// If set, only this group's offset is returned.
    pub group: Option<String>,
}

/// The response to [`ReadOffsets`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Offsets {
    /// The shard's last change.
    pub newest: Seq,
    /// Each group's progress, ordered by name.
    pub offsets: Vec<(String, GroupProgress)>,
}

/// A consumer group's progress in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GroupProgress {
    /// Its offset.
    pub offset: Offset,
    /// The time of the first unacknowledged change, or `None` if there is none or it was purged.
    pub waiting_since: Option<TimeMs>,
    /// Whether unacknowledged changes have been purged from the log.
    pub is_overtaken: bool,
}

/// `POST /rpc/change-at`: returns the [`Seq`] of the last change proposed before a given time,
/// according to the leaders' clocks, or `None` if that history has been purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ChangeAt {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The time to search for.
    pub at: TimeMs,
}
