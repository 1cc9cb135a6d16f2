//! Consumer groups, which divide the shards among members and store their progress.
//!
//! # Design
//!
//! A group's settings and members are stored in the system shard ([`registry`]), and its
//! acknowledged position in each data shard is stored in that shard ([`offsets`]). The router
//! caches only data that it can read again, so any router can serve any member. [`shard_progress`]
//! combines both parts to report lag.
//!
//! A change of assignment starts a new generation. A member claims its shards in that generation
//! and streams from the stored offsets. [`membership`] renews its session in the background and
//! ends the stream when the generation changes.
//!
//! An acknowledgement omits the positions that are already [`committed`], and [`cadence`] lets
//! those of different groups share log entries.
//!
//! # Invariants
//!
//! - Delivery is at least once: a shard's new owner resumes at the last acknowledged position.
//! - A claim fences earlier generations, whose acknowledgements the shard then rejects.
//! - Tokens are sealed with the group's secret, so a group can acknowledge only positions that were
//!   delivered to it.
//! - Every change names its requester, so that the system shard can enforce the group's owner
//!   ([`access`]).
//! - If another member reads a shard's parent, the shard is withheld until the parent's changes up
//!   to the split are acknowledged ([`splits`]).

pub(crate) mod access;
pub(crate) mod cadence;
pub(crate) mod committed;
pub(crate) mod membership;
pub(crate) mod offsets;
pub(crate) mod registry;
pub(crate) mod shard_progress;
pub(crate) mod splits;
