//! The change stream: a snapshot of the store, followed by every change.
//!
//! # Design
//!
//! [`ChangesBuilder`] selects the filter and starting position. [`Changes`] yields each [`Event`],
//! most of which carry a [`Change`], and [`Mirror`] applies them to an in-memory copy. The
//! consumer's entire position is held in a resume token, so the stream can reconnect to any router.
//!
//! Internally, `body` decodes a connection as NDJSON (`wire`) or records (`binary`), and `follower`
//! checks every sequence number, drops duplicates and advances the token. `deliveries` batches the
//! same events for a member of a [`crate::group`].
//!
//! # Invariants
//!
//! - A shard's changes are delivered in order and without duplicates, even across reconnects.
//!   Unrelated shards are not ordered, so use revisions to order a listing that changes ZIP.
//! - A gap is never skipped. The stream reconnects before it, and fails if the gap persists.
//! - The resume token never covers an undelivered event. A restart from it resumes at exactly the
//!   next change, although recent snapshot rows may be repeated.
//! - If the next changes are no longer retained, the stream resyncs from the current state or, in
//!   history mode, fails.

mod binary;
mod body;
mod builder;
mod deliveries;
pub(crate) mod event;
mod filter;
mod follower;
mod mirror;
mod stream;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use self::binary::Records;
pub use self::builder::{ChangesBuilder, Start};
pub(crate) use self::deliveries::{Deliveries, Delivery};
pub use self::event::{Change, ChangeOp, Event, FilterTransition, ListingSummary};
pub use self::filter::Filter;
pub use self::follower::GapError;
pub use self::mirror::Mirror;
pub use self::stream::Changes;
