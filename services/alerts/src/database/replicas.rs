//! How the processes of a deployment divide their work. A single process is always the leader, and
//! never has a share.

use platbook_client::{ShardId, Token};

/// How long a claim on a search or an email lasts unless it is renewed.
pub(crate) const CLAIM_SECONDS: u32 = 10;

pub(crate) enum LeaseStatus {
    /// This process is the leader.
    Held,
    /// Another process is, and has read the change stream up to this time.
    Other { resolved: u64 },
}

/// The shards that one member consumes.
pub(crate) struct Share {
    pub(crate) shards: Vec<ShardId>,
    pub(crate) start: Token,
    /// Changes with every commit, which fences a member that was replaced.
    pub(crate) version: i64,
}
