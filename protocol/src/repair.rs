//! Commands that repair or protect a shard without changing any listing. They require
//! [`Level::REPAIRS`](crate::level::Level::REPAIRS).

use bincode::{Decode, Encode};

use crate::ShardId;
pub use crate::command::Repair;

/// Maximum commands per request.
pub const REPAIRS_MAX: usize = 512;

/// `POST /rpc/repair`: applies commands and returns a [`Response`](crate::command::Response).
/// Sent to the shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ProposeRepairs {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The commands.
    pub repairs: Vec<Repair>,
}
