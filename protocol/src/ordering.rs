//! The cluster's ordering mode.
//!
//! Registers store timestamps and sequence numbers in the same fields, so routers that use
//! different modes would silently discard each other's writes. The first write therefore records
//! its router's mode in the system shard, where it never changes.

use bincode::{Decode, Encode};

/// The name of the write-once setting that holds the mode.
pub const SETTING: &str = "ordering";
/// The mode that orders messages by the provider's and the queue's timestamps.
pub const CLOCKED: &str = "clocked";
/// The mode that orders messages by the provider's sequence number.
pub const SEQUENCED: &str = "sequenced";

/// `POST /rpc/ordering`: returns the stored mode as an `Option<String>`.
#[derive(Clone, Debug, Encode, Decode)]
pub struct ResolveOrdering {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The mode to store if the cluster has none.
    pub proposed: Option<String>,
}
