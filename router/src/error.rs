//! Errors from router startup and from shard operations.

use std::sync::Arc;

use platbook_protocol::ShardId;
use platbook_server::{AccessError, ListenError};

/// Why a router could not start.
#[derive(Debug, thiserror::Error)]
pub enum RouterError {
    /// No seed nodes are configured.
    #[error("no storage nodes are configured; set --nodes")]
    NoNodes,
    /// Limits that contradict each other.
    #[error(
        "limit idle_ms_max ({idle_ms_max}) must be greater than deadline_ms_max ({deadline_ms_max})"
    )]
    Limits {
        /// The connection idle timeout.
        idle_ms_max: u64,
        /// The longest request deadline, during which a connection may legitimately be idle.
        deadline_ms_max: u64,
    },
    /// The field mapping is invalid.
    #[error(transparent)]
    Fields(#[from] platbook_parser::FieldMapError),
    /// The certificates or the access file could not be loaded.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The listen address could not be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
}

/// A failed shard operation.
///
/// Only [`Failure::Unknown`], and a split after a lost response, may have taken effect or may still
/// do so. Every other failure guarantees that the operation had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The router or the node is overloaded. The operation had no effect.
    #[error("shard {shard} is overloaded")]
    Overloaded {
        /// The shard.
        shard: ShardId,
        /// How long to wait before retrying.
        retry_after_ms: u32,
    },
    /// The shard's disks are nearly full. The operation had no effect.
    #[error("disk of shard {shard} is nearly full")]
    DiskFull {
        /// The shard.
        shard: ShardId,
    },
    /// No leader responded before the deadline. The operation had no effect.
    #[error("shard {shard} is unavailable: {reason}")]
    Unavailable {
        /// The shard.
        shard: ShardId,
        /// A human-readable reason.
        reason: Arc<str>,
    },
    /// The deadline passed while the operation was in flight, so it may still take effect.
    #[error("outcome in shard {shard} is unknown: {reason}")]
    Unknown {
        /// The shard.
        shard: ShardId,
        /// A human-readable reason.
        reason: Arc<str>,
    },
    /// A split moved the slot to another shard. Retry with a newer shard map.
    #[error("shard {shard} was split")]
    Split {
        /// The shard that received the request.
        shard: ShardId,
        /// Whether an earlier attempt received no response and may have taken effect.
        is_lost: bool,
    },
    /// The node rejected the request as invalid. The operation had no effect.
    #[error("shard {shard} refused the request: {reason}")]
    Refused {
        /// The shard.
        shard: ShardId,
        /// A human-readable reason.
        reason: Arc<str>,
    },
}

impl Failure {
    /// Returns whether the operation definitely had no effect and a retry may succeed.
    pub fn retryable(&self) -> bool {
        match self {
            Failure::Overloaded { .. } | Failure::Unavailable { .. } => true,
            Failure::Split { is_lost, .. } => !is_lost,
            Failure::DiskFull { .. } | Failure::Unknown { .. } | Failure::Refused { .. } => false,
        }
    }

    /// Returns whether the operation may have taken effect or may still do so.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Failure::Unknown { .. } | Failure::Split { is_lost: true, .. })
    }
}
