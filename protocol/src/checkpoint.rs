//! Checkpoints: small named records in which a feed's programs keep their progress.
//!
//! A checkpoint changes only by compare-and-set. Its writer picks each version at random, so a
//! repeated request recognizes its own result, and no version returns after a delete or a rewind.

use bincode::{Decode, Encode};

/// Maximum size of a checkpoint's value, in bytes.
pub const CHECKPOINT_BYTES_MAX: usize = 128 << 10;
/// Maximum number of checkpoints in a cluster. Replicas must agree on it.
pub const CHECKPOINTS_MAX: usize = 2_048;

/// One version of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Checkpoint {
    /// Identifies the version. Versions have no order.
    pub version: u64,
    /// JSON, which is opaque to the store.
    pub value: Vec<u8>,
}

/// Creates, replaces or deletes a checkpoint, if it has the expected version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CheckpointChange {
    /// The name, which follows the rules for consumer groups.
    pub name: String,
    /// The current version, or `None` if the checkpoint must not exist.
    pub expected: Option<u64>,
    /// The next version, or `None` to delete the checkpoint.
    pub next: Option<Checkpoint>,
}

/// `POST /rpc/change-checkpoint`: applies a change, and returns the version that is current
/// afterwards as an `Option<u64>`. Sent to the system shard's leader.
#[derive(Clone, Debug, Encode, Decode)]
pub struct ChangeCheckpoint {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The change.
    pub change: CheckpointChange,
}

/// `POST /rpc/checkpoint`: returns an `Option<Checkpoint>`. Sent to the system shard's leader.
#[derive(Clone, Debug, Encode, Decode)]
pub struct ReadCheckpoint {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The checkpoint's name.
    pub name: String,
}

/// `POST /rpc/checkpoints`: returns all names in order. Sent to the system shard's leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct ListCheckpoints {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
}
