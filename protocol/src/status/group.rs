//! The status of consumer groups and their members.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::json::{decimal, decimal_or_null, or_error};
use crate::{ShardId, TimeMs};

/// The response of `GET /v1/groups`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupList {
    /// All groups, ordered by name.
    pub groups: Vec<GroupSummary>,
}

/// The settings, members and total lag of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The name of the group.
    pub name: String,
    /// `reading`, `idle` or `paused`.
    pub state: String,
    /// The identity that owns the group.
    pub owner: Option<String>,
    /// Increases whenever the shards are reassigned.
    #[serde(with = "decimal")]
    pub generation: u64,
    /// The stream parameters that were fixed at creation. A repeated parameter is a list.
    pub query: Map<String, Value>,
    /// How long unacknowledged changes are retained.
    pub lease_hours: u64,
    /// The log size beyond which they are not retained.
    #[serde(deserialize_with = "Option::deserialize")]
    pub lease_bytes: Option<u64>,
    /// The members, ordered by name. An expired member stays until the group next changes.
    pub members: Vec<MemberStatus>,
    /// The number of unacknowledged changes, or `None` if a shard is unavailable.
    #[serde(with = "decimal_or_null")]
    pub lag: Option<u64>,
    /// The age of the oldest unacknowledged change, if it is known for every shard.
    #[serde(deserialize_with = "Option::deserialize")]
    pub lag_seconds: Option<u64>,
    /// The number of shards whose log no longer has the group's next change.
    pub overtaken: usize,
}

/// The response of `GET /v1/groups/{name}`, and of the requests that modify a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The fields that the list of groups has too.
    #[serde(flatten)]
    pub summary: GroupSummary,
    /// The position in each shard.
    pub shards: Vec<GroupShard>,
    /// A warning about the group's ownership, in the response to its creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The name of the member.
    pub member: String,
    /// When its session expires.
    pub until: TimeMs,
    /// The shards that are assigned to it.
    pub shards: Vec<ShardId>,
}

/// One shard of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupShard {
    /// The shard ID.
    pub shard: ShardId,
    /// The group's position, or the reason why the shard could not report it.
    #[serde(flatten, with = "or_error")]
    pub progress: Result<Progress, String>,
}

impl GroupShard {
    /// Returns whether the shard is available and the group has finished its snapshot or catch-up.
    pub fn is_following(&self) -> bool {
        self.progress.as_ref().is_ok_and(|progress| !progress.is_in_snapshot)
    }
}

/// The position of a group in one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The last acknowledged sequence number.
    #[serde(with = "decimal")]
    pub seq: u64,
    /// The shard's latest sequence number.
    #[serde(with = "decimal")]
    pub newest: u64,
    /// Whether the group is reading a snapshot, during which `seq` is constant.
    #[serde(rename = "state")]
    pub is_in_snapshot: bool,
    /// The number of unacknowledged changes.
    #[serde(with = "decimal")]
    pub lag: u64,
    /// The age of the oldest of them, if it is known.
    #[serde(deserialize_with = "Option::deserialize")]
    pub lag_seconds: Option<u64>,
    /// Whether the log no longer has the next change.
    pub overtaken: bool,
    /// When the offset was last written, or `None` if it does not exist yet.
    #[serde(deserialize_with = "Option::deserialize")]
    pub moved: Option<TimeMs>,
}

/// The response of `POST /v1/groups/{name}/members/{member}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The name of the member.
    pub member: String,
    /// The generation of the assignment.
    #[serde(with = "decimal")]
    pub generation: u64,
    /// The shards that are assigned to the member.
    pub shards: Vec<ShardId>,
    /// The session timeout in seconds.
    pub session: u32,
}
