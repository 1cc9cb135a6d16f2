//! Store failures. The results of user operations are reported as outcomes, not as errors.

use std::path::PathBuf;

use platbook_protocol::{ReplicaId, ShardId};

use crate::command::CommandError;
use crate::store::{DatabaseError, LayoutError, StreamError};

/// What is [corrupt](StoreError::Corrupt) if a replica disagrees with its ledger.
pub(crate) const CONTENTS: &str = "shard content";

/// An error from the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// RocksDB failed, for example because of a full disk, an I/O error or a checksum mismatch.
    #[error("rocksdb failed to {action}")]
    Database {
        /// The operation that failed.
        action: &'static str,
        /// The RocksDB error.
        #[source]
        source: DatabaseError,
    },
    /// A non-blocking call would have blocked. It had no effect.
    #[error("the store operation would block")]
    WouldBlock,
    /// A file operation outside RocksDB failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The operating system error.
        #[source]
        source: std::io::Error,
    },
    /// A stored key or value cannot be read.
    #[error("stored {what} of key {key} is corrupt")]
    Corrupt {
        /// Kind of the key or value.
        what: &'static str,
        /// The key, in hex.
        key: String,
        /// The decoding error.
        #[source]
        source: LayoutError,
    },
    /// A committed entry is invalid. This affects every replica, so the shard stops.
    #[error("entry {index} of shard {shard} cannot be read")]
    Entry {
        /// The shard.
        shard: ShardId,
        /// Log index.
        index: u64,
        /// The decoding or validation error.
        #[source]
        source: CommandError,
    },
    /// An entry is not the successor of the applied one.
    #[error("entry {found} of shard {shard} is out of order, expected {expected}")]
    OutOfOrder {
        /// The shard.
        shard: ShardId,
        /// Index given.
        found: u64,
        /// The expected index.
        expected: u64,
    },
    /// The stored state belongs to a different replica of the shard.
    #[error("shard {shard} on disk belongs to replica {found}, not to {wanted}")]
    WrongReplica {
        /// The shard.
        shard: ShardId,
        /// Owner on disk.
        found: ReplicaId,
        /// The replica that was requested.
        wanted: ReplicaId,
    },
    /// The shard is already open under another slot range or replica.
    #[error("shard {shard} is already open for a different replica")]
    AlreadyOpen {
        /// The shard.
        shard: ShardId,
    },
    /// The replica was removed; its state is gone.
    #[error("shard {shard} was removed from this node")]
    Destroyed {
        /// The shard.
        shard: ShardId,
    },
    /// A received snapshot is corrupt or belongs to another shard. Nothing was installed.
    #[error("snapshot for shard {shard} was refused")]
    Snapshot {
        /// The shard.
        shard: ShardId,
        /// The reason the snapshot was rejected.
        #[source]
        source: StreamError,
    },
}

impl StoreError {
    /// Returns whether a retry may succeed without intervention.
    pub fn retryable(&self) -> bool {
        match self {
            // A retransmitted snapshot may arrive intact.
            StoreError::Snapshot { .. } | StoreError::WouldBlock => true,
            StoreError::Database { .. }
            | StoreError::Io { .. }
            | StoreError::Corrupt { .. }
            | StoreError::Entry { .. }
            | StoreError::OutOfOrder { .. }
            | StoreError::WrongReplica { .. }
            | StoreError::AlreadyOpen { .. }
            | StoreError::Destroyed { .. } => false,
        }
    }

    /// Returns whether a replica disagrees with its ledger. That is no evidence against the disk,
    /// so it is not [damage](StoreError::is_damage).
    pub fn is_contradiction(&self) -> bool {
        matches!(self, StoreError::Corrupt { what: CONTENTS, .. })
    }

    /// Returns whether stored data is corrupt or permanently unreadable.
    pub fn is_damage(&self) -> bool {
        match self {
            StoreError::Database { source, .. } => source.is_damage(),
            StoreError::Corrupt { .. } => !self.is_contradiction(),
            _ => false,
        }
    }
}
