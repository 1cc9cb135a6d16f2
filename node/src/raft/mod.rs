//! Raft replication, built on openraft. No other module imports openraft.
//!
//! # Design
//!
//! Each shard is an independent Raft group, and a node hosts replicas of many shards. To keep a
//! group cheap, all groups on a node share one log, one RocksDB instance, one connection per peer
//! and one timer. One fsync or network write can therefore serve many groups.
//!
//! The leader appends a batch of operations to its log and pipelines it to the followers. Once a
//! majority has synced the entry, each replica applies it, and the leader returns the result. Reads
//! bypass the log: the leader serves them under a lease or after a majority confirms its term.
//! Elections use pre-vote, and replacing a voter uses joint consensus. A snapshot is a view of the
//! live store that is scanned only when a follower needs it.
//!
//! # Invariants
//!
//! - Votes and entries are synced before they are acknowledged.
//! - An entry is applied only after it is durable in the local log, and purged only after the store
//!   has flushed it. The Raft log thus serves as the store's write-ahead log.
//! - Replica IDs are never reused. A replica that lost its disk is replaced under a new ID, so it
//!   cannot vote twice in a term.
//! - A node that discovers that it has lost acknowledged entries stops permanently.
//!
//! # Modules
//!
//! - [`group`] is the interface for the rest of the node, and [`members`] changes the membership.
//! - [`log`] and [`machine`] implement openraft's storage traits; [`syncs`] traces log syncs.
//! - [`types`] and [`wire`] define the type configuration and the encodings.
//! - [`network`] and [`flow`] send requests; [`serve`], [`appends`] and [`elections`] handle them.
//! - [`reads`] and [`lease`] make reads linearizable.
//! - [`acked`] detects lost entries, and [`quorum`] detects an isolated leader.
//! - [`sidelined`] releases the callers of a replica whose disk hangs.
//! - [`contradiction`] detects applied entries that the leader does not have.
//! - [`commits`] and [`progress`] measure lag, and [`holds`] keeps the log for followers.
//! - [`timing`] derives the timeouts, and [`timer`] drives all groups.
//! - [`beats`] and [`liveness`] keep a quiet group's leader in place without waking the group.

mod acked;
mod appends;
pub(crate) mod beats;
mod commits;
mod contradiction;
mod elections;
mod flow;
mod group;
mod groups;
mod holds;
mod lease;
mod liveness;
mod log;
mod machine;
mod members;
mod network;
mod progress;
mod quorum;
mod reads;
pub(crate) mod serve;
mod sidelined;
mod syncs;
#[cfg(test)]
mod tests;
pub(crate) mod timer;
mod timing;
mod types;
pub(crate) mod wire;

pub(crate) use appends::LocalReplica;
pub(crate) use commits::Commits;
pub(crate) use contradiction::are_incompatible;
pub(crate) use group::{Pending, RaftGroup, Role};
pub(crate) use groups::RaftGroups;
pub(crate) use lease::Lease;
pub(crate) use liveness::Liveness;
pub(crate) use machine::engine_entry;
pub(crate) use members::KnownMembers;
pub(crate) use timing::Timing;
pub(crate) use types::Vote;
