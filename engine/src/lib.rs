//! The storage engine, which persists the logs and state of a node's shards.
//!
//! Reading order:
//! 1. [`command`], [`system`]: the limits on the operations that
//!    [`platbook_protocol::command`] lists, and the answers of the system shard.
//! 2. [`store`]: the state machine and its read operations.
//! 3. [`error`]: store errors.
//! 4. [`log`]: the log shared by all Raft groups on a node, which is independent of the store.
//! 5. [`follow`]: the change stream, read from the store and the log.

pub mod command;
pub mod error;
pub mod follow;
pub mod log;
pub mod store;
pub mod system;
