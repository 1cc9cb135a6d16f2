//! The JSON responses of `/v1/cluster`, `/v1/groups` and `/v1/explain`, which routers write and
//! clients read.
//!
//! A missing field is an error, even if its value may be `null`: a consumer that mistook a damaged
//! response for "no shards" or "no lag" would skip changes. The only exceptions are the fields
//! that a released router does not send. Unknown fields are ignored, and states are strings, so
//! that a client can also read the responses of a newer router.

mod cluster;
mod group;
mod json;
mod listing;

pub use cluster::{
    ClusterStatus, Content, NodeReport, NodeStatus, ReplicaReport, ReplicaStatus, ShardStatus,
    Slots, SplitOrigin,
};
pub use group::{
    GroupList, GroupShard, GroupStatus, GroupSummary, MemberStatus, Progress, Renewal,
};
pub use listing::{Explanation, HeldRevision};
